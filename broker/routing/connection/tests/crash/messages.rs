//! Record of all messages that clients publish in a test run.

use dunlin_codec::Qos;
use dunlin_time::WallTime;

use crate::client::ReceivedMessage;

/// Index of a message in [`Messages`].
pub type MessageNumber = usize;
/// Logical time: the number of events in a test run so far.
pub type Tick = u64;

/// Message published by a client, or its will.
#[derive(Clone, Debug)]
pub struct Published {
    pub topic: String,
    pub qos: Qos,
    pub retain: bool,
    /// Earliest time at which the broker could have received the message.
    pub sent: Tick,
    pub sent_at: WallTime,
    /// Time at which the broker had certainly accepted the message: it was acknowledged, or it was a will that had to
    /// be published by then.
    pub accepted: Option<(Tick, WallTime)>,
    /// Message Expiry Interval in seconds.
    pub expiry: Option<u32>,
    /// Whether the payload is empty, which clears a retained message.
    pub empty: bool,
    /// Whether the message is a discarded will, which no subscriber may receive.
    pub void: bool,
}

impl Published {
    /// Returns a payload that identifies the message, with about this length.
    pub fn payload(&self, number: MessageNumber, bytes: usize) -> Vec<u8> {
        if self.empty {
            return Vec::new();
        }
        let mut payload = format!("{number}:").into_bytes();
        payload.resize(payload.len().max(bytes), b'.');
        payload
    }

    /// Returns the earliest time at which the broker may drop the message because it has expired.
    pub fn may_expire_at(&self) -> Option<WallTime> {
        Some(self.sent_at + std::time::Duration::from_secs(self.expiry?.into()))
    }

    /// Returns the time at which the message has certainly expired. One second is added, because remaining seconds are
    /// rounded up in PUBLISH.
    pub fn is_expired_at(&self) -> Option<WallTime> {
        let (_, accepted_at) = self.accepted?;
        Some(accepted_at + std::time::Duration::from_secs(u64::from(self.expiry?) + 1))
    }
}

/// All messages that clients publish in a test run.
#[derive(Default)]
pub struct Messages(Vec<Published>);

impl Messages {
    pub fn add(&mut self, message: Published) -> MessageNumber {
        self.0.push(message);
        self.0.len() - 1
    }

    pub fn get(&self, number: MessageNumber) -> &Published {
        &self.0[number]
    }

    pub fn get_mut(&mut self, number: MessageNumber) -> &mut Published {
        &mut self.0[number]
    }

    /// Returns the number of a received message, or `None` if its payload is empty.
    ///
    /// # Errors
    /// The message was never published.
    pub fn recognize(&self, got: &ReceivedMessage) -> Result<Option<MessageNumber>, String> {
        if got.payload.is_empty() {
            let cleared = |message: &Published| message.empty && message.topic == got.topic;
            return if self.0.iter().any(cleared) {
                Ok(None)
            } else {
                Err(format!("unexpected empty message to {}", got.topic))
            };
        }
        let text = String::from_utf8_lossy(&got.payload);
        let number = text.split(':').next().and_then(|text| text.parse().ok());
        let published =
            number.and_then(|number: MessageNumber| Some((number, self.0.get(number)?)));
        match published {
            Some((number, message))
                if message.topic == got.topic
                    && got.qos <= message.qos
                    && message.payload(number, got.payload.len()) == got.payload =>
            {
                Ok(Some(number))
            }
            _ => Err(format!("unexpected message: {got:?}")),
        }
    }
}
