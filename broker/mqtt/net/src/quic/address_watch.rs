//! Detects that the client of a QUIC connection has moved to another address.
//!
//! quinn has no event for this, and a move without stream data wakes no reader. So the address is compared each time
//! the connection's driver has run. A request for a second stream is noticed in the same way.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use quinn::Connection;

use super::runtime::Task;
use super::stream_limit::StreamLimitLog;

/// Address of a connection's client, shared by the connection's driver and its stream.
#[derive(Default)]
pub(super) struct AddressWatch {
    // Driver and stream run on the same thread, so this lock is never contended.
    watched: Mutex<Option<WatchedConnection>>,
}

struct WatchedConnection {
    connection: Connection,
    /// Client address that was last reported to the owner of the stream.
    reported: SocketAddr,
    waker: Option<Waker>,
    /// Log for clients that request a second QUIC stream. Set to `None` after this client's first request, so that it
    /// is logged at most once.
    stream_limit: Option<Arc<StreamLimitLog>>,
}

impl AddressWatch {
    /// Starts to watch a connection whose handshake has used the address `initial`.
    pub fn start(
        &self,
        connection: Connection,
        initial: SocketAddr,
        stream_limit: Arc<StreamLimitLog>,
    ) {
        *self.watched.lock() = Some(WatchedConnection {
            connection,
            reported: initial,
            waker: None,
            stream_limit: Some(stream_limit),
        });
    }

    /// Releases the connection. quinn closes it when its last handle is dropped.
    pub fn stop(&self) {
        *self.watched.lock() = None;
    }

    /// Runs the driver of the connection, and wakes the caller of [`poll_change`](Self::poll_change) when the client's
    /// address changes.
    pub async fn drive(&self, mut driver: Task) {
        poll_fn(|context| {
            let progress = driver.as_mut().poll(context);
            if let Some(watched) = &mut *self.watched.lock() {
                watched
                    .stream_limit
                    .take_if(|log| log.check(&watched.connection));
                if watched.current() != watched.reported
                    && let Some(waker) = watched.waker.take()
                {
                    waker.wake();
                }
            }
            progress
        })
        .await;
    }

    /// Returns the client's address if it has changed since the last result.
    pub fn poll_change(&self, context: &Context<'_>) -> Poll<SocketAddr> {
        let Some(watched) = &mut *self.watched.lock() else {
            return Poll::Pending;
        };
        match &mut watched.waker {
            Some(waker) => waker.clone_from(context.waker()),
            none => *none = Some(context.waker().clone()),
        }
        let current = watched.current();
        if std::mem::replace(&mut watched.reported, current) == current {
            Poll::Pending
        } else {
            Poll::Ready(current)
        }
    }
}

impl WatchedConnection {
    fn current(&self) -> SocketAddr {
        canonical(self.connection.remote_address())
    }
}

/// Returns the IPv4 address of an IPv4 client of an IPv6 socket, and other addresses unchanged.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
