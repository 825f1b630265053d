//! Connects a starting broker to its cluster.

use std::io::ErrorKind;
use std::sync::Arc;

use dunlin_config::LoadedConfig;
use dunlin_failover::{AfterCheck, CheckDepth, await_store_check, wait_until_removed};
use dunlin_net::with_ipv4_fallback;
use dunlin_node::{MetadataPreload, Node, Settings, record_instance};
use dunlin_process::node_identity::{directory, node_name};
use dunlin_process::version;
use dunlin_reconciler::LOST_NODES_DELAY;
use dunlin_router::Router;
use dunlin_time::Clock;
use tokio::task::spawn_local;

use super::addresses::advertised_addresses;
use super::join::{join, secret};
use super::port::{self, ReservedPort};
use super::{exit_notifier, failover_port, removal, repair, restored, waiting};
use crate::error::ClusterError;
use crate::view::StartupWaitReason;

/// Number of times that a node without a configured address tries another port.
const PORT_RETRIES: usize = 3;

/// Joins the configured cluster, or reconnects to the one that the data directory belongs to. Returns `None` without
/// either. With `checks_store`, the node stays down until [`Node::announce_node_as_up`] is called.
///
/// # Errors
/// The cluster refused this node, or the system refused a resource. The error message names the fix.
pub async fn start(
    loaded: &LoadedConfig,
    router: &Arc<Router>,
    clock: Clock,
    checks_store: bool,
    mut metadata: Option<MetadataPreload>,
) -> Result<Option<Arc<Node>>, ClusterError> {
    let config = &loaded.config;
    let directory = directory(config);
    let is_member = dunlin_node::is_member(&directory).map_err(ClusterError::Membership)?;
    if !is_member && config.cluster.join.is_empty() {
        return Ok(None);
    }
    let mut wanted = with_ipv4_fallback(config.cluster.address);
    let mut is_fixed = loaded.origins.contains_key("cluster.address") && wanted.port() != 0;
    if loaded.is_failover {
        wanted = failover_port::choose(wanted, loaded.failover_number)?;
        is_fixed = wanted.port() != 0;
    }
    let is_default = !is_fixed && wanted.port() != 0;
    if is_default && is_member {
        wanted.set_port(port::load_saved_port(&directory).unwrap_or(wanted.port()));
    }
    let mut reserved = (!is_fixed).then(|| ReservedPort::new(wanted));
    let listen = reserved.as_ref().map_or(wanted, |port| port.address);
    // Reading a large file would delay a failback. Its content only matters while the cluster has no catalog.
    let has_access_document = metadata
        .as_ref()
        .and_then(MetadataPreload::catalog)
        .is_some()
        || restored::has_access_document(&config.data_dir);
    let mut settings = Settings {
        listen,
        name: node_name(config),
        zone: config.cluster.zone.clone(),
        addresses: advertised_addresses(loaded, listen.port()),
        threads: router.settings().workers,
        lease: config.cluster.lease,
        directory,
        secret: secret(config),
        software: version::TEXT.into(),
        checks_store,
        has_access_document,
        restart: if loaded.is_failover {
            removal::exit_for_restart
        } else {
            removal::restart_process
        },
    };
    if settings.secret.is_some() {
        // Nodes with a common secret already listen on their port while they join.
        reserved = None;
    }
    if !is_member {
        join(loaded, &settings, restored::initial_data(config, router)).await?;
        port::save_port_unless_default(&settings.directory, wanted.port(), listen.port())
            .map_err(ClusterError::DataDir)?;
    }
    drop(reserved);
    let mut retries = if is_fixed { 0 } else { PORT_RETRIES };
    let node = loop {
        match Node::start(settings.clone(), router, clock, metadata.take()) {
            Ok(node) => break node,
            // Another node on this machine has taken the port while this one opened its metadata log.
            Err(error) if error.kind() == ErrorKind::AddrInUse && retries > 0 => retries -= 1,
            Err(error) => return Err(ClusterError::Start(error)),
        }
        settings.listen = ReservedPort::new(wanted).address;
        settings.addresses = advertised_addresses(loaded, settings.listen.port());
    };
    tracing::info!(node = %node.id(), port = settings.listen.port(), "listening for other nodes");
    spawn_local(node.clone().accept_calls());
    if !loaded.is_failover {
        repair::serve_copies(&node, config.data_dir.clone());
    }
    spawn_local(exit_notifier::run_exit_notifier_process(node.clone()));
    Ok(Some(node))
}

/// Compares the open store with its other copies. Restarts the process if they had data that the store lacked.
/// `damaged` lists the files with messages that could not be loaded.
///
/// # Errors
/// Fails like [`wait_until_ready`].
pub async fn check_store(
    node: &Arc<Node>,
    loaded: &LoadedConfig,
    damaged: Vec<u64>,
    report: impl Fn(StartupWaitReason),
) -> Result<(), ClusterError> {
    let checked = repair::check_store(node, &loaded.config, CheckDepth::End, damaged, report);
    let outcome = await_store_check(node, loaded.is_failover, checked).await;
    match outcome.map_err(ClusterError::Repair)? {
        AfterCheck::Continue => {}
        AfterCheck::Restart if loaded.is_failover => removal::exit_for_restart(),
        AfterCheck::Restart => removal::restart_process(),
        AfterCheck::Removed => return removal::rejoin(loaded),
        // `wait_until_ready` returns the reason.
        AfterCheck::Stopped => return wait_until_ready(node, loaded, drop).await,
    }
    Ok(())
}

/// Waits until this node can serve clients. Meanwhile, passes the reason for the wait to `report`.
///
/// # Errors
/// The node has stopped, the data directory cannot be written, or the node was removed from its cluster and cannot
/// [rejoin](removal::rejoin) it.
pub async fn wait_until_ready(
    node: &Node,
    loaded: &LoadedConfig,
    report: impl Fn(StartupWaitReason),
) -> Result<(), ClusterError> {
    tokio::select! {
        ready = node.wait_until_ready() => match ready {
            Err(_) if node.is_removed() => return removal::rejoin(loaded),
            ready => ready.map_err(ClusterError::NotReady)?,
        },
        () = wait_until_removed(node) => return removal::rejoin(loaded),
        never = waiting::report_changes(node, || "catching up with the cluster".into(), Some(LOST_NODES_DELAY), &report) => match never {},
    }
    let config = &loaded.config;
    match &config.cluster.instance {
        Some(instance) => {
            record_instance(&config.data_dir, instance).map_err(ClusterError::DataDir)
        }
        None => Ok(()),
    }
}
