//! The child process that copies the sessions of a returning node back from its failover instance, or repairs its store.
//!
//! While the copier runs, it acts as this node in the cluster. It is a separate process because a running member cannot
//! switch to another store, and the loaded sessions must stay in the memory of the process that is going to serve them.
//!
//! If returning nodes have the only copies of each other's stores, the copier also runs failover instances.

use std::cell::{Cell, OnceCell};
use std::convert::Infallible;
use std::error::Error;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use dunlin_config::{ByteSize, Config, ConfigSnapshot, LoadedConfig, StoreKind};
use dunlin_data_dir::disk_watch::DiskWatch;
use dunlin_data_dir::storage::restore::restore;
use dunlin_failover::{
    CheckDepth, FailoverCoordinator, ReturnStep, Returning, StoreCheck, repair_returned_log,
};
use dunlin_managed::uploads::Uploads;
use dunlin_node::{ClusterView, FailoverRecord, Node};
use dunlin_os::machine;
use dunlin_process::instance_channel::{COPIER_VARIABLE, LOADED};
use dunlin_process::node_identity::directory;
use dunlin_process::signals::Signals;
use dunlin_reconciler::{Readiness, keep_checking};
use dunlin_store::Preload;
use rustix::process::{Signal, set_parent_process_death_signal};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::watch;
use tokio::time::sleep;

use super::instances::Instances;
use super::membership::Cluster;
use super::problems::report_condition;
use super::readiness::Checks;
use super::replication::receive_replica;
use super::{commands, removal, repair, start, status, waiting};
use crate::error::ClusterError;
use crate::view::{LocalNodeHealth, StartupWaitReason};
use crate::wait_requests::{WaitAnswer, WaitError, WaitRequest};

/// Interval at which the copier checks whether the failback is complete. Clients wait meanwhile.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Byte from the parent process that precedes a [`WaitRequest`], as one line of JSON.
const REQUEST_PREFIX: u8 = b'?';

/// Message from the copier to its parent process, as one line of JSON.
#[derive(Serialize, Deserialize)]
pub enum CopierReport {
    /// The reason for the copier's wait has changed.
    Waiting(StartupWaitReason),
    /// The answer to the parent's last request.
    Answer(WaitAnswer),
    /// The replica is complete. The parent discards what it has read, loads the replica, and responds with [`LOADED`].
    Load,
    /// This node owns its store again, see [`ReturnStep::Returned`].
    Returned {
        is_complete: bool,
        is_unchanged: bool,
    },
    /// The child process has compared this node's store with the copies on other nodes. Either the store now has all
    /// their data, or another node has taken the store over, which is now recorded in the data directory.
    Checked {
        /// Segments with damage that no other copy could repair.
        unrepaired: Vec<u64>,
    },
    /// This node was removed from its cluster.
    Removed,
    /// The child process that fetches this node's store from other nodes has failed with this error.
    Failed(String),
}

/// Returns whether this process was started as a copier.
pub fn is_store_copier_process() -> bool {
    std::env::var_os(COPIER_VARIABLE).is_some()
}

/// Runs the copier until the failback is complete or has failed, and reports the result to the parent process.
///
/// # Errors
/// The parent process has exited, or the system refused a resource.
pub fn run(loaded: LoadedConfig) -> io::Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let parent = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    parent.set_nonblocking(true)?;
    let mut runtime = Builder::new_current_thread();
    let runtime = runtime.enable_all().build_local(LocalOptions::default())?;
    runtime.block_on(async {
        // Install signal handlers and never read them, so that a signal to the whole process group, such as Ctrl-C,
        // doesn't kill this child process. The parent process handles the signal and then ends the child.
        let _signals = Signals::new()?;
        let loads = Cell::new(0);
        let member = OnceCell::new();
        tokio::select! {
            // Requests are polled first: a request that removes this node ends `copy`, and must be answered before the
            // copier exits.
            biased;
            Err(error) = serve_parent(&parent, &loads, &member) => Err(error),
            result = copy(&loaded, &parent, &loads, &member) => send(&parent, &result.unwrap_or_else(|error| CopierReport::Failed(error.to_string()))),
        }
    })
}

/// Passes a request to the copier at the other end of a socket.
///
/// # Errors
/// The copier has exited.
pub(super) fn send_request(mut copier: &UnixStream, request: &WaitRequest) -> io::Result<()> {
    let mut line = vec![REQUEST_PREFIX];
    serde_json::to_writer(&mut line, request)?;
    line.push(b'\n');
    copier.write_all(&line)
}

/// Counts how often the parent process has loaded the replica, and answers the parent's requests, until the parent
/// exits.
async fn serve_parent(
    parent: &UnixStream,
    loads: &Cell<u64>,
    member: &OnceCell<Arc<Node>>,
) -> io::Result<Infallible> {
    let mut input = BufReader::new(tokio::net::UnixStream::from_std(parent.try_clone()?)?);
    loop {
        match input.read_u8().await? {
            LOADED => loads.set(loads.get() + 1),
            REQUEST_PREFIX => {
                let mut line = String::new();
                input.read_line(&mut line).await?;
                let request: WaitRequest = serde_json::from_str(&line)?;
                let answer = answer(member.get(), &request).await;
                send(parent, &CopierReport::Answer(answer))?;
            }
            _ => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

async fn answer(member: Option<&Arc<Node>>, request: &WaitRequest) -> WaitAnswer {
    let node = member.ok_or(WaitError::Connecting)?;
    let status = status::status(node, true).await;
    request
        .answer(status, async |command| {
            commands::execute(node, command).await
        })
        .await
}

/// Joins the cluster and fetches this node's sessions from other nodes. `loads` counts how often the broker, which is
/// the parent of this process, has finished loading the fetched data into memory. The failback waits for that, to keep
/// the clients' downtime short.
async fn copy(
    local: &LoadedConfig,
    parent: &UnixStream,
    loads: &Cell<u64>,
    member: &OnceCell<Arc<Node>>,
) -> Result<CopierReport, Box<dyn Error>> {
    let loaded = &mut local.clone();
    loaded.config.store = StoreKind::Memory;
    // The sessions that are copied back replace the existing store, so the disk reserve doesn't apply.
    loaded.config.limits.disk_reserve = ByteSize(0);
    let config = &loaded.config;
    let record = FailoverRecord::load(&directory(config))?;
    let empty = restore(loaded, &Arc::default(), &Arc::default(), Preload::default()).await?;
    let node = start::start(loaded, &empty.router, empty.clock, record.is_none(), None).await?;
    let node = node.ok_or("this broker belongs to no cluster")?;
    member.get_or_init(|| node.clone());
    // If the parent process has exited, `run` ends the copier.
    let report = |wait| drop(send(parent, &CopierReport::Waiting(wait)));
    let Some(record) = record else {
        return tokio::select! {
            checked = check(&node, config, report) => Ok(checked?),
            () = removal::wait_until_removed(&node) => Ok(CopierReport::Removed),
        };
    };
    // Another returning node may wait for a file that only this one has.
    Cluster::of(node.clone()).serve_uploads(Uploads::new(&config.data_dir));
    let (checks, readiness) = watch::channel(Readiness::Checking);
    accept_replica(&node, config.clone(), readiness.clone());
    // Other nodes repeat all other calls when this node is ready.
    node.dispatcher().close_unserved();
    let activity = || match *readiness.borrow() {
        Readiness::Failed(_) => format!(
            "{}; see its log or `dunlin config status`",
            Readiness::CANNOT_START
        ),
        _ => "copying its sessions back from another node".into(),
    };
    let reporter = node.clone();
    let _watch = DiskWatch::start(config, move |disk| reporter.report_disk(disk))?;
    // Dropping the instances kills their processes and waits for them. So they have released their directories before
    // the parent process gets the last report, and starts them again.
    let instances = Instances::new(
        config.data_dir.clone(),
        empty.router.clone(),
        ConfigSnapshot(Vec::new()),
    );
    let coordinator = FailoverCoordinator::new(node.clone(), instances);
    let readiness_checks = Checks {
        node: &node,
        local,
        instances: coordinator.host(),
    };
    let check_for_deadlock = |view: &ClusterView| {
        // The instances have no configuration until one has passed the checks.
        if *readiness.borrow() == Readiness::Ready {
            coordinator.check_for_deadlock(view);
        }
    };
    tokio::select! {
        never = serve_stores_in_deadlock(&node, &coordinator, config.cluster.takeover) => match never {},
        never = waiting::report_changes(&node, activity, None, report) => match never {},
        error = keep_checking(readiness_checks, &*node, &checks) => Err(error.into()),
        returned = wait_for_store(&node, config, record, parent, loads, &readiness, check_for_deadlock) => returned,
        () = removal::wait_until_removed(&node) => Ok(CopierReport::Removed),
    }
}

/// Runs failover instances from the moment when this node is in a deadlock with other returning nodes.
async fn serve_stores_in_deadlock(
    node: &Node,
    coordinator: &FailoverCoordinator<Instances>,
    delay: Duration,
) -> Infallible {
    coordinator.wait_for_deadlock().await;
    // The parent process has the preloaded store in its memory.
    let parent = Some(std::os::unix::process::parent_id());
    tokio::join!(
        coordinator.run(delay),
        coordinator.host().share_tables(node),
        coordinator
            .host()
            .exchange_memory_use_with_child_processes(parent)
    );
    std::future::pending().await
}

async fn check(
    node: &Arc<Node>,
    config: &Config,
    report: impl Fn(StartupWaitReason),
) -> Result<CopierReport, ClusterError> {
    let checked = repair::check_store(node, config, CheckDepth::Records, Vec::new(), report);
    let unrepaired = match checked.await.map_err(ClusterError::Repair)? {
        StoreCheck::Unchanged { unrepaired } | StoreCheck::Repaired { unrepaired } => unrepaired,
        StoreCheck::TakenOver(record) => {
            record
                .save(&directory(config))
                .map_err(ClusterError::DataDir)?;
            Vec::new()
        }
    };
    Ok(CopierReport::Checked { unrepaired })
}

/// Receives replicas, but only if this node could start.
fn accept_replica(node: &Arc<Node>, config: Config, readiness: watch::Receiver<Readiness>) {
    let own = node.clone();
    node.dispatcher().replica.serve(async move |call, ()| {
        if Readiness::allows_replica(readiness.clone()).await {
            receive_replica(&own, call.into_stream(), &config, true)?;
        }
        Ok(())
    });
}

/// Waits until the node that took over this node's store has handed it back. Once the local copy has caught up, tells
/// the broker (the parent process) to load it into memory, so that the broker can serve clients right after the
/// handback. Passes each view of the cluster to `on_view`.
async fn wait_for_store(
    node: &Node,
    config: &Config,
    record: FailoverRecord,
    parent: &UnixStream,
    loads: &Cell<u64>,
    readiness: &watch::Receiver<Readiness>,
    on_view: impl Fn(&ClusterView),
) -> Result<CopierReport, Box<dyn Error>> {
    let machine = config.cluster.machine.clone().or_else(machine::boot_id);
    let mut returning = Returning::new(record);
    let mut reported = None;
    let mut report_loaded = |is_loaded: bool| {
        let readiness = readiness.borrow().clone();
        let unready_reason = readiness.unready_reason(is_loaded);
        let configuration_error = match readiness {
            Readiness::Failed(error) => Some(error),
            Readiness::Ready | Readiness::Checking => None,
        };
        let condition = LocalNodeHealth {
            machine: machine.clone().unwrap_or_default(),
            unready_reason,
            is_disk_full: false,
            configuration_error,
        };
        if reported.as_ref() != Some(&condition) {
            reported = Some(condition.clone());
            report_condition(node, condition);
        }
    };
    while let Some(view) = node.view().await {
        let is_loaded =
            match returning.poll(&view, node.replica_streams().truncations(), loads.get()) {
                ReturnStep::Returned {
                    is_complete,
                    is_unchanged,
                } => {
                    return Ok(CopierReport::Returned {
                        is_complete,
                        is_unchanged,
                    });
                }
                ReturnStep::Load => {
                    report_loaded(false);
                    let log = repair::open(config.data_dir.clone())?;
                    repair_returned_log(node, record.store, &log).await?;
                    send(parent, &CopierReport::Load)?;
                    false
                }
                ReturnStep::Wait { is_loaded } => is_loaded,
            };
        report_loaded(is_loaded);
        on_view(&view);
        sleep(CHECK_INTERVAL).await;
    }
    Err("the node stopped during failback".into())
}

/// Sends a report. There are so few that they always fit into the buffer of the socket.
fn send(mut parent: &UnixStream, report: &CopierReport) -> io::Result<()> {
    let mut line = serde_json::to_vec(report)?;
    line.push(b'\n');
    parent.write_all(&line)
}
