//! Files of the audit trail. Each budget appends to its newest file, and deletes its oldest. All calls may block.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use dunlin_api::audit::AuditEntry;
use dunlin_log::{Disk, SyncPoint};
use serde::{Deserialize, Serialize};

use super::budget::Budget;
use super::format::{self, Record};
use super::segment::{self, Counters, Segment, Sequences};

/// Minimum number of files of a full budget.
const MIN_FILES: u64 = 8;
/// Number of origins with only deleted entries that a budget remembers after a restart.
const MAX_DELETED_ORIGINS: usize = 128;
/// Free space below which nothing is written. A write to a full disk would use up the reserve of the message store.
const MIN_FREE_BYTES: u64 = 1 << 20;

/// Entries that a node has stored, including those that it has deleted since.
pub type Progress = BTreeMap<Budget, Sequences>;

/// Entries for another node, in ascending order for each origin.
#[derive(Debug, Serialize, Deserialize)]
pub struct Batch {
    pub budget: Budget,
    pub entries: Vec<AuditEntry>,
}

/// Files of all budgets.
pub struct Store {
    disk: Arc<dyn Disk>,
    counters: Arc<Counters>,
    parts: [Part; Budget::ALL.len()],
}

/// Files of one budget.
#[derive(Default)]
struct Part {
    /// Files, oldest first.
    segments: VecDeque<Segment>,
    /// Highest number of a file, including unreadable ones.
    last_number: u64,
    /// One item for each start of a node that has led to entries.
    known: Sequences,
    /// Origins whose entries were all deleted. Each file begins with them, so that they aren't fetched again.
    deleted: Vec<(String, u64)>,
}

impl Store {
    /// Reads all files, one at a time.
    pub fn open(disk: Arc<dyn Disk>, counters: Arc<Counters>) -> io::Result<Self> {
        let names = disk.list()?;
        let mut store = Store {
            disk,
            counters,
            parts: Default::default(),
        };
        for budget in Budget::ALL {
            let mut numbers = Vec::from_iter(
                names
                    .iter()
                    .filter_map(|name| format::file_number(budget, name)),
            );
            numbers.sort_unstable();
            for number in numbers {
                store.parts[budget as usize].last_number = number;
                if let Err(error) = store.load(budget, number) {
                    store.counters.damaged_records.fetch_add(1, Relaxed);
                    let file = format::file_name(budget, number);
                    tracing::warn!(file, %error, "cannot read a file of the audit trail, ignoring it until the next start");
                }
            }
        }
        Ok(store)
    }

    /// Writes those of `entries` that are new. `total_bytes` is the size limit of the whole trail. The call can be repeated
    /// after a failure.
    pub fn append(
        &mut self,
        budget: Budget,
        entries: &[AuditEntry],
        total_bytes: u64,
    ) -> io::Result<()> {
        let max_bytes = budget.share(total_bytes);
        let file_bytes = (max_bytes / MIN_FILES).min(segment::MAX_BYTES);
        let known = &self.parts[budget as usize].known;
        let entries = Vec::from_iter(entries.iter().filter(|entry| known.lack(entry)));
        let mut done = 0;
        while done < entries.len() {
            if self.disk.free_bytes()? < MIN_FREE_BYTES {
                return Err(ErrorKind::StorageFull.into());
            }
            let newest = self.parts[budget as usize].segments.back();
            if newest.is_none_or(|newest| newest.bytes >= file_bytes) {
                self.shrink(budget, max_bytes - file_bytes)?;
                let part = &mut self.parts[budget as usize];
                part.last_number += 1;
                let segment = Segment::new(&self.disk, &self.counters, budget, part.last_number);
                part.segments.push_back(segment);
            }
            done += self.fill_newest(budget, &entries[done..], file_bytes)?;
        }
        Ok(())
    }

    pub fn progress(&self) -> Progress {
        Budget::ALL
            .map(|budget| (budget, self.parts[budget as usize].known.clone()))
            .into()
    }

    /// Returns the entries of the first file that has news for a node with this progress.
    pub fn next_batch(&self, progress: &Progress) -> io::Result<Option<Batch>> {
        for (&budget, known) in progress {
            let segments = self.parts[budget as usize].segments.iter();
            for segment in segments.filter(|segment| known.are_behind(&segment.sequences)) {
                let mut entries = segment.entries()?;
                entries.retain(|entry| known.lack(entry));
                if !entries.is_empty() {
                    return Ok(Some(Batch { budget, entries }));
                }
            }
        }
        Ok(None)
    }

    /// Returns all files, which can be read without the store.
    pub fn segments(&self) -> Vec<Segment> {
        self.parts
            .iter()
            .flat_map(|part| &part.segments)
            .cloned()
            .collect()
    }

    fn load(&mut self, budget: Budget, number: u64) -> io::Result<()> {
        let part = &mut self.parts[budget as usize];
        let mut segment = Segment::new(&self.disk, &self.counters, budget, number);
        segment.bytes = self.disk.open(&segment.name)?.len()?;
        for record in segment.records()? {
            match record {
                Record::Entry(entry) => {
                    segment.add(&entry);
                    part.known.add(&entry);
                }
                Record::Deleted(origins) => {
                    for (origin, sequence) in &origins {
                        part.known.raise(origin, *sequence);
                    }
                    part.deleted = origins;
                }
            }
        }
        part.segments.push_back(segment);
        Ok(())
    }

    /// Writes entries to the newest file until it has `file_bytes`. Returns their number, which is at least 1.
    fn fill_newest(
        &mut self,
        budget: Budget,
        entries: &[&AuditEntry],
        file_bytes: u64,
    ) -> io::Result<usize> {
        let part = &mut self.parts[budget as usize];
        let segment = part.segments.back_mut().expect("`append` has added a file");
        let mut bytes = Vec::new();
        if segment.bytes == 0 && !part.deleted.is_empty() {
            format::encode(&Record::Deleted(part.deleted.clone()), &mut bytes)?;
        }
        let mut count = 0;
        for &entry in entries {
            format::encode(&Record::Entry(Box::new(entry.clone())), &mut bytes)?;
            count += 1;
            if segment.bytes + bytes.len() as u64 >= file_bytes {
                break;
            }
        }
        let file = match self.disk.open(&segment.name) {
            Err(error) if error.kind() == ErrorKind::NotFound => self.disk.create(&segment.name)?,
            file => file?,
        };
        // A failed write may have left entries behind, which would appear twice.
        if file.len()? > segment.bytes {
            file.set_len(segment.bytes)?;
        }
        file.write_at(segment.bytes, &bytes)?;
        if budget.is_synced() {
            file.sync(SyncPoint::Batch)?;
            if segment.bytes == 0 {
                self.disk.sync_names(SyncPoint::Created)?;
            }
        }
        segment.bytes += bytes.len() as u64;
        for entry in &entries[..count] {
            segment.add(entry);
            part.known.add(entry);
        }
        Ok(count)
    }

    /// Deletes the oldest files of a budget until at most `max_bytes` are left.
    fn shrink(&mut self, budget: Budget, max_bytes: u64) -> io::Result<()> {
        let part = &mut self.parts[budget as usize];
        while part
            .segments
            .iter()
            .map(|segment| segment.bytes)
            .sum::<u64>()
            > max_bytes
        {
            match self.disk.remove(&part.segments[0].name) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                removed => removed?,
            }
            let oldest = part.segments.pop_front().expect("files take up the space");
            self.counters
                .deleted_entries
                .fetch_add(oldest.entry_count, Relaxed);
            tracing::info!(
                file = oldest.name,
                entries = oldest.entry_count,
                "a part of the audit trail has reached its share of `audit.size`, deleting its oldest entries"
            );
            for (origin, sequence) in oldest.sequences.0 {
                if !part
                    .segments
                    .iter()
                    .any(|segment| segment.sequences.0.contains_key(&origin))
                {
                    part.deleted.push((origin, sequence));
                }
            }
            let surplus = part.deleted.len().saturating_sub(MAX_DELETED_ORIGINS);
            part.deleted.drain(..surplus);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
