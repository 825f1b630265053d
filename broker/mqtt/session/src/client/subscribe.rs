//! Sending of SUBSCRIBE and UNSUBSCRIBE.

use dunlin_codec::{
    Packet, PacketId, PropertiesBuf, Subscribe, SubscribeFiltersBuf, Unsubscribe,
    UnsubscribeFiltersBuf, encode, encoded_len,
};
use dunlin_time::Now;

use crate::client::event::SendError;
use crate::client::session::Client;

impl Client {
    /// Sends SUBSCRIBE and returns its packet ID. [`Event::Subscribed`](crate::client::Event::Subscribed) contains the
    /// response.
    ///
    /// # Errors
    /// Returns the reason why SUBSCRIBE wasn't sent.
    pub fn subscribe(
        &mut self,
        now: Now,
        filters: &SubscribeFiltersBuf,
        properties: &PropertiesBuf,
        out: &mut Vec<u8>,
    ) -> Result<PacketId, SendError> {
        let filters = filters.as_filters();
        self.send_request(now, true, filters.iter().count(), out, |packet_id| {
            Packet::Subscribe(Subscribe {
                packet_id,
                properties: properties.as_properties(),
                filters,
            })
        })
    }

    /// Sends UNSUBSCRIBE and returns its packet ID. [`Event::Unsubscribed`](crate::client::Event::Unsubscribed)
    /// contains the response.
    ///
    /// # Errors
    /// Returns the reason why UNSUBSCRIBE wasn't sent.
    pub fn unsubscribe(
        &mut self,
        now: Now,
        filters: &UnsubscribeFiltersBuf,
        properties: &PropertiesBuf,
        out: &mut Vec<u8>,
    ) -> Result<PacketId, SendError> {
        let filters = filters.as_filters();
        self.send_request(now, false, filters.iter().count(), out, |packet_id| {
            Packet::Unsubscribe(Unsubscribe {
                packet_id,
                properties: properties.as_properties(),
                filters,
            })
        })
    }

    fn send_request<'a>(
        &mut self,
        now: Now,
        is_subscribe: bool,
        filters: usize,
        out: &mut Vec<u8>,
        packet: impl FnOnce(PacketId) -> Packet<'a>,
    ) -> Result<PacketId, SendError> {
        if self.requests.is_full() {
            return Err(SendError::Full);
        }
        let packet_id = self.next_unused_packet_id();
        let packet = packet(packet_id);
        if encoded_len(&packet, self.version) > self.maximum_packet_size as usize {
            return Err(SendError::TooLarge);
        }
        encode(&packet, self.version, out).map_err(SendError::Unencodable)?;
        self.outbound.reserve_packet_id();
        self.requests.add(packet_id, is_subscribe, filters);
        self.last_sent = now.monotonic;
        Ok(packet_id)
    }
}
