//! One direction of a simulated byte stream.

use std::collections::VecDeque;
use std::io;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use tokio::io::ReadBuf;

/// Maximum number of bytes that a stream buffers in each direction.
const PIPE_BYTES: usize = 64 * 1024;
/// Maximum number of bytes that a stream for bulk data buffers in each direction.
const BULK_PIPE_BYTES: usize = 1024 * 1024;

/// One direction of a byte stream.
pub struct Pipe {
    /// Whether the stream is for bulk data, whose bandwidth is limited.
    pub is_bulk: bool,
    state: Mutex<PipeState>,
}

#[derive(Default)]
struct PipeState {
    received: VecDeque<u8>,
    /// Number of bytes that were written to the stream, but not read yet.
    bytes: usize,
    /// Whether the writer has closed the stream.
    has_ended: bool,
    /// Whether the reader and the writer have noticed that the link ended.
    is_broken_for: [bool; 2],
    /// Wakers of the reader and the writer.
    wakers: [Option<Waker>; 2],
}

#[derive(Clone, Copy)]
pub enum Side {
    Reader,
    Writer,
}

impl Pipe {
    pub fn new(is_bulk: bool) -> Self {
        let state = Mutex::default();
        Pipe { is_bulk, state }
    }

    /// Adds received data for the reader. An empty slice ends the stream.
    pub fn receive(&self, bytes: &[u8]) {
        let mut state = self.state.lock();
        state.received.extend(bytes);
        state.has_ended |= bytes.is_empty();
        state.wake(Side::Reader);
    }

    /// Notifies the reader or the writer that the link between the nodes has ended.
    pub fn disconnect(&self, side: Side) {
        let mut state = self.state.lock();
        state.is_broken_for[side as usize] = true;
        state.wake(side);
    }

    /// Moves received data to `into`. Adds nothing at the end of the stream.
    pub fn poll_read(&self, context: &Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let mut state = self.state.lock();
        if state.received.is_empty() {
            if state.is_broken_for[Side::Reader as usize] {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            if state.has_ended {
                return Poll::Ready(Ok(()));
            }
            state.wakers[Side::Reader as usize] = Some(context.waker().clone());
            return Poll::Pending;
        }
        let count = state.received.len().min(into.remaining());
        let (front, back) = state.received.as_slices();
        let from_front = count.min(front.len());
        into.put_slice(&front[..from_front]);
        into.put_slice(&back[..count - from_front]);
        state.received.drain(..count);
        state.bytes -= count;
        state.wake(Side::Writer);
        Poll::Ready(Ok(()))
    }

    /// Reserves buffer space for up to `wanted` bytes that the writer sends next. Returns the number of reserved bytes.
    pub fn poll_reserve(&self, context: &Context<'_>, wanted: usize) -> Poll<io::Result<usize>> {
        let mut state = self.state.lock();
        if state.is_broken_for[Side::Writer as usize] {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let capacity = if self.is_bulk {
            BULK_PIPE_BYTES
        } else {
            PIPE_BYTES
        };
        let count = wanted.min(capacity - state.bytes).min(PIPE_BYTES);
        if count == 0 {
            state.wakers[Side::Writer as usize] = Some(context.waker().clone());
            return Poll::Pending;
        }
        state.bytes += count;
        Poll::Ready(Ok(count))
    }
}

impl PipeState {
    fn wake(&mut self, side: Side) {
        if let Some(waker) = self.wakers[side as usize].take() {
            waker.wake();
        }
    }
}
