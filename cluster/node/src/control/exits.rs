//! Distinguishes unexpected exits of other nodes from planned ones.

use std::collections::BTreeMap;

use dunlin_meta::{NodeId, Refusal};
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{self, Receiver};

use crate::metadata::proposals::Reply;

/// Exits of other nodes for which this node has proposed `Down`.
///
/// The notice of an exit can overtake the log entry with which the node has stopped or was removed. So an exit only
/// counts as unexpected once the metadata log has accepted the proposal.
#[derive(Default)]
pub(crate) struct PendingNodeExits(BTreeMap<NodeId, Receiver<Result<(), Refusal>>>);

impl PendingNodeExits {
    /// Starts to track the exit of a node. Returns the reply channel that the caller passes along with its proposal to
    /// mark the node as down, or `None` if an earlier such proposal has no result yet.
    pub fn add(&mut self, node: NodeId) -> Option<Reply> {
        if self.0.contains_key(&node) {
            return None;
        }
        let (reply, result) = oneshot::channel();
        self.0.insert(node, result);
        Some(reply)
    }

    /// Returns the nodes that were marked as down because of their exit since the last call.
    pub fn take_unexpectedly_exited_nodes(&mut self) -> Vec<NodeId> {
        let mut unexpected = Vec::new();
        self.0.retain(|node, result| {
            let result = result.try_recv();
            if result == Ok(Ok(())) {
                unexpected.push(*node);
            }
            result == Err(TryRecvError::Empty)
        });
        unexpected
    }
}

#[cfg(test)]
mod tests {
    use dunlin_meta::Epoch;

    use super::*;
    use crate::testing::id;

    #[test]
    fn only_the_exit_of_a_node_that_was_still_up_is_unexpected() {
        let mut exits = PendingNodeExits::default();
        let stopped = Refusal::EpochEnded { newest: Epoch(1) };
        let results = [Ok(()), Err(Refusal::Removed), Err(stopped)];
        let replies = [1, 2, 3].map(|node| exits.add(id(node)).expect("the first notice"));
        assert!(exits.add(id(1)).is_none());
        assert_eq!(exits.take_unexpectedly_exited_nodes(), []);
        for (reply, result) in replies.into_iter().zip(results) {
            reply.send(result).expect("it is awaited");
        }
        assert_eq!(exits.take_unexpectedly_exited_nodes(), [id(1)]);
        assert!(exits.0.is_empty());
    }
}
