//! Collects the proposals of several nodes on the leader, so that they share one round of appends, syncs and confirmations.
//!
//! The leader waits for nodes that have just proposed something, and for the end of the previous round. So rounds get
//! larger with the load, and a single proposer is never delayed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use dunlin_meta::NodeId;

/// Time after a proposal for which the leader expects another one from its node.
const ACTIVITY_TIME: Duration = Duration::from_millis(100);

/// Time that a round waits for each other active node. A round costs more in a larger cluster.
const DELAY_PER_NODE: Duration = Duration::from_millis(2);

/// Longest time for which a proposal waits, for example because a node hangs.
const MAX_DELAY: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(crate) struct Rounds {
    /// Proposals of the next round, which have arrived within [`MAX_DELAY`].
    waiting: Vec<(NodeId, Vec<u8>)>,
    /// Time of the last proposal of each active node.
    active: BTreeMap<NodeId, Instant>,
    /// Time until which the next round waits for further proposals.
    complete_at: Option<Instant>,
    /// Time until which the next round waits for the previous one.
    deadline: Option<Instant>,
}

impl Rounds {
    pub fn add(&mut self, node: NodeId, proposal: Vec<u8>, now: Instant) {
        self.active
            .retain(|_, proposed_at| now < *proposed_at + ACTIVITY_TIME);
        self.active.insert(node, now);
        self.waiting.push((node, proposal));
        let delay = if self.active.len() > 1 {
            MAX_DELAY
        } else {
            Duration::ZERO
        };
        self.deadline.get_or_insert(now + delay);
        let is_waiting = |node: &NodeId| self.waiting.iter().any(|(other, _)| other == node);
        if self.active.keys().all(is_waiting) {
            self.complete_at = Some(now);
        } else if self.waiting.len() == 1 {
            let others = self.active.len() as u32 - 1;
            self.complete_at = Some(now + MAX_DELAY.min(others * DELAY_PER_NODE));
        }
    }

    /// Returns when to call [`Rounds::take_due`] at the latest, or `None` if no proposal waits.
    pub fn next_check(&self) -> Option<Instant> {
        self.complete_at.or(self.deadline)
    }

    /// Returns the proposals of the next round, or none if it isn't due.
    pub fn take_due(
        &mut self,
        now: Instant,
        has_previous_ended: impl Fn() -> bool,
    ) -> Vec<Vec<u8>> {
        self.complete_at.take_if(|complete_at| *complete_at <= now);
        let is_due =
            |deadline| deadline <= now || self.complete_at.is_none() && has_previous_ended();
        if !self.deadline.is_some_and(is_due) {
            return Vec::new();
        }
        self.complete_at = None;
        self.deadline = None;
        self.waiting
            .drain(..)
            .map(|(_, proposal)| proposal)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn propose(rounds: &mut Rounds, node: u8, now: Instant) -> Vec<u8> {
        rounds.add(NodeId(u64::from(node).try_into().unwrap()), vec![node], now);
        rounds.take_due(now, || true).concat()
    }

    #[test]
    fn only_nodes_that_propose_at_the_same_time_wait_for_each_other() {
        let mut rounds = Rounds::default();
        let now = Instant::now();
        assert_eq!(propose(&mut rounds, 1, now), [1]);
        assert_eq!(propose(&mut rounds, 1, now), [1]);
        assert!(propose(&mut rounds, 2, now).is_empty());
        assert_eq!(propose(&mut rounds, 1, now), [2, 1]);
        assert!(propose(&mut rounds, 2, now).is_empty());
        assert_eq!(rounds.take_due(now + DELAY_PER_NODE, || true), [[2]]);
        assert_eq!(propose(&mut rounds, 2, now + ACTIVITY_TIME), [2]);
    }

    #[test]
    fn a_round_waits_for_the_previous_one_for_a_limited_time() {
        let mut rounds = Rounds::default();
        let now = Instant::now();
        propose(&mut rounds, 1, now);
        propose(&mut rounds, 2, now);
        assert!(rounds.take_due(now + DELAY_PER_NODE, || false).is_empty());
        assert_eq!(rounds.next_check(), Some(now + MAX_DELAY));
        assert_eq!(rounds.take_due(now + MAX_DELAY, || false), [[2]]);
    }
}
