//! State of the declared queues and streams whose messages are on this node.

use dunlin_queues::{FeedId, FeedStatus, QueueSettings};
use dunlin_router::admission::Shortage;
use dunlin_text::display::format_bytes;
use futures_util::future::join_all;

use crate::context::Admin;
use crate::forecast::seconds_since;

/// Returns the state of the queues and streams on this node that `is_wanted` selects, sorted by kind and name. Those
/// that stop meanwhile are left out.
pub async fn statuses_on_this_node(
    admin: &Admin,
    is_wanted: impl Fn(&FeedId) -> bool,
) -> Vec<FeedStatus> {
    let feeds = &admin.feeds.feeds;
    let ids = Vec::from_iter(feeds.hosted().into_iter().filter(is_wanted));
    let statuses = join_all(ids.iter().map(|id| feeds.status(id))).await;
    let mut all = Vec::from_iter(statuses.into_iter().flatten());
    all.sort_unstable_by(|one, other| one.id.cmp(&other.id));
    all
}

/// Returns the number of delivered messages of a queue that are neither acknowledged nor past `ack_timeout`.
pub fn inflight(status: &FeedStatus) -> u64 {
    status.consumers.iter().map(|it| it.inflight).sum()
}

/// Returns the age of the oldest message, or 0 if there is none.
pub fn oldest_age_seconds(status: &FeedStatus) -> u64 {
    status.oldest_ms.map_or(0, seconds_since)
}

/// Describes the limit that a full queue has reached, with the name of its setting.
pub fn limit_of_queue(settings: &QueueSettings, shortage: Shortage) -> String {
    match settings.max_bytes.filter(|_| shortage == Shortage::Queue) {
        Some(bytes) => format!("{} (max_bytes)", format_bytes(bytes as u64)),
        None => "its share of limits.disk".into(),
    }
}
