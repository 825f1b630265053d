//! Tests that the session directory and the routes follow the cluster state.

use super::*;

#[test]
fn sessions_are_removed_with_their_store() {
    let member = &mut three_nodes();
    let store_id = member
        .state_machine
        .state()
        .member(id(3))
        .expect("a member")
        .store;
    let client = ClientHash([1; 16]);
    command(
        member,
        3,
        Command::BeginSession {
            client,
            store: store_id,
        },
    );
    assert!(member.effects.directory.session(client).is_some());
    command(member, 1, Command::Remove { node: id(3) });
    assert_eq!(member.effects.directory.session(client), None);
}

#[test]
fn a_snapshot_adds_and_removes_sessions_and_routes() {
    let other = &mut three_nodes();
    let store = other.state_machine.state().member(id(3)).unwrap().store;
    let client = ClientHash([1; 16]);
    let route = |persistent| Command::Route {
        store,
        filter: "+".into(),
        interest: dunlin_meta::Interest {
            clean: None,
            persistent,
        },
    };
    command(other, 3, Command::BeginSession { client, store });
    command(other, 3, route(Some(1)));
    let mut member = three_nodes();
    member.replace_state(other.state_machine.state().clone());
    let session = member.effects.directory.session(client).unwrap();
    assert_eq!(session.store, store);
    assert_eq!(member.effects.routing.routes.len(), 1);

    let generation = session.generation;
    command(other, 3, Command::EndSession { client, generation });
    command(other, 3, route(None));
    member.replace_state(other.state_machine.state().clone());
    assert_eq!(member.effects.directory.session(client), None);
    assert!(member.effects.routing.routes.is_empty());
}

#[test]
fn hashed_routes_follow_log_entries_and_snapshots() {
    let other = &mut three_nodes();
    let mut member = three_nodes();
    let store = other.state_machine.state().member(id(3)).unwrap().store;
    let route = |clean, persistent| Command::Route {
        store,
        filter: "a/#".into(),
        interest: dunlin_meta::Interest { clean, persistent },
    };
    let mut check = |from: u64, next: Command, expected: &[(Option<u8>, Option<u8>)]| {
        command(other, from, next);
        member.replace_state(other.state_machine.state().clone());
        for routing in [&other.effects.routing, &member.effects.routing] {
            let mut found = Vec::new();
            let topic = dunlin_topic::TopicName::new("a/b").unwrap();
            routing.hashed.lookup(topic, |_, interest| {
                found.push((interest.clean, interest.persistent));
            });
            found.sort_unstable();
            assert_eq!(found, expected);
            let node = routing.store_links().get(&store).map(|link| link.node);
            assert_eq!(node, (!expected.is_empty()).then_some(id(3)));
        }
    };
    check(3, route(Some(0), None), &[(Some(0), None)]);
    check(3, route(None, Some(1)), &[(None, Some(1))]);
    check(
        3,
        route(Some(2), Some(2)),
        &[(None, Some(2)), (Some(2), None)],
    );
    check(1, Command::Remove { node: id(3) }, &[]);
}
