//! Tests of what a node knows about the failovers of its own session store.

use super::*;

fn three_nodes_of_version(version: u16) -> LocalMember {
    add_two_nodes(bootstrap(Arc::new(NoStore), version))
}

#[test]
fn batches_of_a_node_are_refused_once_its_store_has_failed_over() {
    let member = &mut three_nodes();
    let routing = member.effects.routing.clone();
    let failed = member.state_machine.state().member(id(2));
    let (store, epoch) = failed.map(|it| (it.store, it.epoch)).expect("a member");
    follow(member, store, 2, 3);
    command(member, 3, Command::Down { node: id(2), epoch });
    assert!(!routing.links.was_store_failed_over_in(id(2), epoch));
    let failover = Command::StartFailover {
        node: node(4),
        store,
        parent: id(3),
    };
    command(member, 3, failover);
    assert!(routing.links.was_store_failed_over_in(id(2), epoch));
    // The node may send in its next epoch before this one has applied the failback.
    let next = Epoch(member.state_machine.state().last_applied() + 1);
    assert!(!routing.links.was_store_failed_over_in(id(2), next));
}

#[test]
fn after_a_failover_the_owner_knows_whether_its_replica_is_complete() {
    let store_id = StoreId::new(1).expect("not 0");
    for is_named in [true, false] {
        let member = &mut three_nodes();
        follow(member, store_id, 1, 2);
        let (own_epoch, epoch) = (id(1), member.proposals.epoch);
        command(
            member,
            2,
            Command::Down {
                node: own_epoch,
                epoch,
            },
        );
        let (node, parent) = (node(4), id(2));
        command(
            member,
            2,
            Command::StartFailover {
                node,
                store: store_id,
                parent,
            },
        );
        up(member, 4);
        follow(member, store_id, 4, 1);
        if !is_named {
            follow(member, store_id, 4, 3);
            command(member, 2, Command::Remove { node: id(3) });
        }
        command(member, 2, Command::Remove { node: id(4) });
        assert_eq!(
            member
                .state_machine
                .state()
                .store(store_id)
                .expect("a store")
                .owner,
            own_epoch
        );
        assert_eq!(member.state_machine.has_full_replica(), is_named);
    }
}

/// Lets a failover instance take the store of node 1, and removes the instance before node 1 has a replica.
fn fail_over_and_lose_instance(member: &mut LocalMember) {
    let store = StoreId::new(1).expect("not 0");
    follow(member, store, 1, 2);
    let epoch = member.proposals.epoch;
    command(member, 2, Command::Down { node: id(1), epoch });
    let failover = Command::StartFailover {
        node: node(4),
        store,
        parent: id(2),
    };
    command(member, 2, failover);
    up(member, 4);
    command(member, 2, Command::Remove { node: id(4) });
    assert!(member.state_machine.serves_own_session_store());
}

#[test]
fn a_process_that_missed_a_failover_stays_down_even_if_it_has_proposed_up() {
    let member = &mut three_nodes();
    fail_over_and_lose_instance(member);
    up(member, 1);
    assert!(member.state_machine.failover().is_some());
    assert!(!member.proposals.is_up);
    assert_eq!(member.proposals.next_to_send(Instant::now()), None);
    let links = &member.effects.routing.links;
    assert!(!links.accepts(member.proposals.epoch));
}

#[test]
fn a_missed_failover_is_noticed_in_a_snapshot() {
    for version in [5, 6] {
        let mut other = three_nodes_of_version(version);
        fail_over_and_lose_instance(&mut other);
        let mut member = three_nodes_of_version(version);
        member.replace_state(other.state_machine.state().clone());
        assert!(member.stay_down_if_failover_was_missed());
        assert_eq!(member.proposals.next_to_send(Instant::now()), None);
    }
}

#[test]
fn a_restarted_process_comes_up_after_a_missed_failover_once_it_has_reset_its_ids() {
    for has_reset_ids in [false, true] {
        let member = &mut three_nodes();
        let state = member.state_machine.state().clone();
        member.state_machine = StateMachine::new(id(1), 0, has_reset_ids);
        member.state_machine.replace(state);
        fail_over_and_lose_instance(member);
        up(member, 1);
        assert_eq!(member.proposals.is_up, has_reset_ids);
        assert_eq!(member.stay_down_if_failover_was_missed(), !has_reset_ids);
    }
}

#[test]
fn a_failover_is_not_missed_if_an_earlier_process_was_ready_after_it() {
    let member = &mut three_nodes();
    fail_over_and_lose_instance(member);
    let earlier = Proposal::Up {
        node: node(1),
        previous_epoch: member.proposals.epoch,
        process: 1,
    };
    write(member, &earlier);
    command(member, 1, Command::Ready);
    up(member, 1);
    assert!(member.proposals.is_up);
    assert_eq!(member.state_machine.failover(), None);
}

#[test]
fn a_missed_failover_is_noticed_in_a_snapshot_that_also_marks_the_process_as_up() {
    let mut other = three_nodes();
    fail_over_and_lose_instance(&mut other);
    up(&mut other, 1);
    let mut member = three_nodes();
    member.replace_state(other.state_machine.state().clone());
    assert!(member.state_machine.failover().is_some());
    assert!(!member.proposals.is_up);
}

#[test]
fn a_snapshot_shows_that_a_missed_failover_is_over() {
    let mut other = three_nodes();
    fail_over_and_lose_instance(&mut other);
    let mut restarted = StateMachine::new(id(1), 1, false);
    restarted.replace(other.state_machine.state().clone());
    assert!(restarted.has_missed_failover());

    up(&mut other, 1);
    command(&mut other, 1, Command::Ready);
    let epoch = other.proposals.epoch;
    command(&mut other, 2, Command::Down { node: id(1), epoch });
    restarted.replace(other.state_machine.state().clone());
    assert!(!restarted.has_missed_failover());
}
