//! Metrics of declared queues and streams. Only the node with the messages reports them.

use dunlin_queues::{FeedKind, FeedStatus};
use prometheus::proto::MetricFamily;

use super::families::partitioned_family;
use crate::feed_state::{inflight, oldest_age_seconds};

/// Name, description and value of a metric.
type Row = (&'static str, &'static str, fn(&FeedStatus) -> u64);

const QUEUE_METRICS: &[Row] = &[
    (
        "queue_messages",
        "Messages in a queue, including those that workers have.",
        |it| it.messages,
    ),
    ("queue_bytes", "Size of the messages in a queue.", |it| {
        it.bytes
    }),
    (
        "queue_oldest_message_age_seconds",
        "Age of the oldest message in a queue; 0 if it is empty.",
        oldest_age_seconds,
    ),
    ("queue_workers", "Workers of a queue on all nodes.", |it| {
        it.consumers.len() as u64
    }),
    (
        "queue_inflight_messages",
        "Messages that workers still have time to acknowledge.",
        inflight,
    ),
    (
        "queue_retrying_messages",
        "Messages that wait for a retry.",
        |it| it.retrying,
    ),
    (
        "queue_dead_letters",
        "Stored dead letters of a queue.",
        |it| it.dead_letters,
    ),
    (
        "queue_full",
        "1 while when_full applies to new messages.",
        |it| it.is_full.into(),
    ),
    (
        "queue_blocked",
        "1 while idle workers get no messages, because too many older ones wait for their key, a retry or another worker.",
        |it| it.is_blocked.into(),
    ),
    (
        "queue_delivered_total",
        "Messages passed to workers, including retries.",
        |it| it.totals.delivered,
    ),
    (
        "queue_acknowledged_total",
        "Messages that workers have acknowledged.",
        |it| it.totals.acknowledged,
    ),
    (
        "queue_retried_total",
        "Failed deliveries after which the message was tried again.",
        |it| it.totals.retried,
    ),
    (
        "queue_dead_lettered_total",
        "Messages that have become dead letters.",
        |it| it.totals.dead_lettered,
    ),
    (
        "queue_expired_total",
        "Messages dropped because of max_age or their Message Expiry Interval.",
        |it| it.totals.expired,
    ),
    (
        "queue_dropped_total",
        "Messages and dead letters dropped because there was no room.",
        |it| it.totals.dropped,
    ),
];

const STREAM_METRICS: &[Row] = &[
    ("stream_messages", "Stored messages of a stream.", |it| {
        it.messages
    }),
    ("stream_bytes", "Size of the messages of a stream.", |it| {
        it.bytes
    }),
    (
        "stream_oldest_message_age_seconds",
        "Age of the oldest message of a stream; 0 if it is empty.",
        oldest_age_seconds,
    ),
    (
        "stream_readers",
        "Readers of a stream on all nodes.",
        |it| it.consumers.len() as u64,
    ),
    (
        "stream_max_reader_lag_messages",
        "Messages by which the slowest connected reader is behind.",
        |it| it.consumers.iter().map(|it| it.lag).max().unwrap_or(0),
    ),
    (
        "stream_delivered_total",
        "Messages passed to readers.",
        |it| it.totals.delivered,
    ),
    (
        "stream_skipped_total",
        "Messages that were deleted or damaged before a reader got to them.",
        |it| it.totals.skipped,
    ),
    (
        "stream_dropped_total",
        "Messages dropped because there was no room.",
        |it| it.totals.dropped,
    ),
];

/// Returns the Prometheus metrics of these queues and streams.
pub fn families(hosted: &[FeedStatus]) -> Vec<MetricFamily> {
    let mut families = Vec::new();
    for (kind, rows) in [
        (FeedKind::Queue, QUEUE_METRICS),
        (FeedKind::Stream, STREAM_METRICS),
    ] {
        let feeds = Vec::from_iter(hosted.iter().filter(|it| it.id.kind() == kind));
        families.extend(rows.iter().map(|row| family(row, &feeds)));
    }
    families
}

fn family((name, help, value): &Row, feeds: &[&FeedStatus]) -> MetricFamily {
    let values = feeds.iter().map(|feed| {
        let label = (feed.id.kind().as_str(), feed.id.name());
        ([label], feed.id.partition(), value(feed) as f64)
    });
    partitioned_family(name, help, values)
}
