//! Assembly of a node from its dependencies: links, disk, clock and random numbers.
//!
//! [`Node::start`](crate::Node::start) uses real dependencies and starts threads. The simulator
//! uses simulated ones and runs many nodes on one thread.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU16};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dunlin_meta::{ClusterIdentity, NodeInfo, Proposal};
use dunlin_peer::Transport;
use dunlin_router::{Presence, Router};
use dunlin_time::Clock;
use parking_lot::Mutex;
use tokio::sync::mpsc::unbounded_channel;

use crate::clients::claims::Claims;
use crate::clients::moves::SessionMoves;
use crate::clients::placement::SessionPlacer;
use crate::clients::session_directory::SessionDirectory;
use crate::clients::stored_sessions::{StoredSessions, drop_queues};
use crate::clients::wills::Wills;
use crate::control::effects::Effects;
use crate::control::event_loop::Metadata;
use crate::control::local_member::LocalMember;
use crate::joining::authority::NodeCredentials;
use crate::messages::forwarder::Forwarder;
use crate::messages::incoming::Incoming;
use crate::messages::interests::InterestTable;
use crate::messages::link::REFORWARDING_THREAD_NUMBER;
use crate::messages::peers::Peers;
use crate::messages::routing_table::RoutingTable;
use crate::metadata::consensus::{Consensus, RestoredRaftLog};
use crate::metadata::error::REJOIN_ADVICE;
use crate::metadata::handle::MetadataHandle;
use crate::metadata::proposals::Proposals;
use crate::metadata::saved_log::SavedLog;
use crate::names;
use crate::node::Node;
use crate::node::inbox::{MessageHandler, TransportInbox};

/// Dependencies from which a cluster node is built.
pub struct NodeBuilder {
    /// Name, addresses and supported versions of the node.
    pub info: NodeInfo,
    /// Random number that identifies the node's current process.
    pub process: u64,
    /// Identity of the cluster that the node creates if its log is empty and it knows no members.
    pub new_cluster: ClusterIdentity,
    /// Members of the cluster at the time when the node joined. Used until the node has received
    /// the metadata log.
    pub known_members: Vec<NodeInfo>,
    pub credentials: Arc<NodeCredentials>,
    /// Upper limit for the threads that publish messages.
    pub threads: u16,
    /// Time for which the node serves clients without contact to a majority.
    pub lease: Duration,
    /// Whether the node stays down until [`Node::announce_node_as_up`], so that it can check its session store first.
    pub checks_store: bool,
    /// Router with restored sessions and no connections.
    pub router: Arc<Router>,
    pub clock: Clock,
    pub transport: Arc<dyn Transport>,
}

/// Node, with the tasks that the caller must run for the node to work.
pub struct NodeParts {
    pub node: Arc<Node>,
    pub metadata: Metadata,
    /// Sends confirmations for messages from other nodes.
    pub confirmations: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl NodeBuilder {
    /// Builds the node and connects the router to the cluster.
    ///
    /// # Errors
    /// Returns an error if the disk fails.
    pub fn build(self, inbox: TransportInbox, log: SavedLog) -> io::Result<NodeParts> {
        let SavedLog {
            log,
            mut restored,
            roster,
            recovery_reason,
        } = log;
        let members = roster
            .get()
            .map_or(&self.known_members, |roster| &roster.members);
        // A node without a log and without other members creates a new cluster.
        let is_bootstrap = restored.is_empty() && (members.is_empty() || roster.is_alone());
        if is_bootstrap && recovery_reason.is_some() && members.is_empty() {
            return Err(io::Error::other(format!(
                "the metadata log in cluster/log is damaged, and no other file names the members: {REJOIN_ADVICE}"
            )));
        }
        members.iter().for_each(names::register);
        names::register(&self.info);
        let (me, router, transport) = (self.info.id, self.router, self.transport);
        let (to_evict, evictions) = unbounded_channel();
        let is_presence_enabled = Presence(&router).enabled_flag();
        let claims = Arc::new(Claims::new(
            me,
            transport.clone(),
            to_evict,
            is_presence_enabled,
        ));
        let (to_publish, will_events) = unbounded_channel();
        let attaching = claims.attaching.clone();
        let wills = Arc::new(Wills::new(me, transport.clone(), attaching, to_publish));
        let directory = Arc::new(SessionDirectory::default());
        let interests = Arc::new(InterestTable::new());
        let routing = Arc::new(RoutingTable::new(
            self.info.id,
            self.clock,
            claims.queued.clone(),
        ));
        routing.links.set_lacks_store(self.checks_store);
        let (incoming, confirmations) = Incoming::new(
            me,
            router.clone(),
            routing.clone(),
            transport.clone(),
            Forwarder::new(routing.clone(), REFORWARDING_THREAD_NUMBER),
        );
        // The `OnceLock` is still empty, so setting it cannot fail.
        let _ = inbox.receiver.messages.set(MessageHandler {
            incoming,
            routing: routing.clone(),
            claims: claims.clone(),
            wills: wills.clone(),
        });

        if is_bootstrap {
            drop_queues(&router, &claims);
            restored = RestoredRaftLog::bootstrap(me);
        }
        let peers = Peers::new(
            me,
            router.clone(),
            routing.clone(),
            transport.clone(),
            // Each sending thread has its own sequence of batches to each node. One more sequence carries the messages
            // that this node passes on for other nodes, because the receiver confirms those differently.
            usize::from(self.threads) + 1,
            self.process,
        );
        let sessions = StoredSessions::new(router.clone(), claims.clone(), directory.clone());
        let moves = Arc::new(SessionMoves::new(self.process));
        let effects = Effects {
            me,
            peers,
            sessions,
            directory: directory.clone(),
            claims: claims.clone(),
            wills: wills.clone(),
            interests: interests.clone(),
            moves: moves.clone(),
            routing: routing.clone(),
            is_ready: false,
            must_propose_ready: false,
        };
        let mut proposals = Proposals::new(self.info.clone(), self.process);
        proposals.checks_store = self.checks_store;
        let mut member = LocalMember::new(proposals, effects, router.clone(), transport.clone());
        for stop in &restored.planned_stops {
            directory.note_planned_stop(*stop);
        }
        member.replace_state(std::mem::take(&mut restored.state));
        if member.state_machine.state().cluster().is_none() && roster.get().is_none() {
            for other in members {
                transport.set_peer(other.id, other.addresses.clone());
            }
        }
        let node_state = member.service().subscribe();
        let mut consensus = Consensus::new(me, self.process, restored, log)?;
        consensus.set_members(members.iter().map(|node| node.id).collect());
        if is_bootstrap {
            consensus.bootstrap()?;
            consensus.run(&mut member)?;
            let bootstrap = Proposal::Bootstrap {
                cluster: self.new_cluster,
                first_node: self.info,
            };
            consensus.propose(bootstrap.encode());
        } else if let Some(recovery_reason) = recovery_reason {
            consensus.begin_recovery(recovery_reason);
        }
        let metadata = MetadataHandle::new(inbox.receiver.events.clone());
        let placer = SessionPlacer {
            me,
            router: Arc::downgrade(&router),
            directory: directory.clone(),
            claims: claims.clone(),
            moves: moves.clone(),
            metadata: metadata.clone(),
        };
        let node = Arc::new(Node {
            id: me,
            router: Arc::downgrade(&router),
            ticks: router.ticks().clone(),
            transport: transport.clone(),
            metadata,
            node_state,
            lease_confirmed_at: member.lease_confirmed_at.clone(),
            access: member.access.subscribe(),
            has_staged_edit: member.has_staged_edit.clone(),
            credentials: self.credentials.clone(),
            routing,
            interests,
            directory,
            claims,
            wills,
            placer: Arc::new(placer),
            moves,
            evictions: Mutex::new(Some(evictions)),
            will_events: Mutex::new(Some(will_events)),
            opened_streams: Some(inbox.streams).into(),
            dispatcher: dunlin_service::Dispatcher::default(),
            replica_streams: Default::default(),
            min_copies: 1.into(),
            threads: self.threads,
            forwarders: AtomicU16::new(0),
            process_secret: OnceLock::new(),
            thread: Mutex::default(),
            has_ended: AtomicBool::new(false),
            is_draining: AtomicBool::new(false),
            disk: Mutex::default(),
            closed_lease: Default::default(),
            status_view: Mutex::default(),
            quiet_view: member.quiet_view.clone(),
        });
        // Nothing may use the router between these two calls. Any lookup can load a stored session, and both would miss
        // its subscriptions.
        node.interests.restore(&router);
        router.join_cluster(node.clone());
        // Until this node has a lease, it must not publish stored wills or let sessions expire. It doesn't know the
        // subscribers on other nodes yet, nor whether another node has taken over its sessions.
        member.stop_serving();
        let metadata = Metadata::new(
            consensus,
            roster,
            member,
            transport,
            self.credentials,
            inbox.events,
            self.lease,
        );
        Ok(NodeParts {
            node,
            metadata,
            confirmations: Box::pin(confirmations),
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::path::PathBuf;
    use std::time::SystemTime;

    use dunlin_log::MemoryDisk;
    use dunlin_meta::{Epoch, Incarnation, StoreId, Versions};
    use dunlin_peer::{Authority, Channel, ClusterId, Identity};
    use dunlin_replication::{ReplicationRequest, write_frame};
    use dunlin_router::ports::NoStore;

    use super::*;
    use crate::frames::messages::{BatchHeader, encode_confirmed};
    use crate::testing::{MockTransport, id as node};

    /// Returns a builder with test dependencies for a node that creates a new cluster.
    pub fn node_builder(
        router: &Arc<Router>,
        clock: Clock,
        transport: &Arc<MockTransport>,
    ) -> NodeBuilder {
        let authority = Authority::generate(ClusterId(1), SystemTime::now()).expect("an authority");
        let identity =
            Identity::generate(&authority, node(1), SystemTime::now()).expect("a valid identity");
        let authority = NodeCredentials::new(PathBuf::new(), identity, Some(authority));
        NodeBuilder {
            checks_store: false,
            info: NodeInfo {
                id: node(1),
                name: "one".into(),
                addresses: Vec::new(),
                zone: String::new(),
                versions: Versions::SUPPORTED,
            },
            process: 1,
            new_cluster: ClusterIdentity {
                id: 1,
                client_id_key: [1; 16],
            },
            known_members: Vec::new(),
            lease: Duration::from_secs(5),
            credentials: Arc::new(authority),
            threads: 1,
            router: router.clone(),
            clock,
            transport: transport.clone(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_opens_no_replica_before_it_knows_its_own_store() {
        let store = StoreId::new(2).expect("not 0");
        for (own, known_after, expected) in [(2, 1, Some(true)), (3, 1, Some(false)), (2, 60, None)]
        {
            let clock = Clock::start();
            let router = Router::new(Default::default(), clock, Arc::new(NoStore), Arc::default());
            let builder = node_builder(&router, clock, &Arc::default());
            let log = SavedLog::open(Arc::new(MemoryDisk::default()), 1).expect("an empty disk");
            let parts = builder
                .build(TransportInbox::new(), log)
                .expect("a complete node");
            // The test runs no metadata thread, so requests for a view would wait forever unless its state is dropped.
            drop(parts.metadata);
            let follower = parts.node;
            assert_eq!(follower.store_id(), None);

            let (mut sender, stream) = tokio::io::duplex(1024);
            let begin = ReplicationRequest::BeginIncarnation {
                store,
                incarnation: Incarnation(1),
                syncs: true,
            };
            write_frame(&mut sender, &begin)
                .await
                .expect("an open stream");
            drop(sender);
            let opened_as_own = std::cell::Cell::new(None);
            let open = async |_: StoreId, is_own: bool| {
                opened_as_own.set(Some(is_own));
                io::Result::Ok(MemoryDisk::default())
            };
            let recover = async {
                tokio::time::sleep(Duration::from_secs(known_after)).await;
                let own = StoreId::new(own).expect("not 0");
                follower.directory().set_own_store(own);
            };
            let (received, ()) =
                tokio::join!(follower.receive_replica(stream, 0, None, open), recover);
            assert_eq!(opened_as_own.get(), expected);
            assert_eq!(received.is_ok(), expected.is_some());
        }
    }

    /// If the node confirmed a batch, the sender would acknowledge messages that no session has received.
    #[tokio::test(start_paused = true)]
    async fn a_node_confirms_no_batch_while_it_checks_its_store() {
        for checks_store in [false, true] {
            let clock = Clock::start();
            let transport = Arc::new(MockTransport::default());
            let router = Router::new(Default::default(), clock, Arc::new(NoStore), Arc::default());
            let builder = NodeBuilder {
                checks_store,
                ..node_builder(&router, clock, &transport)
            };
            let inbox = TransportInbox::new();
            let receiver = inbox.receiver();
            let log = SavedLog::open(Arc::new(MemoryDisk::default()), 1).expect("an empty disk");
            let parts = builder.build(inbox, log).expect("a complete node");

            let header = BatchHeader {
                epoch: Epoch(14),
                receiver_epoch: Epoch(12),
                thread: 2,
                batch_id: 1,
                first_message: None,
            };
            let mut batch = Vec::new();
            header.put(&mut batch);
            receiver.frame_received(node(2), Channel::Messages, batch.into());
            let _ = tokio::time::timeout(Duration::from_secs(1), parts.confirmations).await;
            let confirmation = (node(2), encode_confirmed(Epoch(14), 2, 1).into());
            assert_eq!(transport.take().contains(&confirmation), !checks_store);
        }
    }
}
