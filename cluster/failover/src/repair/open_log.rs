//! Repairs the files of the log that this process serves.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use dunlin_log::{Log, LogReplica, RepairState, segment_name};
use dunlin_node::Node;
use dunlin_replication::Repair;
use tokio::time::{sleep, timeout};

use super::holders::{ANSWER_TIMEOUT, NodesWithCopy, absent};

/// Pause before each attempt to serve repair requests.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Pause after the disk has failed during a repair.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Time for the log to start a new segment. It can't while a commit waits for a replica, which may wait for the repair.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves the requests in [`Log::repairs`] until the node stops.
pub(crate) async fn serve_repair_requests(node: Arc<Node>, log: Arc<Log>) {
    while !node.has_ended() {
        tokio::select! {
            biased;
            () = wait_for_request(&log) => {
                // Pending repairs also concern the choice of followers.
                node.ticks().note_activity();
                sleep(POLL_INTERVAL).await;
            }
            () = node.ticks().next_poll(POLL_INTERVAL) => {}
        }
        let pending = log.repairs().pending();
        if pending.is_empty() {
            log.repairs().set_nodes_awaited_for_repair(Vec::new());
        } else if node.view().await.is_some_and(|view| view.is_up)
            && let Err(error) = repair(&node, &log, &pending).await
        {
            tracing::error!(%error, "cannot repair a damaged file in data_dir, retrying: check the disk");
            sleep(RETRY_INTERVAL).await;
        }
    }
}

async fn wait_for_request(log: &Log) {
    poll_fn(|context| {
        log.repairs().wake_at_request(context.waker());
        if log.repairs().pending().is_empty() {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    })
    .await;
}

/// Waits until the log has started a segment after this one. Returns `false` if that takes too long.
async fn closes_in_time(log: &Log, segment: u64) -> bool {
    let closed = async {
        while log.end().segment == segment {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(CLOSE_TIMEOUT, closed).await.is_ok()
}

/// Repairs segments. If that needs a node that is absent, waits until another attempt is worthwhile.
async fn repair(node: &Node, log: &Log, segments: &[u64]) -> io::Result<()> {
    // The open file has batches that the other copies may lack.
    log.restore_newest_segment()?;
    let holders =
        NodesWithCopy::find(node, node.store_id().ok_or(io::ErrorKind::NotConnected)?).await?;
    let nodes = holders.all();
    let mut repair = Repair::of_open_log(&**log.disk(), holders.is_own_current);
    holders.connect(&mut repair, &nodes, ANSWER_TIMEOUT).await;
    let mut waiting = Vec::new();
    for &segment in segments {
        let end = log.end();
        let limit = if segment == end.segment {
            end.offset
        } else {
            u64::MAX
        };
        let is_intact = repair.repair_segment(segment, limit).await?;
        if log.segment_bytes(segment).is_none() {
            // Compaction has removed the file meanwhile, and the repair may have created it again.
            LogReplica::new(log.disk().clone()).remove(segment)?;
            continue;
        }
        if segment == end.segment && (!is_intact || repair.changed().contains(&segment)) {
            // Later batches must not depend on a file that was damaged.
            log.start_segment();
            log.commit_now();
        }
        let state = if is_intact {
            RepairState::Repaired
        } else if segment == end.segment && closes_in_time(log, segment).await {
            // If nothing is left of the file, only the header of the next segment identifies an outdated copy of it.
            RepairState::Pending
        } else if absent(&repair, &nodes).is_empty() {
            tracing::error!(
                file = segment_name(segment),
                "cannot repair a damaged file in data_dir, because no other node has an intact copy of the damaged \
                 part; the data in that part may be lost: check the disk of this node"
            );
            RepairState::Failed
        } else {
            waiting.push(segment);
            RepairState::Pending
        };
        log.repairs().record(segment, state)?;
    }
    holders.report(&repair, true);
    let absent = absent(&repair, &nodes);
    // This ends the streams, which occupy a thread on each of the other nodes.
    drop(repair);
    let Some(file) = waiting.first().copied().map(segment_name) else {
        log.repairs().set_nodes_awaited_for_repair(Vec::new());
        return Ok(());
    };
    let names = holders.names(&absent);
    if names != log.repairs().awaited() {
        tracing::warn!(
            file,
            nodes = names.join(", "),
            "a file in data_dir is damaged, waiting for a node that has a copy: start or update that node, or use `dunlin cluster remove` if it is lost"
        );
    }
    log.repairs().set_nodes_awaited_for_repair(names);
    holders
        .wait_for_any(&absent, || log.repairs().pending() != waiting)
        .await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use dunlin_log::{MemoryDisk, Options, Urgency};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_repair_does_not_wait_forever_for_a_log_that_cannot_commit() {
        let disk = Arc::new(MemoryDisk::default());
        let log = Log::open(disk, Options::default(), &mut |_, _| Ok(()), &mut |_| ());
        let log = log.expect("an empty disk");
        log.append(b"record", Urgency::Now);
        log.commit_all().expect("it is written");
        let segment = log.end().segment;
        log.start_segment();
        assert!(!closes_in_time(&log, segment).await);
        log.commit_all().expect("it is written");
        assert!(closes_in_time(&log, segment).await);
    }
}
