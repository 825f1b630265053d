//! Tests that nodes which have applied the same log have equal states, and that the reported
//! changes are complete.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_meta::{
    Change, Changes, ClientHash, ClusterState, Command, Epoch, Generation, Incarnation, Interest,
    MemberStatus, NodeId, PersistentSession, Proposal, Refusal, RetainedState, SnapshotDecoder,
    StoreId,
};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::arbitrary::{TOKEN, cluster, node, proposals};

/// Data of a cluster state, rebuilt from the reported changes alone.
#[derive(Debug, Default, PartialEq)]
struct Observed {
    /// Interest of each session store in each topic filter. If clean sessions are subscribed, also the incarnation of
    /// the store.
    routes: BTreeMap<(StoreId, Box<str>), (Interest, Option<Incarnation>)>,
    sessions: BTreeMap<ClientHash, (StoreId, Generation)>,
    /// Members, with the epoch and status of those that are up.
    nodes: BTreeMap<NodeId, Option<(Epoch, MemberStatus)>>,
    stores: BTreeSet<StoreId>,
}

impl Observed {
    fn follow(&mut self, state: &ClusterState, change: Change) {
        match change {
            Change::Joined { node, store } => {
                assert_eq!(self.nodes.insert(node, None), None);
                self.stores.insert(store);
            }
            Change::Up { node, epoch } => {
                let before = self
                    .nodes
                    .insert(node, Some((epoch, MemberStatus::Starting)));
                assert_eq!(before, Some(None), "the member was up already");
            }
            Change::Ready { node } => {
                let epoch = self.nodes.get_mut(&node).and_then(Option::as_mut);
                epoch.expect("it is up").1 = MemberStatus::Ready;
            }
            Change::Down { node, epoch } => {
                let before = self.nodes.insert(node, None).flatten();
                assert_eq!(before.map(|(epoch, _)| epoch), Some(epoch));
            }
            Change::Removed { node } => drop(self.nodes.remove(&node)),
            Change::Route {
                store,
                filter,
                before,
                interest,
            } => {
                assert_eq!(before, self.interest(store, &filter));
                let reported = incarnation(state, store, interest);
                self.routes.insert((store, filter), (interest, reported));
            }
            Change::CleanRoutesRemoved { store, routes, .. } => {
                for (filter, qos) in routes.iter() {
                    let route = self.routes.get_mut(&(store, filter.into()));
                    let (interest, reported) = route.expect("it was reported");
                    assert_eq!(interest.clean.take(), Some(qos));
                    *reported = None;
                }
            }
            Change::StoreRemoved { store, routes } => {
                for (filter, qos) in routes.iter() {
                    let route = self.routes.remove(&(store, filter.into()));
                    let (interest, _) = route.expect("it was reported");
                    assert_eq!(interest.persistent, Some(qos));
                }
                self.stores.remove(&store);
                self.sessions.retain(|_, (at, _)| *at != store);
            }
            Change::SessionBegan {
                client,
                session: PersistentSession { store, generation },
            } => {
                let before = self.sessions.insert(client, (store, generation));
                assert_eq!(before, None, "a client has two sessions");
            }
            Change::SessionEnded {
                client,
                session: PersistentSession { store, generation },
            } => assert_eq!(self.sessions.remove(&client), Some((store, generation))),
            Change::StoreAssigned { store } => {
                self.stores.insert(store);
            }
            Change::Version { .. } | Change::Retained { .. } => {}
        }
        self.routes
            .retain(|_, (interest, _)| *interest != Interest::default());
    }

    fn interest(&self, store: StoreId, filter: &str) -> Interest {
        let route = self.routes.get(&(store, filter.into()));
        route.map_or(Interest::default(), |route| route.0)
    }

    /// Returns all routes without their incarnations.
    fn interests(&self) -> BTreeMap<(StoreId, Box<str>), Interest> {
        let routes = self.routes.iter();
        routes.map(|(key, route)| (key.clone(), route.0)).collect()
    }

    /// Reads the data directly from a cluster state, to compare it with the data rebuilt from changes.
    fn of(state: &ClusterState) -> Self {
        let routes = state.stores().flat_map(|(id, store)| {
            let topic_filter_interests = store.topic_filter_interests();
            topic_filter_interests.map(move |(filter, interest)| {
                let reported = incarnation(state, id, interest);
                ((id, filter.into()), (interest, reported))
            })
        });
        let sessions = state.sessions().map(|(client, session)| {
            let PersistentSession { store, generation } = session;
            (client, (store, generation))
        });
        let nodes = state.members().map(|member| {
            let up = member.status != MemberStatus::Down;
            (member.node.id, up.then_some((member.epoch, member.status)))
        });
        Observed {
            routes: routes.collect(),
            sessions: sessions.collect(),
            nodes: nodes.collect(),
            stores: state.stores().map(|(id, _)| id).collect(),
        }
    }
}

fn incarnation(state: &ClusterState, store: StoreId, interest: Interest) -> Option<Incarnation> {
    let store = state.store(store).filter(|_| interest.clean.is_some());
    store.map(|store| store.incarnation)
}

/// Sets the epochs, sequence number, generations and incarnations that a correct node would use. Otherwise, most random
/// proposals would be refused as a whole.
fn with_valid_numbers(state: &ClusterState, proposal: Proposal) -> Proposal {
    match proposal {
        Proposal::Up { node, process, .. } => Proposal::Up {
            previous_epoch: state
                .member(node.id)
                .map_or(Epoch(0), |member| member.epoch),
            node,
            process,
        },
        Proposal::Batch { node, commands, .. } => {
            let member = state.member(node);
            Proposal::Batch {
                node,
                epoch: member.map_or(Epoch(0), |member| member.epoch),
                sequence: member.map_or(1, |member| member.sequence + 1),
                commands: commands
                    .into_iter()
                    .map(|command| current(state, command))
                    .collect(),
            }
        }
        found => found,
    }
}

fn current(state: &ClusterState, command: Command) -> Command {
    match command {
        Command::Down { node, .. } if state.member(node).is_ok() => Command::Down {
            node,
            epoch: state.member(node).expect("just seen").epoch,
        },
        Command::EndSession { client, generation } => Command::EndSession {
            client,
            generation: state
                .session(client)
                .map_or(generation, |session| session.generation),
        },
        Command::AssignStore {
            store,
            incarnation,
            owner,
            follower,
        } => Command::AssignStore {
            store,
            incarnation: state
                .store(store)
                .map_or(incarnation, |store| store.incarnation),
            owner,
            follower,
        },
        other => other,
    }
}

/// Returns log entries that create a cluster of three nodes, all up.
fn beginning() -> Vec<Proposal> {
    let up = |number| Proposal::Up {
        node: node(number),
        previous_epoch: Epoch(0),
        process: number,
    };
    let (now, expires) = (dunlin_meta::UnixTime(0), dunlin_meta::UnixTime(9));
    let join = |number| Command::Join {
        node: node(number),
        token: TOKEN,
        now,
    };
    vec![
        Proposal::Bootstrap {
            cluster: cluster(),
            first_node: node(1),
        },
        up(1),
        Proposal::Batch {
            node: node(1).id,
            epoch: Epoch(2),
            sequence: 1,
            commands: vec![
                Command::AddToken {
                    token: TOKEN,
                    now,
                    expires,
                },
                join(2),
                join(3),
            ],
        },
        up(2),
        up(3),
    ]
}

type Outcome = Result<Changes, Refusal>;

fn restarted(state: &ClusterState) -> ClusterState {
    let mut restore = SnapshotDecoder::default();
    for chunk in state.snapshot() {
        restore.add(&chunk).expect("a chunk of our own");
    }
    restore.finish().expect("all chunks")
}

fn check(state: &ClusterState) {
    let summary = state.summary();
    assert_eq!(summary.sessions().count(), 0);
    for (id, store) in state.stores() {
        let sessions = state.sessions().filter(|(_, session)| session.store == id);
        assert_eq!(summary.session_count(id), sessions.count());
        let summarized = summary.store(id).expect("a summary has all stores");
        assert_eq!(
            summarized.topic_filter_count(),
            store.topic_filter_interests().count()
        );
        let owner = state.member(store.owner).expect("a store has an owner");
        if owner.status == MemberStatus::Down {
            assert!(
                store.clean_routes.is_empty(),
                "clean routes remain after their epoch"
            );
            assert_ne!(
                store.retained,
                RetainedState::Ready,
                "store {id} is not served but ready"
            );
        }
    }
    for member in state.members() {
        assert!(state.store(member.store).is_some(), "a member has no store");
    }
    for (client, session) in state.sessions() {
        assert!(
            state.store(session.store).is_some(),
            "a session has no store"
        );
        let mut ended = state.ended_sessions(session.store);
        assert!(
            ended.all(|it| it != client),
            "an active session is also listed as ended"
        );
    }
}

proptest! {
    #[test]
    fn states_are_equal_even_after_a_restart(
        log in vec((any::<bool>(), proposals()), 0..60),
        restart in 0..60usize,
    ) {
        let (mut one, mut follower) = (ClusterState::default(), Observed::default());
        // State of a node that misses all log entries after `restart` and then receives a snapshot.
        let mut missed_from = None;
        let mut entries: Vec<(Proposal, Outcome)> = Vec::new();
        let beginning = beginning().into_iter().map(|proposal| (false, proposal));
        for (index, (wild, proposal)) in (1..).zip(beginning.chain(log)) {
            let proposal = if wild { proposal } else { with_valid_numbers(&one, proposal) };
            let outcome = one.apply(index, proposal.clone());
            for change in outcome.iter().flat_map(|changes| &changes.made) {
                follower.follow(&one, change.clone());
            }
            check(&one);
            if index as usize == restart {
                missed_from = Some((one.clone(), Observed::of(&one)));
            }
            entries.push((proposal, outcome));
        }
        prop_assert_eq!(&follower, &Observed::of(&one));
        let (older, mut returned) = missed_from.unwrap_or_default();
        // The changes of routes are also complete without the other changes.
        let mut interests = returned.interests();
        one.changes_since(&older, |change| returned.follow(&one, change));
        one.route_changes_since(&older, |store, filter, before, interest| {
            let replaced = interests.insert((store, filter.into()), interest);
            assert_eq!(replaced.unwrap_or_default(), before);
            let before = returned.interest(store, filter);
            returned.follow(&one, Change::Route { store, filter: filter.into(), before, interest });
        });
        interests.retain(|_, interest| *interest != Interest::default());
        prop_assert_eq!(interests, follower.interests());
        let new_sessions = one.sessions().filter(|(client, session)| older.session(*client) != Some(*session));
        for (client, session) in new_sessions {
            returned.follow(&one, Change::SessionBegan { client, session });
        }
        prop_assert_eq!(&returned, &follower);

        let mut other = ClusterState::default();
        for (place, (proposal, outcome)) in entries.into_iter().enumerate() {
            if place == restart + 1 {
                other = restarted(&other);
            }
            prop_assert_eq!(other.apply(place as u64 + 1, proposal), outcome);
        }
        prop_assert_eq!(one.routes_hash(), other.routes_hash());
        prop_assert_eq!(one, other);
    }
}
