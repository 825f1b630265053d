//! Compares a protected file with its copy, and decides which of them is valid.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;

use crate::disk::{Disk, DiskFile, is_unreadable};
use crate::stream::{FileRange, FileReader};

const MAGIC: &str = "dunlin-copy 1 ";
/// Length of the first line of a copy.
const HEADER_BYTES: u64 = MAGIC.len() as u64 + 9;
/// Maximum number of changed bytes for which a well-formed file with unchanged length counts as damaged, and not as
/// edited. Damage to more bytes would break the syntax.
const MAX_DAMAGED_BYTES: usize = 16;
/// Maximum size of content that is read into memory.
const MAX_BYTES_IN_MEMORY: u64 = 128 << 20;

/// Checks that tell an operator's edit from damage. None is called while the file equals its intact copy.
#[derive(Clone, Copy)]
pub struct Edits {
    /// Returns whether the content has a valid syntax, which damage would have broken.
    pub is_well_formed: fn(FileReader) -> bool,
    /// Validates content that no copy confirms.
    pub validate: fn(FileReader) -> io::Result<()>,
    /// Returns whether the first content is an earlier state of the second one.
    pub is_older: fn(FileReader, FileReader) -> bool,
}

/// Result of comparing a file with its copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileState {
    Intact,
    /// A write has replaced the copy, but not yet the file. The copy is valid.
    Interrupted,
    /// The file is damaged, outdated or missing. The copy is valid.
    Damaged,
    /// A person has rewritten the file, which is valid.
    Edited,
    CopyMissing,
    CopyDamaged,
}

/// Length and CRC-32 of a file's content. Another file can store them to refer to exactly this content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fingerprint {
    pub bytes: u64,
    pub crc: u32,
}

impl Fingerprint {
    /// Returns the first line of the copy.
    pub(super) fn header(self) -> String {
        format!("{MAGIC}{:08x}\n", self.crc)
    }
}

/// The intact content of a protected file. Later writes to the file don't change it.
pub struct Verified {
    pub state: FileState,
    pub fingerprint: Fingerprint,
    pub(super) content: FileRange,
}

impl Verified {
    /// Returns a new reader of the content.
    pub fn reader(&self) -> FileReader {
        self.content.reader()
    }

    /// Returns the content of a small file.
    ///
    /// # Errors
    /// The disk failed, or the content has more than 128 MiB.
    pub fn to_vec(&self) -> io::Result<Vec<u8>> {
        if self.fingerprint.bytes > MAX_BYTES_IN_MEMORY {
            return Err(ErrorKind::FileTooLarge.into());
        }
        let mut bytes = Vec::with_capacity(self.fingerprint.bytes as usize);
        self.reader().read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Returns whether an operator may have changed the content, because no intact copy confirms it.
    pub fn may_be_edited(&self) -> bool {
        matches!(
            self.state,
            FileState::Edited | FileState::CopyMissing | FileState::CopyDamaged
        )
    }
}

/// Writer that takes the fingerprint of what passes through it.
pub(super) struct Summing<W> {
    out: W,
    bytes: u64,
    crc: crc32fast::Hasher,
}

impl<W> Summing<W> {
    pub fn new(out: W) -> Self {
        Summing {
            out,
            bytes: 0,
            crc: crc32fast::Hasher::new(),
        }
    }

    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint {
            bytes: self.bytes,
            crc: self.crc.clone().finalize(),
        }
    }
}

impl<W: Write> Write for Summing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.out.write(bytes)?;
        self.bytes += count as u64;
        self.crc.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

pub(super) fn copy(name: &str) -> String {
    format!("{name}.copy")
}

pub(super) fn staged(name: &str) -> String {
    format!("{name}.new")
}

pub(super) fn verify(
    disk: &dyn Disk,
    name: &str,
    edits: Option<Edits>,
) -> io::Result<Option<Verified>> {
    let file = find(disk, name, Content::of_file)?;
    let copy = find(disk, &copy(name), CopyFile::read)?;
    let copied = match copy {
        Found::Read(copy) if copy.is_intact => copy.content,
        copy => return verify_alone(file, &copy, edits),
    };
    let is_current = |found: &Found<Content>| matches!(found, Found::Read(content) if content.fingerprint == copied.fingerprint);
    if is_current(&file) {
        return Ok(Some(copied.verified(FileState::Intact)));
    }
    if find(disk, &staged(name), Content::of_file).is_ok_and(|next| is_current(&next)) {
        return Ok(Some(copied.verified(FileState::Interrupted)));
    }
    if let Found::Read(file) = file
        && let Some(edits) = edits
        && differs_beyond_damage(&file, &copied)?
        && (edits.is_well_formed)(file.range.reader())
        && !(edits.is_older)(file.range.reader(), copied.range.reader())
    {
        (edits.validate)(file.range.reader())?;
        return Ok(Some(file.verified(FileState::Edited)));
    }
    Ok(Some(copied.verified(FileState::Damaged)))
}

/// Verifies a file that has no intact copy.
fn verify_alone(
    file: Found<Content>,
    copy: &Found<CopyFile>,
    edits: Option<Edits>,
) -> io::Result<Option<Verified>> {
    let state = match copy {
        Found::Missing => FileState::CopyMissing,
        _ => FileState::CopyDamaged,
    };
    let file = match file {
        Found::Read(file) => file,
        Found::Unreadable => return Err(damaged("is unreadable, and has no intact copy")),
        Found::Missing if state == FileState::CopyMissing => return Ok(None),
        Found::Missing => return Err(damaged("is missing, and its copy is damaged")),
    };
    if let Some(edits) = edits {
        (edits.validate)(file.range.reader())?;
        if matches!(copy, Found::Read(copy) if copy.contradicts(file.fingerprint)) {
            return Err(damaged("and its copy are damaged"));
        }
    }
    Ok(Some(file.verified(state)))
}

fn differs_beyond_damage(file: &Content, copied: &Content) -> io::Result<bool> {
    if file.fingerprint.bytes != copied.fingerprint.bytes {
        return Ok(true);
    }
    let mut changed = 0;
    for (one, other) in file
        .range
        .reader()
        .bytes()
        .zip(copied.range.reader().bytes())
    {
        changed += usize::from(one? != other?);
        if changed > MAX_DAMAGED_BYTES {
            return Ok(true);
        }
    }
    Ok(false)
}

enum Found<T> {
    Missing,
    Unreadable,
    Read(T),
}

fn find<T>(
    disk: &dyn Disk,
    name: &str,
    read: fn(Arc<dyn DiskFile>) -> io::Result<T>,
) -> io::Result<Found<T>> {
    match disk.open_to_read(name).and_then(|file| read(file.into())) {
        Ok(found) => Ok(Found::Read(found)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Found::Missing),
        Err(error) if is_unreadable(&error) => Ok(Found::Unreadable),
        Err(error) => Err(error),
    }
}

struct Content {
    range: FileRange,
    fingerprint: Fingerprint,
}

impl Content {
    fn of_file(file: Arc<dyn DiskFile>) -> io::Result<Self> {
        let end = file.len()?;
        Self::read(FileRange::new(file, 0..end))
    }

    fn read(range: FileRange) -> io::Result<Self> {
        let mut sum = Summing::new(io::sink());
        io::copy(&mut range.reader(), &mut sum)?;
        let fingerprint = sum.fingerprint();
        Ok(Content { range, fingerprint })
    }

    fn verified(self, state: FileState) -> Verified {
        Verified {
            state,
            fingerprint: self.fingerprint,
            content: self.range,
        }
    }
}

/// What was found in `NAME.copy`.
struct CopyFile {
    header: Vec<u8>,
    content: Content,
    is_intact: bool,
}

impl CopyFile {
    fn read(file: Arc<dyn DiskFile>) -> io::Result<Self> {
        let end = file.len()?;
        let mut header = Vec::new();
        FileRange::new(file.clone(), 0..HEADER_BYTES).read_to_end(&mut header)?;
        let content = Content::read(FileRange::new(file, HEADER_BYTES..end))?;
        Ok(CopyFile {
            is_intact: header == content.fingerprint.header().as_bytes(),
            header,
            content,
        })
    }

    /// Returns whether this damaged copy was made of a file with the same length, but confirms its content with neither
    /// its checksum nor its own content.
    fn contradicts(&self, file: Fingerprint) -> bool {
        let copied = self.content.fingerprint;
        self.header.starts_with(MAGIC.as_bytes())
            && file.bytes == copied.bytes
            && file != copied
            && self.header != file.header().as_bytes()
    }
}

fn damaged(problem: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("the file {problem}"))
}
