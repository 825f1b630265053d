//! Restarts a node whose sessions another node has taken over.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_failover::FailoverCoordinator;
use dunlin_node::Node;
use tokio::time::{Instant, sleep};

use super::instances::Instances;
use super::removal::restart_process;

/// Interval at which a node checks whether another node has taken over its sessions, for example during a network
/// partition.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Shortest interval of the checks until this process has been up for the first time. After a crash, a failover is likely.
const START_CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// Ratio of the time that a start has taken so far to the interval of its checks, because it may wait without end.
const START_BACKOFF_DIVISOR: u32 = 100;

/// Restarts this process if other nodes have taken over its sessions, so that it copies them back. Returns when the
/// node stops.
pub async fn restart_on_failover(
    node: Arc<Node>,
    coordinator: Rc<FailoverCoordinator<Instances>>,
    directory: PathBuf,
) {
    let started = Instant::now();
    let mut is_starting = true;
    while let Some(view) = node.periodic_view().await {
        if view.is_up || view.failover.is_some() {
            is_starting = false;
        }
        if let Some(record) = view.failover.filter(|_| !coordinator.is_stopping()) {
            tracing::warn!(
                "another node has taken over the sessions of this node; this node now restarts itself to discard its \
                 outdated state and copy the sessions back"
            );
            match record.save(&directory) {
                Ok(()) => {
                    coordinator.host().kill_all();
                    restart_process();
                }
                Err(error) => {
                    tracing::error!(%error, "cannot write to data_dir, so this node cannot take its sessions back, retrying")
                }
            }
        }
        drop(view);
        if is_starting {
            let interval = started.elapsed() / START_BACKOFF_DIVISOR;
            sleep(interval.clamp(START_CHECK_INTERVAL, CHECK_INTERVAL)).await;
        } else {
            node.ticks().next_poll(CHECK_INTERVAL).await;
        }
    }
}
