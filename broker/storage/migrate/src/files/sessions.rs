//! `sessions.copy` of release 0.4.0, in which each record follows its length and its CRC-32, both in little endian.

use std::io;
use std::path::Path;

use dunlin_backup::SESSIONS_FILE;
use dunlin_log::{replace_file, write_record};

use super::listing::content_of;

/// Rewrites the file with the intact records, so that a repair can still take lost sessions from it.
pub fn convert(data: &Path) -> io::Result<()> {
    let path = data.join(SESSIONS_FILE);
    let old = content_of(&path)?.unwrap_or_default();
    // Zeros look like empty blocks.
    let has_content = |block: &&[u8]| !block.is_empty();
    if !blocks(&old).flatten().any(|block| has_content(&block)) {
        return Ok(());
    }
    let writer = blocks(&old).next().flatten().unwrap_or_default();
    let mut new = Vec::new();
    write_record(&mut new, writer)?;
    // Release 0.3.0 neither updates nor removes the file, so its session numbers may name other clients by now.
    // A power failure can leave the version empty.
    let last_writer = content_of(&data.join("version"))?.unwrap_or_default();
    if !last_writer.starts_with(b"0.") || last_writer.trim_ascii() == writer {
        for block in blocks(&old).skip(1).flatten().filter(has_content) {
            write_record(&mut new, block)?;
        }
    }
    replace_file(&path, &new)
}

/// Returns the content of each block, or `None` if it is damaged.
fn blocks(mut bytes: &[u8]) -> impl Iterator<Item = Option<&[u8]>> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let (block, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        bytes = rest;
        Some((u32::from_le_bytes(*checksum) == crc32fast::hash(block)).then_some(block))
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// The blocks `0.4.0`, a damaged one and `a`, followed by zeros.
    const OLD: &[u8] = b"\x05\0\0\0\x5a\xe3\x52\x290.4.0\x01\0\0\0\x43\xbe\xb7\xe8b\x01\0\0\0\x43\xbe\xb7\xe8a\0\0\0\0\0\0\0\0";

    /// Converts twice, after an attempt that has left its temporary file.
    fn converted(last_writer: &str) -> Vec<u8> {
        let data = tempfile::tempdir().unwrap();
        let data = data.path();
        fs::write(data.join("version"), last_writer).unwrap();
        fs::write(data.join("sessions.copy"), OLD).unwrap();
        fs::write(data.join("sessions.copy.new"), "torn").unwrap();
        convert(data).unwrap();
        convert(data).unwrap();
        fs::read(data.join("sessions.copy")).unwrap()
    }

    #[test]
    fn intact_blocks_become_records() {
        for last_writer in ["0.4.0\n", ""] {
            assert_eq!(converted(last_writer), b"\t2952e35a 0.4.0\n\te8b7be43 a\n");
        }
    }

    #[test]
    fn sessions_are_dropped_if_another_release_has_used_the_store_since() {
        assert_eq!(converted("0.3.0\n"), b"\t2952e35a 0.4.0\n");
    }
}
