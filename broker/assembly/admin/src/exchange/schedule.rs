//! Decides which nodes to ask for data, and when.

use std::collections::BTreeSet;
use std::time::Duration;

/// Number of unanswered requests for copies after which a node does without them. They may be too large for any reply.
const MAX_FAILED_REQUESTS_FOR_COPIES: usize = 10;

/// Rules for exchanging one kind of data.
#[derive(Clone, Copy)]
pub struct Policy {
    /// Pause after the first incomplete round. It doubles with each further one, up to the regular interval.
    pub first_retry: Duration,
    /// Whether regular rounds ask one node after the other, so that data which all of them have is sent only once.
    pub asks_in_turn: bool,
    pub asks_instances: bool,
    /// States in which a node counts as failed without being asked.
    pub skipped_states: &'static [&'static str],
    /// Number of nodes that a started node asks for their copies of other nodes' data, unless all replies have them.
    pub sources: usize,
}

/// Members of the cluster, as one of them sees them.
pub struct Members {
    pub own_id: String,
    pub others: Vec<Peer>,
}

/// Another member of the cluster.
pub struct Peer {
    pub id: String,
    pub name: String,
    pub status: String,
    pub is_instance: bool,
}

/// What a round does with one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Skip,
    Ask,
    /// Asks the node as one of the [`Policy::sources`].
    AskForCopies,
}

/// Progress of one node's rounds since its start.
pub struct Schedule {
    policy: Policy,
    retry: Duration,
    /// IDs of the nodes that have sent their copies. At most [`Policy::sources`].
    sources: BTreeSet<String>,
    failed_requests_for_copies: usize,
    /// IDs of the nodes that have failed in the last round.
    failed: BTreeSet<String>,
}

impl Schedule {
    pub fn new(policy: Policy) -> Self {
        Schedule {
            policy,
            retry: policy.first_retry,
            sources: BTreeSet::new(),
            failed_requests_for_copies: 0,
            failed: BTreeSet::new(),
        }
    }

    /// Returns the nodes of the next round, in order.
    pub fn plan<'a>(&self, others: &'a [Peer]) -> Vec<(&'a Peer, Action)> {
        let mut peers = Vec::from_iter(others);
        peers.retain(|peer| self.policy.asks_instances || !peer.is_instance);
        // A node that keeps failing must neither delay the others nor take their place as a source.
        peers.sort_by_key(|peer| self.failed.contains(&peer.id));
        let mut open_sources = self.policy.sources - self.sources.len();
        if self.failed_requests_for_copies >= MAX_FAILED_REQUESTS_FOR_COPIES {
            open_sources = 0;
        }
        let mut plan = Vec::new();
        for peer in peers {
            let action = if self.policy.skipped_states.contains(&peer.status.as_str()) {
                Action::Skip
            } else if open_sources > 0 && !self.sources.contains(&peer.id) {
                open_sources -= 1;
                Action::AskForCopies
            } else {
                Action::Ask
            };
            plan.push((peer, action));
        }
        plan
    }

    /// Records the result of a plan. `failed` has the nodes that were skipped, or may have more data.
    pub fn record(&mut self, plan: &[(&Peer, Action)], failed: &[&Peer]) {
        self.failed = failed.iter().map(|peer| peer.id.clone()).collect();
        for (peer, _) in plan
            .iter()
            .filter(|(_, action)| *action == Action::AskForCopies)
        {
            if self.failed.contains(&peer.id) {
                self.failed_requests_for_copies += 1;
            } else {
                self.sources.insert(peer.id.clone());
            }
        }
    }

    /// Returns the pause before the next round.
    pub fn next_pause(&mut self, interval: Duration) -> Duration {
        if self.failed.is_empty() {
            self.retry = self.policy.first_retry;
            return interval;
        }
        let pause = self.retry.min(interval);
        self.retry = self.retry.saturating_mul(2);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: Policy = Policy {
        first_retry: Duration::from_secs(1),
        asks_in_turn: false,
        asks_instances: false,
        skipped_states: &["down"],
        sources: 2,
    };

    #[test]
    fn rounds_follow_the_failures() {
        // Nodes that are down, nodes that don't reply, the plan, and the pause in seconds. The plan marks skipped nodes
        // with `-`, and sources with `+`. `i` is a failover instance.
        let rounds = [
            ("", "ab", "a+ b+ c", 1),
            ("", "ab", "c+ a+ b", 2),
            ("a", "", "c a- b+", 4),
            ("a", "", "b c a-", 5),
            ("", "", "b c a", 5),
            ("", "c", "a b c", 1),
            ("", "", "a b c", 5),
        ];
        let mut schedule = Schedule::new(POLICY);
        for (down, silent, expected, pause) in rounds {
            let peers = ["a", "b", "c", "i"].map(|id| Peer {
                id: id.into(),
                name: id.into(),
                status: if down.contains(id) { "down" } else { "ready" }.into(),
                is_instance: id == "i",
            });
            let plan = schedule.plan(&peers);
            let shown = plan.iter().map(|(peer, action)| match action {
                Action::Skip => format!("{}-", peer.id),
                Action::Ask => peer.id.clone(),
                Action::AskForCopies => format!("{}+", peer.id),
            });
            assert_eq!(Vec::from_iter(shown).join(" "), expected);
            let has_failed = |peer: &&Peer| down.contains(&peer.id) || silent.contains(&peer.id);
            schedule.record(&plan, &Vec::from_iter(peers.iter().filter(has_failed)));
            let interval = Duration::from_secs(5);
            assert_eq!(schedule.next_pause(interval).as_secs(), pause);
        }
    }
}
