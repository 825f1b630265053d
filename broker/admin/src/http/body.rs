//! Bodies of HTTP responses: complete ones, and streams of events.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::{Instant, Sleep, sleep};

/// Maximum duration of an event stream. API clients have to reconnect afterwards.
const MAX_STREAM_DURATION: Duration = Duration::from_secs(60 * 60);
/// Maximum duration of the download of a file.
const MAX_DOWNLOAD_DURATION: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Time without events after which a comment is sent on an event stream, to keep the connection alive.
const HEARTBEAT: Duration = Duration::from_secs(15);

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
    /// Permit that counts towards the limit on open streams.
    pub permit: Option<OwnedSemaphorePermit>,
    /// Completes when the reader loses its access. The stream then ends without its buffered events.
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
}

impl hyper::body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let event = match self.get_mut() {
            Body::Buffered(body) => return Pin::new(body).poll_frame(context),
            Body::Stream(stream) => ready!(stream.next(context)),
        };
        Poll::Ready(event.map(|event| Ok(Frame::data(event))))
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
            EventSource::Local(events) | EventSource::File(events) => events.poll_recv(context),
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
            permit: None,
            revocation: None,
        }
    }

    /// Returns the time for which the stream may keep its connection open.
    pub fn max_duration(&self) -> Duration {
        match self.source {
            EventSource::Local(_) | EventSource::Remote(_) => MAX_STREAM_DURATION,
            EventSource::File(_) => MAX_DOWNLOAD_DURATION,
        }
    }

    fn next(&mut self, context: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if let Some(revocation) = &mut self.revocation
            && revocation.as_mut().poll(context).is_ready()
        {
            return Poll::Ready(None);
        }
        if matches!(self.source, EventSource::File(_)) {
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
        self.heartbeat.as_mut().reset(now + HEARTBEAT);
        Poll::Ready(event.filter(|_| now < self.ends_at))
    }
}
