//! Detection of expired leases by the leader, which then marks their nodes as down.
//!
//! A lease that this leader has granted began before its last contact to the node. A lease of an earlier leader began
//! before a majority of the voters last heard from that leader. Each node therefore tells a new leader when it last
//! heard from an earlier one.
//!
//! The leader waits for the announced lease plus 5 %, at least plus 0.5 seconds, and for 10 seconds without an
//! announcement. The entry `Expire` names this duration, and is refused if a longer one precedes it. The leader renews
//! nothing for that node afterwards. A successor first commits an entry of its own, so `Expire` is applied by then, or
//! lost for good. The entry is never part of a batch, which could reach a leader that has renewed the lease.
//!
//! # Proof
//!
//! Let *B* be the latest time at which a voter of any majority heard from, or was, an earlier leader. A lease starts at
//! its request, at time *t*, and a majority has accepted heartbeats that were sent after *t*. The two majorities share
//! a voter. If the voters have changed by more than one step, a leader in between was elected after *t* by this same
//! argument, and every later majority has heard from it or a successor. That voter accepted the heartbeat before it
//! reported, because a node in the new term rejects earlier leaders. So *t* ≤ *B*.
//!
//! The new leader counts each lease from *B*, or from its own later contact. Reports are durations, so clocks need not
//! agree, and delays only make *B* later. Without a majority of reports, as during a change of voters and after
//! restarts, it counts from its election. After an election or its own stall, it marks no node as down for half of the
//! usual time, so that working nodes can reach it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use dunlin_meta::{ClusterState, Epoch, Member, MemberStatus, NodeId};

use crate::metadata::lease::MIN_CLOCK_MARGIN;

/// Time after which the leader proposes again to mark a node as down, if its last proposal has not taken effect.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the time without contact after which a lease has expired, even if the clocks of the node and of the leader
/// differ in speed by 5 %.
pub(crate) fn down_timeout(lease: Duration) -> Duration {
    lease + MIN_CLOCK_MARGIN.max(lease / 20)
}

/// Times at which this node has last heard from a leader, or has been the leader itself.
#[derive(Default)]
pub(crate) struct LeaderContact {
    /// Raft term of the leader that this node heard from most recently.
    term: u64,
    pub latest: Option<Instant>,
    /// Last contact to a leader of an earlier term.
    earlier: Option<Instant>,
}

impl LeaderContact {
    /// Records a contact to the leader of a term. `now` must not be earlier than the contact.
    pub fn record_leader_contact(&mut self, term: u64, now: Instant) {
        if term > self.term {
            (self.term, self.earlier) = (term, self.latest);
        } else if term < self.term {
            self.earlier = Some(now);
        }
        self.latest = Some(now);
    }

    /// Returns the last contact to a leader before the current term. Returns `None` if this process has had no such
    /// contact, although earlier processes of this node may have.
    pub fn last_contact_before_term(&self, term: u64) -> Option<Instant> {
        if term > self.term {
            self.latest
        } else {
            self.earlier
        }
    }
}

/// Lease that has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ExpiredLease {
    pub node: NodeId,
    pub epoch: Epoch,
    /// Duration of the lease.
    pub lease: Duration,
}

impl ExpiredLease {
    fn for_member(member: &Member, state: &ClusterState) -> Self {
        ExpiredLease {
            node: member.node.id,
            epoch: member.epoch,
            lease: state.lease(member.node.id),
        }
    }
}

/// Knowledge of a leader about the leases of the other nodes.
#[derive(Default)]
pub(crate) struct LeaseExpiry {
    /// Time of the last control frame from each node.
    pub last_contact: HashMap<NodeId, Instant>,
    /// Last term in which this node was elected.
    term: u64,
    /// Voters at the time when this node was elected leader. Empty if a change of voters was in progress, because a
    /// majority of a single list is then not enough to tell when the previous leader's leases end.
    voters: Vec<NodeId>,
    /// Time at which each of these voters has last heard from a leader of an earlier term.
    earlier_contacts: BTreeMap<NodeId, Instant>,
    /// Leases that were found to be expired in this term, and when they were last returned as such.
    expired: BTreeMap<NodeId, (ExpiredLease, Instant)>,
}

impl LeaseExpiry {
    /// Handles the election of this node by `voters`.
    pub fn elected(&mut self, term: u64, voters: Vec<NodeId>) {
        *self = LeaseExpiry {
            last_contact: std::mem::take(&mut self.last_contact),
            term,
            voters,
            ..LeaseExpiry::default()
        };
    }

    /// Returns the last term in which this node was elected.
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Records a voter's report that `at` was its last contact to any leader of a term before `term`.
    pub fn record_contact_with_previous_leader(&mut self, node: NodeId, term: u64, at: Instant) {
        if term == self.term && self.voters.contains(&node) {
            self.earlier_contacts.insert(node, at);
        }
    }

    /// Returns whether the leader may renew a node's lease. A node that is about to be marked as down must come up
    /// again first.
    pub fn may_renew_lease(&self, node: NodeId, epoch: Epoch, state: &ClusterState) -> bool {
        state.member(node).is_ok_and(|member| {
            member.epoch == epoch
                && member.status != MemberStatus::Down
                && self
                    .expired_at(ExpiredLease::for_member(member, state))
                    .is_none()
        })
    }

    /// Returns the expired leases whose nodes the leader must now mark as down. `listening_since` is the time since
    /// which this node has been the leader and has processed messages without interruption.
    pub fn take_expired(
        &mut self,
        state: &ClusterState,
        me: NodeId,
        listening_since: Instant,
        now: Instant,
    ) -> Vec<ExpiredLease> {
        self.expired.retain(|node, _| state.member(*node).is_ok());
        let earlier_grants = self
            .latest_lease_start_under_previous_leaders()
            .unwrap_or(listening_since);
        let is_due = |it: &ExpiredLease| {
            if let Some(at) = self.expired_at(*it) {
                return now - at >= RETRY_INTERVAL;
            }
            let contact = self.last_contact.get(&it.node).copied();
            let last_grant = contact.map_or(earlier_grants, |at| at.max(earlier_grants));
            let timeout = down_timeout(it.lease);
            // After an election or a stall, nodes that work get time to reach the leader, even if their leases have
            // expired.
            now - last_grant > timeout && now - listening_since > timeout / 2
        };
        let members = state.members();
        let up = members.filter(|it| it.node.id != me && it.status != MemberStatus::Down);
        let due: Vec<_> = up
            .map(|it| ExpiredLease::for_member(it, state))
            .filter(is_due)
            .collect();
        self.expired
            .extend(due.iter().map(|it| (it.node, (*it, now))));
        due
    }

    /// Returns when [`LeaseExpiry::take_expired`] last reported this lease. Returns `None` if it has not, or if the
    /// node's epoch or the duration of its lease has changed since.
    fn expired_at(&self, lease: ExpiredLease) -> Option<Instant> {
        let (known, at) = self.expired.get(&lease.node)?;
        (*known == lease).then_some(*at)
    }

    /// Returns the latest time at which a lease of an earlier leader can have begun, or `None` until a majority of the
    /// voters has reported its last contact to an earlier leader.
    fn latest_lease_start_under_previous_leaders(&self) -> Option<Instant> {
        let mut contacts: Vec<_> = self.earlier_contacts.values().copied().collect();
        contacts.sort_unstable();
        contacts.get(self.voters.len() / 2).copied()
    }
}
