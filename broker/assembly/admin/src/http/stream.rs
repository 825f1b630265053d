//! HTTP responses that stream server-sent events or a file.

use std::marker::PhantomData;

use bytes::Bytes;
use hyper::StatusCode;
use hyper::body::Incoming;
use serde::Serialize;
use serde_json::json;
use tokio::sync::mpsc;

use super::body::{Body, EventSource, EventStream};
use super::reply::{self, Reply};

/// Media type of server-sent events.
pub const MEDIA_TYPE: &str = "text/event-stream";
/// Media type of a [`Download`].
pub const DOWNLOAD_MEDIA_TYPE: &str = "application/octet-stream";
/// Media type of JSON Lines.
pub const LINES_MEDIA_TYPE: &str = "application/jsonl";
/// Maximum number of pieces of a file that wait for the client.
const MAX_BUFFERED_PIECES: usize = 4;
/// Maximum number of events that wait for the client of an event stream.
const MAX_BUFFERED: usize = 64;

/// Response that streams events. `E` is an enum whose JSON has the fields `event` and `data`.
pub struct Stream<E>(pub Reply, PhantomData<E>);

/// Response that streams a file.
pub struct Download(pub Reply);

/// Response with the JSON of a `T`, which may be too large to keep in memory.
pub struct Json<T>(pub Reply, PhantomData<T>);

impl<T: Serialize> Json<T> {
    /// Builds a response with all of `value`. Unlike [`reply::json`], it doesn't sort the keys, which is slow.
    pub fn complete(value: &T) -> Self {
        let text = serde_json::to_vec(value).expect("responses have only text keys");
        let reply = reply::new(StatusCode::OK, "application/json", text);
        Json(reply, PhantomData)
    }

    /// Builds a response with the text that `write` sends. `write` runs in a separate task.
    pub fn streamed<W: Future<Output = ()> + 'static>(
        write: impl FnOnce(mpsc::Sender<Bytes>) -> W,
    ) -> Self {
        let reply = streamed_file_response("application/json", EventSource::File, write);
        Json(reply, PhantomData)
    }
}

/// Sending end of an event stream.
pub struct Sender<E>(mpsc::Sender<Bytes>, PhantomData<E>);

impl<E: Serialize> Sender<E> {
    /// Sends an event to the client of the stream. Waits while the buffer is full.
    pub async fn send(&self, event: &E) {
        let event = json!(event);
        let (name, data) = (event["event"].as_str().unwrap_or_default(), &event["data"]);
        let text = format!("event: {name}\ndata: {data}\n\n");
        // Sending fails if the client has disconnected. The task that sends the events is then dropped.
        let _ = self.0.send(text.into()).await;
    }
}

/// Builds a response that streams the events sent by `write`. `write` runs in a separate task, which is dropped when
/// the client disconnects.
pub fn from_task<E: 'static>(write: impl AsyncFnOnce(Sender<E>) + 'static) -> Stream<E> {
    let (sender, events) = mpsc::channel(MAX_BUFFERED);
    let writes = write(Sender(sender.clone(), PhantomData));
    tokio::task::spawn_local(async move {
        tokio::select! {
            () = writes => {}
            () = sender.closed() => {}
        }
    });
    Stream(from(EventSource::Local(events)), PhantomData)
}

/// Builds a response with the bytes that `write` sends. `write` runs in a separate task.
pub fn download<W: Future<Output = ()> + 'static>(
    write: impl FnOnce(mpsc::Sender<Bytes>) -> W,
) -> Download {
    Download(streamed_file_response(
        DOWNLOAD_MEDIA_TYPE,
        EventSource::File,
        write,
    ))
}

/// Builds a response with the JSON Lines that `write` sends. `write` runs in a separate task.
pub fn lines<W: Future<Output = ()> + 'static>(
    write: impl FnOnce(mpsc::Sender<Bytes>) -> W,
) -> Reply {
    streamed_file_response(LINES_MEDIA_TYPE, EventSource::Lines, write)
}

/// Builds a response that passes on the event stream of another node.
pub fn forward(events: Incoming) -> Reply {
    from(EventSource::Remote(events))
}

fn from(source: EventSource) -> Reply {
    let events = Box::new(EventStream::new(source));
    reply::with_body(StatusCode::OK, MEDIA_TYPE, Body::Stream(events))
}

fn streamed_file_response<W: Future<Output = ()> + 'static>(
    media_type: &'static str,
    source: fn(mpsc::Receiver<Bytes>) -> EventSource,
    write: impl FnOnce(mpsc::Sender<Bytes>) -> W,
) -> Reply {
    let (sender, pieces) = mpsc::channel(MAX_BUFFERED_PIECES);
    tokio::task::spawn_local(write(sender));
    let body = Body::Stream(Box::new(EventStream::new(source(pieces))));
    reply::with_body(StatusCode::OK, media_type, body)
}
