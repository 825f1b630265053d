//! TCP stream below TLS and hyper, which remains readable after a failed write.
//!
//! hyper ends a request at the first failed write, although the server's answer may be waiting in the socket. So this
//! stream discards the rest of the request, and reports the failure only when nothing is left to read.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::upload::ReceiptSlot;
use crate::watchdog::Watch;

pub(crate) struct Wire {
    stream: TcpStream,
    watch: Option<Watch>,
    receipt: Arc<ReceiptSlot>,
    write_failure: Option<ErrorKind>,
}

impl Wire {
    pub fn new(stream: TcpStream, watch: Option<Watch>) -> Self {
        Self {
            stream,
            watch,
            receipt: Arc::default(),
            write_failure: None,
        }
    }

    /// Returns the place for receipts. The reference is weak, so that a receipt fails when the connection ends.
    pub fn receipt_slot(&self) -> Weak<ReceiptSlot> {
        Arc::downgrade(&self.receipt)
    }

    /// Tells the watchdog, if there is one, whether the server has made progress.
    fn watch(&mut self, cx: &mut Context<'_>, has_progressed: bool) -> io::Result<()> {
        match &mut self.watch {
            Some(watch) => watch.check(cx, has_progressed),
            None => Ok(()),
        }
    }

    fn is_request_dropped(&self, cx: &mut Context<'_>) -> bool {
        let mut slot = self.receipt.lock();
        slot.as_mut()
            .is_some_and(|receipt| receipt.poll_closed(cx).is_ready())
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.watch(cx, read.is_ready())?;
        ready!(read)?;
        match self.write_failure {
            Some(kind) if buffer.remaining() == room => Poll::Ready(Err(kind.into())),
            _ => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncWrite for Wire {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.is_request_dropped(cx) {
            return Poll::Ready(Err(ErrorKind::ConnectionAborted.into()));
        }
        if self.write_failure.is_none() {
            let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
            self.watch(cx, written.is_ready())?;
            match ready!(written) {
                Ok(count) => return Poll::Ready(Ok(count)),
                Err(error) => self.write_failure = Some(error.kind()),
            }
        }
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    /// Makes hyper write a body without copying it, and take no further request before its end.
    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Settles the receipt. hyper and TLS flush only after they have written all that they have.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let receipt = self.receipt.lock().take();
        if let Some(receipt) = receipt
            && self.write_failure.is_none()
        {
            // The request may have been dropped.
            let _ = receipt.send(());
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
