//! Timing of elections.
//!
//! Voters campaign in turns instead of after random timeouts. Two candidates at the same time would split the votes, and
//! leases could expire before the second attempt. Turns also keep simulations reproducible.

use raft::{INVALID_ID, RawNode, StateRole};

use super::entries::Entries;

/// Ticks after a message of the leader for which a voter ignores candidates.
pub(super) const ELECTION_TICKS: usize = 12;
/// Election timeout of the voter that campaigns first. Other voters ignore candidates for [`ELECTION_TICKS`] after the
/// leader's last message. The two extra ticks ensure that this time has passed for voters whose ticks lag.
const FIRST_TIMEOUT_TICKS: usize = ELECTION_TICKS + 2;
/// Maximum difference between the election timeouts of the first and the last candidate.
const TIMEOUT_SPREAD_TICKS: usize = 8;
/// Ticks between the campaigns of two voters after the exit of the leader.
const CAMPAIGN_STAGGER_TICKS: usize = 2;
/// Ticks without a message of a suspected leader after which the first voter campaigns. Two heartbeats are due in this time.
const SUSPECTED_TIMEOUT_TICKS: usize = 6;

/// Returns the ticks without a message of the leader after which this node campaigns.
pub(super) fn timeout_ticks(raw: &RawNode<Entries>) -> usize {
    let Some(CampaignOrder { place, candidates }) = CampaignOrder::of(raw) else {
        return FIRST_TIMEOUT_TICKS;
    };
    FIRST_TIMEOUT_TICKS + place * (TIMEOUT_SPREAD_TICKS / (candidates - 1).max(2))
}

/// Makes a follower listen to a candidate that has suspected the leader, if that leader's heartbeat is overdue here too.
pub(super) fn forget_silent_leader(raw: &mut RawNode<Entries>) {
    // The ticks of this node may lag by one.
    if raw.raft.state == StateRole::Follower
        && raw.raft.election_elapsed + 1 >= SUSPECTED_TIMEOUT_TICKS
    {
        raw.raft.leader_id = INVALID_ID;
    }
}

/// Doubt about a leader that has left another request of this node unanswered. Shortens the election timeout once.
pub(super) struct Suspicion {
    /// Ticks since the last message of the leader, at the last check.
    silent_ticks: usize,
    timeout_ticks: usize,
}

impl Suspicion {
    /// Returns `None` for a node that can't campaign.
    pub fn new(raw: &RawNode<Entries>) -> Option<Self> {
        let place = CampaignOrder::of(raw)?.place;
        Some(Suspicion {
            silent_ticks: raw.raft.election_elapsed,
            timeout_ticks: SUSPECTED_TIMEOUT_TICKS + place * CAMPAIGN_STAGGER_TICKS,
        })
    }

    /// Campaigns if the timeout has passed. Returns `false` afterwards, and once this node has heard from a leader or voted.
    pub fn tick(&mut self, raw: &mut RawNode<Entries>) -> bool {
        let silent_ticks = raw.raft.election_elapsed;
        if silent_ticks <= self.silent_ticks || raw.raft.state != StateRole::Follower {
            return false;
        }
        self.silent_ticks = silent_ticks;
        if silent_ticks < self.timeout_ticks {
            return true;
        }
        // Raft never returns an error from `campaign`.
        let _ = raw.campaign();
        false
    }
}

/// Election after the process of the leader has exited.
pub(super) struct SuccessorElection {
    /// Term of the leader that has exited.
    term: u64,
    turn: Option<CampaignOrder>,
    ticks: usize,
}

impl SuccessorElection {
    /// Creates the state of an election that replaces the current leader, whose process has exited.
    pub fn new(raw: &RawNode<Entries>) -> Self {
        SuccessorElection {
            term: raw.raft.term,
            turn: CampaignOrder::of(raw),
            ticks: 0,
        }
    }

    /// Campaigns if it is this node's turn in the order in which voters campaign. Returns `false` once an election has
    /// begun, or the usual timeouts are due.
    ///
    /// Turns repeat, because a candidate fails if its log is behind, or if the other voters don't know yet that the
    /// leader's process has exited.
    pub fn tick(&mut self, raw: &mut RawNode<Entries>) -> bool {
        if raw.raft.term != self.term || self.ticks >= ELECTION_TICKS {
            return false;
        }
        // Forget the exited leader, because a voter that knows a leader ignores candidates. Do so at every tick,
        // because a delayed message of that leader sets `leader_id` again.
        if raw.raft.state == StateRole::Follower {
            raw.raft.leader_id = INVALID_ID;
        }
        if let Some(CampaignOrder { place, candidates }) = self.turn
            && self.ticks % (candidates * CAMPAIGN_STAGGER_TICKS) == place * CAMPAIGN_STAGGER_TICKS
        {
            // Raft never returns an error from `campaign`.
            let _ = raw.campaign();
        }
        self.ticks += 1;
        true
    }
}

/// Place of this node among the voters that can replace the leader.
#[derive(Clone, Copy)]
struct CampaignOrder {
    place: usize,
    candidates: usize,
}

impl CampaignOrder {
    /// Returns this node's position in the order in which voters campaign, or `None` for a learner and for the leader.
    /// The order changes with each term, so that a voter with a bad link doesn't always come first.
    fn of(raw: &RawNode<Entries>) -> Option<CampaignOrder> {
        let (raft, voters) = (&raw.raft, raw.store().conf.get_voters());
        let others = voters.iter().filter(|voter| **voter != raft.leader_id);
        others.clone().find(|voter| **voter == raft.id)?;
        let candidates = others.clone().count();
        let lower = others.filter(|voter| **voter < raft.id).count();
        let place = (lower + (raft.term % candidates as u64) as usize) % candidates;
        Some(CampaignOrder { place, candidates })
    }
}
