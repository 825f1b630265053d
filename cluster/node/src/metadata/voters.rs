//! Choice of the cluster members that vote in Raft.
//!
//! One, three or five nodes vote. The others are learners, and replace voters that are down for 5 minutes.

use dunlin_meta::{ClusterState, MemberStatus, NodeId};

use crate::metadata::consensus::Consensus;

/// Updates Raft's voters and learners to match the cluster members in the metadata log, with at most the configured
/// number of voters. Nodes for which `is_leaving` returns `true` are being removed from the cluster. `is_lost` returns
/// `true` for nodes with which the leader has had no contact for a long time, and `is_responsive` for nodes that it has
/// just heard from.
pub(crate) fn choose_voters(
    consensus: &mut Consensus,
    state: &ClusterState,
    me: NodeId,
    is_leaving: impl Fn(NodeId) -> bool,
    is_lost: impl Fn(NodeId) -> bool,
    is_responsive: impl Fn(NodeId) -> bool,
) {
    let (voters, learners) = consensus.voters_and_learners();
    let members: Vec<_> = state.members().map(|member| member.node.id).collect();
    if !members.contains(&me) {
        // This node was removed from the cluster, so another one must lead.
        if let Some(other) = voters.into_iter().find(|voter| members.contains(voter)) {
            consensus.transfer_leadership(other);
        }
        return;
    }
    // A failover instance cannot be a voter, because it runs on the same machine as another node
    // and would fail together with it.
    let may_vote = |node: &&NodeId| state.failover_parent(**node).is_none() && !is_leaving(**node);
    let wanted_voters = state.wanted_voters(members.iter().filter(may_vote).count());
    // A new voter must have the log up to the latest entry that marked a node as up (the highest epoch), so that it
    // knows all members. It would refuse links from unknown members, and so could not vote for them.
    let newest_epoch = state.members().map(|member| member.epoch.0).max();
    let has_caught_up = |node| consensus.has_caught_up(node, newest_epoch.unwrap_or_default());
    let candidate = |node: &NodeId| {
        let member = state.member(*node).ok()?;
        if !may_vote(&node) {
            return None;
        }
        let votes = voters.contains(node);
        Some(Candidate {
            node: *node,
            zone: &member.node.zone,
            rank: match votes {
                true if *node == me => Rank::Leader,
                true if is_lost(*node) => Rank::Lost,
                true if member.status == MemberStatus::Down => Rank::Down,
                true => Rank::Votes,
                false if member.status == MemberStatus::Ready && has_caught_up(*node) => {
                    Rank::Ready
                }
                false => return None,
            },
        })
    };
    let mut candidates = members.iter().filter_map(candidate).collect();
    if voters.iter().any(|voter| is_leaving(*voter)) {
        exclude_down_voters_if_no_majority(&mut candidates);
    }
    let preferred = choose(candidates, usize::from(wanted_voters));
    let chosen_voters = next_voters(&voters, preferred, is_responsive);
    let is_known = |node: &NodeId| voters.contains(node) || learners.contains(node);
    let mut demoted: Vec<_> = voters
        .iter()
        .filter(|node| !chosen_voters.contains(node))
        .collect();
    demoted.retain(|node| members.contains(node));
    let new = members.iter().filter(|node| !is_known(node));
    let new: Vec<_> = new.chain(demoted).copied().collect();
    let promoted: Vec<_> = chosen_voters
        .into_iter()
        .filter(|it| !voters.contains(it))
        .collect();
    let all = voters.iter().chain(&learners).copied();
    let removed_nodes: Vec<_> = all.filter(|node| !members.contains(node)).collect();
    if !(new.is_empty() && removed_nodes.is_empty() && promoted.is_empty()) {
        consensus.change_members(&promoted, &new, &removed_nodes);
    }
}

/// Node that can be chosen as a Raft voter.
struct Candidate<'a> {
    node: NodeId,
    zone: &'a str,
    rank: Rank,
}

/// Preference of a node in the choice of voters, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Leader,
    Votes,
    /// Voter that is down but may return soon. Removed before other voters if there are too many,
    /// but after [`Rank::Lost`].
    Down,
    /// Learner that has caught up with the log.
    Ready,
    /// Voter that the leader has had no contact with for a long time.
    Lost,
}

/// Removes voters that are down from the candidates until the others are a majority. A voter can fail after a removal
/// was decided, and the cluster would then stop as soon as the leaving node has lost its vote. The rest stay, because
/// each one that returns lets the cluster survive another failure.
fn exclude_down_voters_if_no_majority(candidates: &mut Vec<Candidate<'_>>) {
    let is_down = |candidate: &Candidate<'_>| matches!(candidate.rank, Rank::Down | Rank::Lost);
    candidates.sort_by_key(|candidate| (is_down(candidate), candidate.rank));
    let up = candidates.partition_point(|candidate| !is_down(candidate));
    candidates.truncate((2 * up).saturating_sub(1));
}

/// Chooses at most the configured number of voters, preferably from different zones. An even number of voters tolerates
/// no more failures than the next lower odd number, so a single additional node does not become a voter.
fn choose(mut candidates: Vec<Candidate<'_>>, chosen_voters: usize) -> Vec<NodeId> {
    let mut chosen: Vec<Candidate<'_>> = Vec::new();
    while chosen.len() < chosen_voters {
        let crowding = |it: &Candidate<'_>| {
            let same = chosen.iter().filter(|other| other.zone == it.zone);
            (it.rank, same.count(), it.node)
        };
        let Some((next, _)) = candidates
            .iter()
            .enumerate()
            .min_by_key(|(_, it)| crowding(it))
        else {
            break;
        };
        chosen.push(candidates.swap_remove(next));
    }
    if chosen.len().is_multiple_of(2) && chosen.last().is_some_and(|it| it.rank == Rank::Ready) {
        chosen.pop();
    }
    chosen.into_iter().map(|it| it.node).collect()
}

/// Returns the `preferred` voters if a majority of them responds, and otherwise the `current` ones.
///
/// A change of voters can't be undone without a majority of the new voters, and a failed node counts as up until its
/// lease has expired. So the change waits until silent nodes respond or are marked as down.
fn next_voters(
    current: &[NodeId],
    preferred: Vec<NodeId>,
    is_responsive: impl Fn(NodeId) -> bool,
) -> Vec<NodeId> {
    let responsive = preferred.iter().filter(|node| is_responsive(**node));
    if 2 * responsive.count() > preferred.len() {
        preferred
    } else {
        current.to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;

    fn chosen(candidates: &[(u64, &'static str, Rank)], chosen_voters: usize) -> Vec<u64> {
        let candidate = |(number, zone, rank): &(u64, &'static str, Rank)| Candidate {
            node: id(*number),
            zone,
            rank: *rank,
        };
        let chosen = choose(candidates.iter().map(candidate).collect(), chosen_voters);
        chosen.iter().map(|node| node.0.get()).collect()
    }

    #[test]
    fn voters_are_added_in_pairs() {
        let (one, two) = ((1, "", Rank::Leader), (2, "", Rank::Ready));
        assert_eq!(chosen(&[one, two], 3), [1]);
        assert_eq!(chosen(&[one, two, (3, "", Rank::Ready)], 3), [1, 2, 3]);
        // A node that is already a voter stays one, even if the number of voters is even.
        assert_eq!(chosen(&[one, (2, "", Rank::Votes)], 3), [1, 2]);
    }

    #[test]
    fn a_lost_voter_is_replaced() {
        let three = [
            (1, "", Rank::Leader),
            (2, "", Rank::Votes),
            (3, "", Rank::Lost),
        ];
        assert_eq!(chosen(&three, 3), [1, 2, 3]);
        let four = [three[0], three[1], three[2], (4, "", Rank::Ready)];
        assert_eq!(chosen(&four, 3), [1, 2, 4]);
    }

    #[test]
    fn a_voter_that_is_down_stays_unless_there_are_too_many() {
        let five = [
            (1, "", Rank::Down),
            (2, "", Rank::Down),
            (3, "", Rank::Leader),
            (4, "", Rank::Votes),
            (5, "", Rank::Votes),
        ];
        assert_eq!(chosen(&five, 3), [3, 4, 5]);
        let four = [five[1], five[2], five[3], (6, "", Rank::Ready)];
        assert_eq!(chosen(&four, 3), [3, 4, 2]);
    }

    #[test]
    fn the_voters_after_a_removal_have_a_majority_that_is_up() {
        use Rank::{Down, Leader, Lost, Ready, Votes};
        for (ranks, expected) in [
            (&[Leader, Down][..], &[1][..]),
            (&[Leader, Votes], &[1, 2]),
            (&[Leader, Down, Ready], &[1, 2, 3]),
            (&[Leader, Lost, Down, Votes], &[1, 4, 3]),
            (&[Leader, Down, Down, Ready], &[1, 2, 4]),
        ] {
            let numbered = ranks.iter().zip(1..);
            let mut candidates = Vec::from_iter(numbered.map(|(&rank, number)| Candidate {
                node: id(number),
                zone: "",
                rank,
            }));
            exclude_down_voters_if_no_majority(&mut candidates);
            let voters = choose(candidates, 5);
            assert_eq!(
                Vec::from_iter(voters.iter().map(|node| node.0.get())),
                expected
            );
        }
    }

    #[test]
    fn the_voters_only_change_if_a_majority_of_the_new_ones_responds() {
        let current = [1, 2, 3, 4, 5].map(id);
        // Nodes 4 and 5 have failed, but may still count as up.
        let is_responsive = |node: NodeId| node.0.get() <= 3;
        let next = |preferred: &[u64]| {
            let preferred = preferred.iter().copied().map(id).collect();
            next_voters(&current, preferred, is_responsive)
        };
        assert_eq!(next(&[1, 4]), current);
        assert_eq!(next(&[1, 4, 5]), current);
        assert_eq!(next(&[1, 2, 4]), [1, 2, 4].map(id));
        assert_eq!(next(&[1]), [id(1)]);
    }

    #[test]
    fn voters_are_spread_over_zones() {
        let nodes = [
            (1, "a", Rank::Leader),
            (2, "a", Rank::Ready),
            (3, "a", Rank::Ready),
            (4, "b", Rank::Ready),
            (5, "c", Rank::Ready),
        ];
        assert_eq!(chosen(&nodes, 3), [1, 4, 5]);
    }
}
