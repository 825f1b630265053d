//! Delivery options of a subscription.

use std::num::NonZeroU32;

use dunlin_codec::Qos;

/// Delivery options of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubscriptionState {
    pub flags: SubscriptionFlags,
    /// Subscription Identifier chosen by the client.
    pub identifier: Option<NonZeroU32>,
}

/// Subscription Options that affect delivery (MQTT 5, 3.8.3.1), and the result of the access check, in a byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubscriptionFlags(u8);

impl SubscriptionFlags {
    /// Encodes the options of a subscription. `unchecked` means that the client may read only some topics of the
    /// filter, so each message needs an access check. Messages are delivered with their own QoS if it is lower than
    /// `qos`.
    pub fn new(qos: Qos, no_local: bool, retain_as_published: bool, unchecked: bool) -> Self {
        SubscriptionFlags(
            qos as u8
                | u8::from(no_local) << 2
                | u8::from(retain_as_published) << 3
                | u8::from(unchecked) << 4,
        )
    }

    /// Makes the subscription deliver every message with the subscription's QoS, even if the message was published with
    /// a lower QoS.
    pub fn with_qos_upgrade(self) -> Self {
        SubscriptionFlags(self.0 | 32)
    }

    /// Requires an access check for each message before it is delivered.
    pub fn with_access_checks(self) -> Self {
        SubscriptionFlags(self.0 | 16)
    }

    /// Returns the flags as a byte, for storage.
    pub fn to_byte(self) -> u8 {
        self.0
    }

    /// Decodes the result of [`SubscriptionFlags::to_byte`]. Ignores unknown bits.
    pub fn from_byte(byte: u8) -> Self {
        SubscriptionFlags(byte & 0b11_1111)
    }

    /// Returns the QoS with which a message published with `qos` is delivered.
    #[inline]
    pub fn delivery_qos(self, qos: Qos) -> Qos {
        match self.0 & 32 {
            0 => self.qos().min(qos),
            _ => self.qos(),
        }
    }

    /// Returns the QoS of the subscription.
    pub fn qos(self) -> Qos {
        match self.0 & 3 {
            0 => Qos::AtMostOnce,
            1 => Qos::AtLeastOnce,
            _ => Qos::ExactlyOnce,
        }
    }

    /// No Local: the session doesn't receive its own messages.
    pub fn no_local(self) -> bool {
        self.0 & 4 != 0
    }

    /// Retain As Published: messages keep their RETAIN flag.
    pub fn retain_as_published(self) -> bool {
        self.0 & 8 != 0
    }

    /// Whether each message needs an access check before it is delivered to the subscriber.
    pub fn needs_access_check(self) -> bool {
        self.0 & 16 != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_return_the_options_they_were_created_with() {
        for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
            for bits in 0..8u8 {
                let (a, b, c) = (bits & 1 != 0, bits & 2 != 0, bits & 4 != 0);
                let options = SubscriptionFlags::new(qos, a, b, c);
                let kept = (
                    options.no_local(),
                    options.retain_as_published(),
                    options.needs_access_check(),
                );
                assert_eq!((options.qos(), kept), (qos, (a, b, c)));
            }
        }
    }
}
