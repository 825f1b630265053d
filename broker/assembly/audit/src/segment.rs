//! One file of the audit trail, with a summary that lets readers skip it.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use dunlin_api::audit::AuditEntry;
use dunlin_log::{Disk, FileRange};
use serde::{Deserialize, Serialize};

use crate::budget::Budget;
use crate::entry::parse_id;
use crate::fairness::Usage;
use crate::format::{self, Record};

/// Size at which a file is complete at the latest.
pub const MAX_BYTES: u64 = 256 << 10;

/// Counters of the trail's files since the start.
#[derive(Default)]
pub struct Counters {
    pub deleted_entries: AtomicU64,
    pub damaged_records: AtomicU64,
    pub write_failures: AtomicU64,
}

/// Highest sequence number of each origin.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Sequences(pub BTreeMap<String, u64>);

/// File of a budget.
#[derive(Clone)]
pub struct Segment {
    pub name: String,
    /// Length of the completed writes.
    pub bytes: u64,
    pub entry_count: u64,
    pub oldest_at: u64,
    pub newest_at: u64,
    pub sequences: Sequences,
    /// Lowest and highest sequence number of each origin's entries that were moved here from a deleted file, and so are
    /// older than those of earlier files.
    moved: BTreeMap<String, (u64, u64)>,
    pub usage: Usage,
    /// Number of damaged records that were reported.
    damaged: Arc<AtomicU64>,
    disk: Arc<dyn Disk>,
    counters: Arc<Counters>,
}

impl Sequences {
    /// Returns whether an entry is newer than all known entries of its origin.
    pub fn lack(&self, entry: &AuditEntry) -> bool {
        parse_id(&entry.id).is_some_and(|(origin, sequence)| sequence > self.last(origin))
    }

    /// Returns whether `other` is ahead for any origin.
    pub fn are_behind(&self, other: &Sequences) -> bool {
        other
            .0
            .iter()
            .any(|(origin, sequence)| *sequence > self.last(origin))
    }

    pub fn raise(&mut self, origin: &str, sequence: u64) {
        if sequence > self.last(origin) {
            self.0.insert(origin.to_owned(), sequence);
        }
    }

    pub fn add(&mut self, entry: &AuditEntry) {
        if let Some((origin, sequence)) = parse_id(&entry.id) {
            self.raise(origin, sequence);
        }
    }

    pub fn last(&self, origin: &str) -> u64 {
        self.0.get(origin).copied().unwrap_or(0)
    }
}

impl Segment {
    /// Creates the summary of an empty file.
    pub fn new(
        disk: &Arc<dyn Disk>,
        counters: &Arc<Counters>,
        budget: Budget,
        number: u64,
    ) -> Self {
        Segment {
            name: format::file_name(budget, number),
            bytes: 0,
            entry_count: 0,
            oldest_at: u64::MAX,
            newest_at: 0,
            sequences: Sequences::default(),
            moved: BTreeMap::new(),
            usage: Usage::default(),
            damaged: Arc::default(),
            disk: disk.clone(),
            counters: counters.clone(),
        }
    }

    /// Adds an entry of the file to the summary, and to the `known` entries of its budget.
    pub fn add(&mut self, entry: &AuditEntry, known: &mut Sequences) {
        if !known.lack(entry)
            && let Some((origin, sequence)) = parse_id(&entry.id)
        {
            let range = self.moved.entry(origin.to_owned());
            let (lowest, highest) = range.or_insert((sequence, sequence));
            *lowest = sequence.min(*lowest);
            *highest = sequence.max(*highest);
        }
        known.add(entry);
        self.usage.add(entry);
        self.entry_count += 1;
        self.oldest_at = self.oldest_at.min(entry.at);
        self.newest_at = self.newest_at.max(entry.at);
        self.sequences.add(entry);
    }

    /// Returns whether the file may have moved entries that are newer than `after`, but not newer than `until`.
    pub fn has_moved_between(&self, after: &Sequences, until: &Sequences) -> bool {
        self.moved.iter().any(|(origin, &(lowest, highest))| {
            let end = highest.min(until.last(origin));
            lowest <= end && after.last(origin) < end
        })
    }

    /// Reads the intact records, and reports new damage.
    pub fn records(&self) -> io::Result<Vec<Record>> {
        let file = match self.disk.open(&self.name) {
            // The oldest file may be deleted during a search.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            file => file?,
        };
        // Only the last record of an intact file extends beyond `MAX_BYTES`.
        let content = FileRange::new(file.into(), 0..self.bytes.min(2 * MAX_BYTES));
        let records = format::decode(content.zeroing_unreadable_sectors().reader())?;
        let damaged = records.iter().filter(|record| record.is_none()).count() as u64;
        let reported = self.damaged.fetch_max(damaged, Relaxed);
        if damaged > reported {
            self.counters
                .damaged_records
                .fetch_add(damaged - reported, Relaxed);
            tracing::warn!(
                file = self.name,
                records = damaged,
                "the audit trail has damaged records, skipping them"
            );
        }
        Ok(records.into_iter().flatten().collect())
    }

    /// Reads the intact entries, in the order in which they were written.
    pub fn entries(&self) -> io::Result<Vec<AuditEntry>> {
        let entries = self
            .records()?
            .into_iter()
            .filter_map(|record| match record {
                Record::Entry(entry) => Some(*entry),
                Record::Deleted(_) => None,
            });
        Ok(entries.collect())
    }
}

#[cfg(test)]
mod tests {
    use dunlin_log::MemoryDisk;

    use super::super::entry::format_id;
    use super::*;

    fn entry(origin: u64, sequence: u64) -> AuditEntry {
        AuditEntry {
            id: format_id(origin, sequence),
            ..AuditEntry::default()
        }
    }

    fn up_to(origin: u64, sequence: u64) -> Sequences {
        let mut sequences = Sequences::default();
        sequences.add(&entry(origin, sequence));
        sequences
    }

    #[test]
    fn a_batch_needs_only_files_whose_moved_entries_are_in_its_range() {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::default());
        let mut segment = Segment::new(&disk, &Arc::default(), Budget::Tenants, 1);
        let mut known = up_to(1, 50);
        for sequence in [20, 10, 51] {
            segment.add(&entry(1, sequence), &mut known);
        }
        for (after, until, expected) in [
            (0, 9, false),
            (0, 10, true),
            (15, 15, false),
            (19, 60, true),
            (20, 60, false),
        ] {
            let found = segment.has_moved_between(&up_to(1, after), &up_to(1, until));
            assert_eq!(found, expected, "{after} to {until}");
        }
        assert!(!segment.has_moved_between(&Sequences::default(), &up_to(2, 60)));
    }
}
