//! Linux: the files in `/proc` and `/sys`, and credentials of threads.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use rustix::process::{Gid, Uid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};

/// Resident memory of a process, without mapped files on disk, such as the program.
#[derive(Clone, Copy, Default)]
pub struct ProcessMemory {
    pub private_bytes: u64,
    /// Memory that other processes may map too.
    pub shared_bytes: u64,
}

impl ProcessMemory {
    pub fn of(process: u32) -> Option<Self> {
        let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
        let private_bytes =
            bytes_of(&status, "RssAnon:").or_else(|| bytes_of(&status, "VmRSS:"))?;
        Some(ProcessMemory {
            private_bytes,
            shared_bytes: bytes_of(&status, "RssShmem:").unwrap_or(0),
        })
    }

    pub fn total_bytes(self) -> u64 {
        self.private_bytes + self.shared_bytes
    }
}

pub(crate) fn boot_id() -> Option<String> {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}

pub(crate) fn resident_memory_bytes() -> Option<u64> {
    // The file stays open, which is cheaper, and still works when clients have used up all file descriptors.
    static STATM: LazyLock<Option<File>> = LazyLock::new(|| File::open("/proc/self/statm").ok());
    let mut buffer = [0; 128];
    let length = STATM.as_ref()?.read_at(&mut buffer, 0).ok()?;
    let pages = str::from_utf8(&buffer[..length]).ok()?.split(' ').nth(1)?;
    Some(pages.parse::<u64>().ok()? * rustix::param::page_size() as u64)
}

/// Returns a field of `/proc/self/stat`, by its number in proc(5).
pub(crate) fn process_field(number: usize) -> Option<u64> {
    field(&fs::read_to_string("/proc/self/stat").ok()?, number)
}

/// Returns the start of this process in seconds since 1970.
pub(crate) fn process_start_seconds() -> Option<f64> {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    let line = stat.lines().find_map(|line| line.strip_prefix("btime "))?;
    let booted_at: f64 = line.trim().parse().ok()?;
    let ticks = process_field(22)? as f64;
    Some(booted_at + ticks / rustix::param::clock_ticks_per_second() as f64)
}

pub(crate) fn switch_user(user: u32, group: u32) -> io::Result<()> {
    // The user ID is changed last, because the other calls require root.
    set_thread_groups(&[])?;
    set_thread_gid(Gid::from_raw(group))?;
    Ok(set_thread_uid(Uid::from_raw(user))?)
}

pub(crate) fn memory_bytes() -> Option<u64> {
    let machine = bytes_of(&fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:")?;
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

/// Returns the size in bytes that the text of a file in `/proc` states for `key`.
fn bytes_of(text: &str, key: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(key))?;
    let number: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(number * 1024)
}

fn field(stat: &str, number: usize) -> Option<u64> {
    // The second field is the name of the process, which may contain spaces and parentheses.
    let (_, from_third) = stat.rsplit_once(')')?;
    from_third.split_whitespace().nth(number - 3)?.parse().ok()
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
    fn process_names_may_contain_parentheses() {
        assert_eq!(field("7 (a) S 1) R 2 3\n", 4), Some(2));
    }
}
