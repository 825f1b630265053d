//! Owners, replicas and failovers of stores.

use super::*;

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
    assert_eq!((store.followers.len(), store.incarnation), (0, served));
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
    assert_eq!((store.owner, store.followers.len()), (node_id(2), 0));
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
    assert_eq!(store(&log).followers, []);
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
