//! The server's end of a TLS connection as a byte stream.
//!
//! Records are read and encrypted in buffers of the thread, so that an idle connection owns no buffers, and one system
//! call transfers up to 64 KiB.

use std::cell::Cell;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use rustls::pki_types::CertificateDer;
use rustls::server::{Accepted, Acceptor};
use rustls::{CipherSuite, NamedGroup, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::records::Records;

/// Maximum number of received bytes that are processed at once. Also limits the size of a handshake message.
const MAX_READ_BYTES: usize = 64 * 1024;
/// Maximum number of encrypted bytes that are buffered while the socket is not writable. Further writes return
/// `Pending`.
const MAX_UNSENT_BYTES: usize = 64 * 1024;
/// Size of the buffer for records. Has room for the headers and tags of the largest write, and for key updates.
const BUFFER_BYTES: usize = MAX_UNSENT_BYTES + 1024;

thread_local! {
    /// Buffer for the records of one read or write.
    static RECORDS: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    /// Buffer that joins the slices of a vectored write, so that they share records.
    static JOINED: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Application data in TLS records over the stream `S`.
pub(crate) struct TlsStream<S> {
    pub(crate) stream: S,
    records: Records,
    /// Records that the socket has not accepted yet. Sent before anything else.
    unsent: BytesMut,
    /// Whether `unsent` contains handshake messages or alerts, which are sent even if the caller only reads.
    has_replies: bool,
    close_sent: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsStream<S> {
    /// Performs the handshake. `select_config` gets the cipher suites and groups of the ClientHello. They are empty if
    /// that is invalid, which the handshake then reports.
    pub(super) async fn accept(
        mut stream: S,
        select_config: impl Fn(&[CipherSuite], &[NamedGroup]) -> Arc<ServerConfig>,
    ) -> io::Result<Box<Self>> {
        let mut unsent = BytesMut::new();
        let mut received = Vec::new();
        // Created with the first bytes, so that a silent client costs no memory.
        let mut parser = None::<Box<Acceptor>>;
        let records = poll_fn(|cx| {
            with_buffer(|buffer| {
                let config = loop {
                    let free = &mut buffer[..MAX_READ_BYTES - received.len()];
                    let count = ready!(poll_fill(&mut stream, cx, free))?;
                    received.extend_from_slice(&free[..count]);
                    match parse_hello(parser.get_or_insert_default(), &free[..count]) {
                        Ok(Some(accepted)) => {
                            let hello = accepted.client_hello();
                            let groups = hello.named_groups().unwrap_or_default();
                            break select_config(hello.cipher_suites(), groups);
                        }
                        Ok(None) if received.len() < MAX_READ_BYTES => {}
                        Ok(None) | Err(_) => break select_config(&[], &[]),
                    }
                };
                parser = None;
                let mut records = Records::new(config)?;
                let mut hello = std::mem::take(&mut received);
                records.decrypt(&mut hello, &mut ReadBuf::new(&mut []), &mut unsent);
                Poll::Ready(io::Result::Ok(records))
            })
        });
        let mut tls = Box::new(TlsStream {
            records: records.await?,
            stream,
            unsent,
            has_replies: true,
            close_sent: false,
        });
        poll_fn(|cx| tls.poll_handshake(cx)).await?;
        Ok(tls)
    }

    /// Returns the verified certificate of the client and its intermediate certificates. Empty if it has sent none.
    pub(super) fn client_certificates(&self) -> &[CertificateDer<'static>] {
        self.records.client_certificates()
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.records.is_handshaking() {
            let sent = self.poll_unsent(cx);
            // Reports a TLS failure before looking at `sent`: the client may never read the alert, and the TLS error is
            // more useful than a write error.
            self.records.end().transpose()?;
            ready!(sent)?;
            ready!(self.poll_receive(cx, &mut ReadBuf::new(&mut [])))?;
        }
        // In TLS 1.3, the only handshake message that may still be unsent is the session ticket, and no client waits
        // for it. If the client's first data has arrived already, the ticket is sent together with the response.
        if self.records.is_tls_1_3() {
            return Poll::Ready(Ok(()));
        }
        self.poll_unsent(cx)
    }

    /// Reads from the socket once, and decrypts all complete records.
    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        plaintext: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = self.records.incomplete_bytes();
        if start == MAX_READ_BYTES {
            let message = "the handshake message is larger than 64 KiB";
            return Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, message)));
        }
        with_buffer(|buffer| {
            let free = &mut buffer[start..MAX_READ_BYTES];
            let end = start + ready!(poll_fill(&mut self.stream, cx, free))?;
            let unsent_before = self.unsent.len();
            self.records
                .decrypt(&mut buffer[..end], plaintext, &mut self.unsent);
            self.has_replies |= self.unsent.len() > unsent_before;
            Poll::Ready(Ok(()))
        })
    }

    /// Sends handshake messages and alerts if the socket accepts them now. Ignores errors: data that the client has
    /// sent before is still valid, and the next write reports them.
    fn send_replies(&mut self, cx: &mut Context<'_>) {
        if self.has_replies {
            let _ = self.poll_unsent(cx);
        }
    }

    /// Sends buffered records. Returns `Ready` when nothing is left to send.
    fn poll_unsent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.unsent.is_empty() {
            return Poll::Ready(Ok(()));
        }
        let written = write(&mut self.stream, cx, &self.unsent)?;
        self.unsent.advance(written);
        if !self.unsent.is_empty() {
            return Poll::Pending;
        }
        self.unsent = BytesMut::new();
        self.has_replies = false;
        Poll::Ready(Ok(()))
    }

    /// Waits until there is room for more records. Returns the number of bytes that may be encrypted.
    fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.close_sent {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if self.unsent.len() >= MAX_UNSENT_BYTES {
            let _ = self.poll_unsent(cx)?;
        }
        match MAX_UNSENT_BYTES.saturating_sub(self.unsent.len()) {
            0 => Poll::Pending,
            room => Poll::Ready(Ok(room)),
        }
    }

    /// Encrypts and sends all of `plaintext`, and buffers the records that the socket doesn't accept.
    fn send(&mut self, cx: &mut Context<'_>, plaintext: &[u8]) -> io::Result<usize> {
        with_buffer(|buffer| {
            let length = self.records.encrypt(plaintext, buffer)?;
            if self.unsent.is_empty() {
                let written = write(&mut self.stream, cx, &buffer[..length])?;
                self.unsent.extend_from_slice(&buffer[written..length]);
            } else {
                self.unsent.extend_from_slice(&buffer[..length]);
                let _ = self.poll_unsent(cx)?;
            }
            Ok(plaintext.len())
        })
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let start = buf.filled().len();
        this.records.take_unread(buf);
        while buf.filled().len() == start && buf.remaining() > 0 {
            if let Some(end) = this.records.end() {
                this.send_replies(cx);
                return Poll::Ready(end);
            }
            if this.poll_receive(cx, buf)?.is_pending() {
                this.send_replies(cx);
                return Poll::Pending;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let room = ready!(this.poll_room(cx))?;
        Poll::Ready(this.send(cx, &bytes[..bytes.len().min(room)]))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let room = ready!(this.poll_room(cx))?;
        let mut joined = JOINED.take();
        joined.clear();
        for slice in slices {
            joined.extend_from_slice(&slice[..slice.len().min(room - joined.len())]);
        }
        let sent = this.send(cx, &joined);
        JOINED.set(joined);
        Poll::Ready(sent)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_unsent(cx))?;
        Pin::new(&mut this.stream).poll_flush(cx)
    }

    /// Sends close_notify and shuts down the underlying stream. Reading remains possible.
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // Sends close_notify only if the connection hasn't failed. A failed connection ends with its fatal alert.
        if !this.close_sent && !matches!(this.records.end(), Some(Err(_))) {
            this.close_sent = true;
            with_buffer(|buffer| {
                let length = this.records.close(buffer)?;
                this.unsent.extend_from_slice(&buffer[..length]);
                io::Result::Ok(())
            })?;
        }
        ready!(this.poll_unsent(cx))?;
        match ready!(Pin::new(&mut this.stream).poll_shutdown(cx)) {
            // The client may close its socket as soon as it has received close_notify.
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Poll::Ready(Ok(())),
            outcome => Poll::Ready(outcome),
        }
    }
}

/// Calls `work` with the thread-local buffer for TLS records.
fn with_buffer<T>(work: impl FnOnce(&mut [u8]) -> T) -> T {
    let mut buffer = RECORDS.take();
    buffer.resize(BUFFER_BYTES, 0);
    let outcome = work(&mut buffer);
    RECORDS.set(buffer);
    outcome
}

/// Passes further bytes to the parser of a ClientHello. Returns the message once it is complete.
fn parse_hello(parser: &mut Acceptor, mut bytes: &[u8]) -> io::Result<Option<Accepted>> {
    while !bytes.is_empty() {
        parser.read_tls(&mut bytes)?;
        let hello = parser
            .accept()
            .map_err(|(error, _)| io::Error::other(error))?;
        if hello.is_some() {
            return Ok(hello);
        }
    }
    Ok(None)
}

/// Reads at least one byte. The end of the stream is an error, because only close_notify proves that no data was cut
/// off (RFC 8446, 6.1).
fn poll_fill(
    stream: &mut (impl AsyncRead + Unpin),
    cx: &mut Context<'_>,
    buffer: &mut [u8],
) -> Poll<io::Result<usize>> {
    let mut buffer = ReadBuf::new(buffer);
    ready!(Pin::new(stream).poll_read(cx, &mut buffer))?;
    Poll::Ready(match buffer.filled().len() {
        0 => Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            "the client closed the connection without sending TLS close_notify",
        )),
        count => Ok(count),
    })
}

/// Writes as many bytes as the stream accepts now, and returns their number. If bytes are left, the task is woken when
/// the stream accepts more.
fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    cx: &mut Context<'_>,
    bytes: &[u8],
) -> io::Result<usize> {
    let mut written = 0;
    while written < bytes.len() {
        match Pin::new(&mut *stream).poll_write(cx, &bytes[written..])? {
            Poll::Ready(0) => return Err(io::ErrorKind::WriteZero.into()),
            Poll::Ready(count) => written += count,
            Poll::Pending => break,
        }
    }
    Ok(written)
}
