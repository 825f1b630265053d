//! Assembles the real broker and cluster code for a simulated process.

use std::cell::{Cell, RefCell};
use std::io;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, SystemTime};

use dunlin_catalog::CatalogStore;
use dunlin_config::managed::ManagedSettings;
use dunlin_connection::{SessionLocator, Worker, WorkerSettings};
use dunlin_failover::FailoverCoordinator;
use dunlin_log::Options;
use dunlin_meta::{ClusterIdentity, NodeId};
use dunlin_metrics::Registry;
use dunlin_node::{
    ClusterSessionLocator, FailoverRecord, Metadata, Node, NodeBuilder, NodeCredentials, NodeParts,
    SavedLog, TransportInbox, WaitingSessionLocator, process_id_from_exit_secret,
};
use dunlin_peer::exit_notice::ExitSecret;
use dunlin_peer::{Identity, MIN_SECRET_BYTES, derive_authority};
use dunlin_queues::Feeds;
use dunlin_reconciler::ClientGate;
use dunlin_router::ports::{NoStore, Store};
use dunlin_router::{Dispatch, Presence, Router, Settings, WhenFull};
use dunlin_store::{DiskStore, NextStep, Pager, PagerOptions, Preload};
use tokio::sync::Notify;

use super::arriving::ArrivingCopies;
use super::catalog::{self, Access};
use super::clock::ProcessClock;
use super::server::Server;
use crate::bug::Bug;
use crate::features::{DISK_BUDGET_BYTES, QUOTA_BYTES, TENANTS};
use crate::machine::host::SimulatedHost;
use crate::machine::{Loader, Machine};

/// The server's default for `cluster.lease`.
const DEFAULT_LEASE: Duration = Duration::from_secs(5);

/// Values of `cluster.lease` in runs without default settings. Each process has one of them, so leases differ
/// between nodes and change with restarts.
const LEASES: [Duration; 4] = [
    Duration::from_secs(3),
    Duration::from_secs(5),
    Duration::from_secs(5),
    Duration::from_secs(10),
];

/// The server's default for `presence.lifetime`.
const PRESENCE_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Approximate memory use of a message without padding.
const MESSAGE_BYTES: usize = 100;

/// Pager sizes that are large enough for one page to contain messages of several keys and tenants.
const MEDIUM_PAGES: PagerOptions = PagerOptions {
    memory_bytes: 8 << 10,
    queue_bytes: 1 << 10,
    file_bytes: 16 << 10,
    page_bytes: 8 << 10,
    disk_bytes: u64::MAX,
};

/// Minimum size of backlog files in runs with a flood. A commit writes at most two such files, and all later records
/// wait for them. With a file for each of its messages, a flood would block the store for 80 round trips to a replica.
const FLOOD_FILE_BYTES: usize = 256 << 10;

const CLUSTER: ClusterIdentity = ClusterIdentity {
    id: 1,
    client_id_key: [1; 16],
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

/// The purpose of a process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The regular node of a machine.
    Node,
    /// A failover instance, which serves the store of a failed node. The value is the minimum time before it hands the
    /// store back to that node.
    Instance(Duration),
    /// The process that copies the store of the machine's node back from a failover instance, or else repairs it.
    Copier(Option<FailoverRecord>),
}

/// The stage in the life of a process. A copier stays in the stage in which it has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// Nothing may be written yet, because the store is being compared with its other copies.
    CheckingStore,
    Starting,
    /// The node has waited for so long to get ready that it lets operators remove lost nodes.
    Overdue,
    Serving,
    /// A planned shutdown has closed the listener for clients.
    Stopping,
}

/// The way in which a process has ended by itself.
pub enum Exit {
    /// The process has stopped, and stays down until it is started again.
    Stopped,
    /// The process cannot start with its managed settings. A service manager starts a node again after a pause.
    Failed,
    /// The node starts again at once, with the store that it has loaded in advance, if any.
    Restart(Option<Box<Loader>>),
}

/// The parts of a process that its tasks share.
pub struct Broker {
    pub role: Role,
    pub machine: Machine,
    pub clocks: ProcessClock,
    pub node: Arc<Node>,
    pub router: Arc<Router>,
    /// The session store. `None` in the helper process that only fetches or repairs the store's files (`Role::Copier`).
    pub store: Option<Arc<DiskStore>>,
    pager: Option<RefCell<Pager>>,
    /// Publishes messages that don't come from a client connection, such as delayed wills.
    pub dispatch: Rc<RefCell<Dispatch>>,
    pub server: Server,
    pub gate: Arc<ClientGate>,
    pub catalog: Rc<CatalogStore>,
    pub access: Rc<Access>,
    pub feeds: Feeds,
    pub arriving: ArrivingCopies,
    pub coordinator: FailoverCoordinator<SimulatedHost>,
    pub stage: Cell<Stage>,
    /// Whether the node has started with a catalog on its disk.
    pub has_access_document: bool,
    /// Number of the plugin in effect, or 0.
    pub plugin: Cell<u64>,
    /// Whether the start waits for the file or the code of a plugin.
    pub is_loading_plugins: Cell<bool>,
    /// Whether the process was told to stop, which it may not have noticed yet.
    pub has_stop_signal: Cell<bool>,
    /// Notified when the process is told to stop.
    pub stop: Notify,
}

/// A broker, with the parts that its process must run for the broker to work.
pub struct BrokerParts {
    pub broker: Broker,
    pub metadata: Metadata,
    pub confirmations: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl Broker {
    /// Opens the disks of the node `id` on a machine, and connects the node to the network.
    pub fn open(
        machine: &Machine,
        (id, role): (NodeId, Role),
        secret: &ExitSecret,
        preload: Preload,
        is_unchecked: bool,
    ) -> io::Result<BrokerParts> {
        let (environment, process) = (&machine.environment, process_id_from_exit_secret(secret));
        let disks = machine.data.borrow().of(id).clone();
        let options = Options {
            segment_bytes: environment.settings.segment_bytes,
            low_space_bytes: 0,
            seed: environment.random(),
            has_copies: true,
            ..Options::default()
        };
        let is_store_copier_process = matches!(role, Role::Copier(_));
        let open = || {
            let clock = ProcessClock::resume(machine, None).get();
            DiskStore::open_preloaded(Arc::new(disks.store), options, preload, clock, &mut |_| ())
        };
        let store = (!is_store_copier_process)
            .then(open)
            .transpose()
            .map_err(io::Error::other)?
            .map(Arc::new);
        let clocks = ProcessClock::resume(machine, store.as_deref());
        let clock = clocks.get();
        if let Some(store) = &store {
            dunlin_migrate::store::migrate(store, clock.read());
        }
        let port: Arc<dyn Store> = match &store {
            Some(store) => store.clone(),
            None => Arc::new(NoStore),
        };
        let metrics = Arc::new(Registry::default());
        environment.metrics.borrow_mut().push(metrics.clone());
        let features = environment.settings.features;
        let defaults = Settings::default();
        let mut settings = Settings {
            reads_inline: true,
            windows: features.windows(environment.bug),
            feed_bytes: features.small_feed_bytes.unwrap_or(defaults.feed_bytes),
            ..defaults
        };
        if features.has_quotas {
            // These runs check who loses messages when the disk budget is used up.
            settings.queue.when_full = WhenFull::DropNew;
            settings.clean_when_full = WhenFull::DropNew;
            settings.node_when_full = WhenFull::DropNew;
        }
        let router = Router::new(settings, clock, port, metrics.clone());
        if features.has_quotas {
            configure_tenants(&router, environment.bug);
        }
        Presence(&router).set_enabled(features.has_presence);
        Presence(&router).set_lifetime(PRESENCE_LIFETIME);
        if let Some(store) = &store {
            let max_immediate = if features.has_partly_loaded_stores {
                0
            } else {
                usize::MAX
            };
            store.restore_partly(
                &router,
                max_immediate,
                clock.now(),
                &metrics.register_thread(),
            )?;
        }

        // Half of the processes page their queues into backlogs on disk. The other processes only get backlogs through
        // failovers.
        let mut paging = match process as usize / LEASES.len() % 2 {
            0 => small_pages(MESSAGE_BYTES + environment.settings.padding_bytes),
            _ if features.exhausts_disk_or_memory_limits() => MEDIUM_PAGES,
            _ => PagerOptions::for_memory(None),
        };
        if features.has_quotas {
            paging.disk_bytes = DISK_BUDGET_BYTES;
        }
        if features.has_flood {
            paging.file_bytes = paging.file_bytes.max(FLOOD_FILE_BYTES);
        }
        let pager = (store.clone()).map(|store| Pager::new(store, router.clone(), paging).into());

        let log = SavedLog::open(Arc::new(disks.metadata), process)?;
        let inbox = TransportInbox::new();
        let transport = environment
            .network
            .start(id, machine.index, inbox.receiver());
        let is_damaged = store
            .as_ref()
            .is_some_and(|store| !store.damaged_files().is_empty());
        let checks_store = is_unchecked || is_damaged || role == Role::Copier(None);
        let lease = if features.has_default_settings {
            DEFAULT_LEASE
        } else {
            LEASES[process as usize % LEASES.len()]
        };
        let builder = NodeBuilder {
            checks_store,
            info: disks.info,
            process,
            new_cluster: CLUSTER,
            known_members: disks.members,
            credentials: CREDENTIALS.clone(),
            threads: 2,
            lease,
            router: router.clone(),
            clock,
            transport,
        };
        let NodeParts {
            node,
            mut metadata,
            confirmations,
        } = builder.build(inbox, log)?;
        assert!(
            !router.may_serve(router.now().monotonic),
            "a node serves only with a lease"
        );
        if is_store_copier_process && !checks_store {
            metadata.stay_down_until_failback();
        }

        let locator = ClusterSessionLocator(node.clone());
        let locator: Arc<dyn SessionLocator> = match environment.bug {
            Some(Bug::ConnectNotHeld) => Arc::new(locator),
            _ => Arc::new(WaitingSessionLocator(locator)),
        };
        let gate = ClientGate::new(locator);
        let feeds = Feeds::default();
        let worker = Worker::new(WorkerSettings {
            feeds: feeds.clone(),
            number: 0,
            clock,
            router: router.clone(),
            counters: metrics.register_thread(),
            session_locator: Some(gate.clone()),
            traces: Arc::default(),
            spans: None,
        });
        let server = Server::new(worker, machine);
        let catalog = catalog::open(machine, &node, role == Role::Node, clock)?;
        if !matches!(role, Role::Instance(_)) {
            machine.running_settings.take();
        }
        let stage = if checks_store {
            Stage::CheckingStore
        } else {
            Stage::Starting
        };
        let broker = Broker {
            has_access_document: catalog.current().version > 0,
            arriving: ArrivingCopies::default(),
            plugin: Cell::new(0),
            is_loading_plugins: Cell::new(false),
            gate,
            catalog,
            access: Access::new(&router, &server),
            role,
            machine: machine.clone(),
            clocks,
            coordinator: FailoverCoordinator::new(
                node.clone(),
                SimulatedHost::new(machine.clone(), !matches!(role, Role::Instance(_))),
            ),
            node,
            dispatch: Rc::new(RefCell::new(
                router.dispatch(None, metrics.register_thread()),
            )),
            router,
            store,
            pager,
            server,
            feeds,
            stage: Cell::new(stage),
            has_stop_signal: Cell::new(false),
            stop: Notify::new(),
        };
        Ok(BrokerParts {
            broker,
            metadata,
            confirmations,
        })
    }

    /// Does the work of the store's threads, except compaction: writes changes to the disk, and pages backlogs.
    pub fn run_store(&self) -> io::Result<()> {
        let (Some(store), Some(pager)) = (&self.store, &self.pager) else {
            return Ok(());
        };
        let mut pager = pager.borrow_mut();
        let commit = || store.log().commit_or_defer();
        while (pager.step()? == NextStep::Now) | commit().map_err(io::Error::other)? {}
        Ok(())
    }

    /// Puts a loaded plugin into effect.
    pub fn use_plugin(&self, number: u64, settings: &ManagedSettings) {
        self.plugin.set(number);
        if self.role == Role::Node {
            self.machine.running_settings.replace(settings.clone());
        }
    }

    /// Moves the process to the next stage of its life.
    pub fn enter(&self, next: Stage) {
        let previous = self.stage.replace(next);
        debug_assert!(
            matches!(
                (previous, next),
                (Stage::CheckingStore | Stage::Overdue, Stage::Starting)
                    | (Stage::Starting, Stage::Overdue | Stage::Serving)
                    | (Stage::Serving, Stage::Stopping)
            ),
            "{next:?} cannot follow {previous:?}"
        );
    }

    /// Returns whether the node has been ready once.
    pub fn has_started(&self) -> bool {
        matches!(self.stage.get(), Stage::Serving | Stage::Stopping)
    }

    /// Returns whether the process was told to stop, or stops by itself.
    pub fn is_stopping(&self) -> bool {
        self.has_stop_signal.get() || self.stage.get() == Stage::Stopping
    }

    pub fn has_bug(&self, bug: Bug) -> bool {
        self.machine.environment.has_bug(bug)
    }
}

fn configure_tenants(router: &Router, bug: Option<Bug>) {
    let quotas = QUOTA_BYTES.map(|quota| (bug != Some(Bug::QuotasIgnored)).then_some(quota));
    router
        .tenants()
        .set_configured_tenants(TENANTS.into_iter().zip(quotas));
    if bug == Some(Bug::TenantOvercharged) {
        router.tenants().account(TENANTS[0]).queued_bytes.add(1);
    }
}

/// Returns sizes with which a few messages of this size make a backlog with several files.
fn small_pages(message_bytes: usize) -> PagerOptions {
    PagerOptions {
        memory_bytes: 0,
        queue_bytes: 4 * message_bytes,
        file_bytes: 6 * message_bytes,
        page_bytes: 4 * message_bytes,
        disk_bytes: u64::MAX,
    }
}
