//! In-memory streams between the clients and the broker.

use std::io;
use std::pin::Pin;
use std::sync::mpsc::Sender;
use std::task::{Context, Poll, Waker};

use dunlin_net::ByteStream;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Bytes for one direction of a stream. They are always complete packets.
pub struct Transfer {
    pub stream: usize,
    pub bytes: Vec<u8>,
}

/// Receive buffers of all streams. They are allocated in advance, so that they don't count as memory of the broker.
pub struct Pipes {
    inputs: Box<[Mutex<Input>]>,
    /// Output of the broker. Its size is limited because the broker only responds to the clients, which read it all.
    output: Sender<Transfer>,
}

#[derive(Default)]
struct Input {
    bytes: Vec<u8>,
    reader: Option<Waker>,
}

/// The broker's end of a stream. It accepts all writes, and never reaches its end, like a socket whose peer has
/// vanished.
pub struct BrokerEnd {
    pipes: &'static Pipes,
    stream: usize,
}

impl Pipes {
    /// Creates `streams` streams that live as long as the process.
    pub fn leak(streams: usize, output: Sender<Transfer>) -> &'static Pipes {
        let inputs = (0..streams).map(|_| Mutex::default()).collect();
        Box::leak(Box::new(Pipes { inputs, output }))
    }

    pub fn broker_end(&'static self, stream: usize) -> BrokerEnd {
        BrokerEnd {
            pipes: self,
            stream,
        }
    }

    /// Makes bytes from a client readable, and wakes the task that waits for them.
    pub fn deliver(&self, transfer: Transfer) {
        let mut input = self.inputs[transfer.stream].lock();
        input.bytes.extend(transfer.bytes);
        if let Some(reader) = input.reader.take() {
            reader.wake();
        }
    }
}

impl ByteStream for BrokerEnd {}

impl Drop for BrokerEnd {
    /// Drops the waker, which would keep the memory of the finished task allocated.
    fn drop(&mut self) {
        let input = std::mem::take(&mut *self.pipes.inputs[self.stream].lock());
        drop(input);
    }
}

impl AsyncRead for BrokerEnd {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut input = self.pipes.inputs[self.stream].lock();
        if input.bytes.is_empty() {
            input.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        let count = input.bytes.len().min(buffer.remaining());
        buffer.put_slice(&input.bytes[..count]);
        input.bytes = input.bytes[count..].to_vec();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for BrokerEnd {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let sent = self.pipes.output.send(Transfer {
            stream: self.stream,
            bytes: bytes.to_vec(),
        });
        let sent = sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe));
        Poll::Ready(sent.map(|()| bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
