//! Carries a link over a stream between two nodes.
//!
//! An empty frame is a heartbeat, so that the messages of consumers on a node that hangs soon go to others.

use std::io;
use std::time::Duration;

use dunlin_framing::{Framing, append_frame};
use dunlin_router::Router;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, split};
use tokio::time::timeout;

use crate::link::{Receiver, Sender};
use crate::wire::Frame;

/// Interval between the heartbeats of an idle link.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// Time without data after which the other node counts as failed.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);

/// Size of the read buffer, which larger frames bypass. Each consumer has one link per partition.
const READ_BUFFER_BYTES: usize = 512;

/// Framing of a link. A frame can contain a message of the largest size.
const FRAMING: Framing = Framing {
    max_bytes: 1 << 29,
    stall_timeout: Some(SILENCE_TIMEOUT),
};

/// Sends the frames of `outgoing`, and passes received ones to `incoming`, until the stream or the link ends.
pub(crate) async fn forward_frames<Out: Frame, In: Frame>(
    router: &Router,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    outgoing: &mut Receiver<Out>,
    incoming: &Sender<In>,
) {
    let (reader, mut writer) = split(stream);
    let receiving = async {
        let mut reader = BufReader::with_capacity(READ_BUFFER_BYTES, reader);
        while let Ok(frame) = receive(router, &mut reader).await {
            // If the link was dropped, its last outgoing frames must still be sent.
            let _ = incoming.send(Box::new(frame));
        }
    };
    let sending = async {
        loop {
            let mut bytes = Vec::new();
            match timeout(time_until_heartbeat(router), outgoing.recv()).await {
                Ok(Some(frame)) => encode(router, &*frame, &mut bytes),
                Ok(None) => break,
                Err(_) => append_frame(&mut bytes, |_| {}),
            }
            while let Ok(frame) = outgoing.try_recv() {
                encode(router, &*frame, &mut bytes);
            }
            writer.write_all(&bytes).await?;
            writer.flush().await?;
        }
        writer.shutdown().await
    };
    tokio::pin!(receiving);
    tokio::select! {
        biased;
        () = &mut receiving => {}
        // The other side closes the stream when it has read everything.
        _ = sending => drop(timeout(SILENCE_TIMEOUT, receiving).await),
    }
}

/// Returns the time until all idle links send their heartbeats, which then share packets and wake-ups.
fn time_until_heartbeat(router: &Router) -> Duration {
    let elapsed_ms = router.now().monotonic.0 % HEARTBEAT_INTERVAL.as_millis() as u64;
    HEARTBEAT_INTERVAL - Duration::from_millis(elapsed_ms)
}

/// Appends a frame with its length.
pub(crate) fn encode(router: &Router, frame: &impl Frame, out: &mut Vec<u8>) {
    append_frame(out, |out| frame.put(router.now().wall, out));
}

/// Returns the next frame that is no heartbeat.
pub(crate) async fn receive<F: Frame>(
    router: &Router,
    reader: &mut (impl AsyncRead + Unpin),
) -> io::Result<F> {
    let mut bytes = Vec::new();
    while bytes.is_empty() {
        bytes = FRAMING.read(reader).await?;
    }
    F::get(router.now().wall, &mut &bytes[..]).map_err(|error| {
        tracing::warn!(%error, "cannot decode a frame from another node: update the older of the two nodes");
        io::Error::other(error)
    })
}
