//! Retained messages on demand: the interfaces for readers, and for the cluster that fetches (decision 097).
//!
//! | Reader | While the process lacks messages |
//! |---|---|
//! | SUBSCRIBE, also of bridges | Fetches after the permission check and before the subscription. Later packets wait |
//! | SUBSCRIBE of a closing connection | Subscribes at once, so that the will doesn't wait. Its scan fetches |
//! | A scan that was paused while its node was down | Fetches before it continues |
//! | `retained` and `topics` in the API | Fetch, or respond with 503 after 10 seconds. Instances have no API |
//! | Presence, Sparkplug births, quotas of tenants | Read topics below `$`, which are complete |
//! | Deletion of a tenant | Reads topics below `$`. Before the node has them, it fetches or fails |
//! | Backups, adoption, handover | Read what the stores have. Regular nodes adopt what an instance lacks |
//! | Limits, metrics and counts | Count the messages of the process |

use std::pin::Pin;
use std::task::Context;

use dunlin_topic::TopicFilter;

use super::Router;
use crate::retained::fetches::{FetchOrder, RetainedFetch};
use crate::retained::storage::RetainedCopy;
use crate::sessions::session::Session;

impl Router {
    /// Returns whether this node may lack retained messages or have outdated ones, so that readers must
    /// [fetch](Self::fetch_retained) first.
    pub fn may_lack_retained(&self) -> bool {
        self.retained.fetches.is_needed()
    }

    /// Starts to fetch the retained messages that match a filter from another node. Returns `None` if this node has them.
    /// A node that accepts clients has those of all topics that start with `$`.
    pub fn fetch_retained(&self, filter: TopicFilter<'_>) -> Option<RetainedFetch> {
        self.retained.fetches.start(filter, || {
            if let Some(cluster) = self.cluster() {
                cluster.retained_fetch_ordered();
            }
        })
    }

    /// Wakes the session's connection when it can continue after [`ScanOutcome::Fetching`](crate::ScanOutcome::Fetching).
    pub fn wake_when_scan_is_fetched(&self, session: &Session, context: &mut Context<'_>) {
        let Some(mut scan) = session.subscriptions.lock().next_scan() else {
            return;
        };
        let period = self.retained.fetches.period();
        if scan.fetch_period != period {
            scan.fetch_period = period;
            scan.fetch = self.fetch_retained(scan.subscription.as_subscription().filter);
        }
        let fetch = scan.fetch.as_mut();
        if fetch.is_none_or(|fetch| Pin::new(fetch).poll(context).is_ready()) {
            context.waker().wake_by_ref();
        }
        session.subscriptions.lock().continue_scan(scan);
    }
}

/// The cluster's side of fetches of retained messages.
pub struct OnDemand<'r>(pub &'r Router);

impl OnDemand<'_> {
    /// Makes readers fetch, because this node may have missed retained messages.
    pub fn begin(&self) {
        self.0.retained.fetches.begin();
    }

    /// Lets readers continue without fetches. The caller completes the orders that it has taken.
    pub fn end(&self) {
        self.0.retained.fetches.end();
    }

    /// Records that this node has the retained messages of all topics that start with `$`.
    pub fn note_system_topics(&self) {
        self.0.retained.fetches.note_system_topics();
    }

    /// Makes later readers fetch again, because earlier results may be outdated.
    pub fn forget_fetches(&self) {
        self.0.retained.fetches.forget();
    }

    /// Takes the orders that readers have placed since the last call.
    pub fn take_orders(&self) -> Vec<FetchOrder> {
        self.0.retained.fetches.take_orders()
    }

    /// Makes all new stamps exceed `stamp`, which a message that this node lacks may have.
    pub fn raise_stamp_floor(&self, stamp: u64) {
        self.0.retained.lock().raise_stamp_floor(stamp);
    }

    /// Returns whether a node needs all of this node's retained messages to serve clients correctly.
    pub fn are_all_needed(&self) -> bool {
        self.0.retained.lock().are_all_needed()
    }

    /// Visits up to `limit` topics, starting with `from`, or with the first one if `from` is empty. Returns the messages and
    /// tombstones that match `filter`, and the topic with which the next call must start, if there are more.
    pub fn find(
        &self,
        filter: TopicFilter<'_>,
        from: &str,
        limit: usize,
    ) -> (Vec<RetainedCopy>, Option<String>) {
        self.0.retained.matching_copies(filter, from, limit)
    }
}
