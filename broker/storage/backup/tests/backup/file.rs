//! The format of backup files.

use std::io;

use dunlin_backup::{Archive, Encoder, Entry, FileError, Locations, Manifest, SavedStore, verify};
use proptest::prelude::*;

use crate::stores::{encode, file_with};

/// A backup in format version 1, which every later release must be able to read.
const VERSION_1: &[&[u8]] = &[
    b"dunlnbak\x01\0\0\0",
    b"\x01\xcf\x00\x00\x00\x16\xd5\x9d\xf3",
    br#"{"began_at":1000,"software":"0.3.0","stores":[{"id":2,"node":"a","begin":[1,3]}],"entries":[{"name":"bans.json","bytes":2},{"name":"locations","bytes":34},{"name":"stores/2/0000000000000001.log","bytes":3}]}"#,
    b"\x02\x02\x00\x00\x00\x0a\xb8\x16\xf0",
    b"[]",
    b"\x02\x22\x00\x00\x00\xa5\xc7\xd4\xae",
    b"kkkkkkkkkkkkkkkkcccccccccccccccc\x02\0",
    b"\x02\x03\x00\x00\x00\x7d\x44\x3e\xcb",
    b"log",
    b"\x03\x00\x00\x00\x00\xc6\xa0\x4d\x92",
];

fn manifest() -> Manifest {
    let store = SavedStore {
        id: 2,
        node: "a".into(),
        begin: Some((1, 3)),
    };
    let entry = |name: &str, bytes| Entry {
        name: name.into(),
        bytes,
    };
    Manifest {
        began_at: 1000,
        software: "0.3.0".into(),
        entries: vec![
            entry("bans.json", 2),
            entry("locations", 34),
            store.segment(1, 3),
        ],
        stores: vec![store],
    }
}

fn error(bytes: &[u8]) -> FileError {
    verify(bytes, io::sink(), &mut |_, _| ()).expect_err("it is invalid")
}

#[test]
fn files_have_the_bytes_of_version_1() {
    let locations = Locations {
        key: [b'k'; 16],
        stores: [([b'c'; 16], 2)].into(),
    };
    let (golden, contents) = (
        VERSION_1.concat(),
        [b"[]".into(), locations.encode(), b"log".into()],
    );
    assert_eq!(encode(&manifest(), &contents), golden);
    let opened = Archive::open(file_with(&golden), &mut |_, _| ());
    let received = Archive::receive(&golden[..], file_with(&[]), &mut |_, _| ());
    for archive in [opened, received] {
        let archive = archive.expect("a backup");
        assert_eq!(archive.manifest, manifest());
        assert_eq!(archive.locations().expect("valid locations"), locations);
        assert_eq!(
            archive.read("bans.json").expect("a file"),
            Some(b"[]".into())
        );
        assert_eq!(archive.read("access.json").expect("a file"), None);
    }
}

#[test]
fn the_reader_of_an_entry_skips_the_headers_of_its_frames() {
    let content = "0123456".repeat(100_000);
    let mut manifest = manifest();
    manifest.entries.truncate(1);
    manifest.entries[0].bytes = content.len() as u64;
    let file = file_with(&encode(&manifest, &[content.clone().into_bytes()]));
    let archive = Archive::open(file, &mut |_, _| ()).expect("a backup");
    let reader = archive.reader("bans.json").expect("an entry");
    assert_eq!(io::read_to_string(reader).expect("a file"), content);
}

#[test]
fn every_truncation_and_every_changed_bit_is_detected() {
    let golden = VERSION_1.concat();
    for length in 0..golden.len() {
        let found = error(&golden[..length]);
        assert!(
            matches!(found, FileError::Truncated(at) if at == length as u64),
            "{found}"
        );
        for bit in 0..8 {
            let mut changed = golden.clone();
            changed[length] ^= 1 << bit;
            error(&changed);
        }
    }
    let longer = [&golden[..], b"x"].concat();
    assert!(matches!(error(&longer), FileError::Damaged { .. }));
}

#[test]
fn errors_tell_foreign_newer_and_failed_backups_apart() {
    assert!(matches!(error(b"PK\x03\x04"), FileError::Foreign));
    assert!(matches!(error(b"dunlnbak\x02\0\0\0"), FileError::Newer(2)));
    let (encoder, start) = Encoder::start(&manifest());
    let failed = [start, encoder.fail("no disk")].concat();
    assert_eq!(error(&failed).to_string(), "the backup has failed: no disk");
}

#[test]
fn unknown_and_repeated_entries_are_refused() {
    for name in [
        "../bans.json",
        "stores/2/other",
        "stores/3/0000000000000001.log",
        "bans.json",
    ] {
        let mut manifest = manifest();
        manifest.entries[2].name = name.into();
        let found = error(&Encoder::start(&manifest).1);
        assert!(
            matches!(found, FileError::Damaged { offset: 12, .. }),
            "{name}: {found}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_frames_are_refused(parts in 1usize..9, rest in prop::collection::vec(any::<u8>(), 0..64)) {
        error(&[VERSION_1[..parts].concat(), rest].concat());
    }
}
