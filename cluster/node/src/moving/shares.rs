//! Decides which queues, streams and partitions a store should take from others.
//!
//! The partitions of each owner are spread first, because owners differ in their load. Then the totals are evened out.
//!
//! A store takes sessions from one that has at least two more, and gives away one at a time. The store of a removed
//! node serves all nodes at once, but a move with more than 1 MiB of messages runs alone.

use std::cmp::Reverse;
use std::collections::HashMap;

use dunlin_meta::StoreId;
use dunlin_router::{Partition, QUEUE_CLIENT_ID_PREFIX};

/// Numbers of sessions in the stores.
pub(super) struct Shares<'a> {
    /// Client ID and store of each session.
    sessions: &'a [(&'a str, StoreId)],
    /// Number of stores that take sessions.
    stores: usize,
    all: Counts,
    by_owner: HashMap<&'a str, Counts>,
}

/// Node to which a store belongs.
#[derive(Clone, Copy)]
pub(super) enum Source {
    Member,
    Removed,
    /// The nodes that lack their share have had time to take it, and may be unable to.
    RemovedLongAgo,
}

#[derive(Default)]
struct Counts {
    total: usize,
    by_store: HashMap<StoreId, usize>,
}

impl<'a> Shares<'a> {
    pub fn new(sessions: &'a [(&'a str, StoreId)], stores: usize) -> Self {
        let mut all = Counts::default();
        let mut by_owner = HashMap::<_, Counts>::new();
        for &(client_id, store) in sessions {
            all.add(store);
            by_owner
                .entry(Partition::strip_from(client_id))
                .or_default()
                .add(store);
        }
        Shares {
            sessions,
            stores,
            all,
            by_owner,
        }
    }

    /// Returns the sessions of which `own` should take one, best first. `source` returns `None` for those that must stay.
    pub fn candidates(
        &self,
        own: StoreId,
        source: impl Fn(&str, StoreId) -> Option<Source>,
    ) -> Vec<&'a str> {
        let has_room = |counts: &Counts| counts.of(own) < counts.total.div_ceil(self.stores);
        let mut candidates = Vec::new();
        for &(client_id, store) in self.sessions {
            let siblings = &self.by_owner[Partition::strip_from(client_id)];
            let lead = |counts: &Counts| counts.of(store).saturating_sub(counts.of(own));
            let evens_out = |counts: &Counts| lead(counts) >= 2 && has_room(counts);
            let is_wanted = match source(client_id, store) {
                Some(Source::Member) => {
                    evens_out(siblings) || evens_out(&self.all) && lead(siblings) > 0
                }
                Some(Source::Removed) => has_room(siblings) && has_room(&self.all),
                Some(Source::RemovedLongAgo) => true,
                None => false,
            };
            if is_wanted {
                // The move of a queue waits for its consumers, which shouldn't delay the partitions of others.
                let is_quick =
                    evens_out(siblings) && !client_id.starts_with(QUEUE_CLIENT_ID_PREFIX);
                candidates.push((
                    Reverse((is_quick, lead(siblings), lead(&self.all))),
                    client_id,
                ));
            }
        }
        candidates.sort_unstable();
        candidates
            .into_iter()
            .map(|(_, client_id)| client_id)
            .collect()
    }
}

impl Counts {
    fn add(&mut self, store: StoreId) {
        self.total += 1;
        *self.by_store.entry(store).or_default() += 1;
    }

    fn of(&self, store: StoreId) -> usize {
        self.by_store.get(&store).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets the stores take sessions in turn until none wants one. Returns the number of moves.
    fn settle(sessions: &mut [(&str, StoreId)], stores: u16) -> usize {
        let mut moves = 0;
        loop {
            let before = moves;
            for own in (1..=stores).filter_map(StoreId::new) {
                let candidates = Shares::new(sessions, stores.into())
                    .candidates(own, |_, _| Some(Source::Member));
                if let Some(at) = sessions
                    .iter()
                    .position(|(client_id, _)| candidates.first() == Some(client_id))
                {
                    sessions[at].1 = own;
                    moves += 1;
                }
            }
            if moves == before {
                return moves;
            }
        }
    }

    fn assert_even(sessions: &[(&str, StoreId)], stores: u16) {
        let count = |own| {
            sessions
                .iter()
                .filter(|(_, store)| store.get() == own)
                .count()
        };
        let least = sessions.len() / usize::from(stores);
        assert!(
            (1..=stores).all(|own| (least..=least + 1).contains(&count(own))),
            "{sessions:?}"
        );
    }

    #[test]
    fn each_owner_and_the_total_stay_even_while_the_cluster_grows() {
        let jobs = (0..18).map(|index| format!("$queue.jobs:{index}of18:topic"));
        let log = (0..4).map(|index| format!("$stream.log:{index}of4:topic"));
        let names = Vec::from_iter(
            jobs.chain(log)
                .chain((0..30).map(|number| format!("$queue.q{number}"))),
        );
        let mut sessions = Vec::from_iter(
            names
                .iter()
                .map(|name| (name.as_str(), StoreId::new(1).unwrap())),
        );
        for stores in 2..=9 {
            let moves = settle(&mut sessions, stores);
            assert!(
                moves <= sessions.len() / usize::from(stores) + 2,
                "{moves} moves for {stores} stores"
            );
            for part in [&sessions[..18], &sessions[18..22], &sessions] {
                assert_even(part, stores);
            }
        }
    }

    #[test]
    fn the_partitions_of_streams_move_before_those_of_queues() {
        let [old, new] = [1, 2].map(|id| StoreId::new(id).unwrap());
        let sessions = [
            "$queue.a:0of2:any",
            "$queue.a:1of2:any",
            "$stream.b:0of2:topic",
            "$stream.b:1of2:topic",
        ]
        .map(|name| (name, old));
        let candidates = Shares::new(&sessions, 2).candidates(new, |_, _| Some(Source::Member));
        assert_eq!(candidates[0], "$stream.b:0of2:topic");
    }

    #[test]
    fn a_single_queue_stays() {
        assert_eq!(
            settle(&mut [("$queue.jobs", StoreId::new(2).unwrap())], 3),
            0
        );
    }
}
