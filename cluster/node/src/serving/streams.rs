//! Passes the streams that other nodes open to the tasks that serve them.

use std::fmt::Display;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_connection::PreAuthenticated;
use dunlin_net::ByteStream;
use dunlin_peer::LinkStream;
use tokio::io::{join, split};
use tokio::task::spawn_local;

use crate::node::Node;
use crate::node::streams::StreamWithClientHeader;
use crate::serving::relay::{acknowledge_client_header, read_description};

/// From now on, passes each stream from another node to `serve` if its header names `listener`. All other streams are
/// queued until [`accept_relayed_clients`] runs. Call it once for each listener.
pub fn route_peer_streams_of_listener(
    node: &Node,
    listener: &'static str,
    serve: impl Fn(LinkStream) + 'static,
) {
    let mut streams = node.incoming_streams().take_streams_of_listener(listener);
    start_reading_stream_headers(node);
    spawn_local(async move {
        while let Some(described) = streams.recv().await {
            serve(described.stream);
        }
    });
}

/// Passes each stream that another node has opened to `accept`, with the description of its client.
/// Only the first call of this function has an effect.
pub async fn accept_relayed_clients<E: Display + 'static>(
    node: Arc<Node>,
    accept: Rc<impl Fn(Box<dyn ByteStream>, PreAuthenticated) -> Result<(), E> + 'static>,
) {
    start_reading_stream_headers(&node);
    let Some(mut streams) = node.incoming_streams().take_streams_with_header() else {
        return;
    };
    while let Some(mut described) = streams.recv().await {
        let accept = accept.clone();
        spawn_local(async move {
            if described.needs_confirmation {
                acknowledge_client_header(&mut described.stream).await;
            }
            let (reader, writer) = split(described.stream);
            if let Err(error) = accept(Box::new(join(reader, writer)), described.client) {
                log_failure(&error.to_string());
            }
        });
    }
}

/// Starts a task that reads the header (listener and client) of each stream that another node opens, unless the task
/// already runs.
fn start_reading_stream_headers(node: &Node) {
    let Some((mut opened, sorter)) = node.incoming_streams().take_streams_awaiting_header() else {
        return;
    };
    let describe = Rc::new(async move |mut stream: LinkStream| {
        let (client, needs_confirmation) = match read_description(&mut stream).await {
            Ok(description) => description,
            Err(error) => return log_failure(&error),
        };
        sorter.enqueue(StreamWithClientHeader {
            stream,
            client,
            needs_confirmation,
        });
    });
    spawn_local(async move {
        while let Some(stream) = opened.recv().await {
            let describe = describe.clone();
            spawn_local(async move { describe(stream).await });
        }
    });
}

fn log_failure(error: &str) {
    tracing::warn!(
        error,
        "cannot accept a stream from another node (for a relayed client, queued messages, a replica or an API request), closing the stream"
    );
}
