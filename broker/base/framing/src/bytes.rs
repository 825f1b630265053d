//! Frames of any content.

use std::io::{self, ErrorKind};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// Size of the length in front of each frame.
const PREFIX_BYTES: usize = size_of::<u32>();

/// Number of bytes of a frame that must be transferred within each [`Framing::stall_timeout`].
const PART_BYTES: usize = 256 << 10;

/// Limits for the frames of one protocol.
#[derive(Clone, Copy, Debug)]
pub struct Framing {
    /// Maximum size of a received frame.
    pub max_bytes: u32,
    /// Time after which a transfer without progress fails. A large frame may take longer in total. With `None`, the caller
    /// limits the time.
    pub stall_timeout: Option<Duration>,
}

impl Framing {
    /// Reads the next frame. If the future is dropped, the stream is no longer usable.
    ///
    /// # Errors
    /// The stream has failed, ended or stalled, or the frame is too long.
    pub async fn read(self, stream: &mut (impl AsyncRead + Unpin + ?Sized)) -> io::Result<Vec<u8>> {
        self.read_within(self.stall_timeout, stream).await
    }

    /// Like [`read`](Self::read), but with a separate time limit for the wait until the frame begins.
    ///
    /// # Errors
    /// The stream has failed, ended or stalled, or the frame is too long.
    pub async fn read_within(
        self,
        limit: Option<Duration>,
        stream: &mut (impl AsyncRead + Unpin + ?Sized),
    ) -> io::Result<Vec<u8>> {
        let mut prefix = [0; PREFIX_BYTES];
        with_timeout(limit, stream.read_exact(&mut prefix)).await?;
        let length = u32::from_be_bytes(prefix);
        if length > self.max_bytes {
            let text = format!(
                "another node has sent a frame of {length} bytes, but the maximum is {}",
                self.max_bytes
            );
            return Err(io::Error::new(ErrorKind::InvalidData, text));
        }
        let mut frame = vec![0; length as usize];
        for part in frame.chunks_mut(PART_BYTES) {
            with_timeout(self.stall_timeout, stream.read_exact(part)).await?;
        }
        Ok(frame)
    }

    /// Writes the frame that `encode` appends to its argument. Doesn't flush the stream.
    ///
    /// # Errors
    /// The stream has failed or stalled.
    pub async fn write(
        self,
        stream: &mut (impl AsyncWrite + Unpin + ?Sized),
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> io::Result<()> {
        let mut bytes = Vec::new();
        append_frame(&mut bytes, encode);
        for part in bytes.chunks(PART_BYTES) {
            with_timeout(self.stall_timeout, stream.write_all(part)).await?;
        }
        Ok(())
    }
}

/// Appends a length to `out`, followed by the frame that `encode` appends.
///
/// # Panics
/// The frame has 4 GiB or more. The largest frames contain one MQTT message, which has at most 256 MiB.
pub fn append_frame(out: &mut Vec<u8>, encode: impl FnOnce(&mut Vec<u8>)) {
    let prefix_at = out.len();
    let frame_at = prefix_at + PREFIX_BYTES;
    out.resize(frame_at, 0);
    encode(out);
    let length = u32::try_from(out.len() - frame_at).expect("a frame has less than 4 GiB");
    out[prefix_at..frame_at].copy_from_slice(&length.to_be_bytes());
}

/// Limits the time of an exchange with another node, unless `limit` is `None`.
///
/// # Errors
/// The transfer has failed or timed out.
pub async fn with_timeout<T>(
    limit: Option<Duration>,
    transfer: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let Some(limit) = limit else {
        return transfer.await;
    };
    timeout(limit, transfer).await.unwrap_or_else(|_| {
        let text = format!("another node has not responded for {limit:?}");
        Err(io::Error::new(ErrorKind::TimedOut, text))
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const FRAMING: Framing = Framing {
        max_bytes: 1 << 20,
        stall_timeout: Some(SECOND),
    };

    #[tokio::test]
    async fn frames_follow_their_length() {
        let mut bytes = Vec::new();
        for frame in [&b"abc"[..], b""] {
            let written = FRAMING.write(&mut bytes, |out| out.extend(frame)).await;
            written.expect("a vector has room");
        }
        assert_eq!(bytes, b"\0\0\0\x03abc\0\0\0\0");
        let mut stream = &bytes[..];
        assert_eq!(FRAMING.read(&mut stream).await.expect("a frame"), b"abc");
        assert_eq!(FRAMING.read(&mut stream).await.expect("a frame"), b"");
    }

    #[tokio::test]
    async fn incomplete_and_oversized_frames_are_errors() {
        for (mut bytes, kind) in [
            (&b"\0\0"[..], ErrorKind::UnexpectedEof),
            (b"\0\0\0\x03ab", ErrorKind::UnexpectedEof),
            (b"\0\x10\0\0", ErrorKind::UnexpectedEof),
            (b"\0\x10\0\x01", ErrorKind::InvalidData),
        ] {
            let error = FRAMING.read(&mut bytes).await.expect_err("no frame");
            assert_eq!(error.kind(), kind);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_frame_arrives_unless_it_stalls() {
        let (mut near, mut far) = duplex(PART_BYTES);
        let mut bytes = Vec::new();
        append_frame(&mut bytes, |out| out.extend(vec![7; 4 * PART_BYTES]));
        let send = async {
            for piece in bytes.chunks(PART_BYTES / 4) {
                sleep(SECOND / 10).await;
                far.write_all(piece).await.expect("the stream is open");
            }
            far.write_all(&bytes[..9]).await.expect("it is open");
        };
        let (frame, ()) = tokio::join!(FRAMING.read(&mut near), send);
        assert_eq!(frame.expect("a frame").len(), 4 * PART_BYTES);

        let stalled = FRAMING.read(&mut near).await.expect_err("no frame");
        assert_eq!(stalled.kind(), ErrorKind::TimedOut);
        let unread = FRAMING.write(&mut near, |out| out.extend(&bytes)).await;
        assert_eq!(unread.expect_err("no room").kind(), ErrorKind::TimedOut);
    }
}
