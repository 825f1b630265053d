//! Entries of this process that are not written yet.

use dunlin_api::audit::AuditEntry;

use crate::budget::Budget;
use crate::deletions::Deletions;
use crate::entry::format_id;
use crate::repeats::Repeats;
use crate::store::{Batch, Progress};

/// Maximum number of entries of one budget that wait for the disk.
const MAX_WAITING: usize = 1000;

/// Waiting entries and counted requests of each budget.
pub struct Backlog {
    origin: u64,
    last_sequence: u64,
    waiting: [Vec<AuditEntry>; Budget::ALL.len()],
    repeats: [Repeats; Budget::ALL.len()],
    /// Number of entries that found no room.
    pub lost: u64,
}

impl Backlog {
    pub fn new(origin: u64) -> Self {
        Backlog {
            origin,
            last_sequence: 0,
            waiting: Default::default(),
            repeats: Default::default(),
            lost: 0,
        }
    }

    /// Queues an entry. Returns `false` if it is only counted.
    pub fn add(&mut self, budget: Budget, entry: AuditEntry) -> bool {
        let repeats = &mut self.repeats[budget as usize];
        let is_admitted = budget
            .entries_per_caller()
            .is_none_or(|limit| repeats.admit(&entry, limit));
        if is_admitted {
            self.push(budget, entry);
        }
        is_admitted
    }

    /// Queues the entries for the requests that were only counted.
    pub fn end_period(&mut self) {
        for &budget in Budget::ALL {
            for entry in self.repeats[budget as usize].end_period() {
                self.push(budget, entry);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.iter().all(Vec::is_empty)
    }

    /// Returns the waiting entries of a budget, oldest first.
    pub fn peek(&self, budget: Budget) -> Vec<AuditEntry> {
        self.waiting[budget as usize].clone()
    }

    /// Returns waiting entries that a node with this progress lacks.
    pub fn next_batch(&self, progress: &Progress, deletions: &Deletions) -> Option<Batch> {
        progress.iter().find_map(|(&budget, known)| {
            let waiting = self.waiting[budget as usize].iter();
            let entries = Vec::from_iter(waiting.filter(|entry| known.lack(entry)).cloned());
            (!entries.is_empty()).then(|| Batch::new(budget, entries, deletions))
        })
    }

    /// Removes the oldest entries of a budget after they were written.
    pub fn remove(&mut self, budget: Budget, count: usize) {
        self.waiting[budget as usize].drain(..count);
    }

    fn push(&mut self, budget: Budget, mut entry: AuditEntry) {
        let waiting = &mut self.waiting[budget as usize];
        if waiting.len() < MAX_WAITING {
            self.last_sequence += 1;
            entry.id = format_id(self.origin, self.last_sequence);
            waiting.push(entry);
            return;
        }
        self.lost += 1;
        if self.lost.is_power_of_two() {
            tracing::error!(
                lost = self.lost,
                "too many audit entries wait for the disk of data_dir, dropping new ones"
            );
        }
    }
}
