use std::io::read_to_string;

use super::FileState::*;
use super::*;
use crate::{FaultyDisk, FileDamage, FileReader, MemoryDisk};

const CONTENT: &str = r#"["ada"]"#;
const COPY: &str = "dunlin-copy 1 1db132d9\n[\"ada\"]";

/// Rules for lists in brackets. A list with `!` is invalid, and one with `old` is outdated.
const EDITS: Edits = Edits {
    is_well_formed: |file| text(file).ends_with(']'),
    validate: |file| {
        let text = text(file);
        if text.contains('!') || !text.ends_with(']') {
            return Err(ErrorKind::InvalidData.into());
        }
        Ok(())
    },
    is_older: |file, _| text(file).contains("old"),
};

fn text(reader: FileReader) -> String {
    read_to_string(reader).unwrap_or_default()
}

fn names(disk: &(impl Disk + Clone)) -> ProtectedFile {
    ProtectedFile::on(Arc::new(disk.clone()), "names").editable(EDITS)
}

fn written() -> MemoryDisk {
    let disk = MemoryDisk::default();
    names(&disk).write_bytes(CONTENT.as_bytes()).unwrap();
    disk
}

#[test]
fn each_file_heals_the_other() {
    let disk = written();
    let file = names(&disk);
    for (name, intact) in [("names", CONTENT), ("names.copy", COPY)] {
        let intact = intact.as_bytes();
        for at in 0..intact.len() {
            let mut flipped = intact.to_vec();
            flipped[at] ^= 1;
            for damaged in [flipped, intact[..at].to_vec()] {
                disk.put(name, damaged);
                let healed = file.heal().unwrap().unwrap();
                assert_eq!(text(healed.reader()), CONTENT);
                assert_eq!(file.damaged_name(&healed).unwrap(), name);
                assert_eq!(disk.read(name).unwrap(), intact);
            }
        }
    }
}

#[test]
fn edits_are_told_from_damage() {
    let other_copy = COPY.replace("ada", "cda");
    let cases = [
        (Some(CONTENT), Some(COPY), Some((Intact, CONTENT))),
        (Some("[]"), Some(COPY), Some((Edited, "[]"))),
        (Some("[old]"), Some(COPY), Some((Damaged, CONTENT))),
        (None, Some(COPY), Some((Damaged, CONTENT))),
        (Some("[old]"), None, Some((CopyMissing, "[old]"))),
        (Some("[]"), Some("torn"), Some((CopyDamaged, "[]"))),
        (Some("[!]"), Some(COPY), None),
        (Some("["), None, None),
        (None, Some("torn"), None),
        (Some(r#"["aea"]"#), Some(&other_copy), None),
    ];
    for (plain, copy, expected) in cases {
        let disk = MemoryDisk::default();
        for (name, content) in [("names", plain), ("names.copy", copy)] {
            if let Some(content) = content {
                disk.put(name, content.into());
            }
        }
        let file = names(&disk);
        let Some((state, content)) = expected else {
            assert_eq!(file.load().err().unwrap().kind(), ErrorKind::InvalidData);
            continue;
        };
        for state in [state, Intact] {
            let found = file.load().unwrap().unwrap();
            assert_eq!((found.state, &*text(found.reader())), (state, content));
        }
        let kept = plain.filter(|_| state == Damaged).map(Vec::from);
        assert_eq!(disk.read("names.damaged"), kept);
    }
}

#[test]
fn a_lost_file_with_a_damaged_copy_is_reported() {
    let disk = MemoryDisk::default();
    disk.put("port.copy", b"torn".into());
    let file = ProtectedFile::on(Arc::new(disk), "port");
    assert_eq!(
        file.read_bytes().unwrap_err().kind(),
        ErrorKind::InvalidData
    );
}

#[test]
fn an_interrupted_write_is_neither_an_edit_nor_damage() {
    for new in ["[old]", r#"["bob"]"#, "[]"] {
        for operations in 0.. {
            let disk = FaultyDisk::with_content(&written(), operations);
            disk.crash_at(operations);
            let result = names(&disk).write(|out| out.write_all(new.as_bytes()));
            let found = names(&disk.snapshot()).load().unwrap().unwrap();
            assert!(matches!(found.state, Intact | Interrupted));
            let after_power_loss = names(&disk.after_power_loss()).load().unwrap().unwrap();
            for content in [text(found.reader()), text(after_power_loss.reader())] {
                assert!(content == new || (content == CONTENT && result.is_err()));
            }
            if result.is_ok() {
                break;
            }
        }
    }
}

#[test]
fn an_unreadable_file_is_replaced() {
    for name in ["names", "names.copy"] {
        let disk = FaultyDisk::with_content(&written(), 0);
        disk.damage(name, &FileDamage::Unreadable(0..512));
        let file = names(&disk);
        assert_eq!(file.restore(CONTENT.as_bytes()).unwrap(), [name]);
        assert_eq!(file.verify().unwrap().unwrap().state, Intact);
    }
}

#[test]
fn a_large_file_is_streamed_and_survives_a_failed_write() {
    let directory = tempfile::tempdir().unwrap();
    let missing = ProtectedFile::at(directory.path().join("missing/names"));
    assert!(missing.load().unwrap().is_none());
    let file = ProtectedFile::at(directory.path().join("names"));
    let written = file.write(|out| (0..50_000).try_for_each(|line| writeln!(out, "{line}")));
    assert!(file.write(|_| Err(ErrorKind::Other.into())).is_err());
    std::fs::remove_file(file.path()).unwrap();
    assert!(file.exists());
    let healed = file.heal().unwrap().unwrap();
    assert_eq!(healed.fingerprint, written.unwrap());
    assert_eq!(text(healed.reader()).lines().count(), 50_000);
    assert_eq!(
        std::fs::read(file.path()).unwrap(),
        healed.to_vec().unwrap()
    );
    drop(healed);
    file.remove().unwrap();
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 0);
}
