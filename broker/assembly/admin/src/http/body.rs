//! Bodies of HTTP responses: complete ones, and streams of events.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use dunlin_api::{Error, ErrorCode};
use http_body_util::Full;
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, Sleep, sleep};

/// Maximum duration of an event stream. API clients have to reconnect afterwards.
const MAX_STREAM_DURATION: Duration = Duration::from_secs(60 * 60);
/// Maximum duration of the download of a file.
const MAX_DOWNLOAD_DURATION: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Time without events after which a comment is sent on an event stream, to keep the connection alive.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// Error that ends a stream when its reader's token is revoked, or a token becomes necessary.
const REVOKED: &str = "the access of this request has ended; repeat it with a valid admin token";

/// Body of an HTTP response.
pub enum Body {
    /// Complete response body.
    Buffered(Full<Bytes>),
    /// Events that are sent as they occur.
    Stream(Box<EventStream>),
}

/// Receiving end of an event stream, polled by hyper.
pub struct EventStream {
    source: EventSource,
    heartbeat: Pin<Box<Sleep>>,
    ends_at: Instant,
    /// Whether only a part of an event from another node was passed on so far.
    is_within_event: bool,
    is_revoked: bool,
    /// Permit that counts towards the limit on open streams.
    pub permit: Option<OwnedSemaphorePermit>,
    /// Completes when the reader loses its access. The stream then ends with an error instead of its buffered events.
    pub revocation: Option<Pin<Box<dyn Future<Output = ()>>>>,
}

/// Origin of the events on an event stream.
pub enum EventSource {
    /// Events from a task of this node.
    Local(mpsc::Receiver<Bytes>),
    /// Event stream of another node.
    Remote(Incoming),
    /// Pieces of a file. The stream has no heartbeats, and lasts until the file is complete.
    File(mpsc::Receiver<Bytes>),
    /// A file of JSON Lines, in pieces of whole lines.
    Lines(mpsc::Receiver<Bytes>),
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Body::Buffered(body) => Pin::new(body).poll_frame(context).map_err(io::Error::other),
            Body::Stream(stream) => stream.poll(context).map_ok(Frame::data),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Body::Buffered(body) if body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Buffered(body) => body.size_hint(),
            Body::Stream(_) => SizeHint::default(),
        }
    }
}

impl EventSource {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        match self {
            EventSource::Local(events) | EventSource::File(events) | EventSource::Lines(events) => {
                events.poll_recv(context)
            }
            EventSource::Remote(events) => {
                let frame = ready!(Pin::new(events).poll_frame(context));
                // If the other node or the connection to it fails, the event stream simply ends.
                Poll::Ready(
                    frame
                        .and_then(Result::ok)
                        .and_then(|frame| frame.into_data().ok()),
                )
            }
        }
    }
}

impl EventStream {
    /// Creates a stream of the events from `source`.
    pub fn new(source: EventSource) -> Self {
        EventStream {
            source,
            heartbeat: Box::pin(sleep(HEARTBEAT)),
            ends_at: Instant::now() + MAX_STREAM_DURATION,
            is_within_event: false,
            is_revoked: false,
            permit: None,
            revocation: None,
        }
    }

    /// Returns the time for which the stream may keep its connection open.
    pub fn max_duration(&self) -> Duration {
        match self.source {
            EventSource::Local(_) | EventSource::Remote(_) => MAX_STREAM_DURATION,
            EventSource::File(_) | EventSource::Lines(_) => MAX_DOWNLOAD_DURATION,
        }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<io::Result<Bytes>>> {
        if self.is_revoked {
            return Poll::Ready(None);
        }
        if let Some(revocation) = &mut self.revocation
            && revocation.as_mut().poll(context).is_ready()
        {
            self.is_revoked = true;
            return Poll::Ready(Some(self.revoked_token_error_event()));
        }
        self.next(context).map(|event| event.map(Ok))
    }

    /// Returns the error event or line that ends a stream whose reader has lost its access. Fails for a binary file and
    /// in the middle of an event, where no error can be inserted; this aborts the response.
    fn revoked_token_error_event(&self) -> io::Result<Bytes> {
        let error = json!(Error::new(ErrorCode::TokenRejected, REVOKED));
        match self.source {
            EventSource::Lines(_) => Ok(format!("{error}\n").into()),
            EventSource::Local(_) | EventSource::Remote(_) if !self.is_within_event => {
                Ok(format!("event: error\ndata: {error}\n\n").into())
            }
            _ => Err(io::Error::other(REVOKED)),
        }
    }

    fn next(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if matches!(self.source, EventSource::File(_) | EventSource::Lines(_)) {
            return self.source.poll(context);
        }
        let now = Instant::now();
        let event = match self.source.poll(context) {
            Poll::Ready(event) => event,
            Poll::Pending => {
                ready!(self.heartbeat.as_mut().poll(context));
                Some(Bytes::from_static(b":\n\n"))
            }
        };
        self.is_within_event = event
            .as_ref()
            .is_some_and(|event| !event.ends_with(b"\n\n"));
        self.heartbeat.as_mut().reset(now + HEARTBEAT);
        Poll::Ready(event.filter(|_| now < self.ends_at))
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    /// Returns the body of a response that is revoked while data waits for its reader.
    async fn revoked(source: fn(mpsc::Receiver<Bytes>) -> EventSource) -> io::Result<Bytes> {
        let (sender, pieces) = mpsc::channel(1);
        sender.try_send("secret\n".into()).unwrap();
        let mut stream = EventStream::new(source(pieces));
        stream.revocation = Some(Box::pin(async {}));
        Ok(Body::Stream(stream.into()).collect().await?.to_bytes())
    }

    #[tokio::test]
    async fn a_revoked_response_never_looks_complete() {
        let line = format!("{{\"code\":\"token_rejected\",\"error\":\"{REVOKED}\"}}\n");
        assert_eq!(revoked(EventSource::Lines).await.unwrap(), line);
        let event = format!("event: error\ndata: {line}\n");
        assert_eq!(revoked(EventSource::Local).await.unwrap(), event);
        assert!(revoked(EventSource::File).await.is_err());
    }
}
