//! Reads a backup file from start to end, and checks its structure and checksums.

use std::io::{Read, Write};

use crc32fast::Hasher;

use super::frames::{DATA, END, FAILURE, HEADER_BYTES, MAGIC, MANIFEST, VERSION, chunks};
use super::manifest::Manifest;
use crate::error::FileError;

/// Maximum length of the body of a frame. A manifest of this size lists a million segments.
const MAX_BODY_BYTES: usize = 64 << 20;

/// Verifies a backup while it is copied from `input` to `copy`. Passes the number of verified bytes of all entries and
/// their total length to `progress`. Returns the manifest and the position of each entry's first frame.
///
/// # Errors
/// The input is not a complete and intact backup, or reading or writing has failed.
pub fn verify(
    input: impl Read,
    copy: impl Write,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<(Manifest, Vec<u64>), FileError> {
    let mut reader = Reader {
        input,
        copy,
        checksum: Hasher::new(),
        offset: 0,
        frame_offset: 0,
        buffer: Vec::new(),
    };
    reader.start()?;
    reader.read_expected_frame(MANIFEST, None)?;
    let manifest = serde_json::from_slice(&reader.buffer).ok();
    let manifest = manifest.filter(Manifest::is_valid);
    let manifest = manifest.ok_or_else(|| reader.damaged("the table of contents is invalid"))?;
    let (mut positions, mut done, total) = (Vec::new(), 0, manifest.bytes());
    for entry in &manifest.entries {
        positions.push(reader.offset);
        for (_, length) in chunks(entry.bytes) {
            reader.read_expected_frame(DATA, Some(length))?;
            done += length as u64;
            progress(done, total);
        }
    }
    reader.read_expected_frame(END, Some(0))?;
    if reader.read_up_to(1)? > 0 {
        return Err(reader.damaged("unexpected data follows the end of the backup"));
    }
    Ok((manifest, positions))
}

struct Reader<R, W> {
    input: R,
    copy: W,
    checksum: Hasher,
    /// Number of bytes read so far.
    offset: u64,
    /// Position of the frame that was read last.
    frame_offset: u64,
    /// The bytes that were read last.
    buffer: Vec<u8>,
}

impl<R: Read, W: Write> Reader<R, W> {
    fn start(&mut self) -> Result<(), FileError> {
        let length = self.read_up_to(MAGIC.len())?;
        if self.buffer != MAGIC[..length] {
            return Err(FileError::Foreign);
        }
        let version: [u8; 4] = self.array()?;
        self.checksum.update(&MAGIC);
        self.checksum.update(&version);
        match u32::from_le_bytes(version) {
            VERSION => Ok(()),
            0 => Err(FileError::Foreign),
            newer => Err(FileError::Newer(newer)),
        }
    }

    /// Reads a frame that must have this kind and length. Leaves its body in `buffer`.
    fn read_expected_frame(&mut self, kind: u8, length: Option<usize>) -> Result<(), FileError> {
        self.frame_offset = self.offset;
        let header: [u8; HEADER_BYTES] = self.array()?;
        let [found, l0, l1, l2, l3, crc @ ..] = header;
        let bytes = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
        let is_expected = found == kind && length.is_none_or(|length| length == bytes);
        if !(is_expected || found == FAILURE) || bytes > MAX_BODY_BYTES {
            return Err(self.damaged("a frame has the wrong kind or length"));
        }
        self.read_exactly(bytes)?;
        self.checksum.update(&[found, l0, l1, l2, l3]);
        self.checksum.update(&self.buffer);
        if self.checksum.clone().finalize() != u32::from_le_bytes(crc) {
            return Err(self.damaged("the checksum is wrong"));
        }
        if found == FAILURE {
            let reason = String::from_utf8_lossy(&self.buffer);
            return Err(FileError::Aborted(reason.into()));
        }
        Ok(())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], FileError> {
        self.read_exactly(N)?;
        Ok(std::array::from_fn(|at| self.buffer[at]))
    }

    fn read_exactly(&mut self, bytes: usize) -> Result<(), FileError> {
        if self.read_up_to(bytes)? < bytes {
            return Err(FileError::Truncated(self.offset));
        }
        Ok(())
    }

    fn read_up_to(&mut self, bytes: usize) -> Result<usize, FileError> {
        self.buffer.clear();
        let mut input = self.input.by_ref().take(bytes as u64);
        let read = input.read_to_end(&mut self.buffer);
        self.offset += self.buffer.len() as u64;
        read.map_err(|error| match error.kind() {
            std::io::ErrorKind::UnexpectedEof => FileError::Truncated(self.offset),
            _ => FileError::Read(error),
        })?;
        let written = self.copy.write_all(&self.buffer);
        written.map_err(FileError::Write)?;
        Ok(self.buffer.len())
    }

    fn damaged(&self, reason: &'static str) -> FileError {
        let offset = self.frame_offset;
        FileError::Damaged { offset, reason }
    }
}
