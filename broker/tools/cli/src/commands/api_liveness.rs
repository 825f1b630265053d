//! Liveness probes, with which a command notices within seconds that the broker is frozen.
//!
//! The kernel accepts connections for a stopped process, and a working broker may need half a minute for a request that
//! involves other nodes. So a silent broker gets a second request, for `/livez`, which it answers at once. The
//! probe needs no TLS, because the refusal of plain HTTP is an answer, too.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use dunlin_http_client::Watchdog;
use dunlin_process::local_nodes;
use parking_lot::Mutex;

/// Time without data after which the broker is probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Time limit for the response to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum time without response data, even if the broker answers liveness probes. It leaves the broker time to forward
/// a request to other nodes. Event streams send data at shorter intervals.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(45);

/// Watchdog of one request, which fails with [`ErrorKind::TimedOut`] if the broker doesn't answer. While the request
/// waits, it sends `GET /livez` on a second connection.
pub struct Liveness {
    /// Whether the request changes something.
    is_change: bool,
    /// Whether the broker has answered an earlier request.
    has_answered: bool,
    /// Time for which the request asks the broker to wait, in addition to [`SILENCE_TIMEOUT`].
    wait: Duration,
    /// Time limit for the response to a probe, or `None` to send no probes.
    probe_timeout: Mutex<Option<Duration>>,
}

impl Liveness {
    pub fn new(is_change: bool, has_answered: bool, wait: Duration) -> Self {
        Self {
            is_change,
            has_answered,
            wait,
            probe_timeout: Mutex::new(Some(PROBE_TIMEOUT)),
        }
    }

    /// Sets the time limit for the response to a probe. With `None`, no probes are sent.
    pub fn set_probe_timeout(&self, timeout: Option<Duration>) {
        *self.probe_timeout.lock() = timeout;
    }
}

impl Watchdog for Liveness {
    fn interval(&self) -> Duration {
        PROBE_INTERVAL
    }

    fn on_connected(&self, broker: SocketAddr) -> io::Result<()> {
        if !self.is_change {
            return Ok(());
        }
        // Probes the broker before sending a change. A frozen broker would apply the request when it resumes, long
        // after the command has reported a failure.
        if !self.has_answered {
            probe(broker, PROBE_TIMEOUT)?;
        }
        // The change itself may keep the broker from answering probes, for example by compiling a plugin.
        self.set_probe_timeout(None);
        Ok(())
    }

    fn on_silence(&self, broker: SocketAddr, silence: Duration) -> io::Result<()> {
        if silence >= SILENCE_TIMEOUT + self.wait {
            return Err(ErrorKind::TimedOut.into());
        }
        let Some(timeout) = *self.probe_timeout.lock() else {
            return Ok(());
        };
        // Only a probe that times out is an error. A broker that is stopping refuses the probe, but may still answer
        // the request.
        match probe(broker, timeout) {
            Err(error) if error.kind() == ErrorKind::TimedOut => Err(error),
            _ => Ok(()),
        }
    }
}

/// Returns `default`, unless no broker answers there and another node on this machine does answer.
pub fn find_responsive_local_admin_address(default: SocketAddr) -> SocketAddr {
    let non_default_admin_addresses = local_nodes::non_default_admin_addresses(default);
    if non_default_admin_addresses.is_empty() || is_broker_responding(default) {
        return default;
    }
    let other = non_default_admin_addresses
        .into_iter()
        .find(|it| is_broker_responding(*it));
    other
        .inspect(|other| eprintln!("No answer from {default}, asking the node at {other}."))
        .unwrap_or(default)
}

/// Returns whether a broker answers at this address within a few seconds.
fn is_broker_responding(address: SocketAddr) -> bool {
    probe(address, PROBE_TIMEOUT).is_ok()
}

/// Waits for any answer to `GET /livez`, which need not be valid HTTP.
fn probe(address: SocketAddr, timeout: Duration) -> io::Result<()> {
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(format!("GET /livez HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    match stream.read(&mut [0; 1024]) {
        Err(error) if is_read_timeout(&error) => Err(ErrorKind::TimedOut.into()),
        result => result.map(drop),
    }
}

/// Whether the time limit of a socket has expired. Unix reports the first kind, and Windows the second.
fn is_read_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}
