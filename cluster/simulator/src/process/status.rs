//! The status that a simulated process reports, as the server does for `dunlin cluster status`.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_node::{ClusterProblem, ClusterProblemKind, Node, NodeCondition};
use tokio::time::sleep;

/// Interval at which a process collects the problems of the cluster.
const COLLECT_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Status {
    is_disk_full: Cell<bool>,
    problems: RefCell<Vec<ClusterProblem>>,
}

impl Status {
    /// Tells the other nodes if the disk of this node has become full, or has space again.
    pub fn report_disk(&self, node: &Node, is_disk_full: bool) {
        if self.is_disk_full.replace(is_disk_full) != is_disk_full {
            node.set_condition(NodeCondition {
                is_disk_full,
                ..NodeCondition::default()
            });
        }
    }

    /// Collects the problems that the node knows. Never returns.
    pub async fn collect_problems(self: Rc<Self>, node: Arc<Node>) {
        loop {
            sleep(COLLECT_INTERVAL).await;
            let problems = node.problems().await;
            self.problems.replace(problems);
        }
    }

    /// Returns whether the problems include a full disk on the node with this name.
    pub fn has_full_disk(&self, name: &str) -> bool {
        let problems = self.problems.borrow();
        let mut problems = problems.iter();
        problems.any(|it| it.kind == ClusterProblemKind::Disk && it.subject == name)
    }
}
