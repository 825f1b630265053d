//! The order in which a node takes its store back from a failover instance.
//!
//! 1. [`wait_for_failover`]: the node learns that another process serves its store, records that, and restarts.
//! 2. [`Copier::run`]: a process without a store receives the log, and has it loaded, until the store has returned.
//! 3. [`complete_failback`]: the node removes the record, and can start with its store.

use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::time::Duration;

use dunlin_log::{Disk, trim_replica};
use dunlin_node::{FailoverRecord, Node, NodeCondition};
use dunlin_reconciler::{Readiness, ReadinessChecks, keep_checking};
use dunlin_service::Call;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::coordinator::FailoverCoordinator;
use crate::host::FailoverHost;
use crate::removal::unless_removed;
use crate::repair::repair_returned_log;
use crate::returning::{ReturnStep, Returning};

/// Interval at which a node checks whether another node has taken over its sessions, for example during a network
/// partition.
const FAILOVER_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Shortest interval of these checks until the process has been up for the first time. After a crash, a failover is likely.
const START_CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// Ratio of the time that a start has taken so far to the interval of its checks, because it may wait without end.
const START_BACKOFF_DIVISOR: u32 = 100;
/// Interval at which the copier checks whether the failback is complete. Clients wait meanwhile.
const RETURN_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Interval at which a failed disk operation is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Waits until another node has taken over this node's sessions, and `save` has recorded that in the data directory.
/// The process must then end its failover instances and restart. Returns `None` when the node stops.
pub async fn wait_for_failover(
    node: &Node,
    coordinator: &FailoverCoordinator<impl FailoverHost>,
    save: impl Fn(FailoverRecord) -> io::Result<()>,
) -> Option<FailoverRecord> {
    let mut starting_since = Some(Instant::now());
    loop {
        let view = node.periodic_view().await?;
        if view.is_up || view.failover.is_some() {
            starting_since = None;
        }
        if let Some(record) = view.failover.filter(|_| !coordinator.is_stopping()) {
            tracing::warn!(
                "another node has taken over the sessions of this node; this node now restarts itself to discard its \
                 outdated state and copy the sessions back"
            );
            match save(record) {
                Ok(()) => return Some(record),
                Err(error) => log_write_failure(&error),
            }
        }
        drop(view);
        if let Some(started) = starting_since {
            let interval = started.elapsed() / START_BACKOFF_DIVISOR;
            sleep(interval.clamp(START_CHECK_INTERVAL, FAILOVER_CHECK_INTERVAL)).await;
        } else {
            node.ticks().next_poll(FAILOVER_CHECK_INTERVAL).await;
        }
    }
}

/// The disk of a returning node, and the process that is going to serve its store.
#[allow(async_fn_in_trait, reason = "all calls are made on one thread")]
pub trait CopierHost {
    type Log: Disk;

    /// Returns the condition of a healthy node on this machine.
    fn condition(&self) -> NodeCondition;

    /// Opens the log that receives the store.
    fn open_log(&self) -> io::Result<Self::Log>;

    /// Discards the sessions that were loaded into memory, and starts to load and follow the log.
    fn start_load(&self) -> io::Result<()>;

    /// Returns the number of loads that have reached the end of the log, or have failed.
    fn completed_loads(&self) -> u64;

    /// Does what failover instances need from their parent process, for as long as the copier runs any.
    async fn support_instances(&self);
}

/// The way in which a [`Copier`] has ended.
pub enum CopierEnd<E> {
    /// The node owns its store again.
    Returned {
        /// Whether the node had caught up.
        is_complete: bool,
        /// Whether the last load is still valid.
        is_unchanged: bool,
    },
    /// The node was removed from its cluster.
    Removed,
    /// The metadata log has stopped.
    Stopped,
    /// The node's own configuration has this error, so the node could not serve its sessions.
    CannotStart(E),
}

/// A process that acts as a returning node in the cluster, and receives its store.
pub struct Copier<'a, H> {
    pub node: &'a Node,
    pub record: FailoverRecord,
    /// Runs failover instances if returning nodes have the only copies of each other's stores.
    pub coordinator: &'a FailoverCoordinator<H>,
    /// Value of `cluster.takeover`.
    pub takeover_delay: Duration,
    /// Gets the results of the checks whether the node could start.
    pub readiness: &'a watch::Sender<Readiness>,
}

impl<H: FailoverHost> Copier<'_, H> {
    /// Receives replicas with `receive` until the node owns its store again. The store only returns when it is loaded
    /// and `checks` have passed, which keeps the downtime of clients short.
    ///
    /// # Errors
    /// The disk has failed, or the log cannot be loaded.
    pub async fn run<C: ReadinessChecks>(
        &self,
        host: &impl CopierHost,
        checks: C,
        receive: impl AsyncFn(Call) -> io::Result<()> + 'static,
    ) -> io::Result<CopierEnd<C::Error>> {
        accept_replicas(self.node, self.readiness.subscribe(), receive);
        // Other nodes repeat all other calls when this node is ready.
        self.node.dispatcher().close_unserved();
        let copy = async {
            tokio::select! {
                biased;
                error = keep_checking(checks, self.node, self.readiness) => Ok(CopierEnd::CannotStart(error)),
                end = self.wait_for_store(host) => end,
                never = self.serve_stores_in_deadlock(host) => match never {},
            }
        };
        let end = unless_removed(self.node, copy).await;
        end.unwrap_or(Ok(CopierEnd::Removed))
    }

    /// Carries out the steps of [`Returning`] until the store has returned.
    async fn wait_for_store<E>(&self, host: &impl CopierHost) -> io::Result<CopierEnd<E>> {
        let node = self.node;
        let mut returning = Returning::new(self.record);
        let healthy = host.condition();
        let mut reported = None;
        let mut report_loaded = |is_loaded: bool| {
            let condition = describe(&self.readiness.borrow(), is_loaded, &healthy);
            if reported.as_ref() != Some(&condition) {
                reported = Some(condition.clone());
                node.set_condition(condition);
            }
        };
        while let Some(view) = node.view().await {
            let loads = host.completed_loads();
            match returning.poll(&view, node.replica_streams().truncations(), loads) {
                ReturnStep::Returned {
                    is_complete,
                    is_unchanged,
                } => {
                    return Ok(CopierEnd::Returned {
                        is_complete,
                        is_unchanged,
                    });
                }
                ReturnStep::Load => {
                    // The instance must keep the store from now on, and a repair can take long.
                    report_loaded(false);
                    let log = host.open_log()?;
                    repair_returned_log(node, self.record.store, &log).await?;
                    host.start_load()?;
                    report_loaded(false);
                }
                ReturnStep::Wait { is_loaded } => report_loaded(is_loaded),
            }
            // The instances have no configuration until one has passed the checks.
            if *self.readiness.borrow() == Readiness::Ready {
                self.coordinator.check_for_deadlock(&view);
            }
            sleep(RETURN_CHECK_INTERVAL).await;
        }
        Ok(CopierEnd::Stopped)
    }

    /// Runs failover instances from the moment when this node is in a deadlock with other returning nodes.
    async fn serve_stores_in_deadlock(&self, host: &impl CopierHost) -> Infallible {
        self.coordinator.wait_for_deadlock().await;
        tokio::join!(
            self.coordinator.run(self.takeover_delay),
            host.support_instances()
        );
        pending().await
    }
}

/// Makes the log of a returned store usable, and then calls `remove_record` until it has removed the
/// [`FailoverRecord`]. Nothing may write to the log any more.
///
/// # Errors
/// An incomplete log cannot be trimmed.
pub async fn complete_failback(
    log: &dyn Disk,
    is_complete: bool,
    remove_record: impl Fn() -> io::Result<()>,
) -> io::Result<()> {
    if !is_complete {
        tracing::warn!(
            "the cluster has returned this node's sessions before this node had copied all changes from the \
             failover instance that served them, because no newer copy is available: changes that the instance \
             has acknowledged may be lost"
        );
        trim_replica(log).map_err(io::Error::other)?;
    }
    while let Err(error) = remove_record() {
        log_write_failure(&error);
        sleep(RETRY_INTERVAL).await;
    }
    tracing::info!("failback complete: this node has its sessions back");
    Ok(())
}

/// Receives replicas, but only if this node could start.
fn accept_replicas(
    node: &Node,
    readiness: watch::Receiver<Readiness>,
    receive: impl AsyncFn(Call) -> io::Result<()> + 'static,
) {
    node.dispatcher().replica.serve(async move |call, ()| {
        if Readiness::allows_replica(readiness.clone()).await {
            receive(call).await?;
        }
        Ok(())
    });
}

/// Returns the condition that a returning node reports.
fn describe(readiness: &Readiness, is_loaded: bool, healthy: &NodeCondition) -> NodeCondition {
    let unready_reason = readiness.unready_reason(is_loaded).unwrap_or_default();
    let configuration_error = match readiness {
        Readiness::Failed(error) => error.clone(),
        Readiness::Ready | Readiness::Checking => String::new(),
    };
    NodeCondition {
        unready_reason: unready_reason.into(),
        configuration_error,
        ..healthy.clone()
    }
}

fn log_write_failure(error: &io::Error) {
    tracing::error!(%error, "cannot write to data_dir, so this node cannot take its sessions back, retrying");
}
