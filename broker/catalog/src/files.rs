//! The local log of the catalog: `access.json` with one version, and `access.log` with the changes since.
//!
//! A small catalog is always complete in `access.json`, which operators can edit. For a larger one, a change only appends
//! to the log. `access.json` is rewritten once half of the stored bytes are outdated, and when the broker stops.

use std::io::{self, ErrorKind, Write};
use std::sync::Arc;

use dunlin_entries::{Changes, split};
use dunlin_log::{
    Disk, Edits, FileReader, FileState, Fingerprint, IntactRecords, MirroredRecords, ProtectedFile,
    Verified, write_record,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Kind};
use crate::follow::is_successor;
use crate::json;

/// Name of the file with one version.
pub const FILE: &str = "access.json";
/// Name of the file with the later changes.
pub const LOG: &str = "access.log";

/// Size of the entries up to which each change rewrites `access.json`.
const SMALL_BYTES: usize = 12 << 10;
/// Size of the entries up to which `access.json` is rewritten when the broker stops. More would delay the stop.
const MAX_BYTES_AT_STOP: usize = 16 << 20;
/// Outdated bytes that the files may have besides the size of the catalog.
const SLACK_BYTES: u64 = 1 << 20;
/// Approximate size of the entries in one record of the log.
const PART_BYTES: usize = 256 << 10;

/// Records to read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    All,
    /// Faster for a large catalog.
    WithoutUsers,
}

/// The files of a catalog. All methods block on the disk.
pub struct CatalogFiles {
    disk: Arc<dyn Disk>,
    /// The catalog that the files have, or an empty one if that is unknown.
    saved: Catalog,
    file: Fingerprint,
    log_bytes: u64,
}

/// Record of the log, with a part of the change from the version `base` to `version`.
#[derive(Deserialize, Serialize)]
struct Part {
    origin: String,
    base: u64,
    version: u64,
    is_first: bool,
    is_last: bool,
    entries: Changes,
}

impl CatalogFiles {
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        CatalogFiles {
            disk,
            saved: Catalog::default(),
            file: Fingerprint::default(),
            log_bytes: 0,
        }
    }

    pub fn file(&self) -> ProtectedFile {
        ProtectedFile::on(self.disk.clone(), FILE).editable(Edits {
            is_well_formed: json::is_json,
            validate,
            is_older: |mut file, mut copy| match (
                json::read_without_users(&mut file),
                json::read_without_users(&mut copy),
            ) {
                (Ok(file), Ok(copy)) => is_successor(&copy, &file),
                _ => false,
            },
        })
    }

    pub fn log(&self) -> MirroredRecords {
        MirroredRecords::new(self.disk.clone(), LOG)
    }

    /// Reads the catalog, and changes no file. It is empty if there are none.
    ///
    /// # Errors
    /// A file cannot be read, or is invalid and has no intact copy.
    pub fn read(&self, selection: Selection) -> io::Result<Catalog> {
        let (catalog, _) = replay(self.file().verify()?, self.log().verify()?, selection)?;
        Ok(catalog)
    }

    /// Reads the catalog that [`save`](Self::save) continues, and repairs damaged files.
    ///
    /// # Errors
    /// Fails like [`read`](Self::read).
    pub fn load(&mut self) -> io::Result<Catalog> {
        let file = self.file().load()?;
        let log = self.log().verify()?;
        if let Some(name) = log.as_ref().and_then(|log| log.outdated.as_ref()) {
            let error = self.log().heal().err().map(tracing::field::display);
            tracing::warn!(
                file = name,
                error,
                "a file is damaged or incomplete, rewriting it from its intact copy"
            );
        }
        let fingerprint = file
            .as_ref()
            .map(|file| file.fingerprint)
            .unwrap_or_default();
        let mut log_bytes = log.as_ref().map_or(0, |log| log.bytes);
        let (catalog, is_continued) = replay(file, log, Selection::All)?;
        if !is_continued {
            tracing::warn!(
                "access.json was replaced or deleted, ignoring the later changes in access.log and keeping them as access.log.replaced"
            );
            dunlin_log::ignore_not_found(self.disk.rename(LOG, &format!("{LOG}.replaced")))?;
            self.log().remove()?;
            log_bytes = 0;
        }
        self.saved = catalog.clone();
        self.file = fingerprint;
        self.log_bytes = log_bytes;
        Ok(catalog)
    }

    /// Makes a catalog durable.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn save(&mut self, catalog: Catalog) -> io::Result<()> {
        let stored_bytes = self.file.bytes + self.log_bytes;
        let is_wasteful = stored_bytes > 2 * catalog.entries.bytes() as u64 + SLACK_BYTES;
        let may_append =
            catalog.entries.bytes() > SMALL_BYTES && is_successor(&catalog, &self.saved);
        // After a failure, the files may have either catalog, so the next change must not be appended to them.
        let saved = std::mem::take(&mut self.saved);
        if may_append {
            self.log_bytes = self
                .log()
                .append(|out| write_change(&saved, &catalog, out))?;
            if is_wasteful && let Err(error) = self.rewrite(&catalog) {
                tracing::warn!(%error, "cannot rewrite access.json, so access.log keeps growing; no change is lost");
            }
        } else if catalog != saved {
            self.rewrite(&catalog)?;
        }
        self.saved = catalog;
        Ok(())
    }

    /// Completes `access.json`, unless that would take long or undo an edit.
    ///
    /// # Errors
    /// A file cannot be read or written.
    pub fn close(&mut self) -> io::Result<()> {
        let is_known = self.saved.version > 0;
        if self.log_bytes == 0 || !is_known || self.saved.entries.bytes() > MAX_BYTES_AT_STOP {
            return Ok(());
        }
        let found = self.file().verify()?;
        if found
            .is_some_and(|file| file.state == FileState::Intact && file.fingerprint == self.file)
        {
            self.rewrite(&self.saved.clone())?;
        }
        Ok(())
    }

    /// Keeps the stored catalog as `access.json.replaced`.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn set_aside(&mut self) -> io::Result<()> {
        let saved = std::mem::take(&mut self.saved);
        if self.log_bytes > 0 && saved.version > 0 {
            self.rewrite(&saved)?;
        }
        // Unlike copying, renaming also works on a full disk.
        self.disk.rename(FILE, &format!("{FILE}.replaced"))
    }

    fn rewrite(&mut self, catalog: &Catalog) -> io::Result<()> {
        self.file = self.file().write(|out| json::write(catalog, out))?;
        self.log().remove()?;
        self.log_bytes = 0;
        Ok(())
    }
}

/// Checks a file that an operator may have edited. Other invalid records must not prevent a start, because deleting them
/// needs a running broker.
fn validate(mut file: FileReader) -> io::Result<()> {
    match json::read(&mut file)?.problems().next() {
        Some(problem) => Err(io::Error::new(ErrorKind::InvalidData, problem)),
        None => Ok(()),
    }
}

fn write_change(base: &Catalog, next: &Catalog, out: &mut dyn Write) -> io::Result<()> {
    let origin = next.head().origin;
    for part in split(next.entries.changes_since(&base.entries), PART_BYTES) {
        let record = Part {
            origin: origin.clone(),
            base: base.version,
            version: next.version,
            is_first: part.offset == 0,
            is_last: part.is_last,
            entries: part.entries,
        };
        write_record(out, &serde_json::to_vec(&record)?)?;
    }
    Ok(())
}

/// Applies the changes of the log to the file. Also returns whether the log has no later changes than the result.
fn replay(
    file: Option<Verified>,
    log: Option<IntactRecords>,
    selection: Selection,
) -> io::Result<(Catalog, bool)> {
    let mut catalog = match (file, selection) {
        (None, _) => Catalog::default(),
        (Some(file), Selection::All) => json::read(&mut file.reader())?,
        (Some(file), Selection::WithoutUsers) => json::read_without_users(&mut file.reader())?,
    };
    let origin = catalog.head().origin;
    let mut is_continued = true;
    let mut next = catalog.entries.clone();
    for record in log.iter().flat_map(IntactRecords::records) {
        let part = record?
            .content
            .and_then(|content| serde_json::from_slice(&content).ok());
        let mut part: Part = part.ok_or_else(|| {
            io::Error::new(
                ErrorKind::InvalidData,
                format!("{LOG} has an invalid record"),
            )
        })?;
        if part.origin != origin || part.base != catalog.version {
            // Earlier changes remain if a crash has interrupted a rewrite.
            is_continued &= part.origin == origin && part.version <= catalog.version;
            continue;
        }
        if part.is_first {
            // This discards the parts of a change that a crash has interrupted.
            next = catalog.entries.clone();
        }
        if selection == Selection::WithoutUsers {
            part.entries.retain(|key, _| Kind::of(key) != Kind::User);
        }
        next.extend(part.entries);
        if part.is_last {
            catalog.version = part.version;
            catalog.entries = next.clone();
        }
    }
    Ok((catalog, is_continued))
}

#[cfg(test)]
mod tests;
