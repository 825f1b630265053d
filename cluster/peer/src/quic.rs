//! The QUIC implementation of [`Transport`].

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dunlin_meta::NodeId;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::endpoints::connection::{
    BULK_CONNECTION, CONTROL_CONNECTION, STREAMS_CONNECTION, connection_number,
};
use crate::endpoints::members::{Members, Membership};
use crate::endpoints::tls;
use crate::endpoints::{Endpoints, Threads};
use crate::link::local::LocalNode;
use crate::link::peer::{Peer, StopReason};
use crate::registration::CertificateIssuer;
use crate::transport::{
    BoxFuture, Channel, LinkHandler, LinkStream, MessagePath, PathHandlers, PeerStatus, SendError,
    Transport,
};
use crate::{Authority, ClusterClock, Identity, PeerRefusal, accept, exit_notice, link};

/// Maximum time for sending the last packets during shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(300);

/// Links to other nodes over QUIC, on a single UDP port.
pub struct QuicTransport {
    local: Arc<LocalNode>,
    issuer: Arc<dyn CertificateIssuer>,
    // Tasks and threads of the transport, with one task per peer. `None` after shutdown.
    running: Mutex<Option<Running>>,
}

struct Running {
    links: Vec<JoinHandle<()>>,
    _threads: Threads,
}

impl QuicTransport {
    /// Listens on `address` and starts the threads, without any peers. `software` is the version reported to other
    /// nodes, truncated to 64 bytes.
    ///
    /// If there are handlers for [message paths](MessagePath), each worker must call [`Transport::attach_worker`].
    pub fn start(
        address: SocketAddr,
        identity: Identity,
        handler: Arc<dyn LinkHandler>,
        paths: Option<PathHandlers>,
        issuer: Arc<dyn CertificateIssuer>,
        software: String,
    ) -> io::Result<Self> {
        let workers = paths.as_ref().map_or(0, |paths| paths.workers.len());
        let workers = u16::try_from(workers).map_err(io::Error::other)?;
        let members = Arc::new(Members::new(identity)?);
        let tls = tls::server_config(members.clone()).map_err(io::Error::other)?;
        let (endpoints, threads) = Endpoints::start(address, tls, workers)
            .map_err(|error| io::Error::new(error.kind(), format!("UDP {address}: {error}")))?;
        let local = Arc::new(LocalNode::new(members, endpoints, handler, paths, software));
        if let Some(other) = local.endpoints.non_quic_socket.lock().take() {
            let listen = exit_notice::listen(other, local.handler.clone());
            local
                .endpoints
                .get(CONTROL_CONNECTION)
                .runtime
                .spawn(listen);
        }
        for endpoint in local.endpoints.all() {
            let quic = endpoint.quic.clone();
            let accept = accept::accept(local.clone(), issuer.clone(), quic, MessagePath::Large);
            endpoint.runtime.spawn(accept);
        }
        Ok(Self {
            local,
            issuer,
            running: Mutex::new(Some(Running {
                links: Vec::new(),
                _threads: threads,
            })),
        })
    }

    /// Returns the address that the transport listens on, with the actual port if port 0 was requested.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.local
            .endpoints
            .get(CONTROL_CONNECTION)
            .quic
            .local_addr()
    }

    /// Uses another certificate or other trusted CAs for new connections.
    pub fn set_identity(&self, identity: Identity) -> io::Result<()> {
        self.local.members.set_identity(identity)
    }

    /// Sets the CA whose private key this node has. Such a node can issue itself any certificate, so an expiry would
    /// protect nothing. The node therefore presents a certificate that never expires. Call this again after the trusted
    /// CAs have changed.
    pub fn set_authority(&self, authority: Option<&Authority>) -> io::Result<()> {
        self.local.members.set_authority(authority)
    }

    /// Sets the clock that is used to check whether the certificates of other nodes have expired.
    pub fn set_clock(&self, clock: Arc<ClusterClock>) {
        self.local.members.set_clock(clock);
    }
}

impl QuicTransport {
    fn open_on(&self, number: u8, to: NodeId) -> BoxFuture<io::Result<LinkStream>> {
        let connection = self.local.peer(to).and_then(|peer| {
            let progress = peer.link_state.lock();
            let connections = progress.connections.as_ref()?;
            connections.get(usize::from(number)).cloned()
        });
        Box::pin(async move {
            let not_connected = || io::Error::new(io::ErrorKind::NotConnected, "not connected");
            link::streams::open(&connection.ok_or_else(not_connected)?, number).await
        })
    }
}

impl Transport for QuicTransport {
    fn set_peer(&self, node: NodeId, addresses: Vec<String>) {
        if node == self.local.node() {
            return;
        }
        self.local.members.set_membership(node, Membership::Member);
        let Some(running) = &mut *self.running.lock() else {
            return;
        };
        self.local.change_peers(|peers| {
            let peer = peers.entry(node).or_insert_with(|| {
                let (peer, arrivals) = Peer::new(node, addresses.clone());
                let peer = Arc::new(peer);
                let keep = link::maintain_link(self.local.clone(), peer.clone(), arrivals);
                running.links.retain(|link| !link.is_finished());
                running.links.push(
                    self.local
                        .endpoints
                        .get(CONTROL_CONNECTION)
                        .runtime
                        .spawn(keep),
                );
                peer
            });
            let mut progress = peer.link_state.lock();
            if progress.addresses != addresses {
                progress.addresses = addresses;
                peer.addresses_changed.notify_one();
            }
        });
    }

    fn remove_peer(&self, node: NodeId) {
        self.local.members.set_membership(node, Membership::Removed);
        if let Some(peer) = self.local.change_peers(|peers| peers.remove(&node)) {
            peer.stop.send_replace(Some(StopReason::Removed));
        }
    }

    fn peer_exited(&self, node: NodeId) {
        self.local
            .with_peer(node, |peer| peer.exited.notify_waiters());
    }

    fn send(
        &self,
        to: NodeId,
        channel: Channel,
        stream: u8,
        frame: Bytes,
    ) -> Result<(), SendError> {
        let number = usize::from(connection_number(channel, stream));
        let sent = self
            .local
            .with_peer(to, |peer| peer.outboxes[number].send(frame));
        sent.unwrap_or(Err(SendError::NotConnected))
    }

    fn send_on_path(&self, to: NodeId, path: MessagePath, frame: Bytes) -> Result<(), SendError> {
        let sent = self.local.with_peer(to, |peer| {
            let paths = peer.paths.current.load();
            match paths.as_ref().ok_or(SendError::NotConnected)?.outbox(path) {
                Some(outbox) => outbox.send(frame),
                None => self.send(to, Channel::Messages, 0, frame),
            }
        });
        sent.unwrap_or(Err(SendError::NotConnected))
    }

    fn attach_worker(&self, number: u16) -> io::Result<BoxFuture<()>> {
        // The lock makes sure that a shutdown either closes the new endpoints or prevents their creation.
        let running = self.running.lock();
        let attached = running
            .as_ref()
            .map(|_| self.local.endpoints.attach_worker(number));
        let Some(endpoint) = attached.transpose()?.flatten() else {
            return Ok(Box::pin(async {}));
        };
        let (local, issuer) = (self.local.clone(), self.issuer.clone());
        Ok(Box::pin(async move {
            let (listening, path) = (endpoint.listening, MessagePath::Worker(number));
            accept::accept(local, issuer, listening.clone(), path).await;
            drain(endpoint.own_port.into_iter().chain([listening])).await;
        }))
    }

    fn open(&self, to: NodeId) -> BoxFuture<io::Result<LinkStream>> {
        self.open_on(STREAMS_CONNECTION, to)
    }

    fn open_bulk(&self, to: NodeId) -> BoxFuture<io::Result<LinkStream>> {
        self.open_on(BULK_CONNECTION, to)
    }

    fn status(&self) -> Vec<PeerStatus> {
        let mut status = self
            .local
            .peers()
            .iter()
            .map(|peer| peer.status())
            .collect::<Vec<_>>();
        status.sort_by_key(|status| status.node);
        status
    }

    fn connected_peers(&self) -> BTreeSet<NodeId> {
        let peers = self.local.peers().into_iter();
        let connected = peers.filter(|peer| peer.link_state.lock().connections.is_some());
        connected.map(|peer| peer.node).collect()
    }

    fn is_refused_as_removed(&self) -> bool {
        let mut peers = self.local.peers().into_iter();
        peers.any(|peer| peer.link_state.lock().refusal == Some(PeerRefusal::Removed))
    }

    fn shut_down(&self) -> BoxFuture<()> {
        for peer in self.local.peers() {
            peer.stop.send_replace(Some(StopReason::ShuttingDown));
        }
        let (local, running) = (self.local.clone(), self.running.lock().take());
        Box::pin(async move {
            let Some(running) = running else {
                return;
            };
            for link in running.links {
                // The result is ignored, because a panic in the task was already reported when it happened.
                let _ = link.await;
            }
            let endpoints = local.endpoints.all_including_workers();
            endpoints
                .iter()
                .for_each(|endpoint| endpoint.close(0u32.into(), b""));
            drain(endpoints).await;
        })
    }
}

/// Waits briefly until closed endpoints have sent their last packets.
async fn drain(endpoints: impl IntoIterator<Item = quinn::Endpoint>) {
    let _ = timeout(DRAIN_TIMEOUT, async {
        for endpoint in endpoints {
            endpoint.wait_idle().await;
        }
    })
    .await;
}
