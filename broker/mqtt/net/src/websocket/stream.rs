//! A WebSocket connection as a byte stream.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

use super::frames::{CloseCause, Decoder, Role, apply_mask, encode_header};

/// Maximum payload of a sent WebSocket frame. The part of a frame that the socket doesn't accept is buffered, so this
/// limits the memory for a slow peer.
const MAX_FRAME_BYTES: usize = 64 * 1024;
/// Maximum number of slices of a vectored write that are sent in one WebSocket frame.
const MAX_SLICES: usize = 7;

/// MQTT bytes in WebSocket frames over the stream `S`.
///
/// Reads decode frames in the caller's buffer. Each write sends one binary frame. A server only buffers the part of a
/// frame that the socket doesn't accept. A client copies every frame to mask it.
pub(crate) struct WebSocket<S> {
    pub(crate) stream: S,
    role: Role,
    decoder: Decoder,
    /// Data received together with the upgrade request or response.
    received: BytesMut,
    /// Encoded frames that the socket has not accepted yet. Sent before anything else.
    unsent: BytesMut,
    close_sent: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> WebSocket<S> {
    /// Creates the server's end of a WebSocket connection. `received` is data that the client has sent directly after
    /// the upgrade request. RFC 6455, 4.1 forbids clients to send data that early, but it does no harm.
    pub(crate) fn server(stream: S, received: BytesMut) -> Self {
        WebSocket::with_role(Role::Server, stream, received)
    }

    /// Creates the client's end of a WebSocket connection. `received` is data that followed the upgrade response.
    pub(crate) fn client(stream: S, received: BytesMut) -> Self {
        WebSocket::with_role(Role::Client, stream, received)
    }

    fn with_role(role: Role, stream: S, received: BytesMut) -> Self {
        Self {
            stream,
            role,
            decoder: Decoder::new(role),
            received,
            unsent: BytesMut::new(),
            close_sent: false,
        }
    }

    fn send_control(&mut self, opcode: Control, payload: &[u8]) {
        let opcode = OpCode::Control(opcode);
        match self.role {
            Role::Client => {
                self.queue_masked_frame(opcode, &[IoSlice::new(payload)], payload.len())
            }
            Role::Server => {
                let mut frame = Vec::with_capacity(2 + payload.len());
                encode_header(opcode, None, payload.len(), &mut frame);
                self.unsent.extend_from_slice(&frame);
                self.unsent.extend_from_slice(payload);
            }
        }
    }

    /// Appends a masked frame to the buffer `unsent`.
    fn queue_masked_frame(&mut self, opcode: OpCode, slices: &[IoSlice<'_>], length: usize) {
        let mut mask = [0; 4];
        // Masking prevents scripts in browsers from controlling the bytes on the wire (RFC 6455, 10.3). This client
        // doesn't run such scripts, so a mask of zeros is harmless if there are no random numbers.
        let _ = getrandom::fill(&mut mask);
        let mut header = Vec::with_capacity(14);
        encode_header(opcode, Some(mask), length, &mut header);
        self.unsent.extend_from_slice(&header);
        let start = self.unsent.len();
        for slice in slices {
            self.unsent.extend_from_slice(slice);
        }
        apply_mask(&mut self.unsent[start..], mask);
    }

    fn send_close(&mut self, code: Option<CloseCode>) {
        if !self.close_sent {
            self.close_sent = true;
            match code {
                Some(code) => self.send_control(Control::Close, &u16::from(code).to_be_bytes()),
                None => self.send_control(Control::Close, &[]),
            }
        }
    }

    /// Sends buffered frames, and answers a ping unless a close frame was sent. Returns `Ready` when nothing is left to
    /// send.
    fn poll_unsent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            if self.unsent.is_empty() {
                self.unsent = BytesMut::new();
                match self.decoder.ping.take() {
                    Some(payload) if !self.close_sent => self.send_control(Control::Pong, &payload),
                    _ => return Poll::Ready(Ok(())),
                }
            }
            let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &self.unsent))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.unsent.advance(written);
        }
    }

    fn poll_flush_all(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_unsent(cx))?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// Sends the slices as one WebSocket frame. The whole frame counts as written, even if the socket has only accepted
    /// a part of it, and the rest is buffered.
    fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
        length: usize,
    ) -> Poll<io::Result<usize>> {
        let opcode = OpCode::Data(Data::Binary);
        if self.role == Role::Client {
            self.queue_masked_frame(opcode, slices, length);
            // If the socket doesn't accept the whole frame now, the next write or flush sends the rest.
            let _ = self.poll_unsent(cx)?;
            return Poll::Ready(Ok(length));
        }
        let mut header = Vec::with_capacity(10);
        encode_header(opcode, None, length, &mut header);
        let mut frame = [IoSlice::new(&[]); MAX_SLICES + 1];
        frame[0] = IoSlice::new(&header);
        frame[1..=slices.len()].copy_from_slice(slices);
        let frame = &frame[..=slices.len()];

        let mut written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, frame))?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        for slice in frame {
            let sent = written.min(slice.len());
            self.unsent.put_slice(&slice[sent..]);
            written -= sent;
        }
        Poll::Ready(Ok(length))
    }

    /// Ends the stream after its last payload: answers a close frame, or returns the protocol violation as an error.
    fn poll_end(&mut self, cx: &mut Context<'_>, end: CloseCause) -> Poll<io::Result<()>> {
        self.send_close(match end {
            CloseCause::Close(code) => code,
            CloseCause::Violation(code, _) => Some(code),
        });
        // The close frame may stay unsent if the peer doesn't read. This must not delay the end of the stream.
        let _ = self.poll_flush_all(cx)?;
        Poll::Ready(match end {
            CloseCause::Close(_) => Ok(()),
            CloseCause::Violation(_, what) => Err(io::Error::new(io::ErrorKind::InvalidData, what)),
        })
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for WebSocket<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while buf.remaining() > 0 {
            if !this.unsent.is_empty() || this.decoder.ping.is_some() {
                // A failed or incomplete write must not stop reading: the peer may only read after it has sent
                // everything, or may have disconnected. Data that the peer has sent before is still valid.
                let _ = this.poll_flush_all(cx);
            }
            if let Some(end) = this.decoder.end {
                return this.poll_end(cx, end);
            }
            let start = buf.filled().len();
            if this.received.is_empty() {
                ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
            } else {
                let bytes = this
                    .received
                    .split_to(this.received.len().min(buf.remaining()));
                buf.put_slice(&bytes);
                if this.received.is_empty() {
                    // Releases the buffer.
                    this.received = BytesMut::new();
                }
            }
            let bytes = &mut buf.filled_mut()[start..];
            if bytes.is_empty() {
                break;
            }
            let decoded = this.decoder.decode(bytes);
            buf.set_filled(start + decoded);
            if decoded > 0 {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for WebSocket<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.close_sent {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        ready!(this.poll_unsent(cx))?;
        let mut payload = [IoSlice::new(&[]); MAX_SLICES];
        let mut length = 0;
        let mut count = 0;
        for slice in slices
            .iter()
            .filter(|slice| !slice.is_empty())
            .take(MAX_SLICES)
        {
            let slice = &slice[..slice.len().min(MAX_FRAME_BYTES - length)];
            payload[count] = IoSlice::new(slice);
            length += slice.len();
            count += 1;
        }
        if length == 0 {
            return Poll::Ready(Ok(0));
        }
        this.poll_frame(cx, &payload[..count], length)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_flush_all(cx)
    }

    /// Sends a close frame and shuts down the underlying stream. Doesn't wait for the peer's close frame, because the
    /// caller has stopped reading.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        this.send_close(Some(CloseCode::Normal));
        ready!(this.poll_unsent(cx))?;
        Pin::new(&mut this.stream).poll_shutdown(cx)
    }
}
