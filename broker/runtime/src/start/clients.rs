//! Third stage of a start: waits until the node is ready, runs the bridges, and opens the listeners.

use std::rc::Rc;
use std::time::Duration;

use dunlin_admin::{Startup, StartupStage};
use dunlin_cluster_runtime::{ClusterError, StartupWaitReason};
use dunlin_config::LoadedConfig;
use dunlin_config::managed::ManagedSettings;
use dunlin_config::wiring::configure_tenants;
use dunlin_managed::catalog::deletions;
use dunlin_managed::feeds::wait_for_feeds;
use dunlin_process::pid_file::PidFile;
use dunlin_reconciler::{StartOptions, StartSteps, partitions, start_node};
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout_at};

use super::core::Core;
use super::nodes::serve_nodes;
use super::parts::Parts;
use super::prepared::{Prepared, StartingListeners};
use super::settings;
use crate::error::Error;

/// Time for which the clients of a starting node wait for the cluster. Afterwards, they are refused, so that they can try
/// another node.
const CLUSTER_WAIT: Duration = Duration::from_secs(4);

/// Applies the configuration to plugins, bridges and listeners, and returns when clients are served. Updates the managed
/// settings in `loaded`. Returns the PID file, which is written just before the listeners open.
pub async fn serve_clients(
    parts: &Parts,
    loaded: &mut LoadedConfig,
    startup: &Rc<Startup>,
) -> Result<Option<PidFile>, Error> {
    let core = &parts.core;
    let options = StartOptions {
        catalog: &parts.catalog,
        catalog_error: parts.catalog_error.take().map(Error::from),
        gate: core.gate.as_deref(),
        checks_store: core.checks_store,
        is_failover: loaded.is_failover,
    };
    let mut steps = Steps {
        parts,
        loaded,
        startup,
        listeners: StartingListeners::new(parts),
    };
    start_node(&mut steps, options).await?;
    Ok(steps.listeners.pid_file)
}

struct Steps<'a> {
    parts: &'a Parts,
    loaded: &'a mut LoadedConfig,
    startup: &'a Rc<Startup>,
    listeners: StartingListeners<'a>,
}

impl StartSteps for Steps<'_> {
    type Prepared = Prepared;
    type Error = Error;

    fn settings(&self) -> &ManagedSettings {
        &self.loaded.managed
    }

    async fn load_stored_settings(&mut self) -> Result<Prepared, Error> {
        let prepared = match Prepared::load(self.parts, &self.loaded.config).await {
            Err(error) if !self.loaded.managed.is_empty() => {
                *self.loaded = settings::postpone(self.loaded, error)?;
                Prepared::load(self.parts, &self.loaded.config).await?
            }
            prepared => prepared?,
        };
        self.listeners.stage(&self.loaded.config, &prepared)?;
        Ok(prepared)
    }

    async fn load_newest_settings(&mut self) -> Result<Prepared, Error> {
        let switched = switch_to_newest_settings(&mut self.listeners, self.loaded).await;
        switched.map_err(|error| Error::StartWithSettings(error.into()))
    }

    async fn wait_until_access_applied(&self) {
        let review = self.parts.listeners.borrow().access_change_completion();
        review.wait_for_loaded_sessions().await;
    }

    async fn check_store(&mut self) -> Result<(), Error> {
        let core = &self.parts.core;
        let checked =
            core.cluster
                .check_store(self.loaded, &core.storage, report_wait(self.startup));
        wait_for_cluster(&mut self.listeners, self.loaded, checked).await
    }

    fn announce_node_as_up(&mut self) -> Result<(), Error> {
        let core = &self.parts.core;
        core.cluster.announce_node_as_up();
        self.parts
            .store_threads
            .set(core.start_store_threads(self.loaded)?);
        Ok(())
    }

    async fn wait_until_ready(&mut self) -> Result<(), Error> {
        let cluster = &self.parts.core.cluster;
        let router = &self.parts.core.router;
        let ready = cluster.wait_until_ready(self.loaded, router, report_wait(self.startup));
        wait_for_cluster(&mut self.listeners, self.loaded, ready).await
    }

    async fn wait_for_rest_of_backup(&mut self) -> Result<(), Error> {
        let cluster = &self.parts.core.cluster;
        let complete = cluster.wait_for_rest_of_backup(self.loaded, report_wait(self.startup));
        wait_for_cluster(&mut self.listeners, self.loaded, complete).await?;
        self.startup.set_stage(StartupStage::Configuring);
        Ok(())
    }

    fn apply(&mut self, prepared: &Prepared) {
        let loaded = &*self.loaded;
        configure_tenants(&self.parts.core.router, &loaded.config);
        prepared.plugins.set_limits(&loaded.config);
        if let Some(failover) = &self.parts.failover {
            failover.stage_config(loaded)();
        }
        for warning in &loaded.warnings[loaded.local().warnings.len()..] {
            tracing::warn!("{warning}");
        }
        self.parts.listeners.borrow_mut().review_restored_logins();
    }

    fn serve_replicas(&self) {
        self.parts.core.cluster.serve_replicas(&self.loaded.config);
    }

    async fn open(&mut self, prepared: Prepared) -> Result<(), Error> {
        start_bridges_and_feeds(self.parts, self.loaded, prepared).await?;
        self.listeners.open(&self.loaded.config)
    }

    fn serve_nodes(&self) {
        serve_nodes(self.parts, self.loaded, self.startup);
    }
}

fn report_wait(startup: &Startup) -> impl Fn(StartupWaitReason) {
    move |wait| startup.set_stage(StartupStage::Waiting(wait))
}

/// Waits for a step that needs other nodes. From `refuse_at` on, the listeners are open, so that clients get a refusal and
/// try another node.
async fn wait_for_cluster(
    listeners: &mut StartingListeners<'_>,
    loaded: &LoadedConfig,
    step: impl Future<Output = Result<(), ClusterError>>,
) -> Result<(), Error> {
    let end_of_wait = Instant::now() + CLUSTER_WAIT;
    let refuse_at = *listeners.refuse_at.get_or_insert(end_of_wait);
    let mut step = Box::pin(step);
    if let Ok(outcome) = timeout_at(refuse_at, &mut step).await {
        return Ok(outcome?);
    }
    if listeners.parts.core.cluster.not_ready_reason().is_some() {
        listeners.open(&loaded.config)?;
    }
    Ok(step.await?)
}

async fn switch_to_newest_settings(
    listeners: &mut StartingListeners<'_>,
    loaded: &mut LoadedConfig,
) -> Result<Prepared, Error> {
    let newest = settings::fetch_newest(listeners.parts, loaded).await?;
    let prepared = Prepared::load(listeners.parts, &newest.config).await?;
    // Only open listeners keep their sockets for another configuration. New ones accept only once this thread yields, so
    // no connection gets the outdated plugins in between.
    listeners.open(&loaded.config)?;
    listeners.stage(&newest.config, &prepared)?;
    listeners.open(&newest.config)?;
    *loaded = newest;
    Ok(prepared)
}

/// Starts bridges, queues and streams. They must be subscribed before clients can publish, or they would miss messages.
async fn start_bridges_and_feeds(
    parts: &Parts,
    loaded: &LoadedConfig,
    prepared: Prepared,
) -> Result<(), Error> {
    let core = &parts.core;
    let starting =
        parts
            .bridges
            .borrow_mut()
            .apply(&loaded.config, &prepared.plugins, prepared.systems);
    for change in partitions::refused_changes(&loaded.config, &core.router) {
        tracing::warn!("{change}");
    }
    start_feeds(core)?;
    spawn_local(deletions::retry_pending_deletions(
        parts.catalog.clone(),
        core.feeds.clone(),
    ));
    starting.wait_until_subscribed().await;
    wait_for_feeds(&core.feeds, loaded).await;
    Ok(())
}

/// Starts the threads that run the queues and streams.
fn start_feeds(core: &Core) -> Result<(), Error> {
    const MAX_THREADS: u16 = 8;
    for _ in 0..core.router.settings().workers.min(MAX_THREADS) {
        let router = core.router.clone();
        let cluster = core.cluster.clone();
        let supervise = async move |feeds| cluster.supervise_feeds(feeds, router).await;
        core.feeds.start(supervise).map_err(Error::Workers)?;
    }
    Ok(())
}
