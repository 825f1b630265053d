//! Statistics of the last five minutes, sampled every second and shared by all dashboards.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::SystemTime;

use dunlin_api::overview::{BrokerEvent, Figures, Sample};
use dunlin_data_dir::backup::BackupSchedule;
use dunlin_metrics::{
    Counter, DROP_COUNTERS, DeliveryPath, HistogramSnapshot, RecipientKind, Registry,
};
use dunlin_text::timestamps::unix_millis;
use dunlin_time::Monotonic;
use tokio::sync::broadcast;
use tokio::time::Instant;

use super::census::Census;
use super::increases::Increases;
use super::lags::Lags;
use super::records::{Point, Records};
use super::trends::Trends;

/// Maximum number of samples kept; there is one per second.
const MAX_SAMPLES: usize = 300;
/// Maximum number of events that wait for an open dashboard. If it reads too slowly, it loses the oldest events.
const MAX_LAG: usize = 64;
/// Recipients whose delivery times are shown. Those of offline sessions only tell how long their clients were away.
const TIMED_RECIPIENTS: [RecipientKind; 4] = [
    RecipientKind::Subscriber,
    RecipientKind::Queue,
    RecipientKind::Stream,
    RecipientKind::Bridge,
];

/// Statistics of the last five minutes, and a channel that broadcasts new ones to open dashboards.
#[derive(Default)]
pub struct LiveStats {
    /// History of statistics and alarms of all nodes.
    pub records: RefCell<Records>,
    /// Statistics from the last scan of all sessions.
    pub census: RefCell<Census>,
    pub trends: RefCell<Trends>,
    pub increases: RefCell<Increases>,
    pub lags: RefCell<Lags>,
    /// Clients that have begun to flood this node within the last day, oldest first.
    pub floods: RefCell<Vec<Flood>>,
    /// State of the scheduled backups.
    pub backups: RefCell<BackupSchedule>,
    /// Reason why this node can't take over the sessions of a failed one.
    pub takeover_obstacle: RefCell<Option<String>>,
    /// Times since which failover instances of this node don't work, by their ID.
    pub failing_instances: RefCell<BTreeMap<String, Instant>>,
    /// Time since which this node's store lacks a copy that a running node could have.
    pub copies_missing_since: Cell<Option<Monotonic>>,
    samples: RefCell<VecDeque<Sample>>,
    /// Current day (days since 1970, UTC), and the number of messages dropped before that day began.
    before_today: Cell<(u64, u64)>,
    /// Number of messages that bridges and webhooks have dropped, including those that no longer run.
    dropped_by_bridges: Cell<u64>,
    events: Events,
}

struct Events(broadcast::Sender<Rc<BrokerEvent>>);

/// Client that has begun to publish at a much higher rate than is usual for the broker.
pub struct Flood {
    pub client_id: Arc<str>,
    /// Time at which the client's flood of messages was first detected, in milliseconds since 1970.
    pub since: u64,
    /// Usual messages per second of the broker before the flood.
    pub usual_rate: f64,
}

/// Counter values at one point in time. Rates are computed from two of them.
pub struct Counts {
    at: Instant,
    received: u64,
    sent: u64,
    deliveries: [HistogramSnapshot; TIMED_RECIPIENTS.len()],
}

impl Default for Events {
    fn default() -> Self {
        Events(broadcast::Sender::new(MAX_LAG))
    }
}

impl LiveStats {
    /// Returns a channel that receives new samples and other events for a dashboard.
    pub fn subscribe(&self) -> broadcast::Receiver<Rc<BrokerEvent>> {
        self.events.0.subscribe()
    }

    /// Returns all samples in the format of `GET overview`.
    pub fn history(&self) -> Figures {
        let samples = self.samples.borrow();
        Figures {
            from: samples.front().map(|first| first.at),
            r#in: samples.iter().map(|sample| sample.r#in).collect(),
            out: samples.iter().map(|sample| sample.out).collect(),
            clients: samples.iter().map(|sample| sample.clients).collect(),
            p50_ms: samples.iter().map(|sample| sample.p50_ms).collect(),
            p99_ms: samples.iter().map(|sample| sample.p99_ms).collect(),
        }
    }

    /// Returns the number of messages dropped since the start of the day (UTC) or of the broker, whichever is later.
    pub fn dropped_today(&self, metrics: &Registry) -> u64 {
        self.dropped(metrics)
            .saturating_sub(self.before_today.get().1)
    }

    /// Counts messages that bridges or webhooks have dropped. The broker's own counters don't include them.
    pub fn add_dropped_by_bridges(&self, messages: u64) {
        self.dropped_by_bridges.update(|total| total + messages);
    }

    fn dropped(&self, metrics: &Registry) -> u64 {
        let by_broker: u64 = DROP_COUNTERS.iter().map(|it| metrics.total(*it)).sum();
        by_broker + self.dropped_by_bridges.get()
    }

    /// Adds the statistics since `before`, and returns them. Call this once a second.
    pub fn sample(&self, before: &mut Counts, metrics: &Registry) -> Sample {
        let counts = Counts::of(metrics);
        let sample = counts.since(before, metrics);
        *before = counts;
        self.add(sample);
        let (today, _) = self.before_today.get();
        if today != day(sample.at) {
            let earlier = if today == 0 { 0 } else { self.dropped(metrics) };
            self.before_today.set((day(sample.at), earlier));
        }
        sample
    }

    /// Whether a dashboard is open.
    pub fn has_subscribers(&self) -> bool {
        self.events.0.receiver_count() > 0
    }

    fn add(&self, sample: Sample) {
        let mut samples = self.samples.borrow_mut();
        if samples.len() == MAX_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(sample);
        let series = &mut self.records.borrow_mut().own.series;
        series.add(sample.at, to_point(sample));
    }

    /// Sends an event to all open dashboards.
    pub fn broadcast(&self, event: BrokerEvent) {
        // Sending fails if no dashboard is open. The event is then not needed.
        let _ = self.events.0.send(Rc::new(event));
    }
}

impl Counts {
    /// Reads the current values.
    pub fn of(metrics: &Registry) -> Self {
        let deliveries = TIMED_RECIPIENTS.map(|recipient| {
            let times = |from_node| {
                metrics.delivery_times(DeliveryPath {
                    from_node,
                    recipient,
                })
            };
            let mut both = times(false);
            both += &times(true);
            both
        });
        Counts {
            at: Instant::now(),
            received: metrics.total(Counter::PublishesReceived),
            sent: metrics.total(Counter::PublishesSent),
            deliveries,
        }
    }

    fn since(&self, before: &Counts, metrics: &Registry) -> Sample {
        let seconds = (self.at - before.at).as_secs_f64().max(0.001);
        let rate = |now: u64, before: u64| (now.saturating_sub(before) as f64 / seconds).round();
        let opened = metrics.total(Counter::ConnectionsOpened);
        // The slowest kind of recipient counts, so that many fast subscribers don't hide a queue that is far behind.
        let milliseconds_of = |share: f64| {
            let pairs = self.deliveries.iter().zip(&before.deliveries);
            let quantiles = pairs.filter_map(|(now, before)| now.since(before).quantile(share));
            let seconds = quantiles.reduce(f64::max)?;
            Some((seconds * 1e5).round() / 100.0)
        };
        Sample {
            at: unix_millis(SystemTime::now()),
            r#in: rate(self.received, before.received),
            out: rate(self.sent, before.sent),
            clients: opened.saturating_sub(metrics.total(Counter::ConnectionsClosed)),
            p50_ms: milliseconds_of(0.5),
            p99_ms: milliseconds_of(0.99),
        }
    }
}

fn to_point(sample: Sample) -> Point {
    Point {
        samples: 1,
        received: sample.r#in as f32,
        sent: sample.out as f32,
        clients: sample.clients as f32,
        timed: sample.p99_ms.is_some().into(),
        p50_ms: sample.p50_ms.unwrap_or(0.0) as f32,
        p99_ms: sample.p99_ms.unwrap_or(0.0) as f32,
    }
}

/// Converts milliseconds since 1970 to whole days since 1970.
fn day(milliseconds: u64) -> u64 {
    milliseconds / (24 * 60 * 60 * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delivery_times_are_those_of_the_slowest_recipients_that_were_online() {
        let metrics = Registry::default();
        let counters = metrics.register_thread();
        let mut before = Counts::of(&metrics);
        for (recipient, ms, times) in [
            (RecipientKind::Subscriber, 3, 10_000),
            (RecipientKind::Queue, 19 * 60_000, 5),
            (RecipientKind::OfflineSession, 120 * 60_000, 5),
        ] {
            let path = DeliveryPath {
                from_node: true,
                recipient,
            };
            counters.record_delivery(path, ms * 1000, times);
        }
        let stats = LiveStats::default();
        let sample = stats.sample(&mut before, &metrics);
        for ms in [sample.p50_ms, sample.p99_ms] {
            // The bucket for 19 minutes ranges from 14 to 28.
            let minutes = ms.unwrap() / 60_000.0;
            assert!((14.0..28.0).contains(&minutes), "{minutes}");
        }
    }
}
