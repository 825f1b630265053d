//! Entries of the topic index.

use std::sync::Arc;

use super::groups::Group;
use super::observer::Observer;
use super::subscriber::SessionTarget;
use crate::partitions::Partition;

/// Entry of the topic index: destination of matching messages. Takes 16 bytes.
#[derive(Clone)]
pub enum Target {
    /// Session with a matching subscription.
    Session(SessionTarget),
    /// Session with a matching subscription that gets only the messages of its partition.
    Partition(Arc<PartitionTarget>),
    /// Shared subscription: one of its members gets each message.
    Group(Arc<Group>),
    /// Observer of matching messages, which has no session.
    Observer(Arc<Observer>),
}

/// Subscription of a partition to one filter.
pub struct PartitionTarget {
    pub subscriber: SessionTarget,
    pub partition: Partition,
}

impl Target {
    /// Returns the subscription of a single session, with or without a partition.
    pub(crate) fn subscriber(&self) -> Option<&SessionTarget> {
        match self {
            Target::Session(target) => Some(target),
            Target::Partition(target) => Some(&target.subscriber),
            Target::Group(_) | Target::Observer(_) => None,
        }
    }
}

impl dunlin_topic::Target for Target {
    type Key = u64;

    fn key(&self) -> u64 {
        match self {
            Target::Session(target) => target.session.id.get(),
            Target::Partition(target) => target.subscriber.session.id.get(),
            Target::Group(group) => group.key(),
            Target::Observer(observer) => observer.key(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_two_words() {
        assert_eq!(size_of::<Target>(), 16);
    }
}
