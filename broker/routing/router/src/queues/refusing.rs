//! Full queues that must not lose messages, and the topics that other nodes must therefore refuse.

mod merging;

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_session::{MessageParts, SessionId};
use dunlin_topic::TopicName;
use parking_lot::RwLock;
use tokio::sync::Notify;

use super::refused::RefusedFilter;
use crate::partitions::Partition;
use crate::sessions::access;
use crate::sessions::session::Session;

/// Number of entries above which the list is shortened by [merging] its filters. Only filters of different namespaces
/// can keep it longer, and each namespace needs a subscription of its own.
const MAX_FILTERS: usize = 4096;
/// Number of entries that can be added after the list was shortened, before it is shortened again.
const SPARE_FILTERS: usize = MAX_FILTERS / 4;

type FilterOfSession = (RefusedFilter, SessionId);

/// Full queues on this node for which other nodes must refuse new messages. A queue is listed once it had to accept a
/// message beyond its limits, because the publisher, for example on another node, could no longer be given an error.
#[derive(Default)]
pub(crate) struct RefusingQueues {
    // The queue of a session may be locked while this lock is held.
    list: RwLock<List>,
    pub added: Notify,
}

#[derive(Default)]
struct List {
    by_filter: BTreeMap<FilterOfSession, Arc<Session>>,
    /// Smallest number of entries since the list was last shortened.
    shortest_len: usize,
    /// Whether filters have been merged since the list was last empty.
    has_merged: bool,
}

impl RefusingQueues {
    /// Records that a message with this topic has reached the session's full queue, so that other nodes refuse further
    /// matching messages. Returns whether the entry is new.
    #[cold]
    pub fn add(&self, session: &Arc<Session>, topic: &str) -> bool {
        let refused = RefusedFilter {
            filter: topic_filter_to_refuse(session, topic),
            partition: Partition::from_client_id(&session.client_id),
        };
        let key = (refused, session.id);
        let mut list = self.list.write();
        let is_new = list.by_filter.insert(key, session.clone()).is_none();
        if list.by_filter.len() > MAX_FILTERS.max(list.shortest_len + SPARE_FILTERS) {
            list.shorten();
        }
        if is_new {
            self.added.notify_one();
        }
        is_new
    }

    /// Returns a queue that is listed for `message` and still refuses messages. Only locks queues with a matching filter.
    pub fn find(
        &self,
        topic: TopicName<'_>,
        message: &MessageParts<'_>,
        is_refusing: impl Fn(&Session) -> bool,
    ) -> Option<Arc<Session>> {
        let list = self.list.read();
        let found = list
            .by_filter
            .iter()
            .find(|((filter, _), session)| filter.matches(topic, message) && is_refusing(session));
        found.map(|(_, session)| session.clone())
    }

    /// Forgets the queues that no longer refuse messages, and returns the filters of the others.
    pub fn prune_and_list_refused_filters(
        &self,
        is_refusing: impl Fn(&Session) -> bool,
    ) -> Vec<RefusedFilter> {
        let mut list = self.list.write();
        list.prune(is_refusing);
        let mut filters = Vec::from_iter(list.by_filter.keys().map(|(filter, _)| filter.clone()));
        filters.dedup();
        filters
    }
}

impl List {
    fn prune(&mut self, is_refusing: impl Fn(&Session) -> bool) {
        self.by_filter.retain(|_, session| is_refusing(session));
        self.shortest_len = self.shortest_len.min(self.by_filter.len());
        if self.by_filter.is_empty() {
            self.has_merged = false;
        }
    }

    /// Keeps one queue for each filter, and merges filters if that isn't enough. If the queue that was kept gets room,
    /// the others are listed again with their next message.
    fn shorten(&mut self) {
        let mut entries: Vec<_> = std::mem::take(&mut self.by_filter)
            .into_iter()
            .map(|((refused, _), session)| (refused, session))
            .collect();
        entries.dedup_by(|one, other| one.0 == other.0);
        let filters = entries.len();
        let entries = merging::merge(entries, MAX_FILTERS - SPARE_FILTERS);
        if entries.len() < filters && !self.has_merged {
            self.has_merged = true;
            tracing::warn!(
                filters,
                "too many topics have full queues, also refusing QoS 1 and 2 for other topics with the same prefixes; \
                 purge or delete the sessions that `dunlin drops` lists, or raise their limits"
            );
        }
        for (refused, session) in entries {
            self.by_filter.insert((refused, session.id), session);
        }
        self.shortest_len = self.by_filter.len();
    }
}

/// Returns the topic filter for which other nodes should refuse messages, because the session's queue is full: the
/// intersection of the session's filters that match `topic`, because some of them may have QoS 0 and must cause no
/// refusals. If access rules restrict the client, returns only `topic`, so that a client can't cause the refusal of
/// messages that it may not read.
fn topic_filter_to_refuse(session: &Session, topic: &str) -> Box<str> {
    let name = TopicName::new_bounded(topic, usize::MAX).ok();
    let name = name.filter(|_| !access::needs_read_permission_check(session, true));
    let subscriptions = session.subscriptions.lock();
    let filters = subscriptions
        .filters
        .iter()
        .map(|subscription| subscription.as_subscription().filter);
    let common = filters
        .filter(|filter| name.is_some_and(|name| filter.matches(name)))
        .map(|filter| filter.as_str().to_owned())
        .reduce(|one, other| intersection(&one, &other));
    common.as_deref().unwrap_or(topic).into()
}

/// Returns the filter for the topics that match two filters, which must have a topic in common.
fn intersection(one: &str, other: &str) -> String {
    let mut one = one.split('/');
    let mut other = other.split('/');
    let mut levels = Vec::new();
    loop {
        match (one.next(), other.next()) {
            (Some("#"), level) => {
                levels.extend(level.into_iter().chain(other));
                break;
            }
            (level, Some("#")) => {
                levels.extend(level.into_iter().chain(one));
                break;
            }
            (Some("+"), Some(level)) | (Some(level), _) => levels.push(level),
            (None, _) => break,
        }
    }
    levels.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_filters_refuse_only_their_common_topics() {
        for (one, other, common) in [
            ("#", "commands/1", "commands/1"),
            ("#", "a/#", "a/#"),
            ("a/#", "a", "a"),
            ("+/b/#", "a/+/+", "a/b/+"),
            ("a/+", "+/+", "a/+"),
        ] {
            assert_eq!(intersection(one, other), common);
            assert_eq!(intersection(other, one), common);
        }
    }
}
