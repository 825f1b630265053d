//! Second stage of a start: creates the parts that surround the core. They don't accept clients yet.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use dunlin_admin::{
    ActiveConfig, Admin, AdminTokens, LiveStats, MqttEndpoint, Startup, WaitingRequests,
};
use dunlin_audit::AuditTrail;
use dunlin_bridge_runner::internal_connections::ConnectorFactory;
use dunlin_bridge_runner::{Bridges, ClientIds};
use dunlin_catalog::{CatalogStore, Kind};
use dunlin_cluster_runtime::Failover;
use dunlin_config::{Config, LoadedConfig};
use dunlin_connection::Admissions;
use dunlin_data_dir::disk_watch::DiskWatch;
use dunlin_data_dir::scrub::Scrubber;
use dunlin_data_dir::storage::StoreThreads;
use dunlin_data_dir::storage::clock::apply_downtime_to_expiry;
use dunlin_data_dir::storage::damaged::LossNotice;
use dunlin_listeners::{
    AcceptLimits, AcceptorState, HandshakeLimiter, InheritedSockets, Listeners,
};
use dunlin_managed::bans::store::BanStore;
use dunlin_managed::catalog::file::{self, CatalogError, Opened, Preloaded};
use dunlin_managed::feeds::Declarations;
use dunlin_plugin_loader::plugins::Plugins;
use dunlin_process::usage::CpuUsage;
use dunlin_process::workers::Workers;
use dunlin_process::{accept_thread, node_identity};
use tokio::task::spawn_local;

use super::core::Core;
use crate::error::Error;

/// All parts of a starting broker.
///
/// If the start fails, the fields are dropped from top to bottom, which is the reverse of the order in which they start.
pub struct Parts {
    pub catalog: Rc<CatalogStore>,
    /// Reason why this node has started without its stored catalog.
    pub catalog_error: Cell<Option<CatalogError>>,
    pub listeners: Rc<RefCell<Listeners>>,
    mqtt_endpoint: MqttEndpoint,
    /// Opens the local connections through which other nodes exchange messages.
    pub node_connectors: ConnectorFactory,
    pub bridges: Rc<RefCell<Bridges>>,
    bans: Rc<BanStore>,
    admissions: Arc<Admissions>,
    disk: DiskWatch,
    pub failover: Option<Rc<Failover>>,
    scrubber: Scrubber,
    /// Threads that write and maintain the store. Empty while the store is compared with its replicas on other nodes.
    pub store_threads: Cell<StoreThreads>,
    pub core: Core,
}

impl Parts {
    /// Starts the background threads, and creates the bridges and listeners without running any.
    pub async fn start(
        loaded: &LoadedConfig,
        core: Core,
        workers: Workers,
        inherited: InheritedSockets,
        preloaded: Option<Preloaded>,
    ) -> Result<Self, Error> {
        let config = &loaded.config;
        let Core {
            cluster, router, ..
        } = &core;
        let store_threads = Cell::default();
        if !core.checks_store {
            // Start the store's threads before plugins are compiled, because other nodes already wait for this node's
            // commits.
            store_threads.set(core.start_store_threads(loaded)?);
        }
        let scrubber = Scrubber::start(config, &core.storage, Box::new(cluster.clone()))
            .map_err(Error::StoreThreads)?;
        let failover = Failover::start(cluster, router, loaded);
        let disk =
            DiskWatch::start(config, cluster.disk_reporter()).map_err(Error::StoreThreads)?;

        let limits = AcceptLimits::from_config(config);
        let admissions = Admissions::new(limits.admission);
        cluster.evict_moved_sessions(router, &core.dispatch);

        let plugins = Plugins::start(loaded, router, &core.dispatch)?;
        let connectors = || ConnectorFactory::new(workers.clone(), &admissions);
        let bridge_connectors = connectors();
        let node_connectors = connectors();
        let mqtt_endpoint = MqttEndpoint::new(workers.clone(), &admissions, config);
        let shared = Arc::new(AcceptorState {
            workers,
            router: router.clone(),
            admissions: admissions.clone(),
            handshake_limiter: HandshakeLimiter::new(limits.handshakes_per_second),
            thread: accept_thread::start("accept").map_err(Error::Runtime)?,
            cells: router.metrics().register_thread(),
            main_thread_cells: core.counters.clone(),
            inherited,
            is_draining: AtomicBool::new(false),
        });
        let listeners = Rc::new(RefCell::new(Listeners::new(shared, plugins)));
        let pool = listeners.borrow().hashing_pool();
        let Opened {
            store: catalog,
            load_error,
        } = file::open(loaded, cluster.catalog_log(), pool, preloaded).await?;
        let bridges = Rc::new(RefCell::new(Bridges::new(
            router.clone(),
            core.feeds.feeds.clone(),
            bridge_connectors,
            Arc::new(cluster.clone()),
            ClientIds::start(catalog.clone()),
        )));
        apply_catalog(&catalog, &listeners, &bridges, &core.feeds);
        // The bans of this node's own catalog are mirrored first, so that a joining broker brings them into the cluster.
        let (bans, earlier_bans) =
            BanStore::open(loaded, admissions.clone(), router.clone(), catalog.clone())?;
        catalog.start_following();
        spawn_local(apply_downtime_to_expiry(
            core.storage.clone(),
            router.clone(),
            admissions.clone(),
            earlier_bans,
        ));
        Ok(Parts {
            catalog,
            catalog_error: Cell::new(load_error),
            listeners,
            mqtt_endpoint,
            node_connectors,
            bridges,
            bans,
            admissions,
            disk,
            failover,
            scrubber,
            store_threads,
            core,
        })
    }

    /// Hands the parts over to the admin server, which shows and controls them while the broker runs.
    pub fn into_admin(
        self,
        config: &Config,
        active: ActiveConfig,
        tokens: AdminTokens,
        startup: &Startup,
    ) -> Admin {
        let core = self.core;
        Admin {
            name: node_identity::node_name(config),
            audit: AuditTrail::new(&active.running().current),
            config: active,
            tokens,
            tls: startup.tls.clone(),
            mqtt_endpoint: self.mqtt_endpoint,
            waiting_requests: WaitingRequests::new(&core.router, &self.admissions),
            cpu: CpuUsage::default(),
            router: core.router,
            dispatch: core.dispatch,
            admissions: self.admissions,
            bans: self.bans,
            storage: core.storage,
            disk: self.disk,
            recovery_time: core.recovery_time,
            scrubber: self.scrubber,
            last_loss: Cell::default(),
            loss_notice: LossNotice::watch_loss_report_file(&config.data_dir),
            listeners: self.listeners,
            bridges: self.bridges,
            catalog: self.catalog,
            cluster: core.cluster,
            traces: core.traces,
            feeds: core.feeds,
            topic_history: core.topic_history,
            live_stats: LiveStats::default(),
            reader_counts: Default::default(),
            is_stopping: Cell::new(false),
            cluster_problems: RefCell::default(),
            other_nodes_capacity: Cell::default(),
        }
    }
}

/// Applies the users, rules, queues and streams of the catalog, now and after every later change.
fn apply_catalog(
    store: &CatalogStore,
    listeners: &Rc<RefCell<Listeners>>,
    bridges: &Rc<RefCell<Bridges>>,
    feeds: &Rc<Declarations>,
) {
    let stored = store.current().feeds();
    if store.is_writable() {
        feeds.set_managed(stored);
    } else if !stored.is_empty() {
        tracing::warn!(
            "ignoring the queues and streams in access.json, because they need store = \"disk\""
        );
    }
    let listeners = Rc::downgrade(listeners);
    let bridges = Rc::downgrade(bridges);
    let feeds = feeds.clone();
    store.observe(move |update| {
        if update.changed.contains(Kind::Feed) {
            feeds.set_managed(update.catalog.feeds());
        }
        if let (Some(access), Some(listeners), Some(bridges)) =
            (update.access, listeners.upgrade(), bridges.upgrade())
        {
            listeners.borrow_mut().set_managed(access, update.changed);
            bridges.borrow_mut().set_managed(access);
        }
    });
}
