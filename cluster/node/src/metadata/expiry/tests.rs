use dunlin_meta::Command;

use super::*;
use crate::testing::{apply_command, cluster_of_version, id};

/// Node 1, which is elected 2 seconds after its last contact to the others.
struct Leader {
    state: ClusterState,
    expiry: LeaseExpiry,
    begin: Instant,
}

const TERM: u64 = 7;
const ELECTED_AT_MS: u64 = 2_000;

impl Leader {
    /// Creates a leader whose node 2 has a lease of 5 seconds, and node 3 one of 20 seconds.
    fn new() -> Self {
        let (mut state, mut expiry) = (cluster_of_version(4), LeaseExpiry::default());
        let begin = Instant::now();
        for (node, lease_ms) in [(2, 5_000), (3, 20_000)] {
            apply_command(&mut state, node, Command::Lease { lease_ms });
            expiry.last_contact.insert(id(node), begin);
        }
        expiry.elected(TERM, vec![id(1), id(2), id(3)]);
        Leader {
            state,
            expiry,
            begin,
        }
    }

    fn at(&self, millis: u64) -> Instant {
        self.begin + Duration::from_millis(millis)
    }

    fn report(&mut self, node: u64, term: u64, millis: u64) {
        let at = self.at(millis);
        self.expiry
            .record_contact_with_previous_leader(id(node), term, at);
    }

    /// Returns the first tick at which a node is marked as down, in milliseconds.
    fn down_at(&mut self, node: u64, listening_since_ms: u64) -> Option<u64> {
        (listening_since_ms..60_000).step_by(100).find(|millis| {
            let (since, now) = (self.at(listening_since_ms), self.at(*millis));
            let expired = self.expiry.take_expired(&self.state, id(1), since, now);
            expired.iter().any(|it| it.node == id(node))
        })
    }

    fn may_renew_lease(&self, node: u64) -> bool {
        let epoch = self.state.member(id(node)).expect("a member").epoch;
        self.expiry.may_renew_lease(id(node), epoch, &self.state)
    }
}

#[test]
fn a_new_leader_counts_from_the_last_contact_of_a_majority_to_its_predecessor() {
    for (reports, expected) in [
        (&[][..], 7_600),
        (&[(1, TERM, 0)], 7_600),
        (&[(1, TERM, 0), (3, TERM, 0)], 5_600),
        // The predecessor may have granted leases with the confirmation of node 3 alone.
        (&[(1, TERM, 0), (3, TERM, 1_500)], 7_100),
        (&[(1, TERM, 0), (2, TERM, 300), (3, TERM, 1_500)], 5_900),
        // Learners confirm no leader, and reports for other terms omit some leaders.
        (&[(1, TERM, 0), (4, TERM, 0)], 7_600),
        (&[(1, TERM, 0), (3, TERM - 1, 0)], 7_600),
    ] {
        let mut leader = Leader::new();
        for (node, term, millis) in reports {
            leader.report(*node, *term, *millis);
        }
        assert_eq!(
            leader.down_at(2, ELECTED_AT_MS),
            Some(expected),
            "{reports:?}"
        );
    }
}

#[test]
fn each_node_gets_its_own_lease_from_its_last_contact() {
    let mut leader = Leader::new();
    let contact = leader.at(10_000);
    leader.expiry.last_contact.insert(id(3), contact);
    assert_eq!(leader.down_at(3, ELECTED_AT_MS), Some(31_100));
    assert_eq!(leader.down_at(1, ELECTED_AT_MS), None);
}

#[test]
fn nodes_get_time_to_reach_a_leader_after_a_long_outage() {
    let mut leader = Leader::new();
    leader.report(1, TERM, 0);
    leader.report(3, TERM, 0);
    assert_eq!(leader.down_at(2, 30_000), Some(32_800));
}

#[test]
fn an_expired_lease_is_not_renewed_while_the_node_is_being_marked_as_down() {
    let mut leader = Leader::new();
    assert!(leader.may_renew_lease(2));
    let down_at = leader.down_at(2, ELECTED_AT_MS).expect("it is silent");
    let contact = leader.at(down_at);
    leader.expiry.last_contact.insert(id(2), contact);
    assert!(!leader.may_renew_lease(2) && leader.may_renew_lease(3));
    assert_eq!(leader.down_at(2, down_at), Some(down_at + 1_000));
    // The metadata log refuses the expiry if a longer lease comes first.
    apply_command(&mut leader.state, 2, Command::Lease { lease_ms: 8_000 });
    assert!(leader.may_renew_lease(2));
}

#[test]
fn contacts_to_the_current_leader_are_not_reported() {
    let (begin, mut contact) = (Instant::now(), LeaderContact::default());
    let at = |seconds| begin + Duration::from_secs(seconds);
    contact.record_leader_contact(3, at(1));
    assert_eq!(contact.last_contact_before_term(3), None);
    assert_eq!(contact.last_contact_before_term(5), Some(at(1)));
    contact.record_leader_contact(5, at(2));
    contact.record_leader_contact(5, at(3));
    assert_eq!(contact.last_contact_before_term(5), Some(at(1)));
    // A leader notices the end of its own term after it has heard from its successor.
    contact.record_leader_contact(4, at(4));
    assert_eq!(contact.last_contact_before_term(5), Some(at(4)));
}
