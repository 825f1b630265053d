//! Builds a valid store from the readable parts of a damaged one. Decision 084 explains the design.
//!
//! ```text
//!  records and gaps ──▶ replay ──▶ sessions with their parts ──▶ rebuild ──▶ new log
//!  copy of sessions ──────╯                        backlog files ───╯
//! ```
//!
//! Damage costs the batches that it touches. These have at most 4 KiB or one record, but those of earlier releases stay
//! large until compaction. One wrong bit in a page's list is corrected if all its messages then have valid checksums. A
//! backlog file to which no session refers is only set aside.
//!
//! A repaired copy only outranks the other copies of a cluster if its node has asked them in vain. Otherwise, its batch
//! positions start again, and it has no end mark.

mod numbering;
mod pages;
mod part;
mod rebuild;
mod replay;
mod report;
mod session_copy;
#[cfg(test)]
mod tests;
mod uncertain;

use std::collections::BTreeSet;
use std::io;

use dunlin_journal::{Change, Page, RecordReader};
use dunlin_log::{Disk, LogSalvage, OutdatedMark, RepairedLogRank, Salvaged};

use self::pages::Output;
use self::rebuild::rebuild;
use self::replay::{Replay, Replayed, decode_error};
pub use self::report::{SalvageReport, SessionLoss};
pub use self::session_copy::SessionCopy;

/// A repair that is planned, but has changed nothing yet.
pub struct Salvage<'a> {
    disk: &'a dyn Disk,
    log: LogSalvage<'a>,
    replayed: Replayed,
    report: SalvageReport,
    now_ms: u64,
}

impl<'a> Salvage<'a> {
    /// Plans the repair of a damaged store: reads all its files and works out what can be saved, without writing
    /// anything. `now_ms` is the system time, and `progress` gets the percentage that is done.
    ///
    /// # Errors
    /// The directory cannot be read, or a newer version has written to the store.
    pub fn plan(
        disk: &'a dyn Disk,
        copy: SessionCopy,
        now_ms: u64,
        progress: &mut dyn FnMut(usize),
    ) -> io::Result<Self> {
        let log = LogSalvage::scan(disk, progress)?;
        let recorded = recorded_pages(&log)?;
        let files = recorded.iter().chain(copy.pages()).map(|page| page.file);
        let files = BTreeSet::from_iter(files);
        let mut replay = Replay::new(&log, copy);
        let damaged = log.replay(&files, &mut |part| replay.read(part))?;
        let replayed = replay.finish(disk, &recorded.into_iter().collect())?;
        let mut report = rebuild(disk, &log, &replayed, now_ms, &mut Output::default())?;
        report.damaged_files.extend(damaged);
        if report.has_lost_records {
            let unassigned = log
                .intact_attachment_segment_numbers()
                .filter(|file| !files.contains(file));
            report.unassigned_files = unassigned.collect();
        }
        Ok(Salvage {
            disk,
            log,
            replayed,
            report,
            now_ms,
        })
    }

    pub fn report(&self) -> &SalvageReport {
        &self.report
    }

    /// Replaces the log, and removes the damaged files. After an error or a crash, plan and apply the repair again.
    ///
    /// # Errors
    /// The disk has failed or is full.
    pub fn apply(
        self,
        precedence: RepairedLogRank,
        segment_bytes: u64,
    ) -> io::Result<SalvageReport> {
        if self.report.has_lost_records {
            OutdatedMark(self.disk).set()?;
        }
        let mut replacement_log = self.log.replacement_log(precedence, segment_bytes);
        let mut output = Output::writing_to_new_log(&mut replacement_log);
        rebuild(
            self.disk,
            &self.log,
            &self.replayed,
            self.now_ms,
            &mut output,
        )?;
        replacement_log.commit()?;
        Ok(self.report)
    }
}

/// Returns all pages that a readable record names.
fn recorded_pages(log: &LogSalvage<'_>) -> io::Result<Vec<Page>> {
    let mut pages = Vec::new();
    let mut scratch = Vec::new();
    log.replay(&BTreeSet::new(), &mut |part| {
        let Salvaged::Record(record) = part else {
            return Ok(());
        };
        let mut reader = RecordReader(record);
        while !reader.0.is_empty() {
            match Change::read(&mut reader, &mut scratch).map_err(decode_error)? {
                Change::PageStored { page, .. } => pages.extend(page),
                Change::PageLoaded { loaded, .. } => pages.push(loaded.page),
                _ => {}
            }
        }
        Ok(())
    })?;
    Ok(pages)
}
