//! Data directories that a broker cannot use: it reports the directory, the cause and the fix.

use std::fs::{Permissions, create_dir, set_permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use dunlin_testkit::{Daemon, LISTENER, binary};
use tempfile::TempDir;

use crate::small_disk::SmallDisk;

/// End of the error message about a data directory that another process uses. It suggests
/// alternatives.
const ALTERNATIVES: &str = ". Alternatively, set data_dir to another directory, or disable persistence with store = \"memory\"";

fn directory() -> TempDir {
    TempDir::new().expect("a directory")
}

/// Starts a broker with this data directory, which must fail, and returns its error message.
fn refused(program: Command, home: TempDir, data_dir: &str) -> String {
    let settings = format!("data_dir = \"{data_dir}\"\n{LISTENER}");
    let (code, said) = Daemon::refused(program, home, &settings);
    assert_eq!(code, Some(1), "{said}");
    said
}

#[test]
fn a_directory_used_by_another_broker() {
    let first = Daemon::with("");
    let data_dir = first.file("dunlin-data").display().to_string();
    let said = refused(Command::new(binary()), directory(), &data_dir);
    let expected = format!(
        "the data directory {data_dir} is in use by another process: stop that one, or choose \
         another directory{ALTERNATIVES}"
    );
    assert!(said.ends_with(&expected), "{said}");
    // The first broker, which uses the data directory, still runs.
    first.client("one").ping();
}

#[test]
fn a_path_that_is_a_file_or_below_one() {
    for name in ["file", "file/below"] {
        let home = directory();
        std::fs::write(home.path().join("file"), "").expect("a file");
        let said = refused(Command::new(binary()), home, name);
        let expected =
            "dunlin.toml:3: data_dir: file is not a directory; remove it or use another path";
        assert!(said.ends_with(expected), "{said}");
    }
}

/// Runs the broker in its own user namespace, where even root needs the directory's permissions.
#[test]
fn a_directory_without_permission() {
    let home = directory();
    let locked = home.path().join("locked");
    create_dir(&locked).expect("a directory");
    set_permissions(&locked, Permissions::from_mode(0o500)).expect("it is ours");
    let mut program = Command::new("unshare");
    program.args(["--user", binary()]);
    let said = refused(program, home, "locked/data");
    let expected = "dunlin.toml:3: data_dir: locked is not writable: Permission denied (os error \
                    13); change its owner to the user of dunlin, or use another path";
    assert!(said.ends_with(expected), "{said}");
}

#[test]
fn a_directory_on_a_read_only_disk() {
    let disk = SmallDisk::new(1 << 20);
    let mount = disk
        .program("mount")
        .args(["-o", "remount,ro"])
        .arg(disk.path(""))
        .status();
    assert!(mount.is_ok_and(|status| status.success()));
    let data_dir = disk.path("data").display().to_string();
    let said = refused(disk.program(binary()), directory(), &data_dir);
    let expected = format!(
        "dunlin.toml:3: data_dir: {} is mounted read-only; remount it or use another path",
        disk.path("data").parent().expect("the disk").display()
    );
    assert!(said.ends_with(&expected), "{said}");
}

#[test]
fn a_directory_on_a_full_disk() {
    let disk = SmallDisk::new(1 << 20);
    disk.fill(0);
    let data_dir = disk.path("data").display().to_string();
    let said = refused(disk.program(binary()), directory(), &data_dir);
    let expected = format!(
        "data_dir {data_dir}: creating 0000000000000001.log: No space left on device (os error \
         28): free some space there, then start again"
    );
    assert!(said.ends_with(&expected), "{said}");
}
