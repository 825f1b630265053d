//! Checks that a node with a full disk refuses messages, and that all nodes report its disk.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::incidents::{IncidentKind, MachineIndex};
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

/// Time within which a node must report that the disk of a linked node has become full, or has space again. A lost
/// report is repeated after 5 seconds.
const MAX_REPORT_TIME: Duration = Duration::from_secs(8);

#[derive(Default)]
pub struct FullDisks {
    /// Messages that were published to a node with a full disk, with the node and the time.
    published: BTreeMap<u64, (MachineIndex, SimTime)>,
    /// Since when the first node has reported the wrong state for the disk of the second one.
    wrong_since: BTreeMap<(MachineIndex, MachineIndex), SimTime>,
}

impl FullDisks {
    /// Records that a client publishes a message on a connection that `node` serves itself.
    pub fn record_publish(&mut self, cluster: &Cluster, node: MachineIndex, number: u64) {
        if is_full_since(cluster, node, cluster.now) {
            self.published.insert(number, (node, cluster.now));
        }
    }

    /// Stops expecting a refusal of the messages of a client that has reconnected, because it may resend them to
    /// another node whose disk has room. `is_publisher_of` returns whether that client published the message with a
    /// given number.
    pub fn reconnected(&mut self, is_publisher_of: impl Fn(u64) -> bool) {
        self.published.retain(|number, _| !is_publisher_of(*number));
    }

    /// Checks a message that was acknowledged without an error.
    ///
    /// # Errors
    /// The disk of the publisher's node has been full since the message was published.
    pub fn check_accepted(&self, cluster: &Cluster, number: u64) -> Result<(), Violation> {
        match self.published.get(&number) {
            Some(&(node, at)) if is_full_since(cluster, node, at) => {
                Err(ViolationKind::FullDiskAccepts.because(format!(
                    "node {node} accepted message {number}, although its disk is full"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Checks which disks the nodes report as full.
    ///
    /// # Errors
    /// A node has reported the wrong state for too long.
    pub fn check_reports(&mut self, cluster: &Cluster) -> Result<(), Violation> {
        let before = std::mem::take(&mut self.wrong_since);
        let serving = cluster
            .regular_nodes()
            .iter()
            .zip(0..)
            .filter_map(|(it, node)| {
                let process = it.process.as_ref().filter(|it| it.is_listening())?;
                (it.is_running() && !it.has_outage).then_some((node, &it.info, process))
            });
        for (observer, observer_info, process) in serving.clone() {
            for (node, info, _) in serving.clone() {
                let is_known =
                    node == observer || cluster.network.is_linked(observer_info.id, info.id);
                let is_full = is_full_since(cluster, node, cluster.now);
                if !is_known || process.reports_full_disk(&info.name) == is_full {
                    continue;
                }
                let since = before.get(&(observer, node)).copied();
                let since = since.unwrap_or(cluster.now);
                self.wrong_since.insert((observer, node), since);
                if cluster.now - since > MAX_REPORT_TIME {
                    let (reported, actual) = if is_full {
                        ("healthy", "full")
                    } else {
                        ("full", "healthy")
                    };
                    return Err(ViolationKind::DiskStatusWrong.because(format!(
                        "node {observer} has reported the {actual} disk of node {node} as {reported} since {since:.3?}"
                    )));
                }
            }
        }
        Ok(())
    }
}

/// Returns whether the disk of a node is full, and has been since `since`.
fn is_full_since(cluster: &Cluster, node: MachineIndex, since: SimTime) -> bool {
    let mut incidents = cluster.incidents.during(since, since);
    incidents
        .any(|it| it.kind == IncidentKind::FullDisk && it.node == node && it.end == SimTime::MAX)
}
