//! Decides when the copies of stores on this machine are compared with others, and when they may be served.
//!
//! All functions block on the disk. `check.rs` has the steps of one attempt, and `dunlin-replication` decides them and
//! moves the data.

mod check;
mod holders;
mod open_log;

use std::io;
use std::time::Duration;

use dunlin_log::{Disk, EndState, LogEnd, OutdatedMark, damaged_segments, segment_numbers};
use dunlin_meta::StoreId;
use dunlin_node::{FailoverRecord, Node};
use dunlin_replication::recovery::{Stage, Step};
use tokio::time::{Instant, sleep};

pub use check::CheckDepth;
use check::CopyCheck;
use holders::NodesWithCopy;
pub(crate) use open_log::serve_repair_requests;

/// Time for which a starting node waits for an unreachable node that has a copy of its store, although its own copy
/// shows no damage. Only comparing the two copies would reveal that this node's disk was rolled back to an older state.
const ABSENCE_GRACE: Duration = Duration::from_secs(3);
/// Interval at which a starting node checks whether it knows the state of the cluster.
const CLUSTER_STATE_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Result of [`check_own_store`]. `unrepaired` lists the segments with damage that no other copy could repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreCheck {
    /// The other copies have nothing that this one lacks.
    Unchanged { unrepaired: Vec<u64> },
    /// The files have changed, so a store that is already open must be opened again.
    Repaired { unrepaired: Vec<u64> },
    /// A failover instance serves the store meanwhile.
    TakenOver(FailoverRecord),
}

/// Result of [`remaining_damage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemainingDamage {
    /// The log is intact and complete.
    None,
    /// The log is damaged or may be incomplete, and the other copies couldn't help.
    Unrepairable,
    /// The log has damage for which no other copy was asked, so it must be checked again before it is opened.
    New,
}

/// Result of [`repair_replica`].
#[derive(Debug, Default)]
pub struct ReplicaRepair {
    pub repaired: Vec<u64>,
    /// Segments that are still damaged.
    pub remaining: Vec<u64>,
}

/// Returns whether a member must call [`check_own_store`] before it opens its log, because opening would fail or remove
/// the evidence of lost data. Otherwise the member can open the log first, as long as it writes nothing.
///
/// # Errors
/// The disk failed.
pub fn needs_repair(disk: &dyn Disk) -> io::Result<bool> {
    let end = LogEnd::examine(disk)?;
    Ok(is_end_doubtful(disk, &end)? || !damaged_segments(disk, &end)?.is_empty())
}

/// Examines a log again after [`check_own_store`] has left the segments in `unrepaired` damaged. A failing disk may
/// have damaged further files since the check has read them.
///
/// # Errors
/// The disk failed.
pub fn remaining_damage(disk: &dyn Disk, unrepaired: &[u64]) -> io::Result<RemainingDamage> {
    let end = LogEnd::examine(disk)?;
    let damaged = with_lost_end(damaged_segments(disk, &end)?, &end);
    if damaged.iter().any(|segment| !unrepaired.contains(segment)) {
        Ok(RemainingDamage::New)
    } else if !damaged.is_empty() || is_end_doubtful(disk, &end)? {
        Ok(RemainingDamage::Unrepairable)
    } else {
        Ok(RemainingDamage::None)
    }
}

/// Compares the log of a node that is not up yet with its other copies, and fetches what the log lacks. Waits for as
/// long as an unreachable node may have missing data, and passes the reason for the wait to `report`. `damaged` lists
/// damaged attachment files that the node needs in order to start.
///
/// # Errors
/// The disk failed, or the node has stopped.
pub async fn check_own_store(
    node: &Node,
    disk: &dyn Disk,
    depth: CheckDepth,
    damaged: &[u64],
    report: impl Fn(String),
) -> io::Result<StoreCheck> {
    let store = own_store(node).await?;
    let grace_end = Instant::now() + ABSENCE_GRACE;
    let mut has_changed = false;
    loop {
        let holders = NodesWithCopy::find(node, store).await?;
        if let Some(record) = holders.failover_record_if_owned_elsewhere() {
            return Ok(StoreCheck::TakenOver(record));
        }
        let mut check = CopyCheck::examine(&holders, disk, depth)?;
        check.add_damaged(damaged);
        check.compare_and_repair().await?;
        if check.has_changed() {
            has_changed = true;
        }
        let absent = check.absent();
        match check.last_step() {
            Step::Wait => {
                let obstacle = check.describe_obstacle();
                report(format!("the store of this node {obstacle}"));
                holders.wait_for_any(&absent, || false).await;
            }
            Step::ServeAfterGrace if Instant::now() < grace_end => {
                let is_over = || Instant::now() >= grace_end;
                holders.wait_for_any(&absent, is_over).await;
            }
            _ => {
                let unrepaired = with_lost_end(check.damaged().to_vec(), check.end());
                return Ok(if has_changed {
                    StoreCheck::Repaired { unrepaired }
                } else {
                    StoreCheck::Unchanged { unrepaired }
                });
            }
        }
    }
}

/// Returns the ID of this node's store. Waits until the node has the current state of the cluster, because the state on
/// its disk may be older.
///
/// # Errors
/// The node has stopped.
pub async fn own_store(node: &Node) -> io::Result<StoreId> {
    loop {
        let view = node.view().await.ok_or(io::ErrorKind::NotConnected)?;
        if view.is_current
            && let Ok(member) = view.state.member(view.me)
        {
            return Ok(member.store);
        }
        sleep(CLUSTER_STATE_POLL_INTERVAL).await;
    }
}

/// Checks and repairs a copy of a store that a failover instance is about to serve. Returns `Ok(true)` if the copy is
/// intact. Returns `Ok(false)` if it stays damaged because no other node can supply the missing data. The instance then
/// handles the damage as a single broker would.
///
/// # Errors
/// The copy must not be served yet, but checked again. The error names the new damage, or the nodes that it waits for.
pub async fn check_before_serving(
    node: &Node,
    store: StoreId,
    disk: &dyn Disk,
    depth: CheckDepth,
) -> io::Result<bool> {
    let holders = NodesWithCopy::find(node, store).await?;
    let mut check = CopyCheck::examine(&holders, disk, depth)?;
    let was_damaged = !check.damaged().is_empty();
    if check.step(Stage::Examined) != Step::Serve {
        check.compare_and_repair().await?;
    }
    let step = check.last_step();
    if step == Step::Wait {
        let obstacle = check.describe_obstacle();
        return Err(io::Error::other(format!(
            "the replica on this node {obstacle}"
        )));
    }
    let unrepaired = with_lost_end(check.damaged().to_vec(), check.end());
    if was_damaged && remaining_damage(disk, &unrepaired)? == RemainingDamage::New {
        return Err(io::Error::other(
            "the replica on this node got further damage during its repair",
        ));
    }
    Ok(step != Step::ServeImperfect)
}

/// Repairs the log of a returning node that has caught up. Returns when the log can be loaded, or when the node owns
/// its store again.
///
/// # Errors
/// The disk failed, or the node has stopped.
pub async fn repair_returned_log(node: &Node, store: StoreId, disk: &dyn Disk) -> io::Result<()> {
    const RETRY_INTERVAL: Duration = Duration::from_secs(2);
    loop {
        let holders = NodesWithCopy::find(node, store).await?;
        let mut check = CopyCheck::examine(&holders, disk, CheckDepth::Records)?;
        if holders.failover_record_if_owned_elsewhere().is_none() || check.damaged().is_empty() {
            return Ok(());
        }
        check.compare_and_repair().await?;
        if !check.damaged().is_empty() {
            let reason = check.describe_obstacle();
            tracing::warn!(
                reason,
                "the store of this node is damaged, so this node cannot take its sessions back yet; the failover \
                 process on another node keeps serving them, and this node retries the repair automatically"
            );
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Repairs the `damaged` segments of a replica that may be in use. If `damaged` is empty, fetches the files that the
/// replica lacks.
///
/// # Errors
/// The disk failed, or the node has stopped.
pub async fn repair_replica(
    node: &Node,
    store: StoreId,
    disk: &dyn Disk,
    damaged: &[u64],
) -> io::Result<ReplicaRepair> {
    own_store(node).await?;
    let holders = NodesWithCopy::find(node, store).await?;
    let mut check = CopyCheck::examine(&holders, disk, CheckDepth::End)?;
    if damaged.is_empty() {
        // The local files are listed before the owner's files. The owner removes a file before its replicas do, so in
        // the other order a removed file could look missing.
        check.add_missing(&segment_numbers(disk)?).await;
    }
    check.add_damaged(damaged);
    let wanted = check.damaged().to_vec();
    // The comparison also runs if no segment is damaged: `is_usable` is false as well if the end mark (the file that
    // records how far the log is complete) is missing. Without that file, the replica could not take over.
    if !check.is_usable() {
        let compared = check.compare_and_repair().await;
        if let Err(error) = compared {
            // A replica that can't be written must not count as current. Closing its stream makes it outdated.
            node.replica_streams().close(store);
            return Err(error);
        }
    }
    let (mut remaining, repaired): (Vec<_>, _) = wanted
        .into_iter()
        .partition(|segment| check.damaged().contains(segment));
    remaining.retain(|segment| check.is_needed(*segment));
    Ok(ReplicaRepair {
        repaired,
        remaining,
    })
}

fn is_end_doubtful(disk: &dyn Disk, end: &LogEnd) -> io::Result<bool> {
    Ok(match end.state {
        EndState::Complete => false,
        // A store that is marked as possibly lacking records must be repaired before it is opened. Opening commits
        // changes and so writes a new end mark (the file that records how far the log is complete), which would hide
        // the missing records.
        EndState::Unknown => end.is_torn || OutdatedMark(disk).exists()?,
        EndState::Lost => true,
    })
}

/// Adds the segment in which the log should end to `damaged`, if the log ends too early. [`damaged_segments`] doesn't
/// list a newest segment whose file is missing.
fn with_lost_end(mut damaged: Vec<u64>, end: &LogEnd) -> Vec<u64> {
    if end.state == EndState::Lost
        && let Some(marked) = end.marked
        && !damaged.contains(&marked.segment)
    {
        damaged.push(marked.segment);
    }
    damaged
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dunlin_log::{FaultyDisk, FileDamage, Log, Options, Urgency, segment_name};

    use super::*;

    /// Returns a log with records in the segments 1 and 3, and an attachment in 2.
    fn filled() -> FaultyDisk {
        let disk = FaultyDisk::new(0);
        let options = Options {
            segment_bytes: 4096,
            low_space_bytes: 0,
            ..Options::default()
        };
        let shared = Arc::new(disk.clone());
        let log = Log::open(shared, options, &mut |_, _| Ok(()), &mut |_| ()).unwrap();
        log.append(&[1; 600], Urgency::Now);
        assert_eq!(log.append_attachment(&[2; 5000]), 2);
        log.append(&[3; 600], Urgency::Now);
        log.commit_all().unwrap();
        disk
    }

    fn remaining(disk: &FaultyDisk, unrepaired: &[u64]) -> RemainingDamage {
        remaining_damage(disk, unrepaired).unwrap()
    }

    #[test]
    fn an_attachment_that_loses_its_header_after_a_check_is_checked_again() {
        let disk = filled();
        disk.damage(&segment_name(2), &FileDamage::Unreadable(3584..4096));
        assert_eq!(remaining(&disk, &[]), RemainingDamage::None);
        disk.damage(&segment_name(2), &FileDamage::Zeroed(0..512));
        assert_eq!(remaining(&disk, &[]), RemainingDamage::New);
    }

    #[test]
    fn only_damage_that_the_check_has_left_is_unrepairable() {
        let disk = filled();
        disk.damage(&segment_name(1), &FileDamage::Zeroed(100..200));
        assert_eq!(remaining(&disk, &[1]), RemainingDamage::Unrepairable);
        disk.damage(&segment_name(2), &FileDamage::Missing);
        assert_eq!(remaining(&disk, &[1]), RemainingDamage::New);
        assert_eq!(remaining(&disk, &[1, 2]), RemainingDamage::Unrepairable);
    }

    #[test]
    fn an_end_that_is_lost_after_a_check_is_checked_again() {
        let disk = filled();
        disk.damage(&segment_name(3), &FileDamage::Missing);
        assert_eq!(remaining(&disk, &[]), RemainingDamage::New);
        assert_eq!(remaining(&disk, &[3]), RemainingDamage::Unrepairable);
    }
}
