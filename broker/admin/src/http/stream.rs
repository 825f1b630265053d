//! Server-sent events: HTTP responses that stream events.

use std::future::Future;

use bytes::Bytes;
use hyper::StatusCode;
use hyper::body::Incoming;
use serde_json::Value;
use tokio::sync::mpsc;

use super::body::{Body, EventSource, EventStream};
use super::reply::{self, Reply};

/// Media type of server-sent events.
pub const MEDIA_TYPE: &str = "text/event-stream";
/// Maximum number of events that wait for the client of an event stream.
const MAX_BUFFERED: usize = 64;

/// Sending end of an event stream.
#[derive(Clone)]
pub struct Sender(mpsc::Sender<Bytes>);

impl Sender {
    /// Sends an event to the client of the stream. Waits while the buffer is full.
    pub async fn send(&self, event: &str, data: &Value) {
        // Sending fails if the client has disconnected. The task that sends the events is then dropped.
        let _ = self.0.send(text(event, data)).await;
    }
}

fn text(event: &str, data: &Value) -> Bytes {
    format!("event: {event}\ndata: {data}\n\n").into()
}

/// Builds a response that streams the events sent by `write`. `write` runs in a separate task, which is dropped when
/// the client disconnects.
pub fn from_task<W: Future<Output = ()> + 'static>(write: impl FnOnce(Sender) -> W) -> Reply {
    let (sender, events) = mpsc::channel(MAX_BUFFERED);
    let writes = write(Sender(sender.clone()));
    tokio::task::spawn_local(async move {
        tokio::select! {
            () = writes => {}
            () = sender.closed() => {}
        }
    });
    from(EventSource::Local(events))
}

/// Builds a response that passes on the event stream of another node.
pub fn forward(events: Incoming) -> Reply {
    from(EventSource::Remote(events))
}

fn from(source: EventSource) -> Reply {
    let events = Box::new(EventStream::new(source));
    reply::with_body(StatusCode::OK, MEDIA_TYPE, Body::Stream(events))
}
