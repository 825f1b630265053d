use std::fs::File;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

/// Block of data for the file that fills the disk.
const CHUNK: [u8; 4096] = [0xaa; 4096];

/// A file system of a few MiB, visible only to the test and its brokers. It is mounted in a namespace that exists until
/// this value is dropped.
///
/// The kernel must allow users to create namespaces (`unshare --user`), otherwise tests fail.
pub struct SmallDisk {
    keeper: Child,
    mount_point: TempDir,
}

impl SmallDisk {
    /// Creates an empty file system of this size.
    pub fn new(bytes: u64) -> SmallDisk {
        let mount_point = TempDir::new().expect("a directory");
        let script =
            format!("mount -t tmpfs -o size={bytes} none \"$0\" && echo ready && exec cat");
        let mut keeper = Command::new("unshare")
            .args(["--user", "--map-root-user", "--mount", "sh", "-c", &script])
            .arg(mount_point.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare, of util-linux");
        let mut line = String::new();
        let said = BufReader::new(keeper.stdout.take().expect("it is piped")).read_line(&mut line);
        assert!(
            said.is_ok() && line == "ready\n",
            "no file system of its own: may this user make namespaces? See above what unshare said"
        );
        SmallDisk {
            keeper,
            mount_point,
        }
    }

    /// Returns a command that runs a program with access to the file system.
    pub fn program(&self, name: &str) -> Command {
        let mut program = Command::new("nsenter");
        program
            .args(["--user", "--mount", "--preserve-credentials", "--target"])
            .arg(self.keeper.id().to_string())
            .arg(name);
        program
    }

    /// Returns the path of a file on this disk, valid only for programs run by [`SmallDisk::program`].
    pub fn path(&self, name: &str) -> PathBuf {
        self.mount_point.path().join(name)
    }

    /// Fills the file system except for this number of bytes.
    pub fn fill(&self, but_for: u64) {
        let ballast = File::options()
            .create(true)
            .append(true)
            .open(self.ballast());
        let mut ballast = ballast.expect("a file");
        while but_for == 0 || self.free_bytes() > but_for {
            match ballast.write_all(&CHUNK) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => return,
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Frees the space used by [`SmallDisk::fill`].
    pub fn free(&self) {
        std::fs::remove_file(self.ballast()).expect("it was filled");
    }

    fn free_bytes(&self) -> u64 {
        let space = rustix::fs::statvfs(self.seen_from_here()).expect("a file system");
        space.f_bavail * space.f_frsize
    }

    fn ballast(&self) -> PathBuf {
        self.seen_from_here().join("ballast")
    }

    fn seen_from_here(&self) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.keeper.id()));
        let inside = self.mount_point.path().strip_prefix("/");
        root.join(inside.expect("an absolute path"))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // The process that keeps the namespace alive ends when its input is closed.
        drop(self.keeper.stdin.take());
        let _ = self.keeper.wait();
    }
}
