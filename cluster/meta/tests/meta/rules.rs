//! Tests of the rules for each command.

use std::collections::VecDeque;

use dunlin_meta::{
    Change, Changes, ClientHash, ClusterState, Command, Epoch, Generation, Incarnation, Interest,
    MAX_BATCH_BYTES, MemberStatus, NodeId, Proposal, RaftRole, Refusal, RetainedState, TokenHash,
    UnixTime, Versions, next_batch,
};

use crate::arbitrary::{FIRST_RELEASE, TOKEN, cluster, node, node_id, store_id};

const CLIENT: ClientHash = ClientHash([1; 16]);

/// Metadata log of a cluster. Applies each new entry immediately to the cluster state.
#[derive(Default)]
struct Log {
    state: ClusterState,
    index: u64,
}

impl Log {
    /// Creates a cluster whose nodes 1 to `nodes` are ready. Each node owns the session store with its own number.
    fn with(nodes: u64) -> Log {
        let mut log = Log::default();
        let bootstrapped = log.write(Proposal::Bootstrap {
            cluster: cluster(),
            first_node: node(1),
        });
        bootstrapped.expect("the first entry");
        for number in 1..=nodes {
            if number > 1 {
                log.join(number).expect("a valid token");
            }
            log.up(number).expect("a member");
            log.command(number, Command::Ready).expect("it is up");
        }
        log
    }

    fn write(&mut self, proposal: Proposal) -> Result<Changes, Refusal> {
        self.index += 1;
        self.state.apply(self.index, proposal)
    }

    fn epoch(&self, number: u64) -> Epoch {
        self.state.member(node_id(number)).expect("a member").epoch
    }

    fn up(&mut self, number: u64) -> Result<Changes, Refusal> {
        self.write(Proposal::Up {
            previous_epoch: self.epoch(number),
            node: node(number),
            process: self.index,
        })
    }

    fn join(&mut self, number: u64) -> Result<Vec<Change>, Refusal> {
        let token = Command::AddToken {
            token: TOKEN,
            now: UnixTime(10),
            expires: UnixTime(20),
        };
        self.command(1, token)?;
        let join = Command::Join {
            node: node(number),
            token: TOKEN,
            now: UnixTime(19),
        };
        self.command(1, join)
    }

    fn batch(&mut self, number: u64, sequence: u64, command: Command) -> Result<Changes, Refusal> {
        self.write(Proposal::Batch {
            node: node_id(number),
            epoch: self.epoch(number),
            sequence,
            commands: vec![command],
        })
    }

    /// Proposes a command from node `number`, with the correct epoch and sequence number.
    fn command(&mut self, number: u64, command: Command) -> Result<Vec<Change>, Refusal> {
        let member = self.state.member(node_id(number))?;
        let changes = self.batch(number, member.sequence + 1, command)?;
        match changes.refused.first() {
            Some((_, refusal)) => Err(*refusal),
            None => Ok(changes.made),
        }
    }

    fn down(&mut self, number: u64) -> Result<Vec<Change>, Refusal> {
        let epoch = self.epoch(number);
        let node = node_id(number);
        self.command(1, Command::Down { node, epoch })
    }
}

fn route(store: u16, filter: &str, clean: Option<u8>, persistent: Option<u8>) -> Command {
    Command::Route {
        store: store_id(store),
        filter: filter.into(),
        interest: Interest { clean, persistent },
    }
}

fn begin(store: u16) -> Command {
    Command::BeginSession {
        client: CLIENT,
        store: store_id(store),
    }
}

#[test]
fn of_two_sessions_for_a_client_the_first_in_the_log_wins() {
    let mut log = Log::with(2);
    log.command(2, begin(2)).expect("the first");
    let generation = Generation(log.index);
    let store = store_id(2);
    let exists = Refusal::SessionExists { store, generation };
    assert_eq!(log.command(1, begin(1)), Err(exists));
    assert_eq!(log.state.session(CLIENT).expect("a session").store, store);
}

#[test]
fn ending_a_session_affects_only_its_generation() {
    let mut log = Log::with(2);
    let end = |generation| Command::EndSession {
        client: CLIENT,
        generation,
    };
    log.command(2, begin(2)).expect("no session yet");
    let first = Generation(log.index);
    // While node 2 is down, the client of its session store starts a new session on node 1.
    log.down(2).expect("it is up");
    log.command(1, end(first)).expect("an existing session");
    log.command(1, begin(1)).expect("no session is left");
    let second = log.state.session(CLIENT);
    // When node 2 restarts, it tries to end the client's old session, which is still on its disk. This must not end the
    // new session.
    log.up(2).expect("a member");
    assert_eq!(log.command(2, end(first)), Err(Refusal::NoSuchSession));
    assert_eq!(log.state.session(CLIENT), second);
}

#[test]
fn batches_are_applied_once_and_in_order() {
    let mut log = Log::with(1);
    let next = log.state.member(node_id(1)).expect("a member").sequence + 1;
    let early = log.batch(1, next + 1, route(1, "b", Some(0), None));
    assert_eq!(early, Err(Refusal::TooEarly { next }));
    let taken = log.batch(1, next, route(1, "a", Some(0), None));
    assert_eq!(taken.expect("its turn").made.len(), 1);
    let again = log.batch(1, next, route(1, "a", None, None));
    assert_eq!(again, Err(Refusal::AlreadyApplied));
    let store = log.state.store(store_id(1)).expect("a store");
    assert_eq!(store.interest("a").clean, Some(0));
    assert_eq!(store.interest("b"), Interest::default());
}

#[test]
fn a_replayed_entry_changes_nothing() {
    let mut log = Log::with(1);
    log.index -= 1;
    assert_eq!(log.up(1), Err(Refusal::AlreadyApplied));
}

#[test]
fn clean_routes_end_with_the_epoch_and_persistent_ones_remain() {
    let mut log = Log::with(2);
    log.command(2, route(2, "a", Some(1), Some(2)))
        .expect("node owns the store");
    log.command(2, route(2, "b", Some(0), None))
        .expect("node owns the store");
    let made = log.down(2).expect("it is up");
    let [
        Change::Down { .. },
        Change::CleanRoutesRemoved { routes, .. },
    ] = &made[..]
    else {
        panic!("{made:?}");
    };
    assert!(routes.iter().eq([("a", 1), ("b", 0)]));
    let store = log.state.store(store_id(2)).expect("a store");
    assert!(store.clean_routes.is_empty());
    assert!(store.persistent_routes.iter().eq([("a", 2)]));
}

#[test]
fn a_restart_ends_the_previous_epoch() {
    let mut log = Log::with(2);
    let old = log.epoch(2);
    log.command(2, route(2, "a", Some(1), None))
        .expect("node owns the store");
    let made = log.up(2).expect("a member").made;
    assert!(matches!(made[0], Change::Down { epoch, .. } if epoch == old));
    assert!(matches!(made[1], Change::CleanRoutesRemoved { .. }));
    assert_eq!(
        made.last(),
        Some(&Change::Up {
            node: node_id(2),
            epoch: Epoch(log.index)
        })
    );
    let store = log.state.store(store_id(2)).expect("a store");
    assert_eq!(store.incarnation, Incarnation(log.index));
    // A delayed command of the leader refers to node 2's old epoch. It must not end the new epoch.
    let node = node_id(2);
    let late = log.command(1, Command::Down { node, epoch: old });
    assert_eq!(
        late,
        Err(Refusal::EpochEnded {
            newest: log.epoch(2)
        })
    );
}

#[test]
fn after_a_snapshot_clean_routes_of_a_new_epoch_are_reported_again() {
    let mut log = Log::with(2);
    let subscribe = route(2, "a", Some(1), Some(1));
    log.command(2, subscribe.clone())
        .expect("node owns the store");
    let older = log.state.clone();
    log.up(2).expect("a member");
    log.command(2, subscribe).expect("node owns the store");
    let mut changes = Vec::new();
    log.state
        .changes_since(&older, |change| changes.push(change));
    let routes_removed = |change: &Change| matches!(change, Change::CleanRoutesRemoved { .. });
    let route_added = |change: &Change| matches!(change, Change::Route { .. });
    let (routes_removed, route_added) = (
        changes.iter().position(routes_removed),
        changes.iter().position(route_added),
    );
    assert!(
        routes_removed.is_some() && routes_removed < route_added,
        "{changes:?}"
    );
}

#[test]
fn a_repeated_up_proposal_starts_no_second_epoch() {
    let mut log = Log::with(1);
    let up = Proposal::Up {
        node: node(1),
        previous_epoch: log.epoch(1),
        process: 9,
    };
    log.write(up.clone()).expect("it knows its newest epoch");
    let newest = log.epoch(1);
    assert_eq!(log.write(up), Err(Refusal::EpochEnded { newest }));
    // After a restart of the node, the sequence numbers of its batches start at 1 again.
    log.batch(1, 1, Command::Ready).expect("the first");
    assert_eq!(log.state.member(node_id(1)).expect("a member").process, 9);
}

#[test]
fn proposals_of_an_ended_epoch_are_refused() {
    let mut log = Log::with(2);
    log.down(2).expect("it is up");
    let newest = log.epoch(2);
    let late = log.command(2, route(2, "a", Some(1), None));
    assert_eq!(late, Err(Refusal::EpochEnded { newest }));
}

#[test]
fn a_removed_node_cannot_return_and_its_store_is_removed() {
    let mut log = Log::with(3);
    log.command(2, route(2, "a", None, Some(1)))
        .expect("node owns the store");
    log.command(2, begin(2)).expect("node owns the store");
    let node = node_id(2);
    let made = log.command(1, Command::Remove { node }).expect("a member");
    assert!(matches!(made[1], Change::StoreRemoved { .. }), "{made:?}");
    assert_eq!(log.state.session(CLIENT), None);
    assert_eq!(log.state.member(node), Err(Refusal::Removed));
    assert_eq!(log.join(2), Err(Refusal::Removed));
    // The ID of the removed session store is not reused for a new node.
    log.join(4).expect("a valid token");
    let newcomer = log.state.member(node_id(4)).expect("a member");
    assert_eq!(
        (newcomer.store, newcomer.role),
        (store_id(4), RaftRole::Learner)
    );
}

#[test]
fn a_store_with_a_replica_remains_when_its_owner_is_removed() {
    let mut log = Log::with(3);
    log.command(2, begin(2)).expect("node owns the store");
    let follow = |log: &Log, owner, follower| Command::AssignStore {
        store: store_id(2),
        incarnation: log.state.store(store_id(2)).expect("a store").incarnation,
        owner: node_id(owner),
        follower,
    };
    let owner = |log: &Log| log.state.store(store_id(2)).expect("a store").owner;
    // Node 3 becomes the follower of store 2, so it has a replica.
    let with_follower = follow(&log, 2, Some(node_id(3)));
    log.command(2, with_follower).expect("all are up");
    let node = node_id(2);
    log.command(1, Command::Remove { node }).expect("a member");
    assert_eq!(owner(&log), node_id(3));
    assert!(log.state.session(CLIENT).is_some());
    // If the owner of a store is removed and the store has no follower, it goes back to the member that it was created
    // for.
    log.join(4).expect("a valid token");
    let store = log.state.member(node_id(4)).expect("a member").store;
    let (incarnation, owner, follower) = (Incarnation(0), node_id(3), None);
    let assign = Command::AssignStore {
        store,
        incarnation,
        owner,
        follower,
    };
    log.command(1, assign).expect("node 3 is up");
    log.command(1, Command::Remove { node: owner })
        .expect("a member");
    assert_eq!(log.state.store(store).expect("a store").owner, node_id(4));
    assert_eq!(log.state.session(CLIENT), None);
}

#[test]
fn only_the_owner_changes_a_store() {
    let mut log = Log::with(3);
    let owner = |log: &Log, owner: u64, follower: Option<NodeId>| Command::AssignStore {
        store: store_id(2),
        incarnation: log.state.store(store_id(2)).expect("a store").incarnation,
        owner: node_id(owner),
        follower,
    };
    assert_eq!(
        log.command(3, route(2, "a", None, Some(1))),
        Err(Refusal::NotOwner)
    );
    let old = owner(&log, 3, None);
    log.down(2).expect("it is up");
    log.command(1, old.clone()).expect("node 3 is up");
    log.command(3, route(2, "a", None, Some(1)))
        .expect("it owns store 2");
    assert_eq!(log.command(1, old), Err(Refusal::NotOwner));
    // Node 2 can't come up before it has got back its store. Node 3 then becomes the store's follower.
    assert_eq!(log.up(2), Err(Refusal::NotOwner));
    log.command(1, owner(&log, 2, Some(node_id(3))))
        .expect("node 2 is the preferred owner");
    log.up(2).expect("a member");
    let served = log.state.store(store_id(2)).expect("a store").incarnation;
    log.command(1, owner(&log, 2, None)).expect("it is up");
    let store = log.state.store(store_id(2)).expect("a store");
    assert_eq!((store.follower, store.incarnation), (None, served));
}

#[test]
fn a_follower_fails_over_and_back() {
    let mut log = Log::with(3);
    log.command(2, begin(2)).expect("node owns the store");
    let fail_over = |number, parent| Command::StartFailover {
        node: node(number),
        store: store_id(2),
        parent: node_id(parent),
    };
    let follow = |log: &Log, owner, follower| Command::AssignStore {
        store: store_id(2),
        incarnation: log.state.store(store_id(2)).expect("a store").incarnation,
        owner: node_id(owner),
        follower: Some(node_id(follower)),
    };
    let named = follow(&log, 2, 3);
    log.command(2, named).expect("all are up");
    assert_eq!(log.command(3, fail_over(5, 3)), Err(Refusal::WrongStatus));
    log.down(2).expect("it is up");
    // Node 1 has no replica of store 2, so it can't start a failover instance for it.
    assert_eq!(log.command(1, fail_over(5, 1)), Err(Refusal::NotOwner));
    // A failover instance must be a new node, and node 1 has a store of its own.
    assert_eq!(log.command(3, fail_over(1, 3)), Err(Refusal::WrongStatus));
    for _ in 0..2 {
        log.command(3, fail_over(5, 3)).expect("it has the replica");
    }
    // The first failover instance crashed before it came up. The follower starts another one, which replaces it.
    log.command(3, fail_over(4, 3)).expect("it has the replica");
    assert_eq!(log.state.member(node_id(5)), Err(Refusal::Removed));
    log.command(3, fail_over(7, 3)).expect("it has the replica");
    assert_eq!(log.state.failover_parent(node_id(7)), Some(node_id(3)));
    assert!(log.state.session(CLIENT).is_some());
    assert_eq!(log.up(2), Err(Refusal::NotOwner));
    log.up(7).expect("a member");
    // The failover instance fails, and its follower, node 1, takes over store 2.
    let named = follow(&log, 7, 1);
    log.command(7, named).expect("node 1 is up");
    log.down(7).expect("it is up");
    log.command(1, fail_over(6, 1)).expect("it has the replica");
    assert_eq!(log.state.member(node_id(7)), Err(Refusal::Removed));
    // Node 2 gets its store back only after it has become the store's follower, so that it has all data.
    log.up(6).expect("a member");
    let give_back = Command::FailBack { store: store_id(2) };
    assert_eq!(log.command(6, give_back.clone()), Err(Refusal::NotOwner));
    let named = follow(&log, 6, 2);
    log.command(6, named).expect("it has the replica");
    log.command(6, give_back).expect("a member");
    let store = log.state.store(store_id(2)).expect("a store");
    assert_eq!((store.owner, store.follower), (node_id(2), None));
    assert!(log.state.session(CLIENT).is_some());
    log.up(2).expect("it owns its store again");
}

#[test]
fn sessions_that_end_while_a_store_is_not_served_are_listed() {
    let mut log = Log::with(2);
    let end = |log: &Log| Command::EndSession {
        client: CLIENT,
        generation: log.state.session(CLIENT).expect("a session").generation,
    };
    let ended = |log: &Log| log.state.ended_sessions(store_id(2)).collect::<Vec<_>>();
    log.command(2, begin(2)).expect("node owns the store");
    log.command(1, end(&log)).expect("a session");
    assert_eq!(ended(&log), []);
    log.command(2, begin(2)).expect("node owns the store");
    log.down(2).expect("it is up");
    log.command(1, end(&log)).expect("a session");
    // Sessions that the client creates in other stores don't change the list of ended sessions for store 2.
    log.command(1, begin(1)).expect("node owns the store");
    log.command(1, end(&log)).expect("a session");
    log.up(2).expect("a member");
    log.down(2).expect("it is up");
    log.up(2).expect("a member");
    log.command(2, Command::Ready).expect("it is up");
    assert_eq!(ended(&log), [CLIENT]);
    log.down(2).expect("it is up");
    assert_eq!(ended(&log), []);
}

#[test]
fn a_replacement_node_gets_the_store_if_there_is_a_replica() {
    let replace = |number, replaced| Command::Replace {
        node: node(number),
        token: TOKEN,
        now: UnixTime(19),
        replaced: node_id(replaced),
    };
    for has_copy in [true, false] {
        let mut log = Log::with(3);
        log.command(2, begin(2)).expect("node owns the store");
        let store = log.state.store(store_id(2)).expect("a store");
        let named = Command::AssignStore {
            store: store_id(2),
            incarnation: store.incarnation,
            owner: node_id(2),
            follower: has_copy.then_some(node_id(3)),
        };
        log.command(2, named).expect("all are up");
        assert_eq!(log.command(1, replace(5, 2)), Err(Refusal::WrongStatus));
        log.down(2).expect("it is up");
        log.command(1, replace(5, 2)).expect("a valid token");
        assert_eq!(log.state.member(node_id(2)), Err(Refusal::Removed));
        assert_eq!(log.state.session(CLIENT).is_some(), has_copy);
        assert_eq!(log.up(5).is_ok(), !has_copy);
        if has_copy {
            let fail_over = Command::StartFailover {
                node: node(6),
                store: store_id(2),
                parent: node_id(3),
            };
            log.command(3, fail_over).expect("it has the replica");
            let owner = log.state.preferred_owner(store_id(2)).expect("a member");
            assert_eq!(owner.node.id, node_id(5));
        }
    }
}

#[test]
fn a_removed_node_follows_no_store() {
    let mut log = Log::with(2);
    let store = |log: &Log| log.state.store(store_id(1)).expect("a store").clone();
    let assign = Command::AssignStore {
        store: store_id(1),
        incarnation: store(&log).incarnation,
        owner: node_id(1),
        follower: Some(node_id(2)),
    };
    log.command(1, assign).expect("both are up");
    let node = node_id(2);
    log.command(1, Command::Remove { node }).expect("a member");
    assert_eq!(store(&log).follower, None);
}

#[test]
fn a_failover_ends_the_clean_sessions_of_the_store() {
    let mut log = Log::with(2);
    let incarnation = log.state.store(store_id(1)).expect("a store").incarnation;
    let assign = Command::AssignStore {
        store: store_id(1),
        incarnation,
        owner: node_id(2),
        follower: None,
    };
    log.command(2, assign).expect("it is up");
    log.command(2, route(1, "#", Some(0), None))
        .expect("it owns the store");
    let fail_over = Command::StartFailover {
        node: node(3),
        store: store_id(1),
        parent: node_id(2),
    };
    let made = log.command(2, fail_over).expect("it has two stores");
    assert!(matches!(made[0], Change::CleanRoutesRemoved { .. }));
}

#[test]
fn retained_messages_are_incomplete_after_a_restart() {
    let mut log = Log::with(2);
    let retained = |state| Command::Retained {
        store: store_id(2),
        state,
    };
    let state = |log: &Log| log.state.store(store_id(2)).expect("a store").retained;
    log.command(2, retained(RetainedState::Ready))
        .expect("node owns the store");
    assert_eq!(
        log.command(1, retained(RetainedState::Stale)),
        Err(Refusal::WrongStatus)
    );
    log.down(2).expect("it is up");
    assert_eq!(state(&log), RetainedState::Loading);
    log.command(1, retained(RetainedState::Stale))
        .expect("store 2 is not served");
    log.up(2).expect("a member");
    log.command(2, retained(RetainedState::Loading))
        .expect("node owns the store");
    assert_eq!(state(&log), RetainedState::Stale);
    log.command(2, retained(RetainedState::Ready))
        .expect("node owns the store");
    assert_eq!(state(&log), RetainedState::Ready);
}

#[test]
fn a_token_is_valid_until_it_expires_or_is_revoked() {
    let mut log = Log::with(1);
    let add = |expires| Command::AddToken {
        token: TOKEN,
        now: UnixTime(0),
        expires: UnixTime(expires),
    };
    let join = |number, token, now| Command::Join {
        node: node(number),
        token,
        now: UnixTime(now),
    };
    log.command(1, add(5)).expect("room");
    let unknown = join(2, TokenHash([0; 32]), 4);
    assert_eq!(log.command(1, unknown), Err(Refusal::InvalidToken));
    assert_eq!(
        log.command(1, join(2, TOKEN, 5)),
        Err(Refusal::InvalidToken)
    );
    log.command(1, join(2, TOKEN, 4)).expect("a valid token");
    log.command(1, Command::RevokeToken { token: TOKEN })
        .expect("always");
    assert_eq!(
        log.command(1, join(3, TOKEN, 4)),
        Err(Refusal::InvalidToken)
    );
    // A node that missed the response repeats its request. It is already a member, so the request succeeds without a
    // valid token.
    assert_eq!(log.command(1, join(2, TOKEN, 4)), Ok(vec![]));
}

#[test]
fn the_cluster_version_requires_support_by_all_members() {
    let mut log = Log::with(2);
    let newer = Versions {
        oldest: 1,
        newest: 2,
    };
    let restart = |log: &mut Log, number: u64, versions| {
        let mut node = node(number);
        node.versions = versions;
        let (previous_epoch, process) = (log.epoch(number), 0);
        log.write(Proposal::Up {
            node,
            previous_epoch,
            process,
        })
    };
    restart(&mut log, 1, newer).expect("it understands version 1");
    let (by, version) = (node_id(2), 2);
    let too_old = Err(Refusal::UnsupportedVersion { by, version });
    assert_eq!(log.command(1, Command::Version { version }), too_old);
    restart(&mut log, 2, newer).expect("it understands version 1");
    log.command(1, Command::Version { version })
        .expect("all understand it");
    assert_eq!(log.state.version(), 2);
    assert_eq!(restart(&mut log, 2, FIRST_RELEASE).map(|_| vec![]), too_old);
    assert_eq!(
        log.state.member(by).expect("a member").status,
        MemberStatus::Starting
    );
}

#[test]
fn a_cluster_is_bootstrapped_once() {
    let mut log = Log::with(1);
    let (cluster, first_node) = (cluster(), node(2));
    let again = log.write(Proposal::Bootstrap {
        cluster,
        first_node,
    });
    assert_eq!(again, Err(Refusal::AlreadyBootstrapped));
}

#[test]
fn a_batch_is_bounded_and_contains_at_least_one_command() {
    let long = "x".repeat(60_000);
    let mut waiting: VecDeque<_> = (0..10).map(|_| route(1, &long, None, None)).collect();
    let mut sizes = Vec::new();
    while !waiting.is_empty() {
        let batch = Proposal::Batch {
            node: node_id(1),
            epoch: Epoch(u64::MAX),
            sequence: u64::MAX,
            commands: next_batch(&mut waiting),
        };
        let bytes = batch.encode();
        assert!(bytes.len() <= MAX_BATCH_BYTES + 64);
        assert_eq!(Proposal::decode(&bytes), Ok(batch));
        sizes.push(bytes.len() / long.len());
    }
    assert_eq!(sizes, [4, 4, 2]);
}
