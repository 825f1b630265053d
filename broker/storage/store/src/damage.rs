//! The damaged files of an open store, and the state of their repair.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dunlin_journal::Page;
use dunlin_log::{Log, RepairState};
use dunlin_session::SessionId;
use parking_lot::Mutex;

/// Files in which a reader or a scrub has found damage. A file stays listed until it is repaired or removed.
pub struct Damage {
    log: Arc<Log>,
    // Never locked during I/O.
    known: Mutex<KnownDamage>,
}

/// Events that the pager has not counted and logged yet.
#[derive(Default)]
pub(crate) struct UnreportedDamage {
    pub repaired_backlog_files: u64,
    /// Number of deleted files that the log has written again.
    pub restored_files: u64,
    /// Queued messages that were lost to file damage, with one entry per damaged page. The number of pages therefore
    /// bounds the length.
    pub losses: Vec<Loss>,
}

/// Damaged messages of one page that could not be restored from any copy of the store.
pub(crate) struct Loss {
    pub session: SessionId,
    pub file: u64,
    pub messages: usize,
}

#[derive(Default)]
struct KnownDamage {
    /// The damaged files and the state of their repair, by file number. Has at most one entry per file in the log.
    files: BTreeMap<u64, DamagedFile>,
    unreported: UnreportedDamage,
    /// Value of [`Log::restored_segment_count`] at the last report.
    reported_restores: u64,
}

struct DamagedFile {
    repair: RepairState,
    /// Offsets of the pages that a reader has found damaged. The file's other pages can still be read during the
    /// repair.
    damaged_pages: BTreeSet<u32>,
    /// File offsets of the damaged pages whose messages have already been counted as lost. Prevents counting them again
    /// when another reader of the stream reaches the same page.
    lost_pages: BTreeSet<u32>,
}

impl Damage {
    pub(crate) fn new(log: Arc<Log>) -> Self {
        Damage {
            log,
            known: Mutex::default(),
        }
    }

    /// Notes that a file is damaged or missing, and requests its repair.
    pub fn report(&self, file: u64) -> RepairState {
        self.request_repair(&mut self.known.lock(), file)
    }

    /// Notes that a file was read without an error, for example because an operator has put it back.
    pub fn report_intact(&self, file: u64) {
        if self.state(file) == Some(RepairState::Failed) {
            self.known.lock().files.remove(&file);
        }
    }

    /// Returns whether the repair of a file is pending or has failed, or `None` if the file has no known damage.
    pub fn state(&self, file: u64) -> Option<RepairState> {
        let mut known = self.known.lock();
        let mut repair = known.files.get(&file)?.repair;
        if self.log.segment_bytes(file).is_none() {
            known.files.remove(&file);
            return None;
        }
        if repair == RepairState::Pending {
            repair = self.request_repair(&mut known, file);
        }
        (repair != RepairState::Repaired).then_some(repair)
    }

    /// Returns all damaged files with their [state](Damage::state).
    pub fn files(&self) -> BTreeMap<u64, RepairState> {
        let files = Vec::from_iter(self.known.lock().files.keys().copied());
        let with_state = |file| Some((file, self.state(file)?));
        files.into_iter().filter_map(with_state).collect()
    }

    /// Requests the repairs again that have failed.
    pub fn retry_failed_repairs(&self) {
        self.log.repairs().retry_failed();
        for file in self.files().into_keys() {
            self.report(file);
        }
    }

    /// Notes that a page is damaged, and requests the repair of its file.
    pub(crate) fn report_page(&self, page: &Page) -> RepairState {
        let mut known = self.known.lock();
        let repair = self.request_repair(&mut known, page.file);
        if let Some(file) = known.files.get_mut(&page.file) {
            file.damaged_pages.insert(page.offset);
        }
        repair
    }

    /// Returns whether a page is known to be damaged and its repair is pending. Such a page isn't read again, because
    /// each read of a bad sector can take seconds.
    pub(crate) fn waits_for_repair(&self, page: &Page) -> bool {
        if self.state(page.file) != Some(RepairState::Pending) {
            return false;
        }
        let known = self.known.lock();
        let file = known.files.get(&page.file);
        file.is_some_and(|file| file.damaged_pages.contains(&page.offset))
    }

    /// Notes that a reader has skipped this number of damaged messages in a page. Each page counts once.
    pub(crate) fn report_lost(&self, session: SessionId, page: &Page, messages: usize) {
        debug_assert!(
            messages <= page.messages as usize,
            "{page:?} has lost more messages than it has"
        );
        if messages == 0 {
            return;
        }
        let mut known = self.known.lock();
        if let Some(file) = known.files.get_mut(&page.file) {
            let is_first_report = file.lost_pages.insert(page.offset);
            if !is_first_report {
                return;
            }
        }
        known.unreported.losses.push(Loss {
            session,
            file: page.file,
            messages,
        });
    }

    pub(crate) fn take_unreported(&self) -> UnreportedDamage {
        let mut known = self.known.lock();
        let restores = self.log.restored_segment_count();
        known.unreported.restored_files = restores - known.reported_restores;
        known.reported_restores = restores;
        std::mem::take(&mut known.unreported)
    }

    fn request_repair(&self, known: &mut KnownDamage, file: u64) -> RepairState {
        let repair = self.log.repairs().request(file);
        if repair == RepairState::Repaired {
            known.files.remove(&file);
            if self.log.attachments().contains(&file) {
                known.unreported.repaired_backlog_files += 1;
            }
        } else {
            let new = DamagedFile {
                repair,
                damaged_pages: BTreeSet::new(),
                lost_pages: BTreeSet::new(),
            };
            let damaged = known.files.entry(file).or_insert(new);
            damaged.repair = repair;
        }
        repair
    }

    pub(crate) fn log(&self) -> &Log {
        &self.log
    }
}
