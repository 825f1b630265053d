//! Messages that block a remote system, and the requests of operators to skip them.
//!
//! An error that a message causes looks like an outage, so a remote system retries it without limit. Only an operator
//! can decide that the message is at fault.

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::mapper::TransitMessage;

/// The oldest message whose delivery has failed, and for which later messages wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlockingMessage {
    /// Topic of the message.
    pub topic: String,
    /// ID of the message, if it has one.
    pub id: Option<String>,
    /// Time at which the message was accepted in milliseconds since 1970, if it is known.
    pub timestamp: Option<u64>,
    /// Number of messages that have failed together, starting with this one. Any of them can be the cause.
    pub messages: usize,
    /// Error of the last attempt.
    pub reason: String,
}

impl BlockingMessage {
    pub(crate) fn new(first: &TransitMessage, messages: usize, reason: &str) -> Self {
        BlockingMessage {
            topic: first.source_topic.as_deref().unwrap_or(&first.topic).into(),
            id: first.id.as_deref().map(str::to_owned),
            timestamp: Some(first.timestamp).filter(|at| *at > 0),
            messages,
            reason: reason.to_owned(),
        }
    }

    /// Returns the reason for the log and the dead letter if an operator skips the message.
    pub(crate) fn skip_reason(&self) -> String {
        format!("skipped by an operator: {}", self.reason)
    }
}

/// Result of a request to skip the blocking message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SkipOutcome {
    /// This message has failed even when it was sent alone, and was skipped.
    Skipped(BlockingMessage),
    /// No message has failed, or the failed messages were delivered in another attempt.
    NotBlocked,
    /// The remote system is unreachable, so no message is the cause and none was skipped. Contains the error.
    Unreachable(String),
}

/// Open requests to skip the blocking message. All of them share one outcome, so a repeated request doesn't skip a
/// second message.
#[derive(Debug, Default)]
pub(crate) struct SkipRequests {
    /// Reply channels of the open skip requests. Bounded by the number of callers that still wait, because each new
    /// request removes the closed channels.
    waiting: Mutex<Vec<oneshot::Sender<SkipOutcome>>>,
    added: Notify,
}

impl SkipRequests {
    pub fn add(&self) -> oneshot::Receiver<SkipOutcome> {
        let (sender, receiver) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        waiting.retain(|earlier| !earlier.is_closed());
        waiting.push(sender);
        self.added.notify_one();
        receiver
    }

    /// Waits for a request. Cancel safe.
    pub async fn next(&self) {
        loop {
            self.added.notified().await;
            // `answer` replies to all waiting skip requests at once, so the request that caused this notification may
            // already be answered and gone.
            if !self.waiting.lock().is_empty() {
                return;
            }
        }
    }

    pub fn answer(&self, outcome: &SkipOutcome) {
        for sender in self.waiting.lock().drain(..) {
            // Fails if the caller no longer waits.
            let _ = sender.send(outcome.clone());
        }
    }
}
