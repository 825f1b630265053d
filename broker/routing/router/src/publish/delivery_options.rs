//! Properties of a delivery that follow from the message and the subscriber's subscriptions.

use std::cmp::Reverse;
use std::num::NonZeroU32;

use dunlin_codec::Qos;
use dunlin_session::{Delivery, Identifiers, Message, MessageParts, SessionId};

use crate::subscriptions::subscriber::SessionTarget;

/// Properties of a delivery that depend on the subscriptions through which a session gets the message.
#[derive(Clone)]
pub(crate) struct DeliveryOptions {
    pub identifiers: Identifiers,
    pub qos: Qos,
    pub retain: bool,
    /// Whether the subscriber's permission to read the topic must still be checked.
    pub unchecked: bool,
}

impl DeliveryOptions {
    /// Returns the options for a subscription, or `None` if No Local excludes the session's own message
    /// [MQTT-3.8.3-3].
    #[inline]
    pub fn new(target: &SessionTarget, message: MessageFlags) -> Option<Self> {
        let flags = target.flags;
        if flags.no_local() && message.publisher == target.session.id || target.session.has_ended()
        {
            return None;
        }
        Some(DeliveryOptions {
            identifiers: target
                .identifier
                .map_or(Identifiers::None, Identifiers::One),
            qos: flags.delivery_qos(message.qos),
            retain: message.retain && flags.retain_as_published(),
            unchecked: flags.needs_access_check(),
        })
    }

    /// Merges the options for overlapping subscriptions of one session: the delivery gets their highest QoS and all
    /// their Subscription Identifiers [MQTT-3.3.4-2] [MQTT-3.3.4-4].
    pub fn merge<'t>(
        targets: impl Iterator<Item = &'t SessionTarget>,
        message: MessageFlags,
    ) -> Option<Self> {
        let mut identifiers = Vec::new();
        let options = targets.filter_map(|target| {
            let options = DeliveryOptions::new(target, message)?;
            identifiers.extend(target.identifier);
            Some(options)
        });
        let merged = options.reduce(|one, other| DeliveryOptions {
            qos: one.qos.max(other.qos),
            retain: one.retain || other.retain,
            unchecked: one.unchecked && other.unchecked,
            ..one
        })?;
        identifiers.dedup();
        Some(DeliveryOptions {
            identifiers: identifiers.into(),
            ..merged
        })
    }

    /// Returns the options for each copy of a message that a session gets through overlapping subscriptions: one for
    /// each Subscription Identifier, and one for the subscriptions without an identifier [MQTT-3.3.4-5].
    pub fn per_identifier<'t>(
        targets: impl Iterator<Item = &'t SessionTarget>,
        message: MessageFlags,
    ) -> Vec<Self> {
        let mut targets = Vec::from_iter(targets);
        targets.sort_by_key(|target| target.identifier);
        let mut copies: Vec<Self> = targets
            .chunk_by(|one, other| one.identifier == other.identifier)
            .filter_map(|same| Self::merge(same.iter().copied(), message))
            .collect();
        // The store has one key for all copies, and removes the first that isn't in flight with QoS 2. In the order
        // QoS 0, 2, 1, it never removes a copy with another QoS than the one that has left the queue.
        copies.sort_by_key(|copy| (copy.qos != Qos::AtMostOnce, Reverse(copy.qos)));
        copies
    }

    /// Returns the delivery of a message. `group` is the number of the shared subscription through which the session
    /// gets it.
    #[inline]
    pub fn into_delivery(self, message: Message, group: Option<NonZeroU32>) -> Delivery {
        Delivery {
            message,
            identifiers: self.identifiers,
            group,
            qos: self.qos,
            retain: self.retain,
            unchecked: self.unchecked,
            stored: false,
        }
    }
}

/// Properties of a message on which its deliveries depend.
#[derive(Clone, Copy)]
pub(crate) struct MessageFlags {
    pub publisher: SessionId,
    pub qos: Qos,
    pub retain: bool,
}

impl From<&Message> for MessageFlags {
    #[inline]
    fn from(message: &Message) -> Self {
        MessageFlags {
            publisher: message.publisher(),
            qos: message.qos(),
            retain: message.retain(),
        }
    }
}

impl From<&MessageParts<'_>> for MessageFlags {
    #[inline]
    fn from(message: &MessageParts<'_>) -> Self {
        MessageFlags {
            publisher: message.publisher,
            qos: message.qos,
            retain: message.retain,
        }
    }
}
