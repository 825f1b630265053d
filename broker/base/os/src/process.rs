//! Resources and limits of this process.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::io;
use std::process::Command;

#[cfg(unix)]
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Figures of this process that only Linux reports.
#[derive(Clone, Copy, Debug, Default)]
pub struct Details {
    /// Start of the process, in seconds since 1970.
    pub started_at: Option<f64>,
    pub threads: Option<u64>,
    pub virtual_memory_bytes: Option<u64>,
    pub open_files: Option<u64>,
}

pub fn details() -> Details {
    cfg_select! {
        target_os = "linux" => Details {
            started_at: crate::linux::process_start_seconds(),
            threads: crate::linux::process_field(20),
            virtual_memory_bytes: crate::linux::process_field(23),
            open_files: std::fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as u64),
        },
        _ => Details::default(),
    }
}

/// Returns the memory that the process uses. On macOS, this includes its compressed and swapped memory.
pub fn resident_memory_bytes() -> Option<u64> {
    cfg_select! {
        target_os = "linux" => crate::linux::resident_memory_bytes(),
        target_os = "macos" => crate::macos::memory_footprint_bytes(),
        windows => crate::windows::machine::working_set_bytes(),
    }
}

/// Ends this process at once after a failure that the caller has logged. A Windows service also reports `reason` as the
/// cause of its stop.
pub fn exit_after_failure(code: i32, reason: &str) -> ! {
    cfg_select! {
        unix => _ = reason,
        windows => {
            if crate::service::is_service() {
                crate::service::log_failure(reason);
            }
        }
    }
    std::process::exit(code)
}

/// Replaces this process with the same program, which gets this command line and one more environment variable. Returns only
/// if that fails, as it always does on Windows.
pub fn restart(
    command_line: &[OsString],
    (variable, value): (&str, &OsStr),
) -> io::Result<Infallible> {
    let (name, arguments) = command_line
        .split_first()
        .ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(arguments).env(variable, value);
    cfg_select! {
        unix => {
            use std::os::unix::process::CommandExt;
            Err(command.arg0(name).exec())
        }
        windows => {
            _ = name;
            Err(io::ErrorKind::Unsupported.into())
        }
    }
}

/// Sets whether the process may use huge pages of 2 MiB. Only Linux uses them without being asked.
pub fn allow_huge_pages(allow: bool) {
    cfg_select! {
        // This fails only on kernels that don't have them.
        target_os = "linux" => _ = rustix::thread::disable_transparent_huge_pages(!allow),
        _ => _ = allow,
    }
}

/// Returns how many files and sockets the process can open now, or `None` if there is no limit.
pub fn open_file_limit() -> Option<u64> {
    cfg_select! {
        unix => getrlimit(Resource::Nofile).current,
        windows => None,
    }
}

/// Returns the [`open_file_limit`] after [`raise_open_file_limit`].
pub fn highest_open_file_limit() -> Option<u64> {
    cfg_select! {
        target_os = "linux" => getrlimit(Resource::Nofile).maximum,
        // The hard limit is usually infinite, but the kernel has a limit of its own.
        target_os = "macos" => {
            let limits = [getrlimit(Resource::Nofile).maximum, crate::macos::max_files_per_process()];
            limits.into_iter().flatten().min()
        }
        windows => None,
    }
}

/// Raises the limit of open files as far as this process may.
pub fn raise_open_file_limit() -> io::Result<()> {
    #[cfg(unix)]
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: highest_open_file_limit(),
            maximum: getrlimit(Resource::Nofile).maximum,
        },
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_system_says_how_much_memory_is_used() {
        assert!(resident_memory_bytes().unwrap() > 0);
    }

    #[test]
    fn the_limit_of_open_files_can_be_raised() {
        raise_open_file_limit().unwrap();
        assert_eq!(open_file_limit(), highest_open_file_limit());
    }
}
