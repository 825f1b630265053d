//! Bodies of requests, with a receipt for their last byte.
//!
//! A server may answer before it has read a body, and then close the connection or stop reading (RFC 9112, 9.5). hyper
//! doesn't tell whether a body was written completely. It also continues to write for as long as the server lets it wait,
//! even if the request was dropped. A [`Receipt`] covers both.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Weak;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Extensions, Request};
use http_body_util::Full;
use hyper::body::{Body, Frame, SizeHint};
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Resolves when the system has accepted the whole request, and fails if it never will. Dropping it earlier closes the
/// connection.
pub(crate) type Receipt = oneshot::Receiver<()>;

/// Sender of the receipt for the request that a connection is writing.
pub(crate) type ReceiptSlot = Mutex<Option<oneshot::Sender<()>>>;

/// Body of a request.
pub(crate) struct Upload {
    bytes: Full<Bytes>,
    /// Connection that the pool has chosen for the request.
    pub connection: CaptureConnection,
    receipt: Option<oneshot::Sender<()>>,
}

impl Upload {
    /// Converts the body of a request. An empty body has no receipt.
    pub fn wrap(mut request: Request<Bytes>) -> (Request<Self>, Option<Receipt>) {
        let connection = capture_connection(&mut request);
        let (sender, receipt) = oneshot::channel();
        let has_body = !request.body().is_empty();
        let request = request.map(|bytes| Self {
            bytes: Full::new(bytes),
            connection,
            receipt: Some(sender),
        });
        (request, has_body.then_some(receipt))
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        // The whole body is one frame, so the connection's next flush completes the request.
        let mut extras = Extensions::new();
        if let Some(connection) = &*self.connection.connection_metadata() {
            connection.get_extras(&mut extras);
        }
        if let Some(slot) = extras.get::<Weak<ReceiptSlot>>().and_then(Weak::upgrade)
            && let Some(receipt) = self.receipt.take()
        {
            *slot.lock() = Some(receipt);
        }
        Pin::new(&mut self.bytes).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.bytes.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.bytes.size_hint()
    }
}
