//! Rate-limited log of refused clients and dropped messages, with a history of recent entries.

mod history;
mod incident;
mod source;

use std::fmt;
use std::hash::{BuildHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::SystemTime;

use foldhash::fast::RandomState;
use parking_lot::Mutex;

use history::{History, IncidentKey};
pub use history::{IncidentRecord, MAX_RECENT_INCIDENTS, MAX_STREAK_GAP};
pub use incident::Incident;
pub use source::{Recipient, Source};

/// Rate-limited log of refused clients and dropped messages. An incident is logged when it first occurs, unless too
/// many are tracked. Its repetitions are counted, and their number is logged once a minute, until the incident does not
/// occur for a minute.
///
/// Up to `SLOTS_PER_BUCKET` different incidents are tracked per client, and `INCIDENT_TABLE_BUCKETS * SLOTS_PER_BUCKET`
/// in total; further incidents only increase a common counter. Counting a frequent tracked incident takes two hashes
/// and two atomic additions, without locks.
///
/// Independently of these limits, up to [`MAX_RECENT_INCIDENTS`] incidents are kept for the API and the dashboard.
pub struct IncidentLog {
    hasher: RandomState,
    slots: Vec<Slot>,
    untracked: AtomicU64,
    history: History,
}

const INCIDENT_TABLE_BUCKETS: usize = 128;
const SLOTS_PER_BUCKET: usize = 8;
/// Number of used slots in a bucket from which [`IncidentLog::record_by_topic`] tracks no further topics separately.
const MAX_SEPARATE_TOPICS: usize = SLOTS_PER_BUCKET / 2;
/// Number of repetitions of a tracked incident that are added to the history immediately, between two calls of
/// [`IncidentLog::recent`]. Further repetitions are only counted, so that a flood needs no clock and no lock.
const MAX_TIMED_REPETITIONS: u64 = 16;

#[derive(Default)]
struct Slot {
    /// Hash that identifies the slot's incident; zero if the slot is free.
    // `key` changes from and to zero only while `logged` is locked.
    key: AtomicU64,
    /// Number of repetitions of the slot's incident that have not been logged yet.
    count: AtomicU64,
    /// Number of repetitions of the incident since the history was last read. The first [`MAX_TIMED_REPETITIONS`] are
    /// added to the history immediately, each with its own time. The rest are added together when the history is next
    /// read.
    burst: AtomicU64,
    // Locked when a new incident is recorded, when incidents are read, and once a minute to log repetitions. Not locked
    // to count a repetition, unless another thread records the same incident at that moment.
    logged: Mutex<LoggedIncident>,
}

#[derive(Default)]
struct LoggedIncident {
    incident: Arc<Incident>,
    key: IncidentKey,
    /// Whether the incident first occurred after the last call of [`IncidentLog::summarize`].
    is_new: bool,
}

impl Default for IncidentLog {
    fn default() -> Self {
        IncidentLog {
            hasher: RandomState::default(),
            slots: (0..INCIDENT_TABLE_BUCKETS * SLOTS_PER_BUCKET)
                .map(|_| Slot::default())
                .collect(),
            untracked: AtomicU64::new(0),
            history: History::default(),
        }
    }
}

impl IncidentLog {
    /// Records an incident. `who` and `what` identify the incident: if both equal those of a known incident, its count
    /// increases. `incident` is only called if the details are unknown or outdated. Returns whether the incident was
    /// logged, which is false if it is a repetition or if too many incidents are tracked.
    pub fn record(
        &self,
        who: impl Source,
        what: impl Hash,
        incident: impl FnOnce() -> Incident,
    ) -> bool {
        let key = self.key(who, what);
        if let Some(slot) = self.count_repetition(key) {
            if slot.burst.fetch_add(1, Relaxed) < MAX_TIMED_REPETITIONS {
                self.add_to_history(key, incident);
            }
            return false;
        }
        self.log_and_list(key, key, incident)
    }

    /// Records an incident like [`record`](Self::record). Incidents that differ only in `variant` are repetitions in
    /// the log, but separate entries in the history.
    pub fn record_with_separate_history_entry(
        &self,
        who: impl Source,
        what: impl Hash,
        variant: impl Hash,
        incident: impl FnOnce() -> Incident,
    ) -> bool {
        let key = self.key(who, what);
        let listed = IncidentKey {
            incident: self.hasher.hash_one((key.incident, variant)),
            ..key
        };
        if self.count_repetition(key).is_some() {
            self.add_to_history(listed, incident);
            return false;
        }
        self.log_and_list(key, listed, incident)
    }

    /// Records an incident like [`record`](Self::record), separately for the first few topics of a source. All further
    /// topics share an entry without a topic, so that a flood on many topics stays cheap and fills no history.
    pub fn record_by_topic(
        &self,
        who: impl Source + Copy,
        event: &str,
        topic: &str,
        incident: impl FnOnce() -> Incident,
    ) {
        let key = self.key(who, (event, topic));
        let tracked = || self.slots_of(key).iter().map(|slot| slot.key.load(Relaxed));
        let has_room = || tracked().filter(|used| *used != 0).count() < MAX_SEPARATE_TOPICS;
        if tracked().any(|used| used == key.incident) || has_room() {
            self.record(who, (event, topic), incident);
            return;
        }
        self.record(who, event, || {
            let example = incident();
            let cause = format!(
                "all topics without their own entry; example: {} (topic {topic:?})",
                example.cause
            );
            Incident {
                topic: None,
                cause,
                ..example
            }
        });
    }

    /// Adds an incident to the history without logging it, because it is usually harmless or is logged elsewhere.
    pub fn record_unlogged(
        &self,
        who: impl Source,
        what: impl Hash,
        incident: impl FnOnce() -> Incident,
    ) {
        self.add_to_history(self.key(who, what), incident);
    }

    /// Returns the recent incidents with a sequence number above `after`, the latest occurrence first.
    ///
    /// This call also updates the history, and must be made every second. To keep floods cheap, only the first 16
    /// repetitions of an incident between two calls read the clock. Further repetitions are recorded here, with the
    /// time of this call.
    pub fn recent(&self, after: u64) -> Vec<IncidentRecord> {
        for slot in &self.slots {
            if slot.burst.load(Relaxed) > 0 {
                self.flush_counted_repetitions_to_history(slot, &slot.logged.lock());
            }
        }
        self.history.records(after)
    }

    /// Removes the matching incidents from the history.
    pub fn forget(&self, matches: impl Fn(&Incident) -> bool) {
        self.history.forget(matches);
    }

    /// Returns the entry of [`recent`](Self::recent) that `who` and `what` identify. Its count may be a second old.
    pub fn find(&self, who: impl Source, what: impl Hash) -> Option<IncidentRecord> {
        self.history.find_record(self.key(who, what))
    }

    /// Returns the number of occurrences that [`recent`](Self::recent) lacks because the history was full.
    pub fn omitted(&self) -> u64 {
        self.history.omitted_occurrence_count()
    }

    fn key<S: Source>(&self, who: S, what: impl Hash) -> IncidentKey {
        let source = self.hasher.hash_one(who.identity());
        IncidentKey {
            source,
            incident: self.hasher.hash_one((source, what)).max(1),
            is_recipient: S::IS_RECIPIENT_OF_DROPPED_MESSAGE,
        }
    }

    fn slots_of(&self, key: IncidentKey) -> &[Slot] {
        &self.slots[key.source as usize % INCIDENT_TABLE_BUCKETS * SLOTS_PER_BUCKET..]
            [..SLOTS_PER_BUCKET]
    }

    /// Counts an incident and returns its slot, if it is tracked.
    fn count_repetition(&self, key: IncidentKey) -> Option<&Slot> {
        let mut slots = self.slots_of(key).iter();
        let slot = slots.find(|slot| slot.key.load(Relaxed) == key.incident)?;
        slot.count.fetch_add(1, Relaxed);
        Some(slot)
    }

    /// Logs a new incident and starts counting its repetitions, unless the table of tracked incidents has no free slot
    /// for `key`. In any case, adds the incident to the history under the key `listed`. Returns whether it was logged.
    fn log_and_list(
        &self,
        key: IncidentKey,
        listed: IncidentKey,
        incident: impl FnOnce() -> Incident,
    ) -> bool {
        let is_free = |slot: &&Slot| slot.key.load(Relaxed) == 0;
        for slot in self.slots_of(key).iter().filter(is_free) {
            let mut logged = slot.logged.lock();
            match slot.key.load(Relaxed) {
                0 => {
                    slot.key.store(key.incident, Relaxed);
                    slot.count.store(0, Relaxed);
                    let incident = Arc::new(incident().truncated());
                    incident.log(format_args!(""));
                    let now = SystemTime::now();
                    self.history.add(listed, 1, now, || incident.clone());
                    *logged = LoggedIncident {
                        incident,
                        key: listed,
                        is_new: true,
                    };
                    return true;
                }
                // Another thread has just recorded the same incident in this slot, so this is a repetition.
                same if same == key.incident => {
                    slot.count.fetch_add(1, Relaxed);
                    self.add_to_history(listed, incident);
                    return false;
                }
                _ => {}
            }
        }
        self.untracked.fetch_add(1, Relaxed);
        self.add_to_history(listed, incident);
        false
    }

    fn add_to_history(&self, key: IncidentKey, incident: impl FnOnce() -> Incident) {
        let describe = || Arc::new(incident().truncated());
        self.history.add(key, 1, SystemTime::now(), describe);
    }

    /// Adds the slot's repetitions beyond [`MAX_TIMED_REPETITIONS`] to the history. So far, they were only counted.
    fn flush_counted_repetitions_to_history(&self, slot: &Slot, logged: &LoggedIncident) {
        let burst = slot.burst.swap(0, Relaxed);
        if burst > MAX_TIMED_REPETITIONS {
            let count = burst - MAX_TIMED_REPETITIONS;
            self.history.repeat(logged.key, count, SystemTime::now());
        }
    }

    /// Logs how often each incident was repeated since the last call. Must be called once a minute.
    pub fn summarize(&self) {
        self.log_summary(false);
    }

    /// Logs the repetitions like [`summarize`](Self::summarize) and forgets all incidents. Must be called after a
    /// configuration change, so that incidents that still occur are logged immediately.
    pub fn reset(&self) {
        self.log_summary(true);
        self.history.expire_details();
    }

    fn log_summary(&self, forget_all: bool) {
        let is_taken = |slot: &&Slot| slot.key.load(Relaxed) != 0;
        for slot in self.slots.iter().filter(is_taken) {
            let mut logged = slot.logged.lock();
            self.flush_counted_repetitions_to_history(slot, &logged);
            let count = slot.count.swap(0, Relaxed);
            if forget_all || count == 0 && !logged.is_new {
                slot.key.store(0, Relaxed);
            }
            if count > 0 {
                let again = format_args!(", {count} more since the last log entry");
                logged.incident.log(again);
            }
            logged.is_new = false;
        }
        let untracked = self.untracked.swap(0, Relaxed);
        if untracked > 0 {
            tracing::warn!(
                "{untracked} more events occurred since the last summary than were logged, because too many different \
                 ones occurred at once; they may be refused clients, failed handshakes, denied requests or dropped \
                 messages, and the dashboard lists the recent ones"
            );
        }
    }
}

impl fmt::Debug for IncidentLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incidents").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::incident::MAX_TEXT_BYTES;
    use super::*;

    /// Writer that collects log output.
    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns the lines that `work` logs.
    fn logged(work: impl FnOnce()) -> Vec<String> {
        let lines = Lines::default();
        let writer = lines.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(move || writer.clone())
            .with_ansi(false)
            .with_target(false)
            .without_time()
            .finish();
        tracing::subscriber::with_default(subscriber, work);
        let text = String::from_utf8(lines.0.lock().clone()).unwrap();
        text.lines().map(|line| line.trim().to_owned()).collect()
    }

    fn denied(client_id: &str, topic: &str) -> Incident {
        Incident {
            event: "publish denied",
            client_id: Some(client_id.into()),
            topic: Some(topic.into()),
            cause: "acl:7".into(),
            ..Incident::default()
        }
    }

    fn note(incidents: &IncidentLog, client_id: &str, topic: &str) {
        incidents.record(client_id, topic, || denied(client_id, topic));
    }

    #[test]
    fn an_incident_is_logged_once_and_then_counted() {
        let incidents = IncidentLog::default();
        let often = |times| (0..times).for_each(|_| note(&incidents, "pump", "a/b"));
        let first = r#"WARN publish denied client_id="pump" topic="a/b" cause="acl:7""#;
        assert_eq!(logged(|| often(1000)), [first]);
        let again = first.replace("denied", "denied, 999 more since the last log entry");
        assert_eq!(logged(|| incidents.summarize()), [again]);
        assert_eq!(logged(|| often(1)), [""; 0]);
        assert_eq!(logged(|| incidents.summarize()).len(), 1);
        // After a minute without repetitions, the next occurrence of the incident is logged like a new one.
        assert_eq!(logged(|| incidents.summarize()), [""; 0]);
        assert_eq!(logged(|| often(1)), [first]);
        assert_eq!(logged(|| incidents.summarize()), [""; 0]);
        assert_eq!(logged(|| often(1)), [""; 0]);
        incidents.reset();
        assert_eq!(logged(|| often(1)), [first]);
    }

    #[test]
    fn recent_incidents_have_counts() {
        let incidents = IncidentLog::default();
        let topics = |after| {
            let entries = incidents.recent(after).into_iter();
            let entries = entries.map(|it| (it.incident.topic.clone().unwrap(), it.count));
            entries.collect::<Vec<_>>()
        };
        let entry = |topic: &str, count| (topic.to_owned(), count);
        logged(|| (0..5).for_each(|_| note(&incidents, "pump", "a")));
        logged(|| note(&incidents, "pump", "b"));
        assert_eq!(topics(0), [entry("b", 1), entry("a", 5)]);
        assert_eq!(topics(incidents.recent(0)[1].number), [entry("b", 1)]);
        // A repetition moves the incident to the front, although it isn't logged.
        let before = SystemTime::now();
        assert_eq!(logged(|| note(&incidents, "pump", "a")), [""; 0]);
        assert_eq!(topics(0), [entry("a", 6), entry("b", 1)]);
        assert!(incidents.recent(0)[0].at >= before);
        logged(|| (0..1000).for_each(|_| note(&incidents, "pump", "b")));
        logged(|| incidents.reset());
        assert_eq!(topics(0), [entry("b", 1001), entry("a", 6)]);
    }

    #[test]
    fn an_entry_with_a_topic_counts_no_other_topic() {
        let incidents = IncidentLog::default();
        let deny_all = || {
            for topic in (0..100).map(|n| n.to_string()) {
                incidents.record_by_topic("pump", "denied", &topic, || denied("pump", &topic));
            }
        };
        assert_eq!(logged(deny_all).len(), MAX_SEPARATE_TOPICS + 1);
        deny_all();
        let records = incidents.recent(0);
        let counts = records.iter();
        let counts = counts.map(|record| (record.incident.topic.as_deref(), record.count));
        let mut counts = Vec::from_iter(counts);
        counts.sort_unstable();
        let separate = ["0", "1", "2", "3"].map(|topic| (Some(topic), 2));
        assert_eq!(counts[0], (None, 192));
        assert_eq!(counts[1..], separate);
    }

    #[test]
    fn incidents_that_the_log_omits_are_listed() {
        let incidents = IncidentLog::default();
        let many = || (0..50).for_each(|n| note(&incidents, "pump", &n.to_string()));
        assert_eq!(logged(many).len(), SLOTS_PER_BUCKET);
        let variants = || {
            for client_id in ["a", "b"] {
                incidents.record_with_separate_history_entry("network", "", client_id, || {
                    denied(client_id, "")
                });
            }
        };
        assert!(logged(variants).len() <= 1);
        assert_eq!((incidents.recent(0).len(), incidents.omitted()), (52, 0));
    }

    #[test]
    fn a_flooding_client_does_not_hide_incidents_of_others() {
        let incidents = IncidentLog::default();
        let flood = || (0..10_000).for_each(|n| note(&incidents, "mad", &n.to_string()));
        assert_eq!(logged(flood).len(), SLOTS_PER_BUCKET);
        let others = || (0..20).for_each(|n| note(&incidents, &n.to_string(), "a"));
        // About one client in a hundred shares a set of slots with the flooding client. Its incident is then not
        // logged.
        assert!(logged(others).len() > 15);
        let lines = logged(|| incidents.summarize());
        assert!(lines[0].contains("more events"), "{lines:?}");
    }

    #[test]
    fn many_recipients_do_not_displace_refusals() {
        let incidents = IncidentLog::default();
        let flood = || {
            for n in 0..3 * MAX_RECENT_INCIDENTS {
                incidents.record(Recipient(n), "dropped", Incident::default);
            }
        };
        logged(|| note(&incidents, "before", "a"));
        logged(flood);
        logged(|| note(&incidents, "meanwhile", "a"));
        logged(flood);
        let records = incidents.recent(0).into_iter();
        let refused = records.filter_map(|it| it.incident.client_id.clone());
        assert_eq!(refused.collect::<Vec<_>>(), ["meanwhile", "before"]);
    }

    #[test]
    fn concurrent_incidents_are_logged_once() {
        let incidents = IncidentLog::default();
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| (0..1000).for_each(|_| note(&incidents, "pump", "a/b")));
            }
        });
        let lines = logged(|| incidents.summarize());
        assert!(lines[0].contains(", 7999 more"), "{lines:?}");
    }

    #[test]
    fn long_names_are_truncated() {
        let incidents = IncidentLog::default();
        let lines = logged(|| note(&incidents, &"ä".repeat(30_000), "a"));
        assert!(lines[0].len() < 2 * MAX_TEXT_BYTES, "{}", lines[0].len());
    }
}
