//! Sends and receives the frames of one QUIC connection.

use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use quinn::{Connection, RecvStream, SendStream};

use crate::endpoints::close_reason::explain_connection_error;
use crate::frames::{FrameDecoder, FrameTooLarge};
use crate::link::outbox::Outbox;
use crate::transport::{BoxFuture, FramePermit};

/// Maximum number of chunks per read. A chunk contains at most the payload of one packet.
const MAX_CHUNKS: usize = 64;

/// Sends the queued frames until the queue is closed, then waits until the peer has acknowledged all frames.
pub(crate) async fn write_frames(outbox: &Outbox, mut send: SendStream) {
    while let Some(mut chunks) = poll_fn(|context| outbox.poll_take(context)).await {
        // The task that reads from the same connection reports the error.
        if send.write_all_chunks(&mut chunks).await.is_err() {
            return;
        }
    }
    let _ = send.finish();
    let _ = send.stopped().await;
}

/// Passes received frames to `handle`. `admit` can delay large frames, see
/// [`PathHandler::admit_large_frame`](crate::PathHandler::admit_large_frame). Returns why the connection ended.
pub(crate) async fn read_frames(
    connection: &Connection,
    mut receive: RecvStream,
    received_bytes: &AtomicU64,
    admit: impl Fn(usize) -> Option<BoxFuture<FramePermit>>,
    mut handle: impl FnMut(Bytes),
) -> String {
    let mut frames = FrameDecoder::default();
    let mut chunks = [const { Bytes::new() }; MAX_CHUNKS];
    let mut permit = None;
    loop {
        if permit.is_none()
            && let Some(admission) = frames.large_frame_bytes().and_then(&admit)
        {
            tokio::select! {
                admitted = admission => {
                    permit = Some(admitted);
                    frames.allocate_large_frame();
                }
                // The end of the link waits for this task, which still handles the frames that have arrived.
                _ = connection.closed() => {}
            }
        }
        let count = match receive.read_chunks(&mut chunks).await {
            Ok(Some(count)) => count,
            // The peer sends no more frames, for example because it is shutting down. Waits until the peer closes the
            // connection, because frames may still be in flight on the link's other connections.
            Ok(None) => return explain_connection_error(&connection.closed().await),
            Err(quinn::ReadError::ConnectionLost(error)) => {
                return explain_connection_error(&error);
            }
            Err(error) => return error.to_string(),
        };
        let mut bytes = 0;
        for chunk in &mut chunks[..count] {
            let result = frames.push(std::mem::take(chunk), |frame| {
                bytes += frame.len() as u64;
                handle(frame);
                permit = None;
            });
            if let Err(FrameTooLarge(size)) = result {
                return format!("peer sent a frame of {size} bytes, which is too large");
            }
        }
        received_bytes.fetch_add(bytes, Relaxed);
    }
}
