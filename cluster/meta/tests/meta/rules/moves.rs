//! Moves of sessions between stores.

use dunlin_meta::SnapshotDecoder;

use super::*;

fn set_copies(store: u16, are_present: bool) -> Command {
    Command::SetCopies {
        store: store_id(store),
        clients: vec![CLIENT],
        are_present,
    }
}

fn move_to(store: u16, began_at: u64) -> Command {
    Command::MoveSessions {
        store: store_id(store),
        clients: vec![CLIENT],
        began_at,
    }
}

/// Returns a log with a session in store 2 and its copy in store 3, and the index at which the move began.
fn moving() -> (Log, u64) {
    let mut log = Log::with(3);
    log.command(2, begin(2)).expect("node owns the store");
    let began_at = log.state.last_applied();
    log.command(3, set_copies(3, true))
        .expect("node owns the store");
    (log, began_at)
}

fn location(log: &Log) -> u16 {
    log.state.session(CLIENT).expect("a session").store.get()
}

/// Returns whether stores 2 and 3 must delete the session after their owners have failed.
fn ended_after_failure(mut log: Log) -> [bool; 2] {
    [2, 3].map(|number| {
        // A node that is down already stays down.
        let _ = log.down(number.into());
        log.state.ended_sessions(store_id(number)).eq([CLIENT])
    })
}

#[test]
fn the_first_side_of_a_move_in_the_log_keeps_the_session() {
    for (first, second) in [(2, 3), (3, 2)] {
        let (mut log, began_at) = moving();
        assert_eq!(
            log.command(1, move_to(first, began_at)),
            Err(Refusal::NotOwner)
        );
        log.command(first.into(), move_to(first, began_at))
            .expect("the owner");
        assert_eq!(
            log.command(second.into(), move_to(second, began_at)),
            Ok(vec![])
        );
        assert_eq!(location(&log), first);
        assert_eq!(ended_after_failure(log), [first != 2, first != 3]);
    }
}

#[test]
fn a_restart_of_any_node_cancels_a_move() {
    for number in 1..=3 {
        let (mut log, began_at) = moving();
        log.up(number).expect("a member");
        assert_eq!(
            log.command(3, move_to(3, began_at)),
            Err(Refusal::WrongStatus)
        );
        assert_eq!(location(&log), 2);
    }
}

#[test]
fn a_source_that_is_down_learns_that_its_session_has_moved() {
    let (mut log, began_at) = moving();
    log.down(2).expect("it is up");
    log.command(3, move_to(3, began_at)).expect("the owner");
    assert_eq!(location(&log), 3);
    assert_eq!(ended_after_failure(log), [true, false]);
}

#[test]
fn a_deleted_copy_is_forgotten() {
    let (mut log, _) = moving();
    log.command(3, set_copies(3, false)).expect("the owner");
    log.command(2, set_copies(2, true)).expect("the owner");
    assert_eq!(ended_after_failure(log), [false, false]);
}

#[test]
fn copies_are_in_snapshots() {
    let (log, _) = moving();
    let chunk = log.state.snapshot().next().expect("a chunk");
    assert!(chunk.ends_with(&[&[50, 3][..], &CLIENT.0, &[8]].concat()));
    let mut decoder = SnapshotDecoder::default();
    decoder.add(&chunk).expect("a valid chunk");
    assert_eq!(decoder.finish(), Ok(log.state));
}
