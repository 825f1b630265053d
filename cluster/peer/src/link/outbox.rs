//! Queue of frames for one connection, filled by any thread and emptied by the connection's writer.
//!
//! Small frames are copied into a shared buffer, so that many of them need only one write and one wake-up. Large frames
//! are queued without copying.

use std::task::{Context, Poll, Waker};

use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::Mutex;

use crate::frames::{LENGTH_BYTES, length_prefix};
use crate::transport::{MAX_FRAME_BYTES, SendError};

/// Frames up to this size are copied into a shared buffer. Larger frames are queued without copying.
const MAX_COPIED_BYTES: usize = 4 * 1024;
/// Size of the buffers that collect small frames.
const BUFFER_BYTES: usize = 64 * 1024;

pub(crate) struct Outbox {
    /// Maximum number of queued bytes. An empty queue accepts a single frame that is larger.
    capacity: usize,
    // Locked only briefly: while a small frame is copied, or while the queue is emptied.
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    open: bool,
    /// Encoded frames to be sent. The frames in `gathering` come after them.
    chunks: Vec<Bytes>,
    gathering: BytesMut,
    /// Number of queued bytes, including those that the writer is currently sending.
    bytes: usize,
    taken: usize,
    writer: Option<Waker>,
    counts: SentCounts,
}

/// Number of bytes accepted for sending since the outbox was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SentCounts {
    pub bytes: u64,
    /// Number of frames refused, because too many bytes were already queued or the frame was too large.
    pub refused: u64,
}

impl Outbox {
    /// Creates an outbox that refuses frames until [`Outbox::open`] is called.
    pub fn new(capacity: usize) -> Self {
        Self {
            capacity,
            queue: Mutex::default(),
        }
    }

    pub fn send(&self, frame: Bytes) -> Result<(), SendError> {
        let mut queue = self.queue.lock();
        let size = LENGTH_BYTES + frame.len();
        if !queue.open {
            return Err(SendError::NotConnected);
        }
        let full = queue.bytes > 0 && queue.bytes + size > self.capacity;
        if full || frame.len() > MAX_FRAME_BYTES {
            queue.counts.refused += 1;
            return Err(SendError::Full);
        }
        if queue.gathering.capacity() - queue.gathering.len() < LENGTH_BYTES + MAX_COPIED_BYTES {
            queue.finish_chunk();
            queue.gathering.reserve(BUFFER_BYTES);
        }
        queue.gathering.put_slice(&length_prefix(&frame));
        queue.bytes += size;
        debug_assert!(
            queue.bytes <= self.capacity || queue.bytes == size,
            "the queue of a link must not grow beyond its capacity"
        );
        queue.counts.bytes += frame.len() as u64;
        if frame.len() <= MAX_COPIED_BYTES {
            queue.gathering.put_slice(&frame);
        } else {
            queue.finish_chunk();
            queue.chunks.push(frame);
        }
        let writer = queue.writer.take();
        drop(queue);
        if let Some(writer) = writer {
            writer.wake();
        }
        Ok(())
    }

    /// Returns all queued chunks as soon as there are any, and `None` once the outbox is closed and empty. Call this
    /// method again only after writing the returned chunks, which count as queued until then.
    pub fn poll_take(&self, context: &Context<'_>) -> Poll<Option<Vec<Bytes>>> {
        let mut queue = self.queue.lock();
        debug_assert!(
            queue.taken <= queue.bytes,
            "the writer took more bytes than were queued"
        );
        queue.bytes -= std::mem::take(&mut queue.taken);
        if queue.bytes > 0 {
            queue.finish_chunk();
            debug_assert_eq!(
                queue.chunks.iter().map(Bytes::len).sum::<usize>(),
                queue.bytes,
                "the number of queued bytes is wrong"
            );
            queue.taken = queue.bytes;
            return Poll::Ready(Some(std::mem::take(&mut queue.chunks)));
        }
        if !queue.open {
            return Poll::Ready(None);
        }
        queue.writer = Some(context.waker().clone());
        Poll::Pending
    }

    /// Returns `Ready` as soon as a frame is queued. Only the writer may call this method.
    pub fn poll_filled(&self, context: &Context<'_>) -> Poll<()> {
        let mut queue = self.queue.lock();
        if queue.bytes > 0 {
            return Poll::Ready(());
        }
        queue.writer = Some(context.waker().clone());
        Poll::Pending
    }

    pub fn is_empty(&self) -> bool {
        self.queue.lock().bytes == 0
    }

    /// Opens the outbox for a new connection and discards frames queued for the previous connection.
    pub fn open(&self) {
        let mut queue = self.queue.lock();
        let counts = queue.counts;
        *queue = Queue {
            open: true,
            counts,
            ..Queue::default()
        };
    }

    /// Refuses further frames. The writer still receives the frames that are already queued.
    pub fn close(&self) {
        let mut queue = self.queue.lock();
        queue.open = false;
        if let Some(writer) = queue.writer.take() {
            writer.wake();
        }
    }

    pub fn counts(&self) -> SentCounts {
        self.queue.lock().counts
    }
}

impl Queue {
    fn finish_chunk(&mut self) {
        if !self.gathering.is_empty() {
            self.chunks.push(self.gathering.split().freeze());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(outbox: &Outbox) -> Poll<Option<Vec<u8>>> {
        let taken = outbox.poll_take(&Context::from_waker(Waker::noop()));
        taken.map(|chunks| chunks.map(|chunks| chunks.concat()))
    }

    #[test]
    fn small_frames_are_merged() {
        let outbox = Outbox::new(1 << 20);
        outbox.open();
        for _ in 0..100 {
            outbox.send(Bytes::from_static(b"hello")).expect("room");
        }
        let chunks = outbox.poll_take(&Context::from_waker(Waker::noop()));
        let Poll::Ready(Some(chunks)) = chunks else {
            unreachable!("100 frames")
        };
        assert_eq!(chunks.len(), 1);
        assert_eq!(chunks[0], b"\x00\x00\x00\x05hello".repeat(100));
    }

    #[test]
    fn large_and_small_frames_keep_their_order() {
        let outbox = Outbox::new(1 << 20);
        outbox.open();
        let mut sent = Vec::new();
        for size in [
            1,
            5_000,
            0,
            MAX_COPIED_BYTES,
            MAX_COPIED_BYTES + 1,
            3,
            70_000,
            2,
        ] {
            let frame = vec![size as u8; size];
            sent.extend_from_slice(&length_prefix(&frame));
            sent.extend_from_slice(&frame);
            outbox.send(frame.into()).expect("room");
        }
        assert_eq!(take(&outbox), Poll::Ready(Some(sent)));
        assert_eq!(take(&outbox), Poll::Pending);
    }

    #[test]
    fn frames_count_until_they_are_written() {
        let outbox = Outbox::new(100);
        let frame = Bytes::from_static(&[0; 60]);
        assert_eq!(outbox.send(frame.clone()), Err(SendError::NotConnected));
        outbox.open();
        assert_eq!(outbox.send(frame.clone()), Ok(()));
        assert_eq!(outbox.send(frame.clone()), Err(SendError::Full));
        assert!(take(&outbox).is_ready());
        // The writer has taken the first frame, but not finished writing it, so the outbox is still full.
        assert_eq!(outbox.send(frame.clone()), Err(SendError::Full));
        assert!(take(&outbox).is_pending());
        assert_eq!(outbox.send(Bytes::from_static(&[0; 1_000])), Ok(()));
        assert_eq!(outbox.counts().refused, 2);
    }

    #[test]
    fn a_closed_outbox_can_be_emptied() {
        let outbox = Outbox::new(100);
        outbox.open();
        outbox.send(Bytes::from_static(b"last")).expect("room");
        outbox.close();
        assert_eq!(outbox.send(Bytes::new()), Err(SendError::NotConnected));
        assert!(matches!(take(&outbox), Poll::Ready(Some(_))));
        assert_eq!(take(&outbox), Poll::Ready(None));
    }
}
