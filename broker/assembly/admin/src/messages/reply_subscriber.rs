//! MQTT client that receives the reply to one request of `publish`.
//!
//! The client has an ordinary connection to this node. Its SUBACK therefore means that all nodes know the subscription,
//! and its session ends with the connection.

use std::io;

use bytes::{Buf, BytesMut};
use dunlin_codec::{
    Connect, DecodeError, Decoded, Disconnect, EncodeError, Packet, PacketId, Properties, Publish,
    ReasonCode, RetainHandling, Subscribe, SubscribeFiltersBuf, SubscriptionOptions, Version,
    decode, encode, packet_length,
};
use dunlin_os::socket::AsyncLocalStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::context::MqttEndpoint;

/// Maximum size of a packet with a reply.
const MAX_PACKET_BYTES: u32 = 1 << 20;

/// Reason why no reply can be received.
#[derive(Debug, thiserror::Error)]
pub enum SubscriberError {
    #[error("the broker refused the subscriber: {}", .0.name())]
    Refused(ReasonCode),
    #[error("the broker closed the connection of the subscriber")]
    Closed,
    #[error("a message on the response topic exceeds {MAX_PACKET_BYTES} bytes")]
    TooLarge,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Encode(#[from] EncodeError),
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

/// Subscriber of a response topic. Dropping it ends its session.
pub struct ReplySubscriber {
    stream: AsyncLocalStream,
    input: BytesMut,
}

impl ReplySubscriber {
    /// Connects, and subscribes to the new messages on a topic.
    ///
    /// # Errors
    /// This node accepts no clients or subscriptions at the moment.
    pub async fn subscribe(endpoint: &MqttEndpoint, topic: &str) -> Result<Self, SubscriberError> {
        let mut subscriber = ReplySubscriber {
            stream: endpoint.open_for_reply()?,
            input: BytesMut::new(),
        };
        let connect = Packet::Connect(Connect {
            version: Version::Mqtt5,
            clean_start: true,
            ..Connect::default()
        });
        subscriber.exchange(&connect).await?;

        let options = SubscriptionOptions {
            retain_handling: RetainHandling::DoNotSend,
            ..SubscriptionOptions::default()
        };
        let mut filters = SubscribeFiltersBuf::new();
        filters.push(topic, options)?;
        let subscribe = Packet::Subscribe(Subscribe {
            packet_id: PacketId::MIN,
            properties: Properties::EMPTY,
            filters: filters.as_filters(),
        });
        subscriber.exchange(&subscribe).await?;
        Ok(subscriber)
    }

    /// Waits for the first message for which `select` returns a value.
    ///
    /// # Errors
    /// The connection has ended, or a message is too large.
    pub async fn find_message<T>(
        &mut self,
        select: impl Fn(&Publish<'_>) -> Option<T>,
    ) -> Result<T, SubscriberError> {
        let found = self.find_packet(|packet| match packet {
            Packet::Publish(message) => select(message),
            _ => None,
        });
        found.await
    }

    /// Sends CONNECT or SUBSCRIBE, and waits until the broker has accepted it.
    async fn exchange(&mut self, packet: &Packet<'_>) -> Result<(), SubscriberError> {
        self.stream.write_all(&encoded(packet)?).await?;
        let answer = self.find_packet(|packet| match packet {
            Packet::Connack(connack) => Some(connack.reason),
            Packet::Suback(suback) => suback.reasons.iter().next(),
            _ => None,
        });
        let reason = answer.await?;
        if reason.is_error() {
            return Err(SubscriberError::Refused(reason));
        }
        Ok(())
    }

    async fn find_packet<T>(
        &mut self,
        select: impl Fn(&Packet<'_>) -> Option<T>,
    ) -> Result<T, SubscriberError> {
        loop {
            if packet_length(&self.input).is_some_and(|bytes| bytes > MAX_PACKET_BYTES as usize) {
                return Err(SubscriberError::TooLarge);
            }
            let decoded = decode(&self.input, Version::Mqtt5, MAX_PACKET_BYTES)?;
            if let Decoded::Packet { packet, length } = decoded {
                let selected = select(&packet);
                self.input.advance(length);
                if let Some(selected) = selected {
                    return Ok(selected);
                }
            } else if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(SubscriberError::Closed);
            }
        }
    }
}

impl Drop for ReplySubscriber {
    fn drop(&mut self) {
        // Without DISCONNECT, the session ends too, but the connection counts as lost.
        if let Ok(bytes) = encoded(&Packet::Disconnect(Disconnect::default())) {
            let _ = self.stream.try_write(&bytes);
        }
    }
}

fn encoded(packet: &Packet<'_>) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = Vec::new();
    encode(packet, Version::Mqtt5, &mut bytes)?;
    Ok(bytes)
}
