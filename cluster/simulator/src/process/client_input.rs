//! Tells how much of a client's input its node has read.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, ReadBuf};

/// Progress of a node in reading from one client.
#[derive(Default)]
pub struct ClientInput(Weak<AtomicUsize>);

/// Reader that reports to a [`ClientInput`].
pub(super) struct CountingReader<R> {
    reader: R,
    read_bytes: Arc<AtomicUsize>,
}

impl ClientInput {
    pub(super) fn of<R>(reader: R) -> (Self, CountingReader<R>) {
        let read_bytes = Arc::default();
        let input = ClientInput(Arc::downgrade(&read_bytes));
        (input, CountingReader { reader, read_bytes })
    }

    /// Returns whether the node has the connection open, and has read fewer than `bytes` from it.
    pub fn is_behind(&self, bytes: usize) -> bool {
        let read_bytes = self.0.upgrade();
        read_bytes.is_some_and(|read| read.load(Ordering::Relaxed) < bytes)
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for CountingReader<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = Pin::new(&mut self.reader).poll_read(context, buffer);
        self.read_bytes
            .fetch_add(buffer.filled().len() - before, Ordering::Relaxed);
        result
    }
}
