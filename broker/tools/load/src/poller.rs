//! Wrapper for level-triggered epoll.

use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::fd::{AsFd, OwnedFd};
use std::{io, time::Duration};

/// Maximum number of ready sockets that [`Poller::wait`] reports. The next call reports the others.
const READY_AT_ONCE: usize = 1024;

/// Set of monitored sockets, each identified by a token.
pub struct Poller {
    epoll: OwnedFd,
    ready: Vec<Event>,
}

/// Readiness of a socket. Closed and broken sockets are readable.
#[derive(Debug, Clone, Copy)]
pub struct Ready {
    /// Token that identifies the socket, as passed to [`Poller::add`].
    pub token: usize,
    /// Whether a read won't block.
    pub readable: bool,
    /// Whether a write won't block. Only reported after [`Poller::watch_writes`], or if the socket is broken.
    pub writable: bool,
}

impl Poller {
    /// Creates a poller that monitors no sockets yet.
    pub fn new() -> io::Result<Poller> {
        Ok(Poller {
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            ready: Vec::with_capacity(READY_AT_ONCE),
        })
    }

    /// Starts to monitor a socket, and reports when it becomes readable. Closing the socket ends the monitoring.
    pub fn add(&self, socket: impl AsFd, token: usize) -> io::Result<()> {
        let data = EventData::new_u64(token as u64);
        Ok(epoll::add(&self.epoll, socket, data, EventFlags::IN)?)
    }

    /// Enables or disables reports that a socket is writable.
    pub fn watch_writes(&self, socket: impl AsFd, token: usize, watch: bool) -> io::Result<()> {
        let data = EventData::new_u64(token as u64);
        let mut interest = EventFlags::IN;
        interest.set(EventFlags::OUT, watch);
        Ok(epoll::modify(&self.epoll, socket, data, interest)?)
    }

    /// Waits until a socket is ready or `timeout` expires (`None`: no limit), and returns the number of ready sockets.
    /// A signal ends the wait early.
    pub fn wait(&mut self, timeout: Option<Duration>) -> io::Result<usize> {
        let timeout = timeout.map(timespec);
        self.ready.clear();
        let buffer = spare_capacity(&mut self.ready);
        match epoll::wait(&self.epoll, buffer, timeout.as_ref()) {
            Err(rustix::io::Errno::INTR) => Ok(0),
            result => Ok(result?),
        }
    }

    /// Returns the ready socket at `index` from the last call of [`wait`](Self::wait).
    pub fn ready(&self, index: usize) -> Ready {
        let Event { flags, data, .. } = self.ready[index];
        let broken = EventFlags::HUP | EventFlags::ERR;
        Ready {
            token: data.u64() as usize,
            readable: flags.intersects(EventFlags::IN | broken),
            writable: flags.intersects(EventFlags::OUT | broken),
        }
    }
}

/// Converts a duration for system calls.
pub(crate) fn timespec(duration: Duration) -> Timespec {
    Timespec {
        tv_sec: duration.as_secs() as i64,
        tv_nsec: duration.subsec_nanos().into(),
    }
}
