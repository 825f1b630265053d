//! The status that a simulated process reports, as the server does for `dunlin cluster status`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_node::{ClusterProblem, ClusterProblemKind, Node, NodeCondition, NodeId};
use tokio::time::sleep;

use crate::incidents::MachineIndex;

/// Interval at which a process collects the problems of the cluster.
const COLLECT_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Status {
    /// State of the disk that was reported last.
    is_disk_full: Cell<Option<bool>>,
    voters: RefCell<Vec<NodeId>>,
    problems: RefCell<Vec<ClusterProblem>>,
}

impl Status {
    /// Tells the other nodes if the disk of this node has become full, or has space again.
    pub fn report_disk(&self, node: &Node, machine: MachineIndex, is_disk_full: bool) {
        if self.is_disk_full.replace(Some(is_disk_full)) != Some(is_disk_full) {
            node.set_condition(NodeCondition {
                is_disk_full,
                ..condition(machine)
            });
        }
    }

    /// Collects the problems and the voters that the node knows. Never returns.
    pub async fn collect(self: Rc<Self>, node: Arc<Node>) {
        loop {
            sleep(COLLECT_INTERVAL).await;
            let problems = node.problems().await;
            self.problems.replace(problems);
            let voters = node.view().await.map(|view| view.voters);
            self.voters.replace(voters.unwrap_or_default());
        }
    }

    pub fn voters(&self) -> BTreeSet<NodeId> {
        self.voters.borrow().iter().copied().collect()
    }

    /// Returns whether the problems include a full disk on the node with this name.
    pub fn has_full_disk(&self, name: &str) -> bool {
        let problems = self.problems.borrow();
        let mut problems = problems.iter();
        problems.any(|it| it.kind == ClusterProblemKind::Disk && it.subject == name)
    }
}

/// Returns the condition of a healthy node on a machine.
pub fn condition(machine: MachineIndex) -> NodeCondition {
    NodeCondition {
        machine: machine.to_string(),
        ..NodeCondition::default()
    }
}
