//! Third stage of a start: runs the bridges, waits until the node is ready, and opens the listeners.

use std::time::Duration;

use dunlin_admin::{Startup, StartupStage};
use dunlin_config::LoadedConfig;
use dunlin_subsystems::bridges::{self, StartingBridges};
use dunlin_subsystems::feeds::wait_for_feeds;
use dunlin_subsystems::managed_access::deletions;
use dunlin_subsystems::partitions;
use dunlin_subsystems::process::pid_file::PidFile;
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::core::Core;
use super::parts::Parts;
use crate::error::Error;

/// Time for which the clients of a starting node wait for the cluster. Afterwards, they are refused, so that they can try
/// another node.
pub const CLUSTER_WAIT: Duration = Duration::from_secs(4);

/// Applies the configuration to plugins, bridges and listeners, and returns when clients are served. Returns the PID
/// file, which is written just before the listeners open.
pub async fn serve_clients(
    parts: &Parts,
    loaded: &LoadedConfig,
    startup: &Startup,
) -> Result<Option<PidFile>, Error> {
    let config = &loaded.config;
    let listeners = &parts.listeners;
    let plugins = listeners.borrow().plugins().load(config)?;
    let files = listeners.borrow().read_files(config);
    let files = files.await?;
    let staged = listeners
        .borrow()
        .prepare_listeners(config, &plugins, &files)?;
    let generation = listeners.borrow().generation() + 1;
    let prepared = bridges::prepare(
        config,
        &plugins,
        &files,
        generation,
        Some(&parts.core.router),
    )?;
    // Restored sessions need their read permissions before bridges and other nodes publish to them.
    wait_until_access_applied(parts).await;
    let starting = parts.bridges.borrow_mut().apply(config, &plugins, prepared);

    let mut ready = Box::pin(become_ready(parts, loaded, startup, starting));
    let outcome = timeout(CLUSTER_WAIT, &mut ready).await.ok();
    let mut is_ready = outcome.transpose()?.is_some();
    // If the cluster isn't what delays the start, finish starting before the listeners open. A node that waits for its
    // cluster opens them early instead, so that clients get a refusal and try another node.
    if !is_ready && parts.core.cluster.not_ready_reason().is_none() {
        (&mut ready).await?;
        is_ready = true;
    }
    // Write the PID file before the listeners are logged, because scripts wait for these log lines and expect the file
    // to exist.
    let pid_file = config.pid_file.as_deref().and_then(PidFile::create_or_warn);
    listeners
        .borrow_mut()
        .apply(config, staged, plugins, files)?;
    listeners.borrow_mut().log_anonymous(config);
    if !is_ready {
        (&mut ready).await?;
    }
    drop(ready);
    if let Some(gate) = &parts.core.gate {
        gate.open(parts.access.access_update_waiter());
    }
    Ok(pid_file)
}

/// Waits for the cluster, catches up with its users and rules, and waits until bridges, queues and streams have subscribed.
async fn become_ready(
    parts: &Parts,
    loaded: &LoadedConfig,
    startup: &Startup,
    starting: StartingBridges,
) -> Result<(), Error> {
    let core = &parts.core;
    let report_wait = |wait| startup.set_stage(StartupStage::Waiting(wait));
    if core.checks_store {
        core.cluster
            .announce_node_as_up(loaded, &core.storage, report_wait)
            .await?;
        parts.store_threads.set(core.start_store_threads(loaded)?);
    }
    core.cluster.wait_until_ready(loaded, report_wait).await?;
    startup.set_stage(StartupStage::Configuring);
    parts.access.catch_up()?;
    parts.listeners.borrow_mut().review_restored_logins();
    wait_until_access_applied(parts).await;
    // Bridges, queues and streams must be subscribed before clients can publish, or they would miss messages.
    for change in partitions::refused_changes(&loaded.config, &core.router) {
        tracing::warn!("{change}");
    }
    start_feeds(core)?;
    spawn_local(deletions::retry_pending_deletions(
        parts.access.clone(),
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
