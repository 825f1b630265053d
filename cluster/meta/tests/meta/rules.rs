//! Tests of the rules for each command.

mod moves;
mod replicas;
mod stores;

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
    log.state
        .route_changes_since(&older, |store, filter, before, interest| {
            changes.push(Change::Route {
                store,
                filter: filter.into(),
                before,
                interest,
            });
        });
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
fn a_forced_version_ignores_older_members_and_keeps_them_down() {
    let mut log = Log::with(2);
    for version in [6, 5] {
        log.write(Proposal::ForceVersion { version })
            .expect("it is never refused");
        assert_eq!(log.state.version(), 6);
    }
    let (by, version) = (node_id(2), 6);
    assert_eq!(
        log.up(2).err(),
        Some(Refusal::UnsupportedVersion { by, version })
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
