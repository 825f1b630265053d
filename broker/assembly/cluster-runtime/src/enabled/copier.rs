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

use dunlin_config::{ByteSize, Config, ConfigSnapshot, LoadedConfig, StoreKind};
use dunlin_data_dir::disk_watch::DiskWatch;
use dunlin_data_dir::storage::restore::restore;
use dunlin_failover::{
    CheckDepth, Copier, CopierEnd, CopierHost, FailoverCoordinator, StoreCheck, unless_removed,
};
use dunlin_log::Directory;
use dunlin_managed::uploads::Uploads;
use dunlin_node::{FailoverRecord, Node, NodeCondition};
use dunlin_process::instance_channel::{COPIER_VARIABLE, LOADED};
use dunlin_process::node_identity::directory;
use dunlin_process::signals::Signals;
use dunlin_reconciler::Readiness;
use dunlin_service::Call;
use dunlin_store::Preload;
use rustix::process::{Signal, set_parent_process_death_signal};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::watch;

use super::instances::Instances;
use super::membership::Cluster;
use super::problems::healthy_condition;
use super::readiness::Checks;
use super::replication::receive_replica;
use super::{commands, repair, start, status, waiting};
use crate::error::ClusterError;
use crate::view::StartupWaitReason;
use crate::wait_requests::{WaitAnswer, WaitError, WaitRequest};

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
    /// This node owns its store again, see [`CopierEnd::Returned`].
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
        let checked = unless_removed(&node, check(&node, config, report)).await;
        return Ok(checked.unwrap_or(Ok(CopierReport::Removed))?);
    };
    // Another returning node may wait for a file that only this one has.
    Cluster::of(node.clone()).serve_uploads(Uploads::new(&config.data_dir));
    let readiness = watch::Sender::new(Readiness::Checking);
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
    let checks = Checks {
        node: &node,
        local,
        instances: coordinator.host(),
    };
    let host = Host {
        node: &node,
        config,
        parent,
        loads,
        instances: coordinator.host(),
    };
    let copier = Copier {
        node: &node,
        record,
        coordinator: &coordinator,
        takeover_delay: config.cluster.takeover,
        readiness: &readiness,
    };
    let own_node = node.clone();
    let own_config = config.clone();
    let receive =
        async move |call: Call| receive_replica(&own_node, call.into_stream(), &own_config, true);
    let end = tokio::select! {
        never = waiting::report_changes(&node, activity, None, report) => match never {},
        end = copier.run(&host, checks, receive) => end?,
    };
    match end {
        CopierEnd::Returned {
            is_complete,
            is_unchanged,
        } => Ok(CopierReport::Returned {
            is_complete,
            is_unchanged,
        }),
        CopierEnd::Removed => Ok(CopierReport::Removed),
        CopierEnd::Stopped => Err("the node stopped during failback".into()),
        CopierEnd::CannotStart(error) => Err(error.into()),
    }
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

/// The data directory, and the parent process, which loads the store.
struct Host<'a> {
    node: &'a Node,
    config: &'a Config,
    parent: &'a UnixStream,
    loads: &'a Cell<u64>,
    instances: &'a Instances,
}

impl CopierHost for Host<'_> {
    type Log = Directory;

    fn condition(&self) -> NodeCondition {
        healthy_condition(self.config)
    }

    fn open_log(&self) -> io::Result<Directory> {
        repair::open(self.config.data_dir.clone())
    }

    fn start_load(&self) -> io::Result<()> {
        send(self.parent, &CopierReport::Load)
    }

    fn completed_loads(&self) -> u64 {
        self.loads.get()
    }

    async fn support_instances(&self) {
        // The parent process has the preloaded store in its memory.
        let parent = Some(std::os::unix::process::parent_id());
        tokio::join!(
            self.instances.share_tables(self.node),
            self.instances
                .exchange_memory_use_with_child_processes(parent)
        );
    }
}

/// Sends a report. There are so few that they always fit into the buffer of the socket.
fn send(mut parent: &UnixStream, report: &CopierReport) -> io::Result<()> {
    let mut line = serde_json::to_vec(report)?;
    line.push(b'\n');
    parent.write_all(&line)
}
