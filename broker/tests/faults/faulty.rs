use std::path::Path;
use std::process::Command;

use dunlin_testkit::binary;

/// Simulated disk fault. It is active as long as a certain file exists.
#[derive(Clone, Copy)]
pub enum Fault {
    /// `fsync` and `fdatasync` fail.
    FailSync,
    /// `fsync` and `fdatasync` block.
    HoldSync,
    /// Reads from files block.
    HoldRead,
}

/// Returns a command that runs `dunlin` with a C library that simulates this fault while the file `sign` exists. The
/// library is built in `directory`.
pub fn dunlin(directory: &Path, fault: Fault, sign: &Path) -> Command {
    let library = directory.join("disk.so");
    let built = Command::new("cc")
        .args(["-std=c23", "-shared", "-fPIC", "-o"])
        .arg(&library)
        .arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../tests/faults/disk.c"
        ))
        .status();
    assert!(built.is_ok_and(|status| status.success()), "cc builds it");
    let variable = match fault {
        Fault::FailSync => "FAIL_SYNC_WHILE",
        Fault::HoldSync => "HOLD_SYNC_WHILE",
        Fault::HoldRead => "HOLD_READ_WHILE",
    };
    let mut program = Command::new(binary());
    program.env("LD_PRELOAD", library).env(variable, sign);
    program
}
