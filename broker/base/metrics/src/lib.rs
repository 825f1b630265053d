//! Counters, latency histograms and rate-limited logging of incidents.
//!
//! Each worker thread updates its own [`WorkerCounters`] without atomic read-modify-write operations. [`Registry`] sums
//! them up when metrics are read. To add a counter, add a row to the table of [`Counter`]: name and help appear in
//! `/metrics`.
//!
//! [`IncidentLog`] logs a refused client or dropped message once, and then the number of repetitions every minute.
//!
//! [`Timing`] and [`DeliveryPath`] list the measured latencies. Measuring messages doesn't read the clock each time:
//! whenever a worker starts to process a connection, it passes the current time to [`WorkerCounters::begin_turn`].
//!
//! This crate doesn't export metrics; the server formats them for Prometheus.
#![forbid(unsafe_code)]

mod delivery;
mod denials;
mod histogram;
mod incidents;
mod traffic;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;

pub use delivery::{DeliveryPath, RecipientKind};
pub use denials::{DenialReason, Denials};
pub use histogram::{Histogram, HistogramSnapshot, MAX_QUANTILE_MS};
pub use incidents::{
    Incident, IncidentLog, IncidentRecord, MAX_RECENT_INCIDENTS, MAX_STREAK_GAP, Recipient, Source,
};
pub use traffic::{DisconnectReason, ListenerTotals, ListenerTraffic, SingleWriterCounter};

macro_rules! counters {
    ($($variant:ident $name:literal $help:literal)*) => {
        /// Counters of the broker. They only increase; gauges, such as the number of open connections, are differences
        /// of two counters.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Counter { $(#[doc = $help] $variant),* }

        impl Counter {
            /// All counters, in the order of `/metrics`.
            pub const ALL: &'static [Counter] = &[$(Counter::$variant),*];

            /// Returns the counter's name in Prometheus without the prefix `dunlin_`.
            pub fn name(self) -> &'static str {
                match self { $(Counter::$variant => $name),* }
            }

            /// Returns a one-line description of the counter.
            pub fn help(self) -> &'static str {
                match self { $(Counter::$variant => $help),* }
            }
        }
    };
}

counters! {
    SocketsAccepted "sockets_accepted_total" "Sockets accepted by all listeners."
    HandshakesFailed "handshakes_failed_total" "Sockets closed before a CONNECT was accepted."
    ConnectionsOpened "connections_opened_total" "Connections that got a successful CONNACK."
    ConnectionsClosed "connections_closed_total" "Connections that ended after a successful CONNACK."
    ConnectsRefused "connects_refused_total" "CONNECT packets refused, for any reason."
    ConnectsUnavailable "connects_unavailable_total" "CONNECT packets that failed because a login, a session, the disk or the cluster was unavailable, or whose client left after a second of waiting."
    AuthenticationsDenied "authentications_denied_total" "CONNECT packets refused by authentication. The reason unavailable means that a plugin or its service has failed, and busy that password checks were overloaded."
    TakeOvers "take_overs_total" "Connections replaced by a newer one with the same client ID."
    ConnectionsOverLimit "connections_over_limit_total" "Sockets closed because limits.connections was reached."
    ConnectionsOverListenerLimit "connections_over_listener_limit_total" "Sockets closed because their listener's max_connections was reached."
    ConnectionsOverAddressLimit "connections_over_address_limit_total" "Sockets closed because limits.connections_per_address was reached."
    ConnectionsShortOfMemory "connections_short_of_memory_total" "Sockets and connections closed because the process was over its memory budget."
    HttpRequestsOverLimit "http_requests_over_limit_total" "HTTP requests for a reply that failed because limits.memory or limits.connections had no room for the request or the reply."
    AcceptsPaced "accepts_paced_total" "Sockets that waited because of limits.handshakes_per_second."
    ConnectTimeouts "connect_timeouts_total" "Sockets closed because no complete CONNECT arrived within limits.connect_timeout."
    SessionsOverLimit "sessions_over_limit_total" "CONNECT packets refused because limits.sessions, or the part of limits.memory for sessions, was reached."
    ConnectsToForeignSessions "connects_foreign_session_total" "CONNECT packets refused because the session with their client ID belongs to another user."
    PacketsTooLarge "packets_too_large_total" "Connections closed because of a packet above the maximum packet size."
    ReceiveMaximumExceeded "receive_maximum_exceeded_total" "Connections closed because of more unacknowledged PUBLISH packets than Receive Maximum."
    TopicsRefused "topics_refused_total" "Connections closed because of a topic name with too many levels or bytes."
    FiltersRefused "filters_refused_total" "Topic filters refused because of too many levels or bytes."
    SubscriptionsOverLimit "subscriptions_over_limit_total" "Topic filters refused because limits.subscriptions was reached."
    PublishesTooLarge "publishes_too_large_total" "PUBLISH packets refused because of a payload above limits.payload_size."
    PublishesOverRateLimit "publishes_over_rate_limit_total" "PUBLISH packets dropped because their connection ended while they waited for a rate limit."
    PublishesStorageFull "publishes_storage_full_total" "PUBLISH packets refused because the disk is full."
    PublishesQueueFull "publishes_queue_full_total" "PUBLISH packets refused because a queue or the quota of a tenant is full."
    QueueWaits "queue_waits_total" "Messages that waited with their publisher because the queue of a subscriber was full, or another node was behind."
    StoreWaits "disk_waits_total" "Clients that waited because the disk could not keep up with writes."
    KeepAliveTimeouts "keep_alive_timeouts_total" "Connections closed because the client was silent for one and a half keep-alive intervals."
    ProtocolErrors "protocol_errors_total" "Connections closed because of a protocol error."
    SlowConsumersClosed "slow_consumers_closed_total" "Connections closed because the client did not read for too long, or fell so far behind that it would have missed messages."
    BytesReceived "bytes_received_total" "Bytes read from clients, after TLS and WebSocket."
    BytesSent "bytes_sent_total" "Bytes written to clients, before TLS and WebSocket."
    PacketsReceived "packets_received_total" "MQTT packets of any type read from clients."
    PublishesReceived "publishes_received_total" "PUBLISH packets read from clients."
    PublishesSent "publishes_sent_total" "PUBLISH packets written to clients."
    PublishBytesReceived "publish_bytes_received_total" "Payload bytes of PUBLISH packets read from clients."
    PublishBytesSent "publish_bytes_sent_total" "Payload bytes of PUBLISH packets written to clients."
    PublishesUnrouted "publishes_unrouted_total" "PUBLISH packets that no subscription matched."
    PublishesDenied "publishes_denied_total" "PUBLISH packets refused by access rules."
    PublishesUndecided "publishes_undecided_total" "PUBLISH packets refused because a plugin failed."
    PublishesFiltered "publishes_filtered_total" "PUBLISH packets dropped by a plugin."
    PluginTimeExceeded "plugin_time_exceeded_total" "Pauses of clients that exceeded limits.plugin_time while other clients were waiting."
    SubscribesDenied "subscribes_denied_total" "Topic filters refused by access rules."
    DeliveriesDenied "deliveries_denied_total" "Messages not delivered because the subscriber may not read the topic."
    SharedMoved "shared_messages_moved_total" "Messages that moved from an offline or stalled member of a shared subscription to another."
    DroppedQueueFull "messages_dropped_queue_full_total" "Messages dropped because a subscriber's queue was at its limit."
    DroppedExpired "messages_dropped_expired_total" "Messages dropped because their expiry interval had passed."
    DroppedTooLarge "messages_dropped_too_large_total" "Messages dropped because they exceed a subscriber's maximum packet size."
    DroppedSessionEnded "messages_dropped_session_ended_total" "Messages dropped with the queue of a session that ended."
    DroppedPurged "messages_dropped_purged_total" "Messages that an operator has purged from a queue."
    DroppedDamaged "messages_dropped_damaged_total" "Messages dropped because their copy on disk is damaged."
    DroppedByNode "messages_dropped_by_node_total" "Messages dropped because another node of the cluster can't accept them."
    DroppedMemory "messages_dropped_memory_total" "Messages dropped because the process was over its memory budget."
    FilesRepaired "backlog_repaired_files_total" "Damaged files of backlogs that were replaced by their copy in a replica."
    RetainedRefused "retained_refused_total" "Retained messages not kept because a retained limit was reached."
    ThrottledPublishers "throttled_publishers_total" "Pauses in reading from clients because of a rate limit."
    SessionsCreated "sessions_created_total" "Sessions created."
    SessionsEnded "sessions_ended_total" "Sessions ended, by the client or by expiry."
    SessionsExpired "sessions_expired_total" "Sessions ended by expiry."
    SubscriptionsAdded "subscriptions_added_total" "Subscriptions created."
    SubscriptionsLoaded "subscriptions_loaded_total" "Subscriptions that were read from data_dir, or came with a session from another node."
    SubscriptionsRemoved "subscriptions_removed_total" "Subscriptions removed."
    RelaysOpened "relays_opened_total" "Clients relayed to the node that has their session."
    RelaysClosed "relays_closed_total" "Relayed clients that disconnected."
    WillsPublished "wills_published_total" "Will messages published."
    SpansExported "spans_exported_total" "Spans sent to the OpenTelemetry collector."
    SpansDropped "spans_dropped_total" "Spans dropped because the OpenTelemetry collector refused them, was unreachable or too slow."
}

/// Latencies measured by worker threads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timing {
    /// Time from reading a PUBLISH to sending PUBACK or PUBREC.
    Acknowledgement,
    /// Time to authenticate a client, without waiting for the client during enhanced authentication.
    Authentication,
}

const TIMINGS: usize = Timing::Authentication as usize + 1;

/// Counters and histograms of one worker thread. Only that thread updates them; any thread may read them.
#[derive(Debug)]
pub struct WorkerCounters {
    counts: Vec<AtomicU64>,
    timings: [Histogram; TIMINGS],
    /// Delivery times by [`DeliveryPath::from_node`] and [`DeliveryPath::recipient`].
    deliveries: [[Histogram; RecipientKind::ALL.len()]; 2],
    disconnects: Vec<SingleWriterCounter>,
    // Locked when a login is refused and when metrics are read.
    denials: Mutex<Denials>,
    /// Traffic counters of each listener, by listener name.
    // Locked when a connection is accepted or refused and when metrics are read, never per message.
    traffic: Mutex<BTreeMap<Arc<str>, Arc<ListenerTraffic>>>,
    /// Time at which the worker started to process its current connection, set by [`WorkerCounters::begin_turn`].
    /// Latency measurements use it as the current time, to avoid reading the clock.
    turn_us: AtomicU64,
    incidents: Arc<IncidentLog>,
}

impl Default for WorkerCounters {
    /// Creates counters that don't belong to a [`Registry`], so they aren't included in its totals.
    fn default() -> Self {
        WorkerCounters::new(Arc::default())
    }
}

impl WorkerCounters {
    fn new(incidents: Arc<IncidentLog>) -> Self {
        WorkerCounters {
            counts: Counter::ALL.iter().map(|_| AtomicU64::new(0)).collect(),
            timings: Default::default(),
            deliveries: Default::default(),
            disconnects: DisconnectReason::ALL
                .iter()
                .map(|_| SingleWriterCounter::default())
                .collect(),
            denials: Mutex::default(),
            traffic: Mutex::default(),
            turn_us: AtomicU64::new(0),
            incidents,
        }
    }

    /// Returns the incident log shared by all workers.
    pub fn incidents(&self) -> &IncidentLog {
        &self.incidents
    }

    /// Adds `amount` to a counter. Only the worker thread that owns these counters may call this, because concurrent
    /// writers lose counts.
    #[inline]
    pub fn add(&self, counter: Counter, amount: u64) {
        let cell = &self.counts[counter as usize];
        cell.store(cell.load(Relaxed).wrapping_add(amount), Relaxed);
    }

    /// Returns this worker's value of a counter.
    pub fn get(&self, counter: Counter) -> u64 {
        self.counts[counter as usize].load(Relaxed)
    }

    /// Sets the time that all measurements use until the next call, in microseconds of the process clock. Must be
    /// called whenever the worker starts to process a connection.
    #[inline]
    pub fn begin_turn(&self, at_us: u64) {
        self.turn_us.store(at_us, Relaxed);
    }

    /// Returns the time set by the last call of [`begin_turn`](Self::begin_turn), or 0 if there was none.
    #[inline]
    pub fn turn_start_us(&self) -> u64 {
        self.turn_us.load(Relaxed)
    }

    /// Adds `times` equal samples to a latency histogram. The latency runs from `since_us` until now, where now is the
    /// time last passed to [`begin_turn`](Self::begin_turn). Only the worker thread that owns these counters may call
    /// this.
    #[inline]
    pub fn record_since(&self, timing: Timing, since_us: u64, times: u64) {
        let us = self.turn_start_us().saturating_sub(since_us);
        self.timings[timing as usize].record(us, times);
    }

    /// Records `times` deliveries that took `us` microseconds each. Only the worker thread that owns these counters may
    /// call this.
    pub fn record_delivery(&self, path: DeliveryPath, us: u64, times: u64) {
        self.delivery_times(path).record(us, times);
    }

    fn delivery_times(&self, path: DeliveryPath) -> &Histogram {
        &self.deliveries[usize::from(path.from_node)][path.recipient as usize]
    }

    /// Counts a closed connection by its reason. Only the worker thread that owns these counters may call this.
    pub fn record_disconnect(&self, reason: DisconnectReason) {
        self.disconnects[reason as usize].add(1);
    }

    /// Counts a refused login, also in [`Counter::AuthenticationsDenied`]. `plugin` is the plugin that has decided. Only
    /// the worker thread that owns these counters may call this.
    pub fn record_denial(&self, reason: DenialReason, plugin: Option<&str>) {
        self.add(Counter::AuthenticationsDenied, 1);
        let plugin = plugin.unwrap_or_default();
        self.denials.lock().add(reason, plugin, 1);
    }

    /// Returns the traffic counters of a listener's connections on this worker.
    pub fn traffic(&self, listener: &Arc<str>) -> Arc<ListenerTraffic> {
        let mut traffic = self.traffic.lock();
        traffic.entry(listener.clone()).or_default().clone()
    }
}

/// Counters of all worker threads, and the incident log that they share.
#[derive(Debug, Default)]
pub struct Registry {
    // Locked when a worker starts and when metrics are read, never per message.
    workers: Mutex<Vec<Arc<WorkerCounters>>>,
    incidents: Arc<IncidentLog>,
}

impl Registry {
    /// Creates the counters of a new thread, and includes them in all totals.
    pub fn register_thread(&self) -> Arc<WorkerCounters> {
        let counters = Arc::new(WorkerCounters::new(self.incidents.clone()));
        self.workers.lock().push(counters.clone());
        counters
    }

    /// Returns the incident log shared by all workers.
    pub fn incidents(&self) -> &IncidentLog {
        &self.incidents
    }

    /// Returns the sum of a counter over all workers.
    pub fn total(&self, counter: Counter) -> u64 {
        self.workers
            .lock()
            .iter()
            .map(|counters| counters.get(counter))
            .fold(0, u64::wrapping_add)
    }

    /// Returns the histogram of a latency, summed over all workers.
    pub fn histogram(&self, timing: Timing) -> HistogramSnapshot {
        self.sum_histograms(|counters| counters.timings[timing as usize].snapshot())
    }

    /// Returns the histogram of the delivery times on a path, summed over all workers.
    pub fn delivery_times(&self, path: DeliveryPath) -> HistogramSnapshot {
        self.sum_histograms(|counters| counters.delivery_times(path).snapshot())
    }

    fn sum_histograms(
        &self,
        snapshot: impl Fn(&WorkerCounters) -> HistogramSnapshot,
    ) -> HistogramSnapshot {
        let mut total = HistogramSnapshot::default();
        for counters in &*self.workers.lock() {
            total += &snapshot(counters);
        }
        total
    }

    /// Returns the number of connections closed for the given reason, summed over all workers.
    pub fn disconnects(&self, reason: DisconnectReason) -> u64 {
        let workers = self.workers.lock();
        let counts = workers
            .iter()
            .map(|counters| counters.disconnects[reason as usize].get());
        counts.sum()
    }

    /// Returns the refused logins, summed over all workers.
    pub fn denials(&self) -> Denials {
        let mut totals = Denials::default();
        for counters in &*self.workers.lock() {
            for (reason, plugin, count) in counters.denials.lock().iter() {
                totals.add(reason, plugin, count);
            }
        }
        totals
    }

    /// Returns the traffic of each listener by listener name, summed over all workers.
    pub fn traffic(&self) -> BTreeMap<Arc<str>, ListenerTotals> {
        let mut totals = BTreeMap::<_, ListenerTotals>::new();
        for counters in &*self.workers.lock() {
            for (listener, traffic) in &*counters.traffic.lock() {
                totals.entry(listener.clone()).or_default().add(traffic);
            }
        }
        totals
    }
}

/// Counters that add up to the number of dropped messages. Messages in the queue of a session that ended are not
/// included.
pub const DROP_COUNTERS: &[Counter] = &[
    Counter::DroppedQueueFull,
    Counter::DroppedExpired,
    Counter::DroppedTooLarge,
    Counter::DroppedByNode,
    Counter::DroppedMemory,
    Counter::DroppedDamaged,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_total_is_the_sum_over_workers() {
        let registry = Registry::default();
        let (first, second) = (registry.register_thread(), registry.register_thread());
        first.add(Counter::BytesSent, 3);
        second.add(Counter::BytesSent, 4);
        second.add(Counter::BytesReceived, 1);
        assert_eq!(registry.total(Counter::BytesSent), 7);
        assert_eq!(second.get(Counter::BytesSent), 4);
    }

    #[test]
    fn times_and_traffic_are_summed_over_workers() {
        let registry = Registry::default();
        let (first, second) = (registry.register_thread(), registry.register_thread());
        first.begin_turn(1000);
        first.record_since(Timing::Authentication, 900, 2);
        second.begin_turn(500);
        // The start time comes from another thread and may be later than this thread's time. The latency then counts as
        // 0.
        second.record_since(Timing::Authentication, 600, 1);
        let times = registry.histogram(Timing::Authentication);
        assert_eq!((times.count(), times.sum_seconds()), (3, 0.0002));
        assert_eq!(registry.histogram(Timing::Acknowledgement).count(), 0);

        let name: Arc<str> = "tls".into();
        first.traffic(&name).sent_bytes.add(3);
        first.traffic(&name).sent_bytes.add(1);
        second.traffic(&name).sent_bytes.add(4);
        assert_eq!(registry.traffic()[&name].sent_bytes, 8);
        second.record_disconnect(DisconnectReason::Closed);
        assert_eq!(registry.disconnects(DisconnectReason::Closed), 1);
    }

    #[test]
    fn refused_logins_add_up_to_their_counter() {
        let registry = Registry::default();
        let first = registry.register_thread();
        let second = registry.register_thread();
        first.record_denial(DenialReason::Unavailable, Some("http"));
        second.record_denial(DenialReason::Unavailable, Some("http"));
        second.record_denial(DenialReason::Busy, None);
        let mut denials = registry.denials();
        denials.include("http");
        denials.include("jwt");
        assert_eq!(denials.iter().count(), 3 * DenialReason::ALL.len());
        let counted: Vec<_> = denials.iter().filter(|&(_, _, count)| count > 0).collect();
        let expected = [
            (DenialReason::Busy, "", 1),
            (DenialReason::Unavailable, "http", 2),
        ];
        assert_eq!(counted, expected);
        assert_eq!(registry.total(Counter::AuthenticationsDenied), 3);
    }

    #[test]
    fn names_are_unique_and_end_in_total() {
        let mut names: Vec<_> = Counter::ALL.iter().map(|c| c.name()).collect();
        assert!(names.iter().all(|name| name.ends_with("_total")));
        names.sort();
        names.dedup();
        assert_eq!(names.len(), Counter::ALL.len());
    }
}
