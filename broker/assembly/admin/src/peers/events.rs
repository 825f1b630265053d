//! Receives the event streams of other nodes.

use std::time::Duration;

use dunlin_cluster_runtime::{Cluster, Member};
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::task::spawn_local;
use tokio::time::sleep;

use crate::peers::request::{BoxError, NodeRequest};

/// Delay before reopening an event stream from another node that has ended.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum size of an event in bytes.
const EVENT_MAX: usize = 1024 * 1024;
/// Maximum number of events from other nodes that wait to be read.
const MAX_BUFFERED: usize = 256;

/// News from the event stream of another node.
#[derive(Debug)]
pub enum Received<E> {
    Opened,
    Event(E),
    /// The stream has ended, or could not be opened. Not reported for a failover instance, which ends with its work.
    Lost,
}

/// Sends a request for an event stream to all other nodes. The returned receiver gets the events of all of them, each
/// with the name of its node. Dropping it closes the streams.
pub async fn subscribe<E: DeserializeOwned + 'static>(
    request: NodeRequest,
    cluster: &Cluster,
) -> mpsc::Receiver<(String, Received<E>)> {
    let (sender, receiver) = mpsc::channel(MAX_BUFFERED);
    for member in cluster.other_members().await {
        let (request, cluster, sender) = (request.clone(), cluster.clone(), sender.clone());
        spawn_local(async move {
            let reads = async {
                loop {
                    if let Err(error) = read_events(&request, &cluster, &member, &sender).await {
                        tracing::debug!(node = member.name, %error, "event stream of node failed, reconnecting");
                    }
                    if !member.is_failover_instance {
                        let _ = sender.send((member.name.clone(), Received::Lost)).await;
                    }
                    sleep(RECONNECT_INTERVAL).await;
                }
            };
            tokio::select! {
                () = reads => {}
                () = sender.closed() => {}
            }
        });
    }
    receiver
}

async fn read_events<E: DeserializeOwned>(
    request: &NodeRequest,
    cluster: &Cluster,
    member: &Member,
    to: &mpsc::Sender<(String, Received<E>)>,
) -> Result<(), BoxError> {
    let mut body = request.open(cluster, member).await?;
    // Sending fails if the receiver was dropped. This task then ends too.
    let _ = to.send((member.name.clone(), Received::Opened)).await;
    let mut received = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(bytes) = frame?.into_data() else {
            continue;
        };
        received.extend_from_slice(&bytes);
        while let Some(end) = received.windows(2).position(|two| two == b"\n\n") {
            let event: Vec<u8> = received.drain(..end + 2).collect();
            if let Some(event) = parse(event.trim_ascii_end()) {
                let _ = to.send((member.name.clone(), Received::Event(event))).await;
            }
        }
        if received.len() > EVENT_MAX {
            return Err("event exceeds the maximum size".into());
        }
    }
    Ok(())
}

/// Parses a server-sent event. Returns `None` for comments, which only keep the connection alive, and for unknown or
/// malformed events.
fn parse<E: DeserializeOwned>(text: &[u8]) -> Option<E> {
    let text = std::str::from_utf8(text).ok()?;
    let (event, data) = text.strip_prefix("event: ")?.split_once("\ndata: ")?;
    let data: Value = serde_json::from_str(data).ok()?;
    E::deserialize(json!({ "event": event, "data": data })).ok()
}

#[cfg(test)]
mod tests {
    use dunlin_api::overview::BrokerEvent;

    use super::*;

    #[test]
    fn events_are_parsed_and_comments_skipped() {
        let event = parse(b"event: drop\ndata: {\"count\":1}");
        assert!(matches!(event, Some(BrokerEvent::Drop(drop)) if drop.count == 1));
        assert!(parse::<BrokerEvent>(b":").is_none());
    }
}
