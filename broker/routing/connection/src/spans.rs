//! Spans of messages with a W3C trace context, which the server exports to OpenTelemetry.
//!
//! Messages stay unchanged [MQTT-3.3.2-17], so all spans of a message are children of its publisher's span. Without a
//! [`SpanBuffer`], spans cost one branch per message.

mod trace_parent;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

use dunlin_codec::Qos;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub use trace_parent::TraceParent;

/// Maximum number of spans that wait for their export.
const MAX_BUFFERED_SPANS: usize = 8_192;

/// Maximum length in bytes of a text in a span. Longer ones are truncated.
const MAX_TEXT_BYTES: usize = 256;

/// Processing of a message for one client.
#[derive(Clone, Debug)]
pub struct Span {
    pub parent: TraceParent,
    pub operation: SpanOperation,
    /// Start and end in microseconds of the process clock.
    pub start_us: u64,
    pub end_us: u64,
    /// Client ID of the publisher or subscriber.
    pub client_id: Arc<str>,
    pub topic: String,
    pub qos: Qos,
    pub payload_bytes: usize,
    /// Reason why the message was refused or dropped.
    pub error: Option<Cow<'static, str>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanOperation {
    /// Checking and routing of a message from a publisher.
    Process {
        /// Number of matching sessions and other nodes; `None` if the message was refused or waits for the disk.
        recipients: Option<usize>,
    },
    /// Time from the arrival of a message in this process until it is encoded for a subscriber.
    Send,
}

/// Spans of all workers that wait for their export.
#[derive(Default)]
pub struct SpanBuffer {
    spans: Mutex<VecDeque<Span>>,
    /// Notified when the buffer is no longer empty.
    filled: Notify,
}

impl SpanBuffer {
    /// Adds a span. Returns `false` if the buffer is full.
    pub(crate) fn push(&self, mut span: Span) -> bool {
        if span.client_id.len() > MAX_TEXT_BYTES {
            span.client_id = truncated(&span.client_id).into();
        }
        if span.topic.len() > MAX_TEXT_BYTES {
            span.topic = truncated(&span.topic).into();
        }
        let mut spans = self.spans.lock();
        if spans.len() >= MAX_BUFFERED_SPANS {
            return false;
        }
        spans.push_back(span);
        if spans.len() == 1 {
            self.filled.notify_one();
        }
        true
    }

    /// Waits until there is a span.
    pub async fn wait_for_span(&self) {
        while self.spans.lock().is_empty() {
            self.filled.notified().await;
        }
    }

    /// Removes and returns the oldest spans, at most `limit`.
    pub fn take(&self, limit: usize) -> Vec<Span> {
        let mut spans = self.spans.lock();
        let count = limit.min(spans.len());
        spans.drain(..count).collect()
    }
}

fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT_BYTES)]
}
