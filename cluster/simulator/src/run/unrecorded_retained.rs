//! Follows the retained messages whose only disk was lost, until another node must have recorded them or none has them.

use std::time::Duration;

use dunlin_meta::StoreId;

use crate::cluster::Cluster;
use crate::incidents::{MachineIndex, NodeIndex};
use crate::time::SimTime;

/// Time after which nodes must have recorded the retained messages of an unserved store without a current replica: 10 s,
/// plus a margin for slow clocks and the commit.
const RECORDED_WITHIN: Duration = Duration::from_secs(11);

/// Messages that a lost machine has acknowledged without a replica. Other nodes keep the retained ones in memory.
pub struct UnrecordedRetained {
    pub numbers: Vec<u64>,
    pub lost_at: SimTime,
    /// Stores whose last current copy was on the lost machine.
    stores: Vec<StoreId>,
    /// Nodes on other machines whose process has been running since the loss.
    holders: Vec<NodeIndex>,
    /// Time at which the owner of one of the stores was first marked as down. That needs a majority.
    unserved_since: Option<SimTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    InMemory,
    /// Another node had to record or copy the messages, so the checks excuse no loss.
    Kept,
    /// All processes that had the messages have ended before they had to record them.
    Lost,
}

impl UnrecordedRetained {
    /// Starts to follow the messages of a machine that is about to be lost.
    pub fn new(
        cluster: &Cluster,
        lost: MachineIndex,
        stores: Vec<StoreId>,
        numbers: Vec<u64>,
    ) -> Self {
        let mut holders = Vec::new();
        for (index, node) in cluster.nodes.iter().enumerate() {
            let process = node.process.as_ref();
            if node.machine != lost
                && process.is_some_and(|process| !process.is_store_copier_process())
            {
                holders.push(index);
            }
        }
        let owners = stores.iter().filter_map(|store| cluster.owner_of(*store));
        let unserved_since = owners
            .map(|owner| &cluster.nodes[owner])
            .filter(|owner| owner.is_marked_down)
            .map(|owner| owner.marked_down_at)
            .min();
        UnrecordedRetained {
            numbers,
            lost_at: cluster.now,
            stores,
            holders,
            unserved_since,
        }
    }

    /// Returns what has become of the messages. Must be called between the end of a process and the start of the next.
    pub fn observe(&mut self, cluster: &Cluster) -> Fate {
        self.holders
            .retain(|node| cluster.nodes[*node].process.is_some());
        let is_unserved = |store: &StoreId| {
            cluster.state().is_some_and(|state| {
                state
                    .store(*store)
                    .is_none_or(|store| !state.is_up(store.owner))
            })
        };
        if self.stores.iter().any(is_unserved) {
            self.unserved_since.get_or_insert(cluster.now);
        }
        // A starting node copies the retained messages from the others.
        let is_copied = cluster.nodes.iter().enumerate().any(|(index, node)| {
            !self.holders.contains(&index)
                && node
                    .running()
                    .is_some_and(|process| process.serves_retained())
        });
        self.fate(is_copied, cluster.now)
    }

    fn fate(&self, is_copied: bool, now: SimTime) -> Fate {
        let is_due = self
            .unserved_since
            .is_some_and(|since| now > since + RECORDED_WITHIN);
        if is_due || is_copied {
            Fate::Kept
        } else if self.holders.is_empty() {
            Fate::Lost
        } else {
            Fate::InMemory
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_only_lost_if_all_holders_end_before_they_must_record_them() {
        let now = SimTime::from_secs(30);
        for (holders, unserved_since, is_copied, expected) in [
            (vec![], None, false, Fate::Lost),
            (vec![], Some(25), false, Fate::Lost),
            (vec![], Some(15), false, Fate::Kept),
            (vec![], None, true, Fate::Kept),
            (vec![1], Some(25), false, Fate::InMemory),
            (vec![1], Some(15), false, Fate::Kept),
            (vec![1], None, true, Fate::Kept),
        ] {
            let unrecorded = UnrecordedRetained {
                numbers: vec![0],
                lost_at: SimTime::ZERO,
                stores: Vec::new(),
                holders,
                unserved_since: unserved_since.map(SimTime::from_secs),
            };
            assert_eq!(unrecorded.fate(is_copied, now), expected);
        }
    }
}
