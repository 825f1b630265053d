//! Replacement of the content of a data directory.

use std::fs;
use std::path::Path;

use dunlin_backup::{Staging, complete_interrupted_restore};

const FIRST: &str = "0000000000000001.log";
const SECOND: &str = "0000000000000002.log";

/// Creates files with these paths. Each one contains `text`.
fn write(directory: &Path, files: &[&str], text: &str) {
    for file in files {
        let path = directory.join(file);
        fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        fs::write(path, text).expect("a file");
    }
}

fn expect_replaced(data: &Path) {
    let read = |file: &str| fs::read_to_string(data.join(file)).unwrap_or_default();
    assert_eq!(
        [FIRST, "bans.json", SECOND, "cluster/id"].map(read),
        ["new", "new", "", ""]
    );
    let kept =
        [FIRST, SECOND, "bans.json", "cluster/id"].map(|it| read(&format!("replaced-1/{it}")));
    assert_eq!(
        (kept, read("admin-token")),
        (["old"; 4].map(String::from), "old".into())
    );
    let mut names = fs::read_dir(data).expect("a directory").flatten();
    assert!(!names.any(|it| it.file_name().to_string_lossy().starts_with("restore.")));
}

#[test]
fn the_old_content_stays_until_the_commit() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path();
    write(data, &["lost+found/x", "restore.new/stale"], "");
    assert!(Staging::is_unused(data).expect("a directory"));
    write(
        data,
        &[FIRST, SECOND, "bans.json", "cluster/id", "admin-token"],
        "old",
    );
    assert!(!Staging::is_unused(data).expect("a directory"));
    for commits in [false, true] {
        let staging = Staging::begin(data).expect("it is not in use");
        assert!(Staging::begin(data).is_err() && !staging.path().join("stale").exists());
        write(&staging.path(), &[FIRST, "bans.json"], "new");
        assert_eq!(fs::read(data.join(FIRST)).expect("a file"), b"old");
        if commits {
            assert_eq!(
                staging.commit().expect("a disk"),
                Some(data.join("replaced-1"))
            );
        }
    }
    expect_replaced(data);
}

#[test]
fn an_interrupted_commit_is_completed() {
    for (new, moved_old, moved_new) in [
        ("ready", 0, 0),
        ("ready", 2, 0),
        ("moving", 4, 0),
        ("moving", 4, 1),
    ] {
        let directory = tempfile::tempdir().expect("a directory");
        let data = directory.path();
        let (moved, left) =
            [FIRST, "bans.json", SECOND, "cluster/id", "admin-token"].split_at(moved_old);
        write(&data.join("restore.old"), moved, "old");
        write(data, left, "old");
        let (moved, left) = [FIRST, "bans.json"].split_at(moved_new);
        write(data, moved, "new");
        write(&data.join(format!("restore.{new}")), left, "new");
        complete_interrupted_restore(data).expect("it is not in use");
        expect_replaced(data);
    }
}

#[test]
fn a_restore_removes_the_layout_of_a_newer_release() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path();
    fs::write(data.join("layout"), "newer").expect("a file");
    assert!(Staging::is_unused(data).expect("a directory"));
    let staging = Staging::begin(data).expect("it is not in use");
    staging.commit().expect("the disk works");
    assert!(!data.join("layout").exists());
}
