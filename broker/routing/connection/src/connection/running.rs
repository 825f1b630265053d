//! Connection between CONNACK and its end, which its task shares with the worker's batch of writes.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};

use crate::close_reason::CloseReason;
use crate::connection::Connection;
use crate::worker::write_batch::BatchWriter;

/// Handle through which a connection's task polls the established connection.
pub(crate) struct RunningConnection(Rc<ConnectionCell>);

/// Connection that is shared between its task and the worker's write batch, which borrow it at different times.
struct ConnectionCell {
    connection: RefCell<Connection>,
    /// Waker of the connection's task, for use by the worker's write batch, which groups the socket writes of many
    /// connections. `None` if the stream only writes to memory, so that batching would gain nothing.
    waker: Option<Waker>,
}

impl RunningConnection {
    /// Starts a connection. Only the task of `waker` may poll it.
    pub fn new(mut connection: Connection, waker: &Waker) -> Self {
        let running = RunningConnection(Rc::new(ConnectionCell {
            waker: connection.socket.stream.is_socket().then(|| waker.clone()),
            connection: RefCell::new(connection),
        }));
        if let Some(writer) = running.writer() {
            let Connection { output, worker, .. } = &mut *running.0.connection.borrow_mut();
            output.sender.join_batch(&worker.write_batch, writer);
        }
        running
    }

    /// Runs a [turn](Connection::poll_input_and_output). Returns the reason when the connection must end.
    pub fn poll(&self, context: &mut Context<'_>) -> Poll<CloseReason> {
        self.0
            .connection
            .borrow_mut()
            .poll_input_and_output(context, self.writer())
    }

    /// Calls `function` with the connection, between two turns.
    pub fn with<T>(&self, function: impl FnOnce(&mut Connection) -> T) -> T {
        function(&mut self.0.connection.borrow_mut())
    }

    /// Returns the connection, so that it can be finished.
    pub fn into_inner(self) -> Connection {
        let cell = Rc::into_inner(self.0).expect("the batch has only weak references");
        cell.connection.into_inner()
    }

    fn writer(&self) -> Option<Weak<dyn BatchWriter>> {
        self.0.waker.as_ref()?;
        Some(Rc::<ConnectionCell>::downgrade(&self.0))
    }
}

impl BatchWriter for ConnectionCell {
    fn write(&self, bytes: &[u8]) {
        let Some(waker) = &self.waker else { return };
        let Connection {
            output,
            socket,
            worker,
            ..
        } = &mut *self.connection.borrow_mut();
        let context = &mut Context::from_waker(waker);
        output
            .sender
            .write_batched(socket, context, &worker.counters, bytes);
    }
}

#[cfg(test)]
mod tests {
    use dunlin_net::Stream;

    use super::*;

    #[test]
    fn an_idle_connection_fits_into_512_bytes() {
        // Size of the stream in release builds. It is larger in debug builds.
        const STREAM_BYTES: usize = 32;
        let reference_counts = 2 * size_of::<usize>();
        let bytes =
            reference_counts + size_of::<ConnectionCell>() - size_of::<Stream>() + STREAM_BYTES;
        // The allocator's next size class has 640 bytes.
        assert!(bytes <= 512, "{bytes}");
    }
}
