//! Resources of the machine, from which limits with the value `"auto"` are derived.

use std::fs;
use std::path::{Path, PathBuf};

use dunlin_config::MachineResources;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Detects how much memory and how many open files and cores the broker may use. Lower limits of the process's control
/// group apply.
pub fn detect() -> MachineResources {
    MachineResources {
        memory_bytes: memory().unwrap_or(u64::MAX),
        max_open_files: getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX),
        cores: std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64),
    }
}

/// Returns the host name.
pub fn hostname() -> String {
    let system = rustix::system::uname();
    system.nodename().to_string_lossy().into_owned()
}

/// Returns the random ID that the kernel has created at boot. All containers on a machine see the same one.
pub fn boot_id() -> Option<String> {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}

fn memory() -> Option<u64> {
    let machine = proc_bytes("/proc/meminfo", "MemTotal:")?;
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = cgroup_memory_limit_files(&groups)
        .into_iter()
        .filter_map(|file| {
            let text = fs::read_to_string(file).ok()?;
            text.trim().parse().ok()
        });
    Some(limits.fold(machine, u64::min))
}

/// Returns the files with the memory limits of the control group and its parents. `groups` is the content of
/// `/proc/self/cgroup`. In a container, some of the files don't exist.
fn cgroup_memory_limit_files(groups: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (parts.next(), parts.next()) else {
            continue;
        };
        let (root, names): (_, &[_]) = match controllers {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            "memory" => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
            _ => continue,
        };
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            files.extend(
                names
                    .iter()
                    .map(|name| Path::new(root).join(group).join(name)),
            );
        }
    }
    files
}

/// Reads the size in bytes that a file in `/proc` states for `key`.
pub fn proc_bytes(file: &str, key: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    let number: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(number * 1024)
}

/// Number of files reserved for listeners, logs, the store and admin requests.
const RESERVED_FILES: u64 = 256;

/// Raises the soft limit of open files to the hard limit. Warns if the hard limit is too low for `limits.connections`.
pub fn raise_file_limit(connections: Option<u32>) {
    let limit = getrlimit(Resource::Nofile);
    let wanted = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    if let Err(error) = setrlimit(Resource::Nofile, wanted) {
        tracing::warn!(%error, "cannot raise the limit of open files, which limits the number of connections");
    }
    let (Some(files), Some(connections)) = (getrlimit(Resource::Nofile).current, connections)
    else {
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
    fn limits_of_parent_groups_apply() {
        let files = cgroup_memory_limit_files("0::/system.slice/dunlin.service\n");
        for expected in [
            "/sys/fs/cgroup/system.slice/dunlin.service/memory.max",
            "/sys/fs/cgroup/system.slice/memory.high",
            "/sys/fs/cgroup/memory.max",
        ] {
            assert!(files.contains(&expected.into()), "{expected}: {files:?}");
        }
        let files = cgroup_memory_limit_files("12:pids:/a\n4:memory:/docker/x\n1:name=systemd:/\n");
        let expected = "/sys/fs/cgroup/memory/docker/x/memory.limit_in_bytes";
        assert_eq!(files[0], Path::new(expected));
        assert_eq!(files.len(), 3);
    }

    #[test]
    fn resources_are_detected() {
        let machine = detect();
        assert!(machine.memory_bytes > 1 << 24 && machine.memory_bytes < u64::MAX);
        assert!(machine.max_open_files > 0 && machine.cores > 0);
    }
}
