//! Third stage of a start: waits until the node is ready, runs the bridges, and opens the listeners.

use std::time::Duration;

use dunlin_admin::{Startup, StartupStage};
use dunlin_config::LoadedConfig;
use dunlin_subsystems::catalog::deletions;
use dunlin_subsystems::feeds::wait_for_feeds;
use dunlin_subsystems::partitions;
use dunlin_subsystems::process::pid_file::PidFile;
use dunlin_subsystems::wiring::configure_tenants;
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout_at};

use super::core::Core;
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
    startup: &Startup,
) -> Result<Option<PidFile>, Error> {
    let mut prepared = match Prepared::load(parts, &loaded.config).await {
        Err(error) if !loaded.managed.is_empty() => {
            *loaded = settings::postpone(loaded, error)?;
            Prepared::load(parts, &loaded.config).await?
        }
        prepared => prepared?,
    };
    let mut listeners = StartingListeners::new(parts);
    listeners.stage(&loaded.config, &prepared)?;
    // Restored sessions need their read permissions before bridges and other nodes publish to them.
    wait_until_access_applied(parts).await;
    let core = &parts.core;
    let report_wait = |wait| startup.set_stage(StartupStage::Waiting(wait));
    let refuse_at = Instant::now() + CLUSTER_WAIT;
    if core.checks_store {
        let checked = core.cluster.check_store(loaded, &core.storage, report_wait);
        wait_for_cluster(&mut listeners, loaded, refuse_at, checked).await?;
        // While the node is down, an error doesn't keep others from taking over its sessions.
        use_newest_settings(&mut listeners, loaded, &mut prepared).await?;
        core.cluster.announce_node_as_up();
        parts.store_threads.set(core.start_store_threads(loaded)?);
    }
    let ready = async {
        core.cluster.wait_until_ready(loaded, report_wait).await?;
        // Other nodes can only join when the cluster has this node's users and rules, which this call imports.
        parts.catalog.catch_up();
        if let Some(error) = parts.catalog_error.take()
            && parts.catalog.current().version == 0
        {
            return Err(error.into());
        }
        let complete = core.cluster.wait_for_rest_of_backup(loaded, report_wait);
        Ok::<_, Error>(complete.await?)
    };
    wait_for_cluster(&mut listeners, loaded, refuse_at, ready).await?;
    startup.set_stage(StartupStage::Configuring);
    use_newest_settings(&mut listeners, loaded, &mut prepared).await?;
    parts.catalog.settings.set_running(loaded.managed.clone());
    configure_tenants(&parts.core.router, &loaded.config);
    prepared.plugins.set_limits(&loaded.config);
    if let Some(failover) = &parts.failover {
        failover.stage_config(loaded)();
    }
    for warning in &loaded.warnings[loaded.local().warnings.len()..] {
        tracing::warn!("{warning}");
    }
    parts.listeners.borrow_mut().review_restored_logins();
    wait_until_access_applied(parts).await;
    start_bridges_and_feeds(parts, loaded, prepared).await?;
    listeners.open(&loaded.config)?;
    if let Some(gate) = &parts.core.gate {
        gate.open(parts.catalog.waiter());
    }
    Ok(listeners.pid_file)
}

/// Waits for a step that needs other nodes. From `refuse_at` on, the listeners are open, so that clients get a refusal and
/// try another node.
async fn wait_for_cluster(
    listeners: &mut StartingListeners<'_>,
    loaded: &LoadedConfig,
    refuse_at: Instant,
    step: impl Future<Output = Result<(), impl Into<Error>>>,
) -> Result<(), Error> {
    let mut step = Box::pin(step);
    if let Ok(outcome) = timeout_at(refuse_at, &mut step).await {
        return outcome.map_err(Into::into);
    }
    if listeners.parts.core.cluster.not_ready_reason().is_some() {
        listeners.open(&loaded.config)?;
    }
    step.await.map_err(Into::into)
}

/// Updates `loaded` and `prepared` until they have the newest managed settings that this node knows.
async fn use_newest_settings(
    listeners: &mut StartingListeners<'_>,
    loaded: &mut LoadedConfig,
    prepared: &mut Prepared,
) -> Result<(), Error> {
    while !loaded.is_failover && listeners.parts.catalog.settings.wanted() != loaded.managed {
        let switched = switch_to_newest_settings(listeners, loaded).await;
        *prepared = switched.map_err(|error| Error::StartWithSettings(error.into()))?;
    }
    Ok(())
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

/// Waits until the current users and rules apply to all sessions.
async fn wait_until_access_applied(parts: &Parts) {
    let review = parts.listeners.borrow().access_change_completion();
    review.wait().await;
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
