//! Resource usage of processes from `/proc`, and the limit on open files.

use crate::error::Error;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{fs, io, time::Duration};

/// Number of files that the load generator needs in addition to one socket per client. Includes a second socket for
/// each QUIC handshake in progress.
pub(crate) const SPARE_FILES: u64 = 64;

/// State of a listening socket in `/proc/net/tcp`.
const TCP_STATE_LISTEN: &str = "0A";
/// State of an unconnected socket in `/proc/net/udp`.
const UNCONNECTED: &str = "07";

/// Process whose resource usage is measured, identified by its process ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Process(pub u32);

impl Process {
    /// Returns the current process.
    pub fn current() -> Process {
        Process(std::process::id())
    }

    /// Returns the process that listens on this TCP port, if its files in `/proc` are accessible.
    pub fn listening_on(port: u16) -> Option<Process> {
        Process::with_socket(["/proc/net/tcp", "/proc/net/tcp6"], TCP_STATE_LISTEN, port)
    }

    /// Returns the process that listens on this UDP port, if its files in `/proc` are accessible.
    pub fn listening_on_udp(port: u16) -> Option<Process> {
        Process::with_socket(["/proc/net/udp", "/proc/net/udp6"], UNCONNECTED, port)
    }

    fn with_socket(tables: [&str; 2], state: &str, port: u16) -> Option<Process> {
        /// Number of attempts to find the socket. The kernel may skip a line of a table in `/proc/net` if other sockets
        /// are closed while the table is read.
        const ATTEMPTS: usize = 3;
        (0..ATTEMPTS).find_map(|_| Process::find_socket(tables, state, port))
    }

    fn find_socket(tables: [&str; 2], state: &str, port: u16) -> Option<Process> {
        let mut sockets = Vec::new();
        for path in tables {
            let table = fs::read_to_string(path).unwrap_or_default();
            sockets.extend(table.lines().filter_map(|line| socket(line, state, port)));
        }
        let ids = fs::read_dir("/proc").ok()?.flatten();
        let mut ids = ids.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        ids.find(|id: &u32| {
            let files = fs::read_dir(format!("/proc/{id}/fd")).into_iter().flatten();
            let links = files
                .flatten()
                .filter_map(|file| fs::read_link(file.path()).ok());
            let mut links = links.filter_map(|link| link.to_str().map(str::to_owned));
            links.any(|link| sockets.contains(&link))
        })
        .map(Process)
    }

    /// Returns the CPU time (user and system) of all threads of the process, including finished ones. The kernel
    /// usually counts in ticks of 10 ms.
    pub fn cpu_time(self) -> Result<Duration, Error> {
        let ticks = self.read_field("stat", cpu_ticks)?;
        let per_second = rustix::param::clock_ticks_per_second();
        Ok(Duration::from_secs(1) * ticks / per_second as u32)
    }

    /// Returns the number of bytes that the process has written to disks.
    pub fn written_bytes(self) -> Result<u64, Error> {
        self.read_field("io", written_bytes)
    }

    /// Returns the resident memory of the process in bytes, measured from the page tables. The counters in
    /// `/proc/PID/status` are less accurate.
    pub fn resident_bytes(self) -> Result<u64, Error> {
        self.read_field("smaps_rollup", resident_bytes)
    }

    /// Reads a `file` of the process in `/proc`, and returns the field that `parse` finds in it.
    fn read_field<T>(self, file: &str, parse: fn(&str) -> Option<T>) -> Result<T, Error> {
        let path = format!("/proc/{}/{file}", self.0);
        let text = fs::read_to_string(&path).map_err(Error::system(format!("read {path}")))?;
        parse(&text).ok_or_else(|| {
            let missing = io::Error::new(io::ErrorKind::InvalidData, "the field is missing");
            Error::system(format!("understand {path}"))(missing)
        })
    }
}

/// Raises the limit on open files of this process to `required`, if necessary.
pub fn allow_open_files(required: u64) -> Result<(), Error> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= required) {
        return Ok(());
    }
    let raised = Rlimit {
        current: Some(required),
        maximum: limit.maximum.map(|maximum| maximum.max(required)),
    };
    setrlimit(Resource::Nofile, raised)
        .map_err(|errno| Error::system(format!("open {required} files"))(errno.into()))
}

/// Parses a line of proc_net_tcp(5). If the socket has this `state` and `port`, returns its name in `/proc/PID/fd`.
fn socket(line: &str, state: &str, port: u16) -> Option<String> {
    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    let (_, own_port) = fields.get(1)?.rsplit_once(':')?;
    let listens = *fields.get(3)? == state && u16::from_str_radix(own_port, 16) == Ok(port);
    listens.then(|| format!("socket:[{}]", fields.get(9).unwrap_or(&"")))
}

/// Returns the sum of fields 14 and 15 in proc_pid_stat(5). The process name in field 2 may contain spaces and
/// parentheses, so parsing starts after the last parenthesis.
fn cpu_ticks(stat: &str) -> Option<u32> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace().skip(11);
    let user: u32 = fields.next()?.parse().ok()?;
    let system: u32 = fields.next()?.parse().ok()?;
    user.checked_add(system)
}

fn written_bytes(io: &str) -> Option<u64> {
    let line = io.lines().find_map(|l| l.strip_prefix("write_bytes:"))?;
    line.trim().parse().ok()
}

fn resident_bytes(smaps_rollup: &str) -> Option<u64> {
    let line = smaps_rollup.lines().find_map(|l| l.strip_prefix("Rss:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_cpu_ticks_after_last_parenthesis() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194304 104 0 0 0 12 30 0 0 20 0 1";
        assert_eq!(cpu_ticks(stat), Some(42));
        assert_eq!(cpu_ticks("7 (a) S 1"), None);
    }

    #[test]
    fn resident_memory_is_converted_to_bytes() {
        let text = "55-7f ---p 00 00:00 0 [rollup]\nRss:    1720 kB\nPss:   86 kB\n";
        assert_eq!(resident_bytes(text), Some(1720 * 1024));
        assert_eq!(resident_bytes("Pss: 86 kB\n"), None);
    }

    #[test]
    fn disk_writes_exclude_pipes() {
        let text = "wchar: 5\nread_bytes: 6\nwrite_bytes: 4096\ncancelled_write_bytes: 7\n";
        assert_eq!(written_bytes(text), Some(4096));
        assert_eq!(written_bytes("wchar: 5\n"), None);
    }

    #[test]
    fn measures_own_process() {
        let us = Process::current();
        assert!(us.resident_bytes().is_ok_and(|bytes| bytes > 100_000));
        assert!(us.cpu_time().is_ok());
    }

    #[test]
    fn finds_listening_process_by_port() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("bound").port();
        assert_eq!(Process::listening_on(port), Some(Process::current()));
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");
        let port = socket.local_addr().expect("bound").port();
        assert_eq!(Process::listening_on_udp(port), Some(Process::current()));
    }

    #[test]
    fn missing_process_error_names_the_file() {
        // No process has this ID, because process IDs are below 2^22.
        let error = Process(u32::MAX).cpu_time().map_err(|e| e.to_string());
        let named = error.is_err_and(|text| text.contains("/proc/4294967295/stat"));
        assert!(named);
    }
}
