//! Properties that hold for any backup and page file. Checked by the fuzz targets, and by tests with the seed corpus.
//!
//! A fuzzer cannot guess checksums, so the checks compute them.

#![allow(dead_code, reason = "each target uses one of the functions")]

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use dunlin_backup::{Archive, BackupPart, Merge, verify};
use dunlin_journal::{Page, PageEntry, PageFileWriter};
use dunlin_log::MemoryDisk;

/// Length of a backup's magic bytes and version.
const BACKUP_HEADER_BYTES: usize = 12;

/// Checks that an accepted backup has all its entries and needs its last byte, and that verifying and restoring it agree.
pub fn backup(input: &[u8]) {
    let mut bytes = input.to_vec();
    set_frame_checksums(&mut bytes);
    let is_valid = |bytes: &[u8]| verify(bytes, io::sink(), &mut |_, _| ()).is_ok();
    assert!(
        bytes == input || !is_valid(input),
        "a wrong checksum is accepted"
    );
    if !is_valid(&bytes) {
        return;
    }
    assert!(!is_valid(&bytes[..bytes.len() - 1]));
    let copy = tempfile::tempfile().expect("a file");
    let archive = Archive::receive(&bytes[..], copy, &mut |_, _| ()).expect("a valid backup");
    for entry in &archive.manifest.entries {
        assert!(!entry.name.contains("..") && !entry.name.starts_with('/'));
        let content = archive.read(&entry.name).expect("a readable file");
        assert_eq!(content.expect("a listed entry").len() as u64, entry.bytes);
    }
    let Ok(locations) = archive.locations() else {
        return;
    };
    let merge = Merge {
        sources: &archive.sources(),
        locations: &locations,
        part: BackupPart::WHOLE,
        keeps_tombstones: false,
        now_ms: 1,
    };
    let verified = merge.run(None, &mut |_| ());
    let restored = merge.run(Some(Arc::new(MemoryDisk::default())), &mut |_| ());
    assert_eq!(verified.ok(), restored.ok());
}

/// Checks that the readable messages of a page stay the same when they are written to another file. `input` consists of
/// blocks that start with one byte for their length. The last one is the page's list.
pub fn page_file(mut input: &[u8]) {
    let mut page = Page {
        file: 1,
        offset: 0,
        length: 0,
        messages: 0,
        memory_bytes: 0,
        file_bytes: 0,
        accepted_ms: 0,
        expires: Page::NEVER,
        details: None,
    };
    let mut file = Vec::new();
    while let Some((&length, rest)) = input.split_first() {
        let (block, rest) = rest.split_at(rest.len().min(length.into()));
        input = rest;
        page.offset = file.len() as u32;
        file.extend(crc32fast::hash(block).to_le_bytes());
        file.extend(block);
        page.length = file.len() as u32 - page.offset;
        page.messages += 1;
    }
    let intact = read_page(&file, &page);
    if intact.is_empty() {
        return;
    }
    let (copy, page) = write_page(&intact);
    let again = read_page(&copy, &page);
    assert_eq!(again.len(), intact.len());
    for (one, other) in intact.iter().zip(&again) {
        assert_eq!(one.entry.qos, other.entry.qos);
        assert_eq!(one.message.topic(), other.message.topic());
        assert_eq!(one.message.payload(), other.message.payload());
    }
    assert_eq!(write_page(&again).0, copy);
}

fn set_frame_checksums(backup: &mut [u8]) {
    let Some((start, mut frames)) = backup.split_at_mut_checked(BACKUP_HEADER_BYTES) else {
        return;
    };
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(start);
    while let Some(([kind, l0, l1, l2, l3, crc @ ..], rest)) = frames.split_first_chunk_mut::<9>() {
        let length = [*l0, *l1, *l2, *l3];
        let Some((body, rest)) = rest.split_at_mut_checked(u32::from_le_bytes(length) as usize)
        else {
            return;
        };
        checksum.update(&[*kind]);
        checksum.update(&length);
        checksum.update(body);
        *crc = checksum.clone().finalize().to_le_bytes();
        frames = rest;
    }
}

/// Returns the intact messages of a page. Panics on a read outside the file.
fn read_page(file: &[u8], page: &Page) -> Vec<PageEntry> {
    let Ok(entries) = page.read(|offset, into| {
        into.copy_from_slice(&file[offset as usize..][..into.len()]);
        Ok::<_, Infallible>(())
    });
    assert_eq!(entries.len(), page.messages as usize);
    entries.into_iter().flatten().collect()
}

fn write_page(entries: &[PageEntry]) -> (Vec<u8>, Page) {
    let mut writer = PageFileWriter::default();
    writer.add(entries);
    let mut file = Vec::new();
    let pages = writer.finish(|content| {
        file = content.to_vec();
        1
    });
    (file, pages[0].clone())
}
