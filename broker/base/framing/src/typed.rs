//! Streams of frames in the encoding of `dunlin-wire`.

use std::io::{self, ErrorKind};
use std::time::Duration;

use dunlin_wire::{Wire, decode};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use crate::bytes::{Framing, with_timeout};

/// Request or reply on a stream between two nodes.
pub trait Frame: Wire {
    /// Maximum size of a received frame.
    const MAX_BYTES: u32;
    /// Time after which a transfer without progress fails. A large frame may take longer in total.
    const TIMEOUT: Duration;
    /// Both limits, for the transfer of an encoded frame.
    const FRAMING: Framing = Framing {
        max_bytes: Self::MAX_BYTES,
        stall_timeout: Some(Self::TIMEOUT),
    };
}

/// Stream that carries [`Frame`]s. It buffers nothing, so other bytes may follow a frame. After an error, and after a
/// future has been dropped in the middle of a frame, the stream is no longer usable.
pub struct FrameStream<S>(pub S);

impl<S: AsyncRead + AsyncWrite + Unpin> FrameStream<S> {
    /// Sends a frame, and flushes the stream.
    ///
    /// # Errors
    /// The stream has failed or stalled.
    pub async fn send<F: Frame>(&mut self, frame: &F) -> io::Result<()> {
        F::FRAMING.write(&mut self.0, |out| frame.put(out)).await?;
        with_timeout(Some(F::TIMEOUT), self.0.flush()).await
    }

    /// Receives a frame that must begin within [`Frame::TIMEOUT`].
    ///
    /// # Errors
    /// The stream has failed, ended or stalled, or the frame is invalid.
    pub async fn receive<F: Frame>(&mut self) -> io::Result<F> {
        self.receive_within(Some(F::TIMEOUT)).await
    }

    /// Receives a frame that must begin within `limit`. With `None`, waits as long as the other node keeps the stream
    /// open.
    ///
    /// # Errors
    /// The stream has failed, ended or stalled, or the frame is invalid.
    pub async fn receive_within<F: Frame>(&mut self, limit: Option<Duration>) -> io::Result<F> {
        let bytes = F::FRAMING.read_within(limit, &mut self.0).await?;
        decode(&bytes).map_err(|error| io::Error::new(ErrorKind::InvalidData, error))
    }
}

#[cfg(test)]
mod tests {
    use dunlin_wire::wire_struct;
    use tokio::io::{duplex, join, sink};
    use tokio::time::sleep;

    use super::*;

    #[derive(Debug, PartialEq)]
    struct Note {
        text: String,
    }

    wire_struct! {
        Note { text }
    }

    impl Frame for Note {
        const MAX_BYTES: u32 = 4;
        const TIMEOUT: Duration = Duration::from_secs(1);
    }

    #[tokio::test]
    async fn a_frame_must_be_one_value_within_the_size_limit() {
        for bytes in [&b"\0\0\0\x05\x04abcd"[..], b"\0\0\0\x03\x01ab", b"\0\0\0\0"] {
            let received = FrameStream(join(bytes, sink())).receive::<Note>().await;
            assert_eq!(
                received.expect_err("invalid").kind(),
                ErrorKind::InvalidData
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_receiver_without_a_limit_waits_for_a_late_frame() {
        let (near, far) = duplex(64);
        let mut near = FrameStream(near);
        let late = near.receive::<Note>().await.expect_err("nothing was sent");
        assert_eq!(late.kind(), ErrorKind::TimedOut);

        let note = Note { text: "a".into() };
        let send = async {
            sleep(100 * Note::TIMEOUT).await;
            FrameStream(far).send(&note).await.expect("there is room");
        };
        let (received, ()) = tokio::join!(near.receive_within::<Note>(None), send);
        assert_eq!(received.expect("a frame"), note);
    }
}
