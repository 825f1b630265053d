//! Resources of the machine, from which limits with the value `"auto"` are derived.

use dunlin_os::{machine, process};

use crate::MachineResources;

/// Detects how much memory and how many open files and cores the broker may use. Lower limits of the process's control
/// group apply.
pub fn detect() -> MachineResources {
    MachineResources {
        memory_bytes: machine::memory_bytes().unwrap_or(u64::MAX),
        max_open_files: process::highest_open_file_limit().unwrap_or(u64::MAX),
        cores: std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64),
    }
}

/// Number of files reserved for listeners, logs, the store and admin requests.
const RESERVED_FILES: u64 = 256;

/// Raises the soft limit of open files to the hard limit. Warns if the hard limit is too low for `limits.connections`.
pub fn raise_file_limit(connections: Option<u32>) {
    if let Err(error) = process::raise_open_file_limit() {
        tracing::warn!(%error, "cannot raise the limit of open files, which limits the number of connections");
    }
    let (Some(files), Some(connections)) = (process::open_file_limit(), connections) else {
        return;
    };
    if files < u64::from(connections) + RESERVED_FILES {
        tracing::warn!(
            "limits.connections is {connections} and the broker needs {RESERVED_FILES} more files, but the process can open only \
             {files} files; raise LimitNOFILE or ulimit -n, or lower limits.connections"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_detected() {
        let machine = detect();
        assert!(machine.memory_bytes > 1 << 24 && machine.memory_bytes < u64::MAX);
        assert!(machine.max_open_files > 0 && machine.cores > 0);
    }
}
