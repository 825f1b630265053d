//! Delivery of a message to one session.

use std::num::NonZeroU32;

use dunlin_codec::Qos;
use triomphe::ThinArc;

use crate::message::Message;

/// Message to be delivered to one session.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// Contents of the message, shared by the deliveries to all subscribers.
    pub message: Message,
    /// Subscription Identifiers of the matching subscriptions.
    pub identifiers: Identifiers,
    /// Identifier of the shared subscription through which this session gets the message. If the session ends before
    /// that, another member gets the message [MQTT-4.8.2-4].
    pub group: Option<NonZeroU32>,
    /// QoS of the PUBLISH packet to the subscriber: usually the minimum of the message's and the subscription's QoS. If
    /// QoS upgrades are configured, the subscription's QoS.
    pub qos: Qos,
    /// RETAIN flag of the PUBLISH packet to the subscriber.
    pub retain: bool,
    /// Whether the subscriber's permission to read the topic must still be checked.
    pub unchecked: bool,
    /// Whether the store contains this delivery, so that it must also record when the message is sent and acknowledged.
    pub stored: bool,
}

impl Delivery {
    /// Value of [`Delivery::group`] for a message in a format before version 5, which doesn't name the shared
    /// subscription. No shared subscription has this identifier.
    pub const UNKNOWN_GROUP: NonZeroU32 = NonZeroU32::MAX;

    /// Returns whether two values of [`Delivery::group`] are equal, or may be because one is unknown.
    #[inline]
    pub fn may_be_same_group(one: Option<NonZeroU32>, other: Option<NonZeroU32>) -> bool {
        match (one, other) {
            (Some(Self::UNKNOWN_GROUP), Some(_)) | (Some(_), Some(Self::UNKNOWN_GROUP)) => true,
            _ => one == other,
        }
    }

    /// Returns the memory use of the delivery in bytes, including the whole message, even if other deliveries share it.
    #[inline(always)]
    pub fn memory_bytes(&self) -> usize {
        match self.identifiers.memory_bytes() {
            0 => self.message.memory_bytes(),
            bytes => self.message.memory_bytes() + bytes * self.message.count(),
        }
    }
}

/// Subscription Identifiers of a delivery [MQTT-3.3.4-3].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Identifiers {
    /// No matching subscription has an identifier.
    #[default]
    None,
    /// One matching subscription has an identifier.
    One(NonZeroU32),
    /// Several matching subscriptions have identifiers.
    Many(ThinArc<(), NonZeroU32>),
}

impl Identifiers {
    /// Returns the memory that the identifiers use outside their [`Delivery`], in bytes.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        match self {
            Identifiers::None | Identifiers::One(_) => 0,
            Identifiers::Many(identifiers) => size_of_val(&identifiers.slice),
        }
    }

    /// Returns all Subscription Identifiers.
    #[inline]
    pub fn as_slice(&self) -> &[NonZeroU32] {
        match self {
            Identifiers::None => &[],
            Identifiers::One(identifier) => std::slice::from_ref(identifier),
            Identifiers::Many(identifiers) => &identifiers.slice,
        }
    }
}

impl From<Vec<NonZeroU32>> for Identifiers {
    fn from(all: Vec<NonZeroU32>) -> Self {
        match all[..] {
            [] => Identifiers::None,
            [one] => Identifiers::One(one),
            _ => Identifiers::Many(ThinArc::from_header_and_slice((), &all)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delivery_fits_half_a_cache_line() {
        assert!(size_of::<Delivery>() <= 32);
    }

    #[test]
    fn identifiers_belong_to_one_or_several_subscriptions() {
        let one = |n| NonZeroU32::new(n).unwrap();
        assert_eq!(Identifiers::from(vec![]), Identifiers::None);
        assert_eq!(Identifiers::from(vec![one(1)]), Identifiers::One(one(1)));
        let both = Identifiers::from(vec![one(1), one(2)]);
        assert_eq!(both.as_slice(), [one(1), one(2)]);
    }
}
