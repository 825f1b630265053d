//! Damages the files of a broker, and scrubs them.

use std::fs::{self, File};
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Daemon, Wait, binary};

/// Kind of a log's file. The value is the version in its header.
#[derive(Clone, Copy)]
pub enum FileKind {
    Records = 1,
    Backlog = 2,
}

/// Waits until a file in a directory has a message of [`fill`](crate::backlog::fill). Returns it with a position in the payload.
pub fn find_message(directory: &Path, kind: FileKind, number: u32) -> (PathBuf, u64) {
    let marker = number.to_be_bytes().repeat(16);
    let search = |path: PathBuf| {
        let bytes = fs::read(&path).ok()?;
        if !bytes.starts_with(b"dunlnlog") || bytes[8] != kind as u8 {
            return None;
        }
        // A payload is long enough for steps that meet it in each alignment.
        let mut positions = (0..bytes.len()).step_by(1001);
        let at = positions.find(|&at| bytes[at..].starts_with(&marker))?;
        Some((path, at as u64 + 32))
    };
    Wait::seconds(30).some("the message is in a file", || {
        let mut files = directory.read_dir().ok()?.flatten();
        files.find_map(|file| search(file.path()))
    })
}

/// Changes one byte of the message that [`find_message`] finds, and returns the name of its file.
pub fn damage_message(directory: &Path, kind: FileKind, number: u32) -> String {
    let (path, at) = find_message(directory, kind, number);
    let mut file = File::options().write(true).open(&path).expect("a file");
    file.seek(SeekFrom::Start(at)).expect("a file");
    file.write_all(&[0xff]).expect("a write");
    path.file_name().expect("a name").to_string_lossy().into()
}

/// Runs `dunlin store scrub` for a running broker. Returns the exit code and all output.
pub fn scrub(daemon: &Daemon) -> (Option<i32>, String) {
    scrub_with(&["--admin", &daemon.admin().to_string()])
}

/// Runs `dunlin store scrub` with these arguments. Returns the exit code and all output.
pub fn scrub_with(arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = Command::new(binary());
    command.args(["store", "scrub"]).args(arguments);
    let output = command.output().expect("a process");
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.code(), text.expect("text"))
}
