//! Lifecycle of a link. One task per peer keeps the peer connected.
//!
//! ```text
//!            ┌─────────────── backoff ────────────────┐
//!            ▼                                        │
//!    establish_link ──▶ connected ──▶ frames ──▶ disconnected ──▶ peer removed, or shutdown
//! ```

mod dial;
mod establish;
mod frame_io;
pub(crate) mod hello;
pub(crate) mod link_connection;
pub(crate) mod local;
mod mtu_search;
mod outbox;
pub(crate) mod path_tasks;
mod paths;
pub(crate) mod peer;
pub(crate) mod streams;

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use quinn::{Connection, RecvStream, SendStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};

use crate::endpoints::close_reason::{CloseReason, LinkError, PeerRefusal};
use crate::endpoints::connection::{
    BULK_CONNECTION, CONNECTION_COUNT, CONTROL_CONNECTION, FRAME_CONNECTION_COUNT,
    STREAMS_CONNECTION, channel_of,
};
use crate::link::establish::{Backoff, MAX_BACKOFF, establish_link};
use crate::link::frame_io::{read_frames, write_frames};
use crate::link::hello::MESSAGE_PATHS_FEATURE_BIT;
use crate::link::link_connection::{LinkConnection, LinkConnections};
use crate::link::local::LocalNode;
use crate::link::outbox::Outbox;
use crate::link::paths::LinkPaths;
use crate::link::peer::{Peer, StopReason};

/// How long a node that shuts down waits for its last frames to be acknowledged.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps `peer` connected until it is removed or this node shuts down.
pub(crate) async fn maintain_link(
    local: Arc<LocalNode>,
    peer: Arc<Peer>,
    mut arrivals: mpsc::Receiver<LinkConnection>,
) {
    let mut stop = peer.stop.subscribe();
    let mut arrived = None;
    let mut pause = Backoff::default();
    while stop.borrow().is_none() {
        let link = tokio::select! {
            link = establish_link(&local, &peer, &mut arrivals, arrived.take(), &mut pause) => link,
            _ = stop.wait_for(Option::is_some) => return,
        };
        let begin = Instant::now();
        arrived = run(&local, &peer, link, &mut arrivals, &mut stop).await;
        // The backoff is reset only after a stable link, so that a link that keeps failing doesn't cause constant
        // reconnects.
        if begin.elapsed() > MAX_BACKOFF {
            pause = Backoff::default();
        }
        pause.increase();
    }
}

/// Runs a link until it ends. Returns the control connection of the next link if the peer has already initiated one.
async fn run(
    local: &Arc<LocalNode>,
    peer: &Arc<Peer>,
    link: LinkConnections,
    arrivals: &mut mpsc::Receiver<LinkConnection>,
    stop: &mut watch::Receiver<Option<StopReason>>,
) -> Option<LinkConnection> {
    debug_assert_eq!(
        link.len(),
        CONNECTION_COUNT,
        "a link consists of all its connections"
    );
    let process = link[0].hello.process;
    let connections = link
        .iter()
        .map(|part| part.connection.clone())
        .collect::<Vec<_>>();
    let control = &link[usize::from(CONTROL_CONNECTION)];
    let address = control.connection.remote_address();
    tracing::info!(node = %peer.node, %address, "connected to node");
    let workers = match control.hello.features & MESSAGE_PATHS_FEATURE_BIT {
        0 => 0,
        _ => local.endpoints.worker_count(),
    };
    let paths = Arc::new(LinkPaths::new(control.hello.link, address, workers));
    let mut exited = std::pin::pin!(peer.exited.notified());
    peer.link_established(control, &connections);
    peer.paths.start(paths.clone());
    local.handler.connected(peer.node);
    path_tasks::open_all(local, peer, &paths);

    let writers = FuturesUnordered::new();
    let mut readers = FuturesUnordered::new();
    for (number, part) in (0..).zip(link) {
        let runtime = &local.endpoints.get(number).runtime;
        if matches!(number, STREAMS_CONNECTION | BULK_CONNECTION) {
            let streams = accept(local.clone(), peer.clone(), number, part.connection.clone());
            readers.push(runtime.spawn(streams));
        }
        if number != STREAMS_CONNECTION {
            let (send, rest) = (part.send, (part.connection, part.receive));
            writers.push(runtime.spawn(write(peer.clone(), number, send)));
            readers.push(runtime.spawn(read(local.clone(), peer.clone(), number, rest)));
        }
    }

    let mut next = None;
    let mut refusal = None;
    let (closing, reason) = loop {
        tokio::select! {
            // The first connection that ends explains why the link ended. The others end as a consequence.
            Some(reason) = readers.next() => {
                let reason = reason.unwrap_or_else(|error| format!("internal error: {error}"));
                break (CloseReason::LinkEnded, reason);
            }
            error = paths.failed() => {
                // Paths run on other threads, so a refusal can reach a path before the link's own connections.
                if let LinkError::Refused(refused) = &error {
                    refusal = Some(*refused);
                }
                break (CloseReason::LinkEnded, error.to_string());
            }
            () = &mut exited => break (CloseReason::LinkEnded, "its process has exited".into()),
            Ok(stop) = stop.wait_for(Option::is_some) => break match *stop {
                Some(StopReason::Removed) => (CloseReason::Removed, "the node was removed from the cluster, or is a failover instance that has ended".into()),
                _ => (CloseReason::ShuttingDown, "this node is shutting down".into()),
            },
            Some(part) = arrivals.recv() => {
                if part.hello.connection != CONTROL_CONNECTION {
                    // This connection belongs to an attempt that the peer has abandoned, so drop the connection.
                } else if local.node() > peer.node || part.hello.process != process {
                    next = Some(part);
                    break (CloseReason::LinkEnded, "peer started a new link".into());
                } else {
                    CloseReason::Duplicate.close(&part.connection);
                }
            }
        }
    };

    // Read before this node closes the connections, which replaces their reasons.
    let refusal = refusal.or_else(|| connections.iter().find_map(PeerRefusal::of));
    peer.outboxes.iter().for_each(Outbox::close);
    paths.stop_sending();
    let mut written = writers.count();
    if closing == CloseReason::ShuttingDown {
        let all_written = async { tokio::join!(&mut written, paths.writing.closed()) };
        let _ = timeout(SHUTDOWN_TIMEOUT, all_written).await;
    }
    connections
        .iter()
        .for_each(|connection| closing.close(connection));
    paths.close(closing).await;
    written.await;
    readers.count().await;
    // A removal is the normal end of a failover instance, so the process logs what it means when it exits.
    if refusal == Some(PeerRefusal::Removed) {
        tracing::debug!(node = %peer.node, "another cluster node has closed its link to this former member");
    } else {
        tracing::info!(
            node = %peer.node,
            %reason,
            "disconnected from another cluster node, see the field `reason`; reconnecting unless that node was removed or \
             this node is stopping"
        );
    }
    peer.paths.end();
    peer.link_ended(&reason, refusal);
    local.handler.disconnected(peer.node, &reason);
    next
}

/// Sends the queued frames of one connection.
async fn write(peer: Arc<Peer>, number: u8, send: SendStream) {
    write_frames(&peer.outboxes[usize::from(number)], send).await;
}

/// Passes received frames of one connection to the handler. Returns why the connection ended.
async fn read(
    local: Arc<LocalNode>,
    peer: Arc<Peer>,
    number: u8,
    (connection, receive): (Connection, RecvStream),
) -> String {
    let (received, channel) = (
        &peer.received_bytes[usize::from(number)],
        channel_of(number),
    );
    let handle = |frame| local.handler.frame_received(peer.node, channel, frame);
    read_frames(&connection, receive, received, |_| None, handle).await
}

/// Passes streams opened by the peer to the handler. Returns why the connection ended.
async fn accept(
    local: Arc<LocalNode>,
    peer: Arc<Peer>,
    number: u8,
    connection: Connection,
) -> String {
    let opened = |stream| local.handler.stream_opened(peer.node, stream);
    streams::accept(connection, number, opened).await
}

const _: () = assert!(FRAME_CONNECTION_COUNT == STREAMS_CONNECTION as usize);
