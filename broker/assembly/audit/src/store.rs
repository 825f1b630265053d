//! Files of the audit trail. Each budget appends to its newest file, and deletes its oldest. All calls may block.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use dunlin_api::audit::AuditEntry;
use dunlin_log::{Disk, SyncPoint};
use serde::{Deserialize, Serialize};

use crate::budget::Budget;
use crate::deletions::Deletions;
use crate::fairness::Usage;
use crate::format::{self, Record};
use crate::segment::{self, Counters, Segment, Sequences};

/// Minimum number of files of a full budget.
const MIN_FILES: u64 = 8;
/// Number of origins with only deleted entries that a budget remembers after a restart.
const MAX_DELETED_ORIGINS: usize = 128;
/// Maximum number of entries in a [`Batch`].
const MAX_BATCH_ENTRIES: usize = 1000;
/// Free space below which nothing is written. A write to a full disk would use up the reserve of the message store.
const MIN_FREE_BYTES: u64 = 1 << 20;

/// Entries that a node has stored, including those that it has deleted since.
pub type Progress = BTreeMap<Budget, Sequences>;

/// Entries for another node, in ascending order for each origin.
#[derive(Debug, Serialize, Deserialize)]
pub struct Batch {
    pub budget: Budget,
    pub entries: Vec<AuditEntry>,
    /// Times at which tenants of these entries were deleted.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    deletions: BTreeMap<String, u64>,
}

impl Batch {
    pub fn new(budget: Budget, entries: Vec<AuditEntry>, deletions: &Deletions) -> Self {
        Batch {
            budget,
            deletions: deletions.for_entries(&entries),
            entries,
        }
    }
}

/// Files of all budgets.
pub struct Store {
    disk: Arc<dyn Disk>,
    counters: Arc<Counters>,
    parts: [Part; Budget::ALL.len()],
    deletions: Deletions,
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
    /// Origins whose newest entry was deleted. Each file begins with them, so that they aren't fetched again.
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
            deletions: Deletions::from_files(&names),
        };
        for &budget in Budget::ALL {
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
        self.deletions.save(&*self.disk)?;
        let max_bytes = budget.share(total_bytes);
        let file_bytes = (max_bytes / MIN_FILES).min(segment::MAX_BYTES);
        let known = &self.parts[budget as usize].known;
        let entries = Vec::from_iter(entries.iter().filter(|entry| known.lack(entry)).cloned());
        let mut done = 0;
        while done < entries.len() {
            if self.disk.free_bytes()? < MIN_FREE_BYTES {
                return Err(ErrorKind::StorageFull.into());
            }
            if self.parts[budget as usize].needs_file(file_bytes) {
                while self.parts[budget as usize].bytes() > max_bytes - file_bytes {
                    self.delete_oldest(budget, file_bytes)?;
                }
            }
            done += self.fill_newest(budget, &entries[done..], file_bytes)?;
        }
        Ok(())
    }

    /// Like [`Store::append`], for the entries of another node.
    pub fn import(&mut self, batch: &Batch, total_bytes: u64) -> io::Result<()> {
        for (tenant, at) in &batch.deletions {
            self.deletions.add(tenant, *at);
        }
        self.append(batch.budget, &batch.entries, total_bytes)
    }

    /// Hides the entries before `at` from a tenant. After a failure, the next write makes that durable.
    pub fn delete_tenant(&mut self, tenant: &str, at: u64) -> io::Result<()> {
        self.deletions.add(tenant, at);
        self.deletions.save(&*self.disk)
    }

    pub fn deletions(&self) -> &Deletions {
        &self.deletions
    }

    pub fn progress(&self) -> Progress {
        Budget::ALL
            .iter()
            .map(|&budget| (budget, self.parts[budget as usize].known.clone()))
            .collect()
    }

    /// Returns the oldest entries that a node with this progress lacks.
    pub fn next_batch(&self, progress: &Progress) -> io::Result<Option<Batch>> {
        for (&budget, known) in progress {
            let entries = self.parts[budget as usize].oldest_news(known)?;
            if !entries.is_empty() {
                return Ok(Some(Batch::new(budget, entries, &self.deletions)));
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
                Record::Entry(entry) => segment.add(&entry, &mut part.known),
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

    /// Writes entries to the newest file, or a new one, until it has `file_bytes`. Returns their number, which is at least 1.
    fn fill_newest(
        &mut self,
        budget: Budget,
        entries: &[AuditEntry],
        file_bytes: u64,
    ) -> io::Result<usize> {
        let part = &mut self.parts[budget as usize];
        if part.needs_file(file_bytes) {
            part.last_number += 1;
            let segment = Segment::new(&self.disk, &self.counters, budget, part.last_number);
            part.segments.push_back(segment);
        }
        let segment = part.segments.back_mut().expect("there is a file now");
        let mut bytes = Vec::new();
        if segment.bytes == 0 && !part.deleted.is_empty() {
            format::encode(&Record::Deleted(part.deleted.clone()), &mut bytes)?;
        }
        let mut count = 0;
        for entry in entries {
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
        // Moved entries must be on disk before their old file is deleted.
        let is_move = !part.known.lack(&entries[0]);
        if budget.is_synced() || is_move {
            file.sync(SyncPoint::Batch)?;
            if segment.bytes == 0 || is_move {
                self.disk.sync_names(SyncPoint::Created)?;
            }
        }
        segment.bytes += bytes.len() as u64;
        for entry in &entries[..count] {
            segment.add(entry, &mut part.known);
        }
        Ok(count)
    }

    /// Deletes the oldest file of a budget. The entries of tenants with few entries move to the newest file.
    fn delete_oldest(&mut self, budget: Budget, file_bytes: u64) -> io::Result<()> {
        let part = &mut self.parts[budget as usize];
        part.remember_origins_of_oldest();
        let spared = part.spared_entries();
        let mut done = 0;
        while done < spared.len() {
            done += self.fill_newest(budget, &spared[done..], file_bytes)?;
        }
        let part = &mut self.parts[budget as usize];
        match self.disk.remove(&part.segments[0].name) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed?,
        }
        let oldest = part.segments.pop_front().expect("files take up the space");
        let deleted = oldest.entry_count.saturating_sub(spared.len() as u64);
        self.counters.deleted_entries.fetch_add(deleted, Relaxed);
        tracing::info!(
            file = oldest.name,
            entries = deleted,
            "a part of the audit trail has reached its share of `audit.size`, deleting its oldest entries"
        );
        Ok(())
    }
}

impl Part {
    fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    fn needs_file(&self, file_bytes: u64) -> bool {
        self.segments
            .back()
            .is_none_or(|newest| newest.bytes >= file_bytes)
    }

    /// Returns the entries of the first file with news, and older ones that were moved to later files. A node that has
    /// got an entry never asks for an older one.
    fn oldest_news(&self, known: &Sequences) -> io::Result<Vec<AuditEntry>> {
        let mut news = BTreeMap::new();
        for first in &self.segments {
            if !known.are_behind(&first.sequences) {
                continue;
            }
            let others = self.segments.iter().filter(|other| {
                other.name != first.name && other.has_moved_between(known, &first.sequences)
            });
            for segment in others.chain([first]) {
                let mut entries = segment.entries()?;
                entries.retain(|entry| known.lack(entry) && !first.sequences.lack(entry));
                news.extend(entries.into_iter().map(|entry| (entry.id.clone(), entry)));
                while news.len() > MAX_BATCH_ENTRIES {
                    news.pop_last();
                }
            }
            if !news.is_empty() {
                break;
            }
        }
        Ok(news.into_values().collect())
    }

    /// Returns the entries of the oldest file that must outlive it.
    fn spared_entries(&self) -> Vec<AuditEntry> {
        let mut usage = Usage::default();
        for segment in &self.segments {
            usage.add_all(&segment.usage);
        }
        if !usage.is_shared() {
            return Vec::new();
        }
        // An unreadable file must not stop the trail. Its entries are counted as deleted.
        usage.spare(self.segments[0].entries().unwrap_or_default())
    }

    /// Adds the origins whose newest entry is in the oldest file to `deleted`.
    fn remember_origins_of_oldest(&mut self) {
        for (origin, &sequence) in &self.segments[0].sequences.0 {
            let mut later = self.segments.iter().skip(1);
            if later.all(|segment| segment.sequences.last(origin) < sequence)
                && self.known.last(origin) == sequence
            {
                self.deleted.push((origin.clone(), sequence));
            }
        }
        let surplus = self.deleted.len().saturating_sub(MAX_DELETED_ORIGINS);
        self.deleted.drain(..surplus);
    }
}

#[cfg(test)]
mod tests;
