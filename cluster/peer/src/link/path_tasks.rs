//! Tasks that open, accept and run the connections of message paths, each on the thread of its path.
//!
//! The node that sends messages on a path opens its connection, and ends the link if the connection fails.
//!
//! A worker connects from its own UDP port. Without a response, it also tries from the listening port, so that
//! firewalls need no new rules.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::sync::watch;
use tokio::task::JoinError;
use tokio::time::{sleep, timeout};

use crate::endpoints::addresses::ConnectError;
use crate::endpoints::close_reason::{CloseReason, LinkError, PeerRefusal};
use crate::endpoints::connection::{
    HANDSHAKE_TIMEOUT, LARGE_MESSAGE_CONNECTION, WORKER_CONNECTION_NUMBER,
};
use crate::endpoints::{self, PathEndpoint};
use crate::link::dial::tls_for;
use crate::link::frame_io::{read_frames, write_frames};
use crate::link::link_connection::LinkConnection;
use crate::link::local::LocalNode;
use crate::link::outbox::Outbox;
use crate::link::paths::{LinkPaths, PathConnection, Phase};
use crate::link::peer::Peer;
use crate::transport::{MessagePath, PathHandler, ReturnPath};

/// How long a worker tries to connect from its own port before it also tries from the node's listening port.
const OWN_PORT_TIMEOUT: Duration = Duration::from_millis(500);
/// Time limit for the first attempt to open a worker's or the large-message connection to a peer. If it fails, the next
/// attempt starts when there is a message to send. A longer attempt would be slow to reach a peer that is still
/// starting, because QUIC doubles the pause between retransmissions of the handshake.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);

/// Starts the tasks of all paths on which this node sends to `peer`.
pub(crate) fn open_all(local: &Arc<LocalNode>, peer: &Arc<Peer>, paths: &Arc<LinkPaths>) {
    for (path, outbox) in paths.outgoing() {
        let outgoing = OutgoingPath {
            local: local.clone(),
            path,
            outbox: outbox.clone(),
            task: PathTask::new(peer.clone(), paths.clone()),
        };
        tokio::spawn(outgoing.supervise());
    }
}

/// Runs a connection that the peer has opened for one of its paths, until the connection ends.
pub(crate) async fn accept(
    local: &LocalNode,
    peer: Arc<Peer>,
    mut part: LinkConnection,
    handler: Arc<dyn PathHandler>,
) -> Result<(), LinkError> {
    let (link, connection) = (part.hello.link, part.connection.clone());
    let paths = timeout(HANDSHAKE_TIMEOUT, peer.paths.wait_for_link(link)).await;
    let added = paths.ok().and_then(|paths| {
        let task = PathTask::new(peer, paths.clone());
        Some((paths.add(&connection, None)?, task, paths))
    });
    let Some((added, task, paths)) = added else {
        CloseReason::LinkEnded.close(&connection);
        return Err("peer opened a connection for a link that has ended".into());
    };
    let hello = local.hello(link, part.hello.connection);
    part.reply(&hello).await?;
    let ended = tokio::spawn(task.exchange(added, part, handler)).await;
    // Only fail the whole link if the connection is still open, which means that handling its frames has failed. A
    // closed connection can be harmless: the peer may have opened it from two ports at once, or given up after a
    // timeout. If the peer needed the connection, the peer ends the link.
    if connection.close_reason().is_none() {
        paths.fail(ended.unwrap_or_else(explain_panic));
    }
    Ok(())
}

fn explain_panic(error: JoinError) -> LinkError {
    format!("internal error: {error}").into()
}

/// State of a task that runs one connection for MQTT messages (a message path). When the link to the peer ends, it
/// waits until these tasks have sent and handled their last frames.
struct PathTask {
    peer: Arc<Peer>,
    paths: Arc<LinkPaths>,
    phase: watch::Receiver<Phase>,
    writing: watch::Receiver<()>,
}

impl PathTask {
    fn new(peer: Arc<Peer>, paths: Arc<LinkPaths>) -> Self {
        Self {
            peer,
            phase: paths.phase.subscribe(),
            writing: paths.writing.subscribe(),
            paths,
        }
    }

    /// Sends and receives frames. Returns why the connection ended.
    async fn exchange(
        self,
        path: Arc<PathConnection>,
        part: LinkConnection,
        handler: Arc<dyn PathHandler>,
    ) -> LinkError {
        let (from, phase, writing) = (self.peer.node, self.phase, self.writing);
        let reply: Arc<dyn ReturnPath> = path.clone();
        let admit = |frame_bytes| handler.admit_large_frame(frame_bytes);
        let handle = |frame| {
            if *phase.borrow() != Phase::Ended {
                handler.frame_received(from, frame, &reply);
            }
        };
        let read = read_frames(
            &path.connection,
            part.receive,
            &path.received_bytes,
            admit,
            handle,
        );
        let write = async {
            write_frames(&path.outbox, part.send).await;
            drop(writing);
        };
        let reason = match select(pin!(read), pin!(write)).await {
            Either::Left((reason, _)) => reason,
            Either::Right(((), read)) => read.await,
        };
        PeerRefusal::of(&path.connection).map_or(LinkError::Other(reason), LinkError::Refused)
    }
}

/// Path on which this node sends messages.
struct OutgoingPath {
    local: Arc<LocalNode>,
    path: MessagePath,
    outbox: Arc<Outbox>,
    task: PathTask,
}

impl OutgoingPath {
    /// Waits until the thread that sends on this message connection has created its QUIC endpoints, and runs the
    /// connection there. Ends the whole link to the peer if the connection fails.
    async fn supervise(self) {
        let endpoint = tokio::select! {
            endpoint = self.local.endpoints.wait_for_path(self.path) => endpoint,
            () = self.wait_until_unneeded() => return,
        };
        let (paths, runtime) = (self.task.paths.clone(), endpoint.runtime.clone());
        let ended = runtime.spawn(self.run(endpoint)).await;
        if let Some(reason) = ended.unwrap_or_else(|error| Some(explain_panic(error))) {
            paths.fail(reason);
        }
    }

    /// Waits until the path needs no connection any more, because the link is ending.
    async fn wait_until_unneeded(&self) {
        let is_abandoned = |phase: &Phase| match phase {
            Phase::Open => false,
            Phase::Flushing => self.outbox.is_empty(),
            Phase::Closed | Phase::Ended => true,
        };
        let _ = self.task.phase.clone().wait_for(is_abandoned).await;
    }

    /// Returns why the path failed, or `None` if the link ended before the path was connected.
    async fn run(self, endpoint: PathEndpoint) -> Option<LinkError> {
        let connect = async {
            if let Ok(Ok(part)) = timeout(FIRST_ATTEMPT_TIMEOUT, self.connect(&endpoint)).await {
                return Ok(part);
            }
            // The first attempt has failed, perhaps because the peer has no running workers, as during failback. That
            // does no harm while there is nothing to send, so wait until a message is queued, and only then try again.
            poll_fn(|context| self.outbox.poll_filled(context)).await;
            self.connect(&endpoint).await
        };
        let connected = tokio::select! {
            connected = connect => connected,
            () = self.wait_until_unneeded() => return None,
        };
        let part = match connected {
            Ok(part) => part,
            Err(refused @ LinkError::Refused(_)) => return Some(refused),
            Err(error) => {
                return Some(format!("cannot open a connection for messages: {error}").into());
            }
        };
        let Some(added) = self.task.paths.add(&part.connection, Some(self.outbox)) else {
            return Some("the link has too many connections".into());
        };
        let handler = self.local.path_handler(self.path)?;
        Some(self.task.exchange(added, part, handler).await)
    }

    async fn connect(&self, endpoint: &PathEndpoint) -> Result<LinkConnection, LinkError> {
        let (local, paths) = (&self.local, &self.task.paths);
        let (number, peer_worker) = match self.path {
            MessagePath::Large => (LARGE_MESSAGE_CONNECTION, 0),
            // Choose the peer's worker. Adding this node's ID keeps nodes with few workers from all choosing the peer's
            // first workers. The choice must not change after a reconnect: frames are then sent again, and only the
            // worker that has received them before can discard the duplicates.
            MessagePath::Worker(worker) => {
                let offset = u16::from(local.node().0.get() as u8);
                (WORKER_CONNECTION_NUMBER, worker.wrapping_add(offset))
            }
        };
        let connect = async |from: &quinn::Endpoint| {
            let tls = tls_for(local, &self.task.peer)?;
            endpoints::connect(from, number, peer_worker, paths.address, tls).await
        };
        // Firewalls may only allow packets between the listening ports of the nodes.
        let from_listening_port = async {
            if endpoint.own_port.is_some() {
                sleep(OWN_PORT_TIMEOUT).await;
            }
            connect(&endpoint.listening).await
        };
        let from_own_port = async { connect(endpoint.own_port.as_ref()?).await.ok() };
        let connection: Result<_, ConnectError> = tokio::select! {
            Some(connection) = from_own_port => Ok(connection),
            connected = from_listening_port => connected,
        };
        let connection = connection.map_err(|error| error.to_string())?;
        LinkConnection::initiate(connection, &local.hello(paths.link, number)).await
    }
}
