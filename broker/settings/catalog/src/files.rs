//! The local log of the catalog: `access.json` with one version, and `access.log` with the changes since.
//!
//! A small catalog is always complete in `access.json`, which operators can edit. For a larger one, a change only appends
//! to the log. `access.json` is rewritten once half of the stored bytes are outdated, and when the broker stops. Its
//! format says whether the log continues it, so that a lost log is noticed.
//!
//! While the log continues it, the file has format 3 or 5. The change that outdates the file
//! takes effect before the rewrite, and the next one waits for it. A log that doesn't continue such a file stops the
//! start, unless replaying it changes nothing, as after a crash during the rewrite.

pub mod preloaded;

use std::io::{self, ErrorKind, Write};
use std::sync::Arc;

use dunlin_entries::{Changes, split};
use dunlin_log::{
    Disk, Edits, FileRange, FileReader, Fingerprint, IntactRecords, Interruption, MirroredRecords,
    ProtectedFile, Record, Verified, ignore_not_found, write_record,
};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Kind, RULE};
use crate::follow::is_successor;
pub use crate::json::Selection;
use crate::json::{self, Stored};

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

/// The files of a catalog. All methods block on the disk.
pub struct CatalogFiles {
    disk: Arc<dyn Disk>,
    /// The catalog that the files have, or an empty one if that is unknown.
    saved: Catalog,
    file: Fingerprint,
    /// Size of the log, if it continues the file.
    log_bytes: Option<u64>,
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
            log_bytes: None,
        }
    }

    pub fn file(&self) -> ProtectedFile {
        ProtectedFile::on(self.disk.clone(), FILE).editable(Edits {
            is_well_formed: json::is_json,
            validate,
            is_older: |file, copy| {
                let read = |mut file| json::read_stored(&mut file, Selection::WithoutUsers);
                matches!((read(file), read(copy)), (Ok(file), Ok(copy)) if is_successor(&copy.catalog, &file.catalog))
            },
        })
    }

    pub fn log(&self) -> MirroredRecords {
        MirroredRecords::new(self.disk.clone(), LOG)
    }

    /// Returns the name of the log or of its copy, if one of them was found damaged or lost. A write that a crash has
    /// interrupted is no damage.
    pub fn damaged_log_name(&self, log: &IntactRecords) -> Option<String> {
        let name = log.outdated.as_ref()?;
        (!self.is_interrupted(log).unwrap_or(false)).then(|| name.clone())
    }

    /// Reads the catalog, and changes no file. It is empty if there are none.
    ///
    /// # Errors
    /// A file cannot be read, or is invalid and has no intact copy, or the file needs a log that is missing or doesn't fit it.
    pub fn read(&self, selection: Selection) -> io::Result<Catalog> {
        let mut stored = read_file(self.file().verify()?, selection)?;
        if stored.has_log {
            continue_file(
                &mut stored.catalog,
                &required(self.log().verify()?)?,
                selection,
            )?;
        }
        Ok(stored.catalog)
    }

    /// Reads the catalog that [`save`](Self::save) continues, and repairs damaged files.
    ///
    /// # Errors
    /// Fails like [`read`](Self::read).
    pub fn load(&mut self) -> io::Result<Catalog> {
        let file = self.file().load()?;
        self.file = file
            .as_ref()
            .map(|file| file.fingerprint)
            .unwrap_or_default();
        let Stored {
            mut catalog,
            has_log,
        } = read_file(file, Selection::All)?;
        self.log_bytes = None;
        if has_log {
            let log = required(self.log().verify()?)?;
            if let Some(name) = &log.outdated {
                if self.damaged_log_name(&log).is_some() {
                    tracing::warn!(
                        file = name,
                        "a file is damaged or missing, rewriting it from its intact copy: check the disk"
                    );
                }
                if let Err(error) = self.log().heal() {
                    tracing::warn!(file = name, %error, "cannot rewrite this file from its intact copy; the next change tries again");
                }
            }
            if continue_file(&mut catalog, &log, Selection::All)? {
                self.log_bytes = Some(log.bytes);
            }
        }
        if self.log_bytes.is_none()
            && let Err(error) = self.start_over(&catalog)
        {
            tracing::warn!(%error, "cannot prepare access.log, so the next change rewrites access.json");
        }
        self.saved = catalog.clone();
        Ok(catalog)
    }

    /// Makes a catalog durable. Call [`compact`](Self::compact) afterwards.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn save(&mut self, catalog: Catalog) -> io::Result<()> {
        let is_large = catalog.entries.bytes() > SMALL_BYTES;
        if is_large && is_successor(&catalog, &self.saved) {
            self.append(&catalog)?;
        } else if catalog != self.saved {
            self.rewrite(&catalog, is_large)?;
        }
        self.saved = catalog;
        Ok(())
    }

    /// Rewrites `access.json` if half of the stored bytes are outdated. This takes seconds for a large catalog.
    pub fn compact(&mut self) {
        let max_bytes = 2 * self.saved.entries.bytes() as u64 + SLACK_BYTES;
        if let Some(log_bytes) = self.log_bytes
            && self.file.bytes + log_bytes > max_bytes
            && let Err(error) = self.rewrite(&self.saved.clone(), true)
        {
            tracing::warn!(%error, "cannot rewrite access.json, so access.log keeps growing; no change is lost");
        }
    }

    /// Completes `access.json`, unless that would take long or undo an edit.
    ///
    /// # Errors
    /// A file cannot be read or written.
    pub fn close(&mut self) -> io::Result<()> {
        if self.log_bytes.is_some()
            && self.saved.entries.bytes() <= MAX_BYTES_AT_STOP
            && self.is_file_unchanged()?
        {
            self.rewrite(&self.saved.clone(), false)?;
        }
        Ok(())
    }

    /// Keeps the stored catalog in files with the ending `.replaced`.
    ///
    /// # Errors
    /// A file cannot be renamed.
    pub fn set_aside(&mut self) -> io::Result<()> {
        self.saved = Catalog::default();
        self.log_bytes = None;
        // Unlike copying, renaming also works on a full disk.
        ignore_not_found(self.rename_to_replaced(LOG))?;
        self.rename_to_replaced(FILE)
    }

    fn append(&mut self, catalog: &Catalog) -> io::Result<()> {
        if self.log_bytes.is_none() {
            self.rewrite(&self.saved.clone(), true)?;
        }
        let start = self.log_bytes.unwrap_or_default();
        let end = self
            .log()
            .append(start, |out| write_change(&self.saved, catalog, out))?;
        self.log_bytes = Some(end);
        Ok(())
    }

    /// Gets rid of a log that doesn't continue `access.json`, and starts a new one if the catalog is large.
    fn start_over(&mut self, catalog: &Catalog) -> io::Result<()> {
        // After a crash during a rewrite, the file has all changes of the log.
        let is_contained = |part: io::Result<Part>| {
            part.is_ok_and(|part| {
                part.origin == catalog.head().origin && part.version <= catalog.version
            })
        };
        if !self
            .log()
            .verify()
            .is_ok_and(|log| log.iter().flat_map(parts).all(is_contained))
        {
            tracing::warn!(
                "access.json was replaced or deleted, ignoring the changes in access.log and keeping them as access.log.replaced"
            );
            ignore_not_found(self.rename_to_replaced(LOG))?;
        }
        if catalog.entries.bytes() > SMALL_BYTES {
            return self.rewrite(catalog, true);
        }
        // The file may still have the format that needs a log.
        if self.log().exists() && self.file().exists() {
            return self.rewrite(catalog, false);
        }
        self.log().remove()
    }

    fn rewrite(&mut self, catalog: &Catalog, has_log: bool) -> io::Result<()> {
        // A large write that fails would use up the reserve, which other files need. Both copies are written.
        let bytes = catalog.entries.bytes();
        if bytes > SMALL_BYTES && self.disk.free_bytes()? < 3 * bytes as u64 {
            return Err(ErrorKind::StorageFull.into());
        }
        let is_compaction = self.log_bytes.is_some() && *catalog == self.saved;
        if has_log && !is_compaction && self.log().exists() {
            // A crash must not leave a file that needs a log next to the log of another one, which would stop the start.
            self.rewrite(catalog, false)?;
        }
        if has_log && !self.log().exists() {
            self.log().clear()?;
        }
        let log_bytes = self.log_bytes.take();
        match self
            .file()
            .write(|out| json::write_stored(catalog, has_log, out))
        {
            Ok(file) => self.file = file,
            Err(error) => {
                // The file may have either content.
                self.log_bytes = log_bytes.filter(|_| self.is_file_unchanged().unwrap_or(false));
                return Err(error);
            }
        }
        if has_log {
            self.log().clear()?;
            self.log_bytes = Some(0);
            return Ok(());
        }
        self.log().remove()
    }

    /// Returns whether a crash explains why the log differs from its copy.
    fn is_interrupted(&self, log: &IntactRecords) -> io::Result<bool> {
        let may_need_log = match &log.interruption {
            None => return Ok(false),
            // Each change is in both files before the next one begins.
            Some(Interruption::Append(ahead)) => return is_within_one_change(ahead),
            Some(Interruption::Clear) => true,
            Some(Interruption::CreateOrRemove) => false,
        };
        // The other writes only happen while `access.json` has all changes.
        let Stored { catalog, has_log } =
            read_file(self.file().verify()?, Selection::WithoutUsers)?;
        let is_contained =
            |part: io::Result<Part>| part.is_ok_and(|part| part.version <= catalog.version);
        Ok((may_need_log || !has_log) && parts(log).all(is_contained))
    }

    fn is_file_unchanged(&self) -> io::Result<bool> {
        let found = self.file().verify()?;
        Ok(found.is_some_and(|file| file.fingerprint == self.file))
    }

    fn rename_to_replaced(&self, name: &str) -> io::Result<()> {
        self.disk.rename(name, &format!("{name}.replaced"))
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

fn read_file(file: Option<Verified>, selection: Selection) -> io::Result<Stored> {
    file.map_or(Ok(Stored::default()), |file| {
        json::read_stored(&mut file.reader(), selection)
    })
}

fn required(log: Option<IntactRecords>) -> io::Result<IntactRecords> {
    log.ok_or_else(|| {
        invalid(
            "is missing, although it has the latest changes (to do without them, delete access.json.copy, \
             and change `format` in access.json to 2)",
        )
})
}

fn parts(log: &IntactRecords) -> impl Iterator<Item = io::Result<Part>> {
    log.records().map(|record| parse(&record?))
}

fn parse(record: &Record) -> io::Result<Part> {
    let content = record.content.as_ref();
    let part = content.and_then(|content| serde_json::from_slice(content).ok());
    part.ok_or_else(|| invalid("has an invalid record"))
}

/// Returns whether the records at the end of a log can belong to one change. They may be torn.
fn is_within_one_change(records: &FileRange) -> io::Result<bool> {
    let mut has_ended = false;
    for (index, record) in MirroredRecords::read(records).enumerate() {
        let part = parse(&record?);
        let (is_first, is_last) = part.map_or((false, false), |it| (it.is_first, it.is_last));
        if has_ended || (is_first && index > 0) {
            return Ok(false);
        }
        has_ended = is_last;
    }
    Ok(true)
}

/// Applies the log to the catalog of a file that needs it. Returns `false` if the file has all its changes already, as
/// after a crash during a rewrite. Any other log that doesn't fit is an error, because removed access would return.
fn continue_file(
    catalog: &mut Catalog,
    log: &IntactRecords,
    selection: Selection,
) -> io::Result<bool> {
    if replay(catalog, log, selection)? {
        return Ok(true);
    }
    let Some(Part { origin, base, .. }) = parts(log).next().transpose()? else {
        return Ok(true);
    };
    // Versions alone prove nothing, because an edit can raise the file's version to the last one of the log.
    let mut replayed = catalog.clone();
    replayed.version = base;
    if replay(&mut replayed, log, selection)? && replayed == *catalog {
        return Ok(false);
    }
    Err(invalid(&format!(
        "has the latest changes, but continues `version` {base} and `origin` {origin:?}, which {FILE} doesn't have (delete \
         {FILE}.copy; then undo your edit of these fields, or change `format` in {FILE} to 2 to do without the changes)"
    )))
}

/// Applies the changes of the log. Returns `false` if the log begins at another version, and so belongs to another file.
fn replay(catalog: &mut Catalog, log: &IntactRecords, selection: Selection) -> io::Result<bool> {
    let origin = catalog.head().origin;
    let mut next = catalog.entries.clone();
    let mut replaced_rule = None;
    for (index, part) in parts(log).enumerate() {
        let mut part = part?;
        if part.origin != origin || part.base != catalog.version {
            return if index == 0 {
                Ok(false)
            } else {
                Err(invalid("lacks a change"))
            };
        }
        if part.is_first {
            // This discards the parts of a change that a crash has interrupted.
            next = catalog.entries.clone();
        }
        if selection == Selection::WithoutUsers {
            part.entries.retain(|key, _| !Kind::of(key).is_of_user());
        }
        replaced_rule = replaced_rule.or_else(|| find_replaced_rule(catalog, &part.entries));
        next.extend(part.entries);
        if part.is_last {
            catalog.version = part.version;
            catalog.entries = next.clone();
        }
    }
    match replaced_rule {
        None => Ok(true),
        Some(id) => Err(invalid(&format!(
            "creates a rule with the ID {id}, which another rule in {FILE} has (delete {FILE}.copy, and give each rule that \
             you have added an ID above {})",
            catalog.last_rule_id()
        ))),
    }
}

/// Returns the ID of a rule that `changes` would overwrite. No change does that, so the rule was added by hand.
fn find_replaced_rule(catalog: &Catalog, changes: &Changes) -> Option<String> {
    changes.iter().find_map(|(key, new)| {
        let id = key.strip_prefix(RULE)?;
        let old = catalog.entries.get(key)?;
        (!new.is_empty() && new != old).then(|| id.to_owned())
    })
}

fn invalid(problem: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("{LOG} {problem}"))
}

#[cfg(test)]
mod tests;
