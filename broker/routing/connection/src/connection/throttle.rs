//! Handling of packets that exceed the client's rate limits.
//!
//! They wait like other packets under [back-pressure](crate::publisher::back_pressure), so acknowledgements and PINGREQ pass
//! them. If the client sends DISCONNECT, the connection stays until they are handled. If the connection ends in another way,
//! these packets are dropped without an acknowledgement, because the will or the client's next connection must not wait for
//! them.

use dunlin_codec::Packet;
use dunlin_metrics::Counter;

use crate::client::publish_refusal::PublishRefusal;
use crate::connection::Connection;
use crate::worker::turn::Turn;

impl Connection {
    /// Makes a packet of `length` bytes wait if it exceeds a rate limit. Returns `true` if it was dropped instead.
    #[cold]
    pub(super) fn throttle(
        &mut self,
        turn: &Turn<'_, '_>,
        packet: &Packet<'_>,
        length: usize,
    ) -> bool {
        let (client, back_pressure) = (&mut self.client, &mut self.publisher.back_pressure);
        let messages = match packet {
            Packet::Publish(_) => 1,
            Packet::Subscribe(_) | Packet::Unsubscribe(_) | Packet::Auth(_) => 0,
            Packet::Disconnect(_) => {
                client.rates.note_disconnect();
                return false;
            }
            _ => return false,
        };
        if back_pressure.must_wait(packet)
            || client.rates.allow(messages, length, turn.now.monotonic)
        {
            return false;
        }
        let counters = &turn.worker.counters;
        if !self.draining.is_active() {
            counters.add(Counter::ThrottledPublishers, 1);
            client
                .rates
                .tenant()
                .inspect(|it| it.account.throttled.add(1));
            back_pressure.wait_for_rate_limit();
            return false;
        }
        client.rates.refuse_all_further_packets();
        counters.add(Counter::PacketsReceived, 1);
        if messages > 0 {
            // Without a topic, all dropped messages share one incident.
            client.report_refused(counters, &PublishRefusal::OverRateLimit.into(), "");
        }
        true
    }

    /// Returns whether the socket isn't read because of a rate limit.
    #[cold]
    pub(super) fn is_rate_limited(&self, turn: &Turn<'_, '_>) -> bool {
        let rates = &self.client.rates;
        if rates.is_in_debt() && !self.draining.is_first_read() {
            turn.worker.counters.add(Counter::ThrottledPublishers, 1);
            return true;
        }
        // Don't read after DISCONNECT: the next read would find the end of the stream, which would drop the packets
        // that still wait for the rate limit.
        rates.has_received_disconnect()
            && self.publisher.back_pressure.is_blocked()
            && !self.draining.is_active()
    }
}
