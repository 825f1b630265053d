//! First stage of a start: the store, the router, the cluster and the worker threads.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_admin::{Startup, StartupStage};
use dunlin_cluster_runtime::{Cluster, MetadataPreload};
use dunlin_config::LoadedConfig;
use dunlin_connection::topic_history::TopicHistory;
use dunlin_connection::{SessionLocator, Traces};
use dunlin_data_dir::storage::restore::{Restored, restore};
use dunlin_data_dir::storage::{Storage, StoreThreads};
use dunlin_managed::feeds::Declarations;
use dunlin_managed::uploads::Uploads;
use dunlin_metrics::{Registry, WorkerCounters};
use dunlin_process::node_identity;
use dunlin_process::workers::{Heartbeat, Workers};
use dunlin_reconciler::ClientGate;
use dunlin_router::{Dispatch, Router};
use dunlin_store::Preload;
use dunlin_telemetry::{Collector, Resource};
use dunlin_time::Clock;

use crate::error::Error;

/// Parts of the broker that all other parts depend on.
///
/// If the start fails, the fields are dropped from top to bottom, so each one precedes those that it depends on.
pub struct Core {
    pub topic_history: Rc<TopicHistory>,
    pub feeds: Rc<Declarations>,
    pub traces: Arc<Traces>,
    /// Access of the main thread to the router.
    pub dispatch: Rc<RefCell<Dispatch>>,
    /// Counters of the main thread.
    pub counters: Arc<WorkerCounters>,
    pub heartbeats: Vec<Heartbeat>,
    pub gate: Option<Arc<ClientGate>>,
    pub cluster: Cluster,
    pub router: Arc<Router>,
    pub clock: Clock,
    /// Time spent reading the store.
    pub recovery_time: Duration,
    /// Whether the store still has to be compared with its replicas on other nodes. The store's threads start only
    /// after that.
    pub checks_store: bool,
    pub storage: Storage,
}

impl Core {
    /// Reads the store, joins the cluster and starts the worker threads.
    pub async fn start(
        loaded: &LoadedConfig,
        startup: &Startup,
        preload: Preload,
        metadata: Option<MetadataPreload>,
        is_unchecked: bool,
    ) -> Result<(Self, Workers), Error> {
        let collector = match Collector::from_config(&loaded.config.opentelemetry) {
            Err(error) if error.allows_start() => {
                tracing::error!(%error, "cannot export traces, starting without; correct this and restart the broker");
                None
            }
            collector => collector?,
        };
        let metrics = Arc::new(Registry::default());
        startup.set_stage(StartupStage::ReadingStore);
        let Restored {
            storage,
            clock,
            router,
            duration: recovery_time,
        } = restore(loaded, &metrics, &startup.progress, preload).await?;
        let is_damaged = !storage.damaged_files().is_empty();
        let checks_store =
            is_unchecked || is_damaged && node_identity::is_clustered(&loaded.config);
        startup.set_stage(StartupStage::Connecting);
        let cluster = Cluster::start(loaded, &router, clock, checks_store, metadata).await?;
        // Two starting nodes may each wait for a file that only the other one has.
        cluster.serve_uploads(Uploads::new(&loaded.config.data_dir));
        startup.set_cluster(&cluster, &router);
        startup.set_stage(StartupStage::Configuring);
        cluster.start_replication(&storage, loaded)?;
        let traces = Arc::<Traces>::default();
        let feeds = Rc::<Declarations>::default();
        feeds.feeds.observe_failures({
            let traces = traces.clone();
            move |failure| traces.trace_failure(clock.now().wall, failure)
        });
        feeds.set_configured(&loaded.config);
        let gate = cluster.sessions().map(ClientGate::new);
        let locator = gate.clone().map(|gate| gate as Arc<dyn SessionLocator>);
        let topic_history = TopicHistory::start(loaded.config.admin.topic_history_bytes.0);
        let samples = topic_history.sender();
        let counters = metrics.register_thread();
        let spans = collector.map(|collector| {
            let resource = Resource {
                service_name: loaded.config.opentelemetry.service_name.clone(),
                node_name: node_identity::node_name(&loaded.config),
            };
            dunlin_telemetry::start_export(collector, resource, clock, counters.clone())
        });
        let (workers, heartbeats) = Workers::start(
            &router,
            clock,
            &metrics,
            (locator, &feeds.feeds),
            &traces,
            spans.as_ref(),
            samples,
        )
        .await
        .map_err(Error::Workers)?;
        let dispatch = Rc::new(RefCell::new(router.dispatch(None, counters.clone())));
        let core = Core {
            storage,
            checks_store,
            recovery_time,
            clock,
            router,
            cluster,
            gate,
            heartbeats,
            counters,
            dispatch,
            traces,
            feeds,
            topic_history,
        };
        Ok((core, workers))
    }

    /// Starts the threads that write and maintain the store.
    pub fn start_store_threads(&self, loaded: &LoadedConfig) -> Result<StoreThreads, Error> {
        let threads = self.storage.start_threads(&self.router, loaded);
        threads.map_err(Error::StoreThreads)
    }
}
