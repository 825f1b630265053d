//! Notes about published messages for traces and topic statistics.

use dunlin_router::{Publication, Published};
use dunlin_topic::TopicName;

use crate::client::Client;
use crate::worker::samples::TopicSample;
use crate::worker::turn::Turn;

/// Tells active traces which queues and streams take a message.
#[cold]
pub(super) fn trace_stored(turn: &mut Turn<'_, '_>, topic: TopicName<'_>, published: &Published) {
    let feeds = turn.worker.feeds.feeds_subscribed_to(topic);
    if !feeds.is_empty() && !published.is_refused {
        // The router only reports how many queues have dropped the message, and not which ones.
        let verb = if published.full == 0 {
            "stored in"
        } else {
            "offered to"
        };
        let names = Vec::from_iter(feeds.iter().map(ToString::to_string));
        turn.trace_notes
            .add(|| format!("{verb} {}", names.join(", ")));
    }
}

/// Tells active traces if a permitted message has no subscribers or misses some of them.
#[cold]
pub(super) fn trace_undelivered(turn: &mut Turn<'_, '_>, published: &Published) {
    let Published { matched, full, .. } = *published;
    if full > 0 {
        let note = || format!("dropped: queue full for {full} of {matched} subscribers");
        turn.trace_notes.add(note);
    } else if matched == 0 && !published.is_retained {
        turn.trace_notes.add(|| "no matching subscribers".into());
    }
}

/// Records a message for the rates and recent values of its topic.
#[cold]
pub(super) fn sample(client: &mut Client, turn: &Turn<'_, '_>, message: &Publication<'_>) {
    let (now, mut samples) = (turn.now, turn.worker.samples.borrow_mut());
    // Messages from other nodes are sampled on the node of their publisher.
    if !samples.is_enabled || client.is_node() {
        return client
            .sampler
            .stop_sampling_until_next_window(now.monotonic);
    }
    let selected = client.sampler.select(now.monotonic, samples.random());
    let sample = TopicSample {
        topic: message.topic.as_str(),
        client_id: &client.session.client_id,
        payload: message.payload,
        payload_bytes: message.payload.len(),
        qos: message.qos,
        retain: message.retain,
        at: now.wall,
        weight: selected.weight,
    };
    samples.add(now.monotonic, selected.position, sample);
}
