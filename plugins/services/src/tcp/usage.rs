//! Limits on the connections of a connector instance and on their buffers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use crate::net::error::TcpError;

/// Maximum number of open connections of an instance.
pub(super) const MAX_CONNECTIONS: usize = 256;

/// Amount of unread data at which a connection stops receiving during a write.
const MAX_BUFFERED_BYTES: usize = 16 << 20;

/// Amount of unread data in all connections of an instance at which they stop receiving during
/// writes.
const MAX_TOTAL_BUFFERED_BYTES: usize = 64 << 20;

/// Resources that the connections of an instance use.
#[derive(Debug, Default)]
pub(super) struct Usage {
    connections: AtomicUsize,
    buffered_bytes: AtomicUsize,
}

/// Share of one connection in the [`Usage`], released when dropped.
#[derive(Debug)]
pub(super) struct Lease {
    usage: Arc<Usage>,
    buffered_bytes: usize,
}

impl Lease {
    pub(super) fn take(usage: &Arc<Usage>) -> Result<Self, TcpError> {
        let more = |open| (open < MAX_CONNECTIONS).then_some(open + 1);
        match usage.connections.try_update(Relaxed, Relaxed, more) {
            Ok(_) => Ok(Self {
                usage: Arc::clone(usage),
                buffered_bytes: 0,
            }),
            Err(open) => Err(TcpError::Failed(format!(
                "the instance already has {open} open connections"
            ))),
        }
    }

    /// Records the amount of unread data in the connection.
    pub(super) fn set_buffered(&mut self, bytes: usize) {
        self.usage.buffered_bytes.fetch_add(bytes, Relaxed);
        self.usage
            .buffered_bytes
            .fetch_sub(self.buffered_bytes, Relaxed);
        self.buffered_bytes = bytes;
    }

    /// Returns whether the connection may buffer more data.
    pub(super) fn has_room(&self) -> bool {
        self.buffered_bytes < MAX_BUFFERED_BYTES
            && self.usage.buffered_bytes.load(Relaxed) < MAX_TOTAL_BUFFERED_BYTES
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.set_buffered(0);
        self.usage.connections.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_are_limited_per_connection_and_in_total() {
        let usage = Arc::default();
        let mut leases: Vec<_> = (0..5).map(|_| Lease::take(&usage).unwrap()).collect();
        for lease in &mut leases[1..] {
            assert!(lease.has_room());
            lease.set_buffered(MAX_BUFFERED_BYTES);
            assert!(!lease.has_room());
        }
        assert!(!leases[0].has_room());
        leases.pop();
        assert!(leases[0].has_room());
    }
}
