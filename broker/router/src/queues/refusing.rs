//! Full queues that must not lose messages, and the topics that other nodes must therefore refuse.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_session::SessionId;
use dunlin_topic::{TopicFilter, TopicName};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::sessions::access;
use crate::sessions::session::Session;

/// Maximum number of listed filters. Messages for further filters aren't refused, and the queues accept them beyond
/// their limits.
const MAX_FILTERS: usize = 4096;

type FilterOfSession = (Box<str>, SessionId);

/// Queues that have taken a message beyond their limits, because it could no longer be refused.
#[derive(Default)]
pub(crate) struct RefusingQueues {
    // The queue of a session may be locked while this lock is held.
    by_filter: Mutex<BTreeMap<FilterOfSession, Arc<Session>>>,
    pub added: Notify,
}

impl RefusingQueues {
    /// Records that a message with this topic has reached the session's full queue, so that other nodes refuse further
    /// matching messages.
    #[cold]
    pub fn add(&self, session: &Arc<Session>, topic: &str) {
        let key = (readable_filter(session, topic), session.id);
        let mut all = self.by_filter.lock();
        if all.len() >= MAX_FILTERS {
            return;
        }
        let is_new = all.insert(key, session.clone()).is_none();
        if is_new {
            self.added.notify_one();
        }
    }

    /// Forgets the queues that no longer refuse messages, and returns the filters of the others.
    pub fn update(&self, is_refusing: impl Fn(&Session) -> bool) -> Vec<Box<str>> {
        let mut all = self.by_filter.lock();
        all.retain(|_, session| is_refusing(session));
        let mut filters = Vec::from_iter(all.keys().map(|(filter, _)| filter.clone()));
        filters.dedup();
        filters
    }
}

/// Returns a filter of the session that matches a topic. If access rules restrict the client, returns only the topic,
/// because a client must not block publishers whose messages it may not read.
fn readable_filter(session: &Session, topic: &str) -> Box<str> {
    let name = TopicName::new_bounded(topic, usize::MAX).ok();
    let name = name.filter(|_| !access::needs_check(session, true));
    let subscriptions = session.subscriptions.lock();
    let mut filters = subscriptions
        .filters
        .iter()
        .map(|subscription| subscription.as_subscription().filter);
    let filter = filters.find(|filter| name.is_some_and(|name| filter.matches(name)));
    filter.map_or(topic, TopicFilter::as_str).into()
}
