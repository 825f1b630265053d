//! Bounded history of incidents, with the count and the latest time of each.

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use foldhash::HashMap;
use parking_lot::Mutex;

use super::incident::Incident;

/// Maximum number of recent incidents that an [`IncidentLog`](crate::IncidentLog) keeps for the API and the dashboard.
pub const MAX_RECENT_INCIDENTS: usize = 2 * SHARDS * SHARD_ENTRIES;
/// Longest pause between two failed logins that belong to the same [streak](IncidentRecord::streak).
pub const MAX_STREAK_GAP: Duration = Duration::from_secs(120);
/// Longest pause within a streak of incidents other than failed logins. Short enough that a device that wakes up once a
/// minute and replaces its own connection has no streak.
const MAX_STREAK_GAP_FOR_NON_LOGIN_INCIDENTS: Duration = Duration::from_secs(30);

/// Number of shards in each half of the history. One half is for recipients of dropped messages, and the other for all
/// other sources.
const SHARDS: usize = 16;
/// Maximum number of entries in a shard. All incidents of one source are in the same shard.
const SHARD_ENTRIES: usize = 256;
/// Number of history entries that an address or source may have before it counts as noisy, and its entries are evicted
/// first.
const NOISY_THRESHOLD: usize = 8;
/// Maximum number of entries that a full shard replaces per second, separately for noisy sources and for the others.
/// Describing an incident is expensive, and may call a plugin.
const MAX_SHARD_EVICTIONS_PER_SECOND: u32 = 16;
/// Time without an occurrence after which an entry is stale. A full history evicts stale entries first, even before the
/// entries of sources that cause many incidents.
const STALE_AFTER: Duration = Duration::from_secs(3600);
/// Time after which a repeated incident is described again, because its cause, topic or address may have changed.
const DETAILS_LIFETIME: Duration = Duration::from_secs(10);

/// Refused client, refused request or dropped message, with the number of times that it occurred.
#[derive(Clone, Debug)]
pub struct IncidentRecord {
    /// Sequence number. An incident gets a new number when it first occurs, and whenever it occurs again after a long
    /// pause.
    pub number: u64,
    /// Time of the latest occurrence.
    pub at: SystemTime,
    /// Details of a recent occurrence.
    pub incident: Arc<Incident>,
    /// Number of times that the incident has occurred so far.
    pub count: u64,
    /// Number of occurrences in a row without a long pause. A pause is long if it exceeds [`MAX_STREAK_GAP`] for failed
    /// logins, or 30 seconds for other incidents.
    pub streak: u64,
}

/// Hashes that identify an incident.
#[derive(Clone, Copy, Default)]
pub(super) struct IncidentKey {
    /// Hash of the client or network that causes the incident.
    pub source: u64,
    pub incident: u64,
    /// Whether the source is a [`Recipient`](crate::Recipient).
    pub is_recipient: bool,
}

/// Recent incidents. When the history is full, the address with the most entries loses its oldest one.
#[derive(Default)]
pub(super) struct History {
    // No other lock is taken while a shard is locked.
    shards: [Mutex<Shard>; 2 * SHARDS],
    last_number: AtomicU64,
}

#[derive(Default)]
struct Shard {
    entries: HashMap<u64, Entry>,
    /// Number of entries of each source.
    sources: HashMap<u64, usize>,
    /// Start of the second for which `replacements` are counted.
    replacing_since: Option<SystemTime>,
    /// Number of attempts in the current second to evict an entry for a new incident. Index 1 counts those for sources
    /// with more than `NOISY_THRESHOLD` entries, and index 0 those for all other sources.
    replacements: [u32; 2],
    /// Number of occurrences that were not added or whose entry was replaced.
    omitted: u64,
}

struct Entry {
    source: u64,
    described_at: SystemTime,
    record: IncidentRecord,
}

impl History {
    /// Adds `count` occurrences of an incident. Calls `describe`, without a lock, if its details are needed.
    pub fn add(
        &self,
        key: IncidentKey,
        count: u64,
        now: SystemTime,
        describe: impl FnOnce() -> Arc<Incident>,
    ) {
        {
            let mut shard = self.shard(key).lock();
            if let Some(entry) = shard.entries.get_mut(&key.incident) {
                if elapsed(entry.described_at, now) < DETAILS_LIFETIME {
                    return self.count(entry, count, now);
                }
            } else if !shard.admits(key.source, now) {
                shard.omitted += count;
                return;
            }
        }
        let incident = describe();
        let mut shard = self.shard(key).lock();
        let entry = shard.store_details(key, incident, now);
        self.count(entry, count, now);
    }

    /// Adds `count` occurrences of an incident that was added before.
    pub fn repeat(&self, key: IncidentKey, count: u64, now: SystemTime) {
        let mut shard = self.shard(key).lock();
        match shard.entries.get_mut(&key.incident) {
            Some(entry) => self.count(entry, count, now),
            None => shard.omitted += count,
        }
    }

    /// Makes the next occurrence of each incident replace its details.
    pub fn expire_details(&self) {
        for shard in &self.shards {
            for entry in shard.lock().entries.values_mut() {
                entry.described_at = UNIX_EPOCH;
            }
        }
    }

    /// Returns the incidents with a sequence number above `after`, the latest occurrence first.
    pub fn records(&self, after: u64) -> Vec<IncidentRecord> {
        let last = self.last_number.load(Relaxed);
        let mut records = Vec::new();
        if after >= last {
            return records;
        }
        for shard in &self.shards {
            let shard = shard.lock();
            let all = shard.entries.values().map(|entry| &entry.record);
            records.extend(all.filter(|record| record.number > after).cloned());
        }
        records.sort_by_key(|record| Reverse((record.at, record.number)));
        records
    }

    /// Removes the matching incidents. Calls `matches` without a lock.
    pub fn forget(&self, matches: impl Fn(&Incident) -> bool) {
        for shard in &self.shards {
            let incident = |(key, entry): (&u64, &Entry)| (*key, entry.record.incident.clone());
            let incidents = Vec::from_iter(shard.lock().entries.iter().map(incident));
            for (key, _) in incidents.iter().filter(|(_, incident)| matches(incident)) {
                shard.lock().remove(*key);
            }
        }
    }

    /// Returns the record of one incident.
    pub fn find_record(&self, key: IncidentKey) -> Option<IncidentRecord> {
        let shard = self.shard(key).lock();
        Some(shard.entries.get(&key.incident)?.record.clone())
    }

    /// Returns the number of occurrences that are missing because the history was full.
    pub fn omitted_occurrence_count(&self) -> u64 {
        self.shards.iter().map(|shard| shard.lock().omitted).sum()
    }

    fn shard(&self, key: IncidentKey) -> &Mutex<Shard> {
        &self.shards[usize::from(key.is_recipient) * SHARDS + key.source as usize % SHARDS]
    }

    fn count(&self, entry: &mut Entry, count: u64, now: SystemTime) {
        let record = &mut entry.record;
        let max_gap = if record.incident.is_login_failure {
            MAX_STREAK_GAP
        } else {
            MAX_STREAK_GAP_FOR_NON_LOGIN_INCIDENTS
        };
        if record.count == 0 || elapsed(record.at, now) > max_gap {
            record.number = self.last_number.fetch_add(1, Relaxed) + 1;
            record.streak = 0;
        }
        record.at = now;
        record.count += count;
        record.streak += count;
    }
}

impl Shard {
    /// Returns whether a new incident of this source may be added now.
    fn admits(&mut self, source: u64, now: SystemTime) -> bool {
        if self.entries.len() < SHARD_ENTRIES {
            return true;
        }
        let since = self.replacing_since;
        if since.is_none_or(|since| elapsed(since, now) >= Duration::from_secs(1)) {
            (self.replacing_since, self.replacements) = (Some(now), [0; 2]);
        }
        let is_noisy = self.entries_of(source) > NOISY_THRESHOLD;
        let replacements = &mut self.replacements[usize::from(is_noisy)];
        *replacements = replacements.saturating_add(1);
        *replacements <= MAX_SHARD_EVICTIONS_PER_SECOND
    }

    fn entries_of(&self, source: u64) -> usize {
        self.sources.get(&source).copied().unwrap_or(0)
    }

    /// Stores the details of an incident in its entry, and returns the entry. Creates the entry if necessary, which
    /// evicts another one if the shard is full.
    fn store_details(
        &mut self,
        key: IncidentKey,
        incident: Arc<Incident>,
        now: SystemTime,
    ) -> &mut Entry {
        if !self.entries.contains_key(&key.incident) {
            if self.entries.len() >= SHARD_ENTRIES {
                self.remove_one(now);
            }
            *self.sources.entry(key.source).or_default() += 1;
        }
        let entry = self.entries.entry(key.incident).or_insert_with(|| Entry {
            source: key.source,
            described_at: now,
            record: IncidentRecord {
                number: 0,
                at: now,
                incident: incident.clone(),
                count: 0,
                streak: 0,
            },
        });
        (entry.described_at, entry.record.incident) = (now, incident);
        entry
    }

    /// Evicts one entry. Prefers stale entries, then the address with the most entries, then the source with the most
    /// entries, and finally the oldest entry.
    fn remove_one(&mut self, now: SystemTime) {
        let mut addresses: HashMap<Option<IpAddr>, usize> = HashMap::default();
        for entry in self.entries.values() {
            *addresses.entry(entry.record.incident.address).or_default() += 1;
        }
        let worst = self.entries.iter().max_by_key(|(_, entry)| {
            let record = &entry.record;
            (
                elapsed(record.at, now) > STALE_AFTER,
                addresses[&record.incident.address].max(NOISY_THRESHOLD),
                self.entries_of(entry.source).max(NOISY_THRESHOLD),
                Reverse((record.at, record.number)),
            )
        });
        let key = worst.map(|(key, _)| *key);
        if let Some(removed) = key.and_then(|key| self.remove(key)) {
            self.omitted += removed.record.count;
        }
    }

    fn remove(&mut self, key: u64) -> Option<Entry> {
        let removed = self.entries.remove(&key)?;
        match self.entries_of(removed.source) {
            0 | 1 => self.sources.remove(&removed.source),
            more => self.sources.insert(removed.source, more - 1),
        };
        Some(removed)
    }
}

/// Returns the time between two readings of the system clock, which may have been set back.
fn elapsed(from: SystemTime, to: SystemTime) -> Duration {
    to.duration_since(from)
        .unwrap_or_else(|error| error.duration())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_000_000 + second)
    }

    /// Adds an incident of a source at the address `10.0.0.host`. All sources share a shard.
    fn add(history: &History, host: u8, source: u64, incident: u64, second: u64) {
        let key = IncidentKey {
            source: source * SHARDS as u64,
            incident,
            is_recipient: false,
        };
        history.add(key, 1, at(second), || {
            Arc::new(Incident {
                address: Some([10, 0, 0, host].into()),
                topic: Some(incident.to_string()),
                cause: format!("described at {second}"),
                ..Incident::default()
            })
        });
    }

    fn has(history: &History, incident: u64) -> bool {
        let mut records = history.records(0).into_iter();
        records.any(|record| record.incident.topic == Some(incident.to_string()))
    }

    #[test]
    fn repetitions_update_time_streak_and_details() {
        let history = History::default();
        let repeat = |second| {
            add(&history, 1, 1, 1, second);
            let record = history.records(0).remove(0);
            assert_eq!(record.at, at(second));
            (record.count, record.streak, record.incident.cause.clone())
        };
        assert_eq!(repeat(0), (1, 1, "described at 0".into()));
        assert_eq!(repeat(2), (2, 2, "described at 0".into()));
        history.expire_details();
        assert_eq!(repeat(4), (3, 3, "described at 4".into()));
        assert_eq!(repeat(20), (4, 4, "described at 20".into()));
        assert!(history.records(1).is_empty());
        assert_eq!(repeat(80), (5, 1, "described at 80".into()));
        assert_eq!(history.records(1).len(), 1);
    }

    #[test]
    fn a_noisy_client_does_not_displace_others_at_its_address() {
        let history = History::default();
        add(&history, 1, 1, 1, 0);
        for n in 0..10_000 {
            add(&history, 1, 2, 100 + n, n / 1000);
        }
        add(&history, 1, 3, 2, 9);
        assert!(has(&history, 1) && has(&history, 2));
        assert_eq!(history.records(0).len(), SHARD_ENTRIES);
        assert_eq!(
            history.omitted_occurrence_count(),
            10_002 - SHARD_ENTRIES as u64
        );
    }

    #[test]
    fn an_address_with_many_client_ids_displaces_only_stale_entries() {
        let history = History::default();
        add(&history, 1, 1, 1, 0);
        for n in 0..10_000 {
            add(&history, 2, 100 + n, 100 + n, 10 + n / 1000);
        }
        assert!(has(&history, 1));
        add(&history, 2, 2, 2, STALE_AFTER.as_secs() + 1);
        assert!(!has(&history, 1) && has(&history, 2));
        assert_eq!(history.shards[0].lock().sources.len(), SHARD_ENTRIES);
    }
}
