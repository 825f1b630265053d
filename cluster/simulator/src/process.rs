//! A simulated process of a node, which runs the real broker and cluster code.

mod shutdown;
mod status;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant, SystemTime};

use dunlin_auth::AccessPolicy;
use dunlin_connection::{
    AdmissionLimits, Admissions, ConnectionLimits, ListenerAdmissions, ListenerContext,
    NewConnection, PreAuthenticated, SessionLocator, Worker, WorkerSettings, serve,
};
use dunlin_log::{Disk, FaultyDisk, Options, SyncPoint};
use dunlin_meta::{ClusterIdentity, ClusterState, NodeId, NodeInfo};
use dunlin_metrics::Registry;
use dunlin_net::{AcceptedConnection, ByteStream};
use dunlin_node::{
    ClusterSessionLocator, HoldingSessionLocator, Metadata, NODE_LISTENER, Node, NodeBuilder,
    NodeCredentials, NodeParts, PEER_RECEIVE_MAXIMUM, REPLICATION_LISTENER, Replication,
    ReplicationSettings, SavedLog, StoreId, TransportInbox, exchange_queues, replicate,
    run_evictions,
};
use dunlin_peer::{Identity, MIN_SECRET_BYTES, derive_authority};
use dunlin_router::{Dispatch, Router, Settings};
use dunlin_session::ServerOptions;
use dunlin_store::DiskStore;
use dunlin_time::{Clock, ManualClock, Now, WallTime};
use dunlin_topic::TopicName;
use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::runtime::{Builder, EnterGuard, Runtime};
use tokio::sync::Notify;
use tokio::task::{LocalSet, spawn_local};

use crate::bug::Bug;
use crate::network::Network;
use crate::replicas::{DISK_RESERVE_BYTES, PolledReplicator, StoredReplicas, plant_bug};
use crate::time::SimTime;
use crate::wake::WakeFlag;
use status::Status;

/// Number of bytes that a connection to the simulated broker buffers in each direction.
const PIPE_BYTES: usize = 64 * 1024;

/// The simulated disks of a node, which outlive its processes.
#[derive(Clone)]
pub struct Disks {
    /// Disk with the Raft log of the cluster metadata.
    pub metadata: FaultyDisk,
    /// Disk with the node's MQTT sessions.
    pub store: FaultyDisk,
    /// Disks with replicas of other nodes' MQTT sessions.
    pub replicas: Arc<Mutex<BTreeMap<StoreId, FaultyDisk>>>,
}

impl Disks {
    /// Prepares the disks for the next process of the node. With `power_lost`, unsynced data is lost.
    pub fn restart(&mut self, power_lost: bool, mut seed: impl FnMut() -> u64) {
        let mut replicas = self.replicas.lock();
        let disks = [&mut self.metadata, &mut self.store].into_iter();
        for disk in disks.chain(replicas.values_mut()) {
            let seed = seed();
            if power_lost {
                *disk = FaultyDisk::with_content(&disk.after_power_loss(), seed)
            } else {
                disk.restart()
            }
        }
    }

    /// Injects `bug` into the disks, if it is one that affects disks.
    pub fn plant_bug(&self, bug: Option<Bug>) {
        match bug {
            Some(Bug::VotesNotSynced) => self.metadata.ignore_sync(SyncPoint::Batch),
            Some(Bug::MessagesNotSynced) => self.store.ignore_sync(SyncPoint::Batch),
            Some(Bug::DirectoryNotSynced) => self.store.ignore_sync(SyncPoint::Created),
            _ => {}
        }
        let replicas = self.replicas.lock();
        replicas
            .values()
            .for_each(|replica| plant_bug(replica, bug));
    }
}

/// Configuration of a simulated node process.
pub struct ProcessOptions {
    pub info: NodeInfo,
    pub machine: usize,
    pub process: u64,
    /// Members of the cluster that the node knows at startup. Empty for the node that bootstraps the cluster.
    pub members: Vec<NodeInfo>,
    pub disks: Disks,
    pub now: SimTime,
    /// Speed of the process's clocks: 1,000 is exact, 990 is 1 % too slow.
    pub clock_rate: u32,
    /// Whether the node's MQTT sessions are replicated to another node.
    pub has_replica: bool,
    pub bug: Option<Bug>,
}

pub struct Process {
    // The tasks are the first field, and therefore dropped first, because they use other fields.
    tasks: LocalSet,
    runtime: Runtime,
    /// Set when a task of the process may be ready to run.
    woken: Arc<WakeFlag>,
    pub node: Arc<Node>,
    metadata: Metadata,
    pub router: Arc<Router>,
    store: Arc<DiskStore>,
    store_disk: FaultyDisk,
    server: Rc<Server>,
    /// Publishes messages that don't come from a client connection, such as delayed wills.
    dispatch: Rc<RefCell<Dispatch>>,
    manual_clock: &'static ManualClock,
    /// Start time of the process as an [`Instant`], which the Raft code needs.
    epoch: Instant,
    /// Simulated time at which the process started, plus the time for which its clocks were stopped.
    started_at: SimTime,
    clock_rate: u32,
    /// Time since the start of the process, according to the process's own clocks.
    passed: Duration,
    has_been_ready: bool,
    status: Rc<Status>,
    /// Set when the process exits without stopping its node.
    has_exited: Rc<Cell<bool>>,
    bug: Option<Bug>,
}

/// Wall-clock time at the start of the simulation.
const START_TIME: WallTime = WallTime(1_000_000_000_000);

/// Values of `cluster.lease`. Each process has one of them, so leases differ between nodes and change with restarts.
const LEASES: [Duration; 4] = [
    Duration::from_secs(3),
    Duration::from_secs(5),
    Duration::from_secs(5),
    Duration::from_secs(10),
];

const CLUSTER: ClusterIdentity = ClusterIdentity {
    id: 1,
    client_id_key: [1; 16],
};

const REPLICATION: ReplicationSettings = ReplicationSettings {
    copies: 2,
    min_copies: 1,
    rebuild_after: Duration::from_secs(60),
    syncs: true,
};

/// Credentials of all nodes. They can be the same, because the simulated network doesn't check them.
static CREDENTIALS: LazyLock<Arc<NodeCredentials>> = LazyLock::new(|| {
    // Nodes exchange data about the certificate authority (CA), so it must be the same each time for runs to be
    // reproducible.
    let (ca, _) = derive_authority(&[0; MIN_SECRET_BYTES]).expect("the secret is long enough");
    let identity = Identity::generate(&ca, NodeId(NonZeroU64::MIN), SystemTime::now());
    let identity = identity.expect("the CA has not expired");
    Arc::new(NodeCredentials::new(PathBuf::new(), identity, Some(ca)))
});

impl Process {
    /// Starts a node process with the data on the node's disks.
    pub fn start(
        process_options: ProcessOptions,
        network: &Arc<Network>,
        epoch: Instant,
    ) -> io::Result<Self> {
        let ProcessOptions { disks, now, .. } = process_options;
        let options = Options {
            low_space_bytes: 0,
            seed: process_options.process,
            ..Options::default()
        };
        let store = DiskStore::open(Arc::new(disks.store.clone()), options, &mut |_| ());
        let store = Arc::new(store.map_err(io::Error::other)?);
        // Leaks a few bytes per process, because clocks need a static lifetime.
        let manual_clock: &'static ManualClock =
            Box::leak(Box::new(ManualClock::at(START_TIME + now)));
        let clock = Clock::manual(manual_clock);
        let metrics = Arc::new(Registry::default());
        let router = Router::new(Settings::default(), clock, store.clone(), metrics.clone());
        store.restore(&router, clock.now(), &metrics.register_thread());

        let replicas = disks.replicas;
        let log = SavedLog::open(Arc::new(disks.metadata), process_options.process)?;
        let inbox = TransportInbox::new();
        let transport = network.start(
            process_options.info.id,
            process_options.machine,
            inbox.receiver(),
        );
        let builder = NodeBuilder {
            info: process_options.info,
            process: process_options.process,
            new_cluster: CLUSTER,
            known_members: process_options.members,
            credentials: CREDENTIALS.clone(),
            threads: 2,
            lease: LEASES[process_options.process as usize % LEASES.len()],
            router: router.clone(),
            clock,
            transport,
        };
        let NodeParts {
            node,
            metadata,
            confirmations,
        } = builder.build(inbox, log)?;
        assert!(
            !router.may_serve(router.now().monotonic),
            "a node serves only with a lease"
        );

        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()?;
        let tasks = LocalSet::new();
        let locator = ClusterSessionLocator(node.clone());
        let locator: Arc<dyn SessionLocator> = match process_options.bug {
            Some(Bug::ConnectNotHeld) => Arc::new(locator),
            _ => Arc::new(HoldingSessionLocator(locator)),
        };
        let worker = Worker::new(WorkerSettings {
            number: 0,
            clock,
            router: router.clone(),
            counters: metrics.register_thread(),
            session_locator: Some(locator),
            traces: Arc::default(),
            spans: None,
        });
        tasks.spawn_local(worker.clone().run());
        tasks.spawn_local(confirmations);
        let server = Rc::new(Server {
            worker,
            clients: listener(
                "simulated",
                ConnectionLimits::default(),
                ServerOptions::default(),
            ),
            nodes: nodes_listener(),
            admissions: Admissions::new(AdmissionLimits::default()).for_listener(None),
            is_stopping: Cell::new(false),
            ready: Notify::new(),
        });
        let dispatch = Rc::new(RefCell::new(
            router.dispatch(None, metrics.register_thread()),
        ));
        let replicas = StoredReplicas {
            replicas,
            node: node.clone(),
            store: disks.store.clone(),
            bug: process_options.bug,
        };
        let peers = serve_other_nodes(&node, &router, &dispatch, &server, replicas);
        tasks.spawn_local(peers);
        if process_options.has_replica {
            let replication = Arc::new(Replication::default());
            let polled = PolledReplicator::new(replication.clone(), process_options.bug);
            store.log().set_replicator(Arc::new(polled));
            let log = store.log().clone();
            tasks.spawn_local(replicate(node.clone(), log, replication, REPLICATION));
        }
        let status = Rc::<Status>::default();
        tasks.spawn_local(status.clone().collect_problems(node.clone()));
        Ok(Process {
            tasks,
            runtime,
            woken: Arc::default(),
            node,
            metadata,
            dispatch,
            router,
            store,
            store_disk: disks.store,
            has_been_ready: false,
            status,
            has_exited: Rc::default(),
            bug: process_options.bug,
            server,
            manual_clock,
            epoch: epoch + now,
            started_at: now,
            clock_rate: process_options.clock_rate,
            passed: Duration::ZERO,
        })
    }

    /// Returns the current time of the process's clocks.
    pub fn now(&self) -> Now {
        self.manual_clock.now()
    }

    /// Makes tokio return the time of this process instead of the real time, until the result is dropped.
    pub fn enter_clock(&self) -> EnterGuard<'_> {
        self.runtime.enter()
    }

    /// Opens a client connection to this process and returns the client's end.
    pub fn accept(&self) -> DuplexStream {
        let (near, far) = tokio::io::duplex(PIPE_BYTES);
        let connection = self.server.connection(Box::new(near), None);
        self.tasks
            .spawn_local(serve(self.server.worker.clone(), connection));
        far
    }

    /// Returns whether a client with this ID is connected to the node, and the node may currently serve clients.
    pub fn serves(&self, client_id: &str) -> bool {
        let session = self.router.session(client_id);
        let is_here = session.is_some_and(|session| session.is_connected());
        is_here && self.may_serve()
    }

    /// Returns whether the node may currently serve clients, according to its own clock.
    pub fn may_serve(&self) -> bool {
        self.router.may_serve(self.now().monotonic)
    }

    /// Returns whether the node has the persistent session of a client.
    pub fn stores(&self, client_id: &str) -> bool {
        let session = self.router.session(client_id);
        session.is_some_and(|session| session.is_stored())
    }

    /// Returns whether the node has a session of a client, persistent or not.
    pub fn has_session(&self, client_id: &str) -> bool {
        self.router.session(client_id).is_some()
    }

    /// Returns the client IDs of the persistent sessions on the node.
    pub fn stored_client_ids(&self) -> BTreeSet<Arc<str>> {
        let sessions = self.router.list_sessions(usize::MAX).into_iter();
        let stored = sessions.filter(|session| session.is_stored());
        stored.map(|session| session.client_id.clone()).collect()
    }

    /// Returns whether the node reports that the disk of the node with this name is full.
    pub fn reports_full_disk(&self, name: &str) -> bool {
        self.status.has_full_disk(name)
    }

    /// Starts a planned shutdown, unless one is in progress. [`Process::run`] returns `false` when it is complete.
    pub fn shut_down(&self) {
        if !self.server.is_stopping.replace(true) {
            let (node, router) = (self.node.clone(), self.router.clone());
            let admissions = self.server.admissions.clone();
            let (has_exited, bug) = (self.has_exited.clone(), self.bug);
            self.tasks.spawn_local(async move {
                shutdown::drain(&node, &router, &admissions).await;
                match bug {
                    Some(Bug::StopNotAnnounced) => has_exited.set(true),
                    _ => node.start_shutdown(),
                }
            });
        }
    }

    pub fn is_stopping(&self) -> bool {
        self.server.is_stopping.get()
    }

    /// Returns whether the process listens for clients: it has been ready once, and is not shutting down.
    pub fn is_listening(&self) -> bool {
        self.has_been_ready && !self.is_stopping()
    }

    /// Leaves `duration` out of the process's monotonic clocks, because its machine was suspended for this long.
    pub fn skip_time(&mut self, duration: Duration) {
        self.started_at += duration;
    }

    /// Moves the system clock forward. The monotonic clocks don't change.
    pub fn step_system_clock(&self, duration: Duration) {
        let before = Clock::manual(self.manual_clock).read().system_ms;
        self.manual_clock
            .set_system_clock(before + duration.as_millis() as u64);
    }

    /// Returns whether the node has started and accepts clients.
    pub fn is_ready(&self) -> bool {
        let ready = pin!(self.node.wait_until_ready());
        let mut context = Context::from_waker(Waker::noop());
        !self.is_stopping() && ready.poll(&mut context) == Poll::Ready(Ok(()))
    }

    /// Returns the cluster state as the node knows it.
    pub fn state(&self) -> &ClusterState {
        self.metadata.state()
    }

    /// Returns whether a task of the process may be ready, so that [`Process::run`] must be called now.
    pub fn is_woken(&self) -> bool {
        self.woken.is_set()
    }

    /// Returns the number in the payload of a topic's retained message, if there is one. The number identifies the
    /// message.
    pub fn retained(&self, topic: &str) -> Option<u64> {
        let topic = TopicName::new(topic).expect("the topic is valid");
        let message = self.router.retained_message(topic)?;
        message.payload().try_into().ok().map(u64::from_be_bytes)
    }

    /// Runs all tasks and timers of the process that are due at `now`. Returns `false` once the process has ended.
    /// Changes to MQTT sessions are only written to disk if `commits` is set.
    ///
    /// # Errors
    /// A disk failed, and the process has to end.
    pub fn run(&mut self, now: SimTime, commits: bool) -> io::Result<bool> {
        self.advance((now - self.started_at) * self.clock_rate / 1_000);
        let is_full = self.store_disk.free_bytes()? < DISK_RESERVE_BYTES;
        let is_ignored = self.bug == Some(Bug::DiskReserveIgnored);
        self.router.set_storage_low(is_full && !is_ignored);
        self.status.report_disk(&self.node, is_full);
        loop {
            self.run_tasks();
            while commits && self.store.commit().map_err(io::Error::other)? {}
            let is_running = {
                let _clock = self.runtime.enter();
                self.metadata.turn(self.epoch + self.passed)? && !self.has_exited.get()
            };
            if !is_running || !self.is_woken() {
                if !self.has_been_ready && self.is_ready() {
                    self.has_been_ready = true;
                    self.server.ready.notify_one();
                }
                return Ok(is_running);
            }
        }
    }

    /// Sets the process's clocks to `passed` after its start, and runs the timers that are due.
    fn advance(&mut self, passed: Duration) {
        let before = std::mem::replace(&mut self.passed, passed);
        // `manual_clock` has a resolution of one millisecond.
        let millis = passed.as_millis() - before.as_millis();
        self.manual_clock
            .advance(Duration::from_millis(millis as u64));
        self.runtime.block_on(tokio::time::advance(passed - before));
        let mut dispatch = self.dispatch.borrow_mut();
        self.router
            .run_due_timers(self.manual_clock.now(), &mut dispatch);
        dispatch.flush();
    }

    /// Runs all tasks until none is ready.
    fn run_tasks(&mut self) {
        let waker = Waker::from(self.woken.clone());
        let (tasks, woken) = (&mut self.tasks, &self.woken);
        self.runtime.block_on(async {
            woken.set();
            while woken.take() {
                let mut context = Context::from_waker(&waker);
                // The result doesn't matter, because some tasks never end.
                let _ = Pin::new(&mut *tasks).poll(&mut context);
                // Lets tokio wake the tasks that have used up their cooperative budget.
                tokio::task::yield_now().await;
            }
        });
    }
}

/// Accepts connections from clients and from other nodes.
struct Server {
    worker: Rc<Worker>,
    clients: Arc<ListenerContext>,
    nodes: Arc<ListenerContext>,
    admissions: Arc<ListenerAdmissions>,
    /// Whether a planned shutdown has closed the listener for clients.
    is_stopping: Cell<bool>,
    /// Notified when the node is ready for the first time.
    ready: Notify,
}

impl Server {
    /// Creates a client connection. `pre_authenticated` is set if another node relays the connection.
    fn connection(
        &self,
        stream: Box<dyn ByteStream>,
        pre_authenticated: Option<Box<PreAuthenticated>>,
    ) -> NewConnection {
        NewConnection {
            listener: self.clients.clone(),
            accepted: AcceptedConnection::from_stream(stream),
            admission: self.admissions.admit_unchecked(),
            pre_authenticated,
        }
    }

    fn connection_of_node(&self, stream: Box<dyn ByteStream>) -> NewConnection {
        NewConnection {
            listener: self.nodes.clone(),
            ..self.connection(stream, None)
        }
    }
}

/// Starts the tasks that serve requests of other nodes, and that exchange queued MQTT messages with them.
fn serve_other_nodes(
    node: &Arc<Node>,
    router: &Arc<Router>,
    dispatch: &Rc<RefCell<Dispatch>>,
    server: &Rc<Server>,
    replicas: StoredReplicas,
) -> impl Future<Output = ()> + 'static {
    let (node, router, dispatch) = (node.clone(), router.clone(), dispatch.clone());
    let (server, local_server) = (server.clone(), server.clone());
    async move {
        // As in the server, streams of other nodes wait until this node is ready.
        spawn_local(run_evictions(
            node.clone(),
            router.clone(),
            dispatch.clone(),
        ));
        server.ready.notified().await;
        dunlin_node::serve_peers(
            &node,
            &router,
            &dispatch,
            move |stream, pre_authenticated| {
                let connection = match &*pre_authenticated.listener {
                    NODE_LISTENER => server.connection_of_node(stream),
                    REPLICATION_LISTENER => {
                        spawn_local(replicas.clone().receive(stream));
                        return Ok(());
                    }
                    _ if server.is_stopping.get() => return Err("the listener is closed"),
                    _ => server.connection(stream, Some(Box::new(pre_authenticated))),
                };
                spawn_local(serve(server.worker.clone(), connection));
                Ok(())
            },
        );
        let connect = move || {
            let (near, far) = tokio::io::duplex(PIPE_BYTES);
            let connection = local_server.connection_of_node(Box::new(near));
            spawn_local(serve(local_server.worker.clone(), connection));
            Ok(far)
        };
        exchange_queues(node, router, connect).await;
    }
}

fn nodes_listener() -> Arc<ListenerContext> {
    let options = ServerOptions {
        receive_maximum: PEER_RECEIVE_MAXIMUM.get(),
        maximum_inflight: PEER_RECEIVE_MAXIMUM.get(),
        allow_subscription_identifiers: true,
        allow_provenance: true,
        ..ServerOptions::default()
    };
    let limits = ConnectionLimits {
        is_bridge: true,
        is_node: true,
        ..ConnectionLimits::default()
    };
    listener(NODE_LISTENER, limits, options)
}

fn listener(name: &str, limits: ConnectionLimits, options: ServerOptions) -> Arc<ListenerContext> {
    let limits = ConnectionLimits {
        log_connections: false,
        ..limits
    };
    Arc::new(ListenerContext {
        name: name.into(),
        key: name.into(),
        transport: dunlin_net::Transport::plain(),
        options: Arc::new(options).into(),
        access: Arc::new(AccessPolicy::allow_all()).into(),
        limits: Arc::new(limits).into(),
    })
}
