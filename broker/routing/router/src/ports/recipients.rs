//! Recipients of a message from another node.

use std::num::NonZeroU32;

use dunlin_codec::Publish;
use dunlin_session::Identifiers;

/// Local sessions that get a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Recipients {
    #[default]
    All,
    /// Persistent sessions, which survive a restart of the process, with a matching non-shared subscription.
    Persistent,
    /// All sessions with a matching non-shared subscription. For shared subscriptions, the publisher's node has already
    /// chosen the members that get the message.
    Unshared,
    /// Only members of shared subscriptions get the message. This value is only used within a node, and has no encoding
    /// for messages to other nodes.
    Shared,
    /// No session: only the retained message of the topic changes.
    RetainedOnly,
    /// One member of the shared subscription with this [identifier](crate::group_identifier).
    GroupMember(NonZeroU32),
}

impl Recipients {
    /// Returns the identifier of the shared subscription, if the message is for one of its members.
    pub fn group(self) -> Option<NonZeroU32> {
        match self {
            Recipients::GroupMember(group) => Some(group),
            _ => None,
        }
    }
}

/// The only encoder and decoder of recipients. The queue for another node stores and sends PUBLISH packets, whose
/// Subscription Identifier names the recipients: none means persistent sessions, 1 means all non-shared subscriptions,
/// and any other value identifies a shared subscription.
impl Recipients {
    const UNSHARED: NonZeroU32 = NonZeroU32::MIN;

    /// Returns the identifiers of a delivery that enters the queue for another node.
    pub(crate) fn encode(self) -> Identifiers {
        match self {
            Recipients::Unshared => Identifiers::One(Self::UNSHARED),
            Recipients::GroupMember(group) => Identifiers::One(group),
            Recipients::All
            | Recipients::Persistent
            | Recipients::Shared
            | Recipients::RetainedOnly => Identifiers::None,
        }
    }

    /// Returns the recipients of a delivery in the queue for another node.
    pub fn of_queued(identifiers: &Identifiers) -> Self {
        Self::decode(identifiers.as_slice().first().copied())
    }

    /// Returns the recipients of a message that another node had queued for this one.
    pub fn of_received(publish: &Publish<'_>) -> Self {
        let identifier = publish.properties.subscription_identifier();
        Self::decode(identifier.and_then(NonZeroU32::new))
    }

    fn decode(identifier: Option<NonZeroU32>) -> Self {
        match identifier {
            None => Recipients::Persistent,
            Some(Self::UNSHARED) => Recipients::Unshared,
            Some(group) => Recipients::GroupMember(group),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_never_changes() {
        let group = NonZeroU32::new(0x0abc_def0).expect("not zero");
        for (recipients, numbers) in [
            (Recipients::Persistent, &[][..]),
            (Recipients::Unshared, &[1_u32][..]),
            (Recipients::GroupMember(group), &[0x0abc_def0][..]),
        ] {
            let encoded = recipients.encode();
            let written = Vec::from_iter(encoded.as_slice().iter().map(|number| number.get()));
            assert_eq!(written, numbers);
            assert_eq!(Recipients::of_queued(&encoded), recipients);
        }
    }
}
