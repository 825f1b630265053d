//! Recipients of a message from another node.

use std::num::NonZeroU32;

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

/// Encoding of recipients as a Subscription Identifier, for messages that one node has queued for another.
impl Recipients {
    const UNSHARED: NonZeroU32 = NonZeroU32::MIN;

    pub(crate) fn identifiers(self) -> Identifiers {
        match self {
            Recipients::Unshared => Identifiers::One(Self::UNSHARED),
            Recipients::GroupMember(group) => Identifiers::One(group),
            Recipients::All
            | Recipients::Persistent
            | Recipients::Shared
            | Recipients::RetainedOnly => Identifiers::None,
        }
    }

    /// Returns the recipients of a message that another node had queued for this one. Nodes use the Subscription
    /// Identifier of the PUBLISH to name them: none means persistent sessions, 1 means all non-shared subscriptions,
    /// and any other value identifies a shared subscription.
    pub fn from_identifier(identifier: Option<u32>) -> Self {
        match identifier.and_then(NonZeroU32::new) {
            None => Recipients::Persistent,
            Some(Self::UNSHARED) => Recipients::Unshared,
            Some(group) => Recipients::GroupMember(group),
        }
    }
}
