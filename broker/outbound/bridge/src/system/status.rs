//! Status of a remote system for metrics and the API.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use dunlin_metrics::{Histogram, HistogramSnapshot};
use dunlin_time::WallTime;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::blocking::{BlockingMessage, SkipOutcome, SkipRequests};

/// Status of a remote system since it was created. Only the running system changes it. Any thread can read it at any
/// time with [`SystemStatus::snapshot`].
#[derive(Debug, Default)]
pub struct SystemStatus {
    /// The values that change only when a connection is opened, fails or recovers, or when a message is skipped. The
    /// other fields of this snapshot are empty, because the counters below hold them.
    links: Mutex<StatusSnapshot>,
    was_connected: AtomicBool,
    in_flight: AtomicU64,
    taken: AtomicU64,
    taken_bytes: AtomicU64,
    pub(super) skip_requests: SkipRequests,
    outgoing: Arc<TrafficCounters>,
    incoming: Arc<TrafficCounters>,
}

/// Values of a [`SystemStatus`] at one point in time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusSnapshot {
    /// Client ID of a bridge on the remote broker.
    pub client_id: Option<String>,
    /// Whether the remote system has accepted a connection or a batch of messages, and has not been unreachable since.
    pub connected: bool,
    /// Whether the local broker has accepted the connection of the remote system, and the connection is open.
    pub local_connected: bool,
    /// Number of times that `connected` became true again after the first time.
    pub reconnects: u64,
    /// Last error, such as a failed connection, a refused subscription or a rejected batch of messages.
    pub last_error: Option<String>,
    /// Whether a system without a connection, such as a webhook, has had nothing to retry since `last_error`.
    pub is_error_over: bool,
    /// Last message that was skipped.
    pub last_skipped: Option<SkippedMessage>,
    /// Message whose delivery has failed and is retried. Can be outdated by a fraction of a second.
    pub blocking: Option<BlockingMessage>,
    /// Number of QoS 1 and 2 messages that have left the queue of the local broker, but are not delivered yet.
    pub taken: u64,
    /// Size of the topics and payloads of the messages in `taken`.
    pub taken_bytes: u64,
    /// Time of the oldest message in `taken`, in milliseconds since 1970. Can be outdated by a fraction of a second.
    pub oldest_taken_ms: Option<u64>,
    /// Names of the MQTT features that a bridge has turned off temporarily, because the remote broker has rejected
    /// them.
    pub fallbacks: Vec<&'static str>,
    /// Number of messages that were sent to the remote system or to the local broker, and whose receiver still has to
    /// confirm them. QoS 0 messages to MQTT brokers need no confirmation.
    pub in_flight: u64,
    /// Messages from the local broker to the remote system.
    pub outgoing: TrafficSnapshot,
    /// Messages from the remote system to the local broker.
    pub incoming: TrafficSnapshot,
}

/// A message that was skipped, because its destination rejects it permanently or it can't be processed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SkippedMessage {
    /// Topic of the message.
    pub topic: String,
    /// Reason, for display.
    pub reason: String,
}

/// Number, size and latency of the messages in one direction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrafficSnapshot {
    /// Number of delivered messages: those that the receiver has confirmed, and those that were sent and need no
    /// confirmation.
    pub messages: u64,
    /// Size in bytes of the topics, properties and payloads of delivered messages.
    pub bytes: u64,
    /// Number of dropped messages, for example because they were expired, too large or refused by the receiver, or had
    /// QoS 0 while the receiver was unreachable or too slow.
    pub dropped: u64,
    /// Number of messages that were skipped, because the receiver rejects them permanently or they can't be
    /// processed. Only those that are lost also count as dropped.
    pub skipped: u64,
    /// Number of skipped messages that the local broker has accepted on the dead-letter topic.
    pub dead_letters: u64,
    /// Number of messages removed by the mapper plugin, by the topic rules or by loop detection.
    pub filtered: u64,
    /// Time from sending a message or a batch of messages until the receiver has answered.
    pub latencies: HistogramSnapshot,
    /// Time at which the last message was delivered.
    pub last_delivered: Option<WallTime>,
}

/// Counters for the messages of one direction.
#[derive(Debug, Default)]
pub(crate) struct TrafficCounters {
    messages: AtomicU64,
    bytes: AtomicU64,
    dropped: AtomicU64,
    skipped: AtomicU64,
    dead_letters: AtomicU64,
    filtered: AtomicU64,
    latency: Histogram,
    /// Value of `messages` at the last call of [`TrafficCounters::record_last_delivery_time`].
    timed_messages: AtomicU64,
    /// Milliseconds of the [`WallTime`] of the last delivery; 0 if there was none.
    last_delivered: AtomicU64,
}

impl SystemStatus {
    /// Returns the current values.
    pub fn snapshot(&self) -> StatusSnapshot {
        let links = self.links.lock();
        StatusSnapshot {
            taken: self.taken.load(Ordering::Relaxed),
            taken_bytes: self.taken_bytes.load(Ordering::Relaxed),
            in_flight: self.in_flight.load(Ordering::Relaxed),
            outgoing: self.outgoing.snapshot(),
            incoming: self.incoming.snapshot(),
            ..links.clone()
        }
    }

    /// Returns a status with the same counters, but without connections, errors and messages in flight.
    pub(super) fn for_next_run(&self) -> Self {
        let links = self.links.lock();
        SystemStatus {
            links: Mutex::new(StatusSnapshot {
                reconnects: links.reconnects,
                last_skipped: links.last_skipped.clone(),
                ..StatusSnapshot::default()
            }),
            was_connected: self.was_connected.load(Ordering::Relaxed).into(),
            outgoing: self.outgoing.clone(),
            incoming: self.incoming.clone(),
            ..SystemStatus::default()
        }
    }

    /// Asks the running system to skip the message that blocks it. If a batch has failed, the system first sends its
    /// parts separately to find that message. Dropping the receiver doesn't cancel the request.
    pub fn request_skip(&self) -> oneshot::Receiver<SkipOutcome> {
        self.skip_requests.add()
    }

    /// Answers the open calls of [`SystemStatus::request_skip`].
    pub(crate) fn reply_to_skip_requests(&self, outcome: &SkipOutcome) {
        self.set_message_blocking_delivery(None);
        self.skip_requests.answer(outcome);
    }

    pub(super) fn set_message_blocking_delivery(&self, message: Option<BlockingMessage>) {
        self.links.lock().blocking = message;
    }

    pub(super) fn set_oldest_taken_ms(&self, time: Option<u64>) {
        self.links.lock().oldest_taken_ms = time;
    }

    pub(super) fn set_unacknowledged_from_local_broker(&self, messages: usize, bytes: usize) {
        self.taken_bytes.store(bytes as u64, Ordering::Relaxed);
        self.taken.store(messages as u64, Ordering::Relaxed);
    }

    /// Returns the counters for messages from the local broker to the remote system.
    pub(crate) fn outgoing(&self) -> &Arc<TrafficCounters> {
        &self.outgoing
    }

    /// Returns the counters for messages from the remote system to the local broker.
    pub(crate) fn incoming(&self) -> &Arc<TrafficCounters> {
        &self.incoming
    }

    /// Records `now` as the time of the last delivery, for each direction that has delivered messages since the last
    /// call.
    pub(crate) fn record_last_delivery_time(&self, now: WallTime) {
        self.outgoing.record_last_delivery_time(now);
        self.incoming.record_last_delivery_time(now);
    }

    /// Records that the remote system has accepted a connection or a batch of messages. Returns whether it was
    /// disconnected before.
    pub(crate) fn set_connected(&self) -> bool {
        let mut links = self.links.lock();
        if links.connected {
            return false;
        }
        links.reconnects += u64::from(self.was_connected.swap(true, Ordering::Relaxed));
        links.connected = true;
        true
    }

    /// Records that the remote system is unreachable, or that the connection was closed.
    pub(crate) fn set_disconnected(&self) {
        self.links.lock().connected = false;
    }

    /// Records whether the connection to the local broker is open.
    pub(crate) fn set_local_connected(&self, connected: bool) {
        self.links.lock().local_connected = connected;
    }

    pub(crate) fn set_error(&self, error: String) {
        let mut links = self.links.lock();
        links.last_error = Some(error);
        links.is_error_over = false;
    }

    /// Records that the last error holds up no message anymore.
    pub(crate) fn set_error_over(&self) {
        self.links.lock().is_error_over = true;
    }

    /// Records an error of the remote system, preceded by its address unless the error already names it.
    pub(crate) fn set_remote_error(&self, address: &str, error: &str) {
        let prefix = format!("{address}: ");
        let prefix = if error.contains(&prefix) { "" } else { &prefix };
        self.set_error(format!("{prefix}{error}"));
    }

    pub(crate) fn set_client_id(&self, client_id: String) {
        self.links.lock().client_id = Some(client_id);
    }

    pub(crate) fn set_last_skipped(&self, message: SkippedMessage) {
        self.links.lock().last_skipped = Some(message);
    }

    pub(crate) fn set_turned_off_features(&self, names: Vec<&'static str>) {
        self.links.lock().fallbacks = names;
    }

    pub(crate) fn set_in_flight(&self, messages: usize) {
        self.in_flight.store(messages as u64, Ordering::Relaxed);
    }
}

impl TrafficCounters {
    pub fn count_delivered(&self, bytes: usize) {
        add(&self.messages, 1);
        add(&self.bytes, bytes as u64);
    }

    fn record_last_delivery_time(&self, now: WallTime) {
        let messages = self.messages.load(Ordering::Relaxed);
        if self.timed_messages.load(Ordering::Relaxed) != messages {
            self.timed_messages.store(messages, Ordering::Relaxed);
            self.last_delivered.store(now.0, Ordering::Relaxed);
        }
    }

    pub fn count_dropped(&self) {
        add(&self.dropped, 1);
    }

    /// Counts a skipped message. If it is lost, the caller also counts it as dropped.
    pub fn count_skipped(&self) {
        add(&self.skipped, 1);
    }

    pub fn count_dead_letter(&self) {
        add(&self.dead_letters, 1);
    }

    /// Counts QoS 0 messages that the local broker has refused to queue for the remote system.
    pub fn count_refused(&self, messages: u32) {
        add(&self.dropped, messages.into());
    }

    pub fn count_filtered(&self) {
        add(&self.filtered, 1);
    }

    /// Records the time from sending a message or a batch of messages until the receiver has answered.
    pub fn record_latency(&self, latency: Duration) {
        self.latency.record_shared(latency);
    }

    pub fn snapshot(&self) -> TrafficSnapshot {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        TrafficSnapshot {
            messages: read(&self.messages),
            bytes: read(&self.bytes),
            dropped: read(&self.dropped),
            skipped: read(&self.skipped),
            dead_letters: read(&self.dead_letters),
            filtered: read(&self.filtered),
            latencies: self.latency.snapshot(),
            last_delivered: Some(WallTime(read(&self.last_delivered))).filter(|at| at.0 > 0),
        }
    }
}

fn add(counter: &AtomicU64, n: u64) {
    counter.fetch_add(n, Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_run_keeps_the_counters_but_not_the_error() {
        let status = SystemStatus::default();
        status.outgoing().count_delivered(1);
        status.outgoing().count_dropped();
        status.record_last_delivery_time(WallTime(7));
        status.set_error("refused".into());
        let next = status.for_next_run().snapshot();
        assert_eq!(next.outgoing.dropped, 1);
        assert_eq!(next.outgoing.last_delivered, Some(WallTime(7)));
        assert_eq!(next.last_error, None);
    }

    #[test]
    fn only_recoveries_count_as_reconnects() {
        let status = SystemStatus::default();
        let state = || {
            let now = status.snapshot();
            (now.connected, now.reconnects)
        };
        status.set_disconnected();
        assert_eq!(state(), (false, 0));
        assert!(status.set_connected());
        assert!(!status.set_connected());
        assert_eq!(state(), (true, 0));
        status.set_disconnected();
        status.set_disconnected();
        assert_eq!(state(), (false, 0));
        assert!(status.set_connected());
        assert_eq!(state(), (true, 1));
    }
}
