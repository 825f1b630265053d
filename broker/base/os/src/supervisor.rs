//! Reports to the program that runs this process: to systemd with the protocol of `sd_notify(3)`, or to the service manager
//! of Windows.

use std::io;
use std::time::Duration;

use crate::socket::LocalStream;

/// State of this process.
#[derive(Clone, Copy, Debug)]
pub enum State<'a> {
    /// The start makes progress, and the next report follows within this time.
    Starting(Duration),
    /// The start or a reload is complete. Contains one line of text.
    Ready(&'a str),
    Reloading,
    Stopping,
    /// The process works. For the supervisor's watchdog.
    Alive,
}

/// Connection to a supervisor that has requested reports.
pub struct Notifier {
    #[cfg(unix)]
    socket: socket2::Socket,
    #[cfg(unix)]
    address: socket2::SockAddr,
}

#[cfg(unix)]
impl Notifier {
    /// Connects to the supervisor that `NOTIFY_SOCKET` names, if there is one.
    pub fn connect() -> io::Result<Option<Self>> {
        use std::ffi::OsStr;
        use std::os::unix::ffi::{OsStrExt, OsStringExt};

        use socket2::{Domain, SockAddr, Socket, Type};

        const SEND_TIMEOUT: Duration = Duration::from_secs(1);
        let Some(name) = std::env::var_os("NOTIFY_SOCKET") else {
            return Ok(None);
        };
        let mut name = name.into_vec();
        // Abstract socket names start with a NUL byte. Environment variables can't contain it and have an @ instead.
        if let Some(first) = name.first_mut().filter(|first| **first == b'@') {
            *first = 0;
        }
        let address = SockAddr::unix(OsStr::from_bytes(&name))?;
        let socket = Socket::new(Domain::UNIX, Type::DGRAM, None)?;
        socket.set_write_timeout(Some(SEND_TIMEOUT))?;
        Ok(Some(Self { socket, address }))
    }

    pub fn notify(&self, state: State<'_>) -> io::Result<()> {
        let text = match state {
            State::Starting(grace) => {
                format!("EXTEND_TIMEOUT_USEC={}\nSTATUS=starting", grace.as_micros())
            }
            State::Ready(status) => format!("READY=1\nSTATUS={status}"),
            State::Reloading => {
                // Systemd compares this time with the time of its reload request, to match the two.
                let now = crate::clock::monotonic().as_micros();
                format!("RELOADING=1\nMONOTONIC_USEC={now}\nSTATUS=reloading")
            }
            State::Stopping => "STOPPING=1\nSTATUS=stopping".into(),
            State::Alive => "WATCHDOG=1".into(),
        };
        self.socket
            .send_to(text.as_bytes(), &self.address)
            .map(drop)
    }
}

#[cfg(windows)]
impl Notifier {
    /// Returns a connection if this process runs as a service.
    pub fn connect() -> io::Result<Option<Self>> {
        Ok(crate::service::is_service().then_some(Self {}))
    }

    pub fn notify(&self, state: State<'_>) -> io::Result<()> {
        match state {
            State::Starting(grace) => crate::service::report_starting(grace),
            State::Ready(_) => crate::service::report_running(),
            State::Stopping => crate::service::report_stopping(),
            State::Reloading | State::Alive => Ok(()),
        }
    }
}

/// Makes this process end with the node that has started it, and returns the socket to that node, which is the standard
/// input. Only Linux can.
pub fn attach_to_parent() -> io::Result<LocalStream> {
    cfg_select! {
        target_os = "linux" => {
            rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
            Ok(std::os::fd::OwnedFd::from(crate::file::standard_input()?).into())
        }
        _ => Err(io::Error::new(io::ErrorKind::Unsupported, "clusters need Linux")),
    }
}
