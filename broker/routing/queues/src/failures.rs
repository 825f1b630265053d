//! Reports failed deliveries to traces. Traces can't detect them from packets: a timeout has no packet, and the queue may be
//! on another node.

use std::sync::{Arc, OnceLock};

use dunlin_codec::ReasonCode;
use dunlin_session::Message;

/// Delivery from a queue that a consumer has not acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct FailedDelivery<'a> {
    /// Name of the queue.
    pub queue: &'a str,
    pub message: &'a Message,
    /// Client ID of the consumer.
    pub consumer: &'a str,
    /// Number of this delivery, starting at 1.
    pub delivery: u32,
    pub reason: &'a str,
    /// Whether the message has become a dead letter. If not, it is tried again.
    pub is_last: bool,
}

type Observer = Box<dyn Fn(FailedDelivery<'_>) + Send + Sync>;

/// Receiver of the failed deliveries of all queues on a node. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct FailureObserver(Arc<OnceLock<Observer>>);

impl FailureObserver {
    pub fn set(&self, observer: Observer) {
        let is_first = self.0.set(observer).is_ok();
        debug_assert!(is_first, "a node has one observer");
    }

    pub fn report(&self, failure: FailedDelivery<'_>) {
        if let Some(observer) = self.0.get() {
            observer(failure);
        }
    }
}

/// Explains the reason of a failed delivery to operators. Dead letters store the short form, which programs compare.
pub fn explain_failure(reason: &str) -> String {
    explain_rejection(reason).unwrap_or_else(|| reason.into())
}

fn explain_rejection(reason: &str) -> Option<String> {
    let (digits, place) = reason
        .strip_prefix("rejected with 0x")?
        .split_at_checked(2)?;
    let code = ReasonCode::from_u8(u8::from_str_radix(digits, 16).ok()?)?;
    Some(format!(
        "rejected by the worker{place}: {} (0x{digits})",
        code.name()
    ))
}
