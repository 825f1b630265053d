//! Recording of [spans](crate::spans) for the messages of a client.

use dunlin_codec::{Properties, Publish};
use dunlin_metrics::Counter;
use dunlin_router::Published;
use dunlin_session::{Delivery, SendOutcome};

use super::Client;
use super::publish_refusal::PublishRefusal;
use crate::spans::{Span, SpanOperation, TraceParent};
use crate::worker::Worker;

/// Outcome of a client's message.
pub(crate) enum PublishResult<'p> {
    Routed(&'p Published),
    /// The message waits for the store or a full queue.
    Delayed,
    Refused(PublishRefusal),
}

/// Records that the broker has processed a message from a client, if the message has a trace context.
#[cold]
pub(crate) fn record_processed(
    worker: &Worker,
    client: &Client,
    topic: &str,
    publish: &Publish<'_>,
    result: PublishResult<'_>,
) {
    let Some(parent) = parent_for(client, publish.properties) else {
        return;
    };
    let (recipients, error) = match result {
        PublishResult::Routed(published) if !published.is_complete() => (None, None),
        PublishResult::Routed(Published {
            matched, full: 0, ..
        }) => (Some(*matched), None),
        PublishResult::Routed(Published { matched, full, .. }) => {
            let error = format!("the queues of {full} of {matched} recipients are full");
            (Some(*matched), Some(error.into()))
        }
        PublishResult::Delayed => (None, None),
        PublishResult::Refused(refusal) => (
            None,
            Some(
                refusal
                    .cause()
                    .unwrap_or("the client may not publish this message")
                    .into(),
            ),
        ),
    };
    let span = Span {
        parent,
        operation: SpanOperation::Process { recipients },
        start_us: worker.counters.turn_start_us(),
        end_us: worker.clock.now_and_uptime_us().1,
        client_id: client.session.client_id.clone(),
        topic: topic.into(),
        qos: publish.qos,
        payload_bytes: publish.payload.len(),
        error,
    };
    record(worker, span);
}

/// Starts the span of a message that is about to be sent to a client. Returns `None` if the message has no trace context.
#[cold]
pub(crate) fn start_sending(
    worker: &Worker,
    client: &Client,
    delivery: &Delivery,
) -> Option<Box<Span>> {
    let message = &delivery.message;
    let parent = parent_for(client, message.properties())?;
    let end_us = worker.clock.now_and_uptime_us().1;
    // Ignore the arrival time of a retained message, because it may be days old.
    let arrival = message.arrival().filter(|_| !delivery.retain);
    Some(Box::new(Span {
        parent,
        operation: SpanOperation::Send,
        start_us: arrival.map_or(end_us, |arrival| arrival.at_us.min(end_us)),
        end_us,
        client_id: client.session.client_id.clone(),
        topic: message.topic().into(),
        qos: delivery.qos,
        payload_bytes: message.payload().len(),
        error: None,
    }))
}

/// Ends a span that [`start_sending`] has started, and queues it for export.
#[cold]
pub(crate) fn finish_sending(worker: &Worker, mut span: Span, outcome: &SendOutcome) {
    span.error = match outcome {
        SendOutcome::Sent => None,
        SendOutcome::Expired => Some("the message has expired".into()),
        SendOutcome::TooLarge => {
            Some("the message exceeds the client's maximum packet size".into())
        }
    };
    record(worker, span);
}

/// Returns the trace parent in a message's properties. Returns `None` if `client` is another cluster node: it only
/// forwards messages, so no spans are recorded for it.
fn parent_for(client: &Client, properties: Properties<'_>) -> Option<TraceParent> {
    if client.is_node() {
        None
    } else {
        TraceParent::from_properties(properties)
    }
}

fn record(worker: &Worker, span: Span) {
    if worker
        .spans
        .as_ref()
        .is_some_and(|buffer| !buffer.push(span))
    {
        worker.counters.add(Counter::SpansDropped, 1);
    }
}
