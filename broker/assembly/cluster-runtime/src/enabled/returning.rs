//! Start of a node that gets its store from other nodes: from a failover instance, or from replicas if it is damaged.
//!
//! ```text
//!  failover instance               copier (child process)            this process
//!  serves clients ───── log ─────▶ completes the log ──── Load ────▶ loads and follows the log
//!                 ◀─ condition ───                    ◀── LOADED ───
//!  proposes `FailBack` ──────────▶ exits ─────────────── Returned ─▶ reads the rest, and starts as usual
//! ```

use std::io;
use std::os::fd::OwnedFd;
use std::process::{Child, Command};
use std::time::Duration;

use dunlin_catalog::files::preloaded::PreloadedFiles;
use dunlin_config::LoadedConfig;
use dunlin_failover::complete_failback;
use dunlin_log::Directory;
use dunlin_managed::catalog::file;
use dunlin_node::FailoverRecord;
use dunlin_process::instance_channel::COPIER_VARIABLE;
use dunlin_process::node_identity::directory;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::copier::{CopierReport, send_request};
use super::loader::{Loader, Preloaded};
use super::removal;
use crate::error::ClusterError;
use crate::view::StartupWaitReason;
use crate::wait_requests::CopierRequests;

/// Time that the copier gets to exit after its last report, before it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_millis(200);

/// Waits until the failover instance that serves this node's sessions has handed them back, and passes the reason for
/// each wait to `on_wait`. To shorten the clients' downtime, this process reads the store, the metadata log and
/// the catalog while it waits, and returns what it has read.
///
/// # Errors
/// The data directory cannot be used, or the node cannot join its cluster. The error message names the fix.
pub async fn take_store_back(
    loaded: &LoadedConfig,
    requests: &CopierRequests,
    on_wait: impl Fn(StartupWaitReason),
) -> Result<(Preloaded, Option<PreloadedFiles>), ClusterError> {
    let data = &loaded.config.data_dir;
    let locked = Directory::open(data)?;
    tracing::info!("copying sessions back from the node that took them over");
    // This comes first, so that its users have left the memory when those of the metadata log arrive.
    let catalog = file::preload(data).await;
    let copied = copy_back(loaded, requests, on_wait).await;
    let (report, preloaded) = copied.map_err(ClusterError::CopyBack)?;
    let is_complete = match report {
        CopierReport::Failed(error) => return Err(ClusterError::Copier(error)),
        CopierReport::Removed => {
            return removal::rejoin(loaded).map(|()| (Preloaded::default(), None));
        }
        CopierReport::Returned { is_complete, .. } => is_complete,
        CopierReport::Checked { .. }
        | CopierReport::Load
        | CopierReport::Answer(_)
        | CopierReport::Waiting(_) => true,
    };
    let remove_record = || FailoverRecord::remove(&directory(&loaded.config));
    let completed = complete_failback(&locked, is_complete, remove_record).await;
    completed.map_err(|error| ClusterError::Failback(data.clone(), error))?;
    Ok((preloaded, catalog))
}

/// Repairs this node's damaged store with a child process, which fetches the missing data from other nodes. If another
/// node has taken the store over, the child process only records that in the data directory, so that a failback can
/// follow. Returns the segments with damage that no other copy could repair.
///
/// # Errors
/// Fails like [`take_store_back`].
pub async fn repair_store(
    loaded: &LoadedConfig,
    requests: &CopierRequests,
    on_wait: impl Fn(StartupWaitReason),
) -> Result<Vec<u64>, ClusterError> {
    let data = &loaded.config.data_dir;
    let _lock = Directory::open(data)?;
    tracing::warn!(
        "the store in data_dir is incomplete or damaged, comparing it with the copies on other nodes"
    );
    let (report, _) = copy_back(loaded, requests, on_wait)
        .await
        .map_err(ClusterError::Repair)?;
    match report {
        CopierReport::Failed(error) => Err(ClusterError::Copier(error)),
        CopierReport::Removed => removal::rejoin(loaded).map(|()| Vec::new()),
        CopierReport::Checked { unrepaired } => Ok(unrepaired),
        _ => Ok(Vec::new()),
    }
}

/// Runs the child process that fetches this node's store from other nodes into the data directory, and loads the
/// arriving data into memory when the child asks for it. Returns the child's final status message and the loaded data.
async fn copy_back(
    loaded: &LoadedConfig,
    requests: &CopierRequests,
    on_wait: impl Fn(StartupWaitReason),
) -> io::Result<(CopierReport, Preloaded)> {
    let (near, far) = std::os::unix::net::UnixStream::pair()?;
    near.set_nonblocking(true)?;
    let mut reports = BufReader::new(UnixStream::from_std(near.try_clone()?)?).lines();
    let mut copier = StoreCopierProcess::start(far.into())?;
    let mut loader = None::<Loader>;
    let mut calls = requests.open();
    let mut open_call = None;
    loop {
        let line = tokio::select! {
            line = reports.next_line() => line,
            Some((request, reply)) = calls.recv(), if open_call.is_none() => {
                // Writing fails if the copier has exited, which the next read shows.
                open_call = send_request(&near, &request).is_ok().then_some(reply);
                continue;
            }
        };
        // Reading can also fail because the copier has exited.
        let Ok(Some(line)) = line else { break };
        let report = serde_json::from_str(&line)?;
        if let CopierReport::Answer(answer) = report {
            if let Some(reply) = open_call.take() {
                // The caller may have stopped waiting, so errors are ignored.
                let _ = reply.send(answer);
            }
            continue;
        }
        if let CopierReport::Waiting(wait) = report {
            on_wait(wait);
            continue;
        }
        if let CopierReport::Load = report {
            if let Some(outdated) = loader.take() {
                outdated.finish().await;
            }
            let node_directory = directory(&loaded.config);
            let socket = near.try_clone()?;
            let data = loaded.config.data_dir.clone();
            loader = Some(Loader::start(data, node_directory, socket)?);
            continue;
        }
        // The copier closes its socket by exiting, after it has written its log.
        let _ = timeout(EXIT_TIMEOUT, reports.next_line()).await;
        let preloaded = match (&report, loader) {
            (
                CopierReport::Returned {
                    is_unchanged: true, ..
                },
                Some(loader),
            ) => loader.finish().await,
            _ => Preloaded::default(),
        };
        return Ok((report, preloaded));
    }
    let status = copier.0.wait()?;
    if let Some(code) = status.code().filter(|code| *code > 1) {
        // Service managers decide by the exit code whether a restart can help.
        tracing::error!(
            code,
            "cannot copy sessions back from the node that took them over, because the child process that copies them \
             has failed; exiting without changing the sessions on other nodes: fix the error logged above, then start \
             this node again"
        );
        std::process::exit(code);
    }
    Err(io::Error::other(format!(
        "the child process has ended with {status}"
    )))
}

/// The child process that copies the sessions back. Dropping this value kills the process.
struct StoreCopierProcess(Child);

impl StoreCopierProcess {
    fn start(socket: OwnedFd) -> io::Result<Self> {
        let mut command = Command::new("/proc/self/exe");
        command.args(std::env::args_os().skip(1));
        // The service manager must only get the status of the node.
        command
            .env(COPIER_VARIABLE, "1")
            .env_remove("NOTIFY_SOCKET");
        command.stdin(socket).spawn().map(StoreCopierProcess)
    }
}

impl Drop for StoreCopierProcess {
    fn drop(&mut self) {
        // Both calls do nothing if the process has exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
