//! Tests of backlogs with a real router, through restarts, power failures and damage.

pub(crate) mod broker;
mod damage;

use std::time::Duration;

use dunlin_journal::QueuePart;
use dunlin_log::{FaultyDisk, MemoryDisk, segment_name};
use dunlin_metrics::Counter;
use dunlin_router::ports::Store;
use dunlin_router::{FeedSession, QueueLimits, WhenFull};
use proptest::prelude::*;

use self::broker::{Broker, OPTIONS, PAYLOAD_BYTES};
use crate::PagerOptions;

/// Returns a broker whose client "a" has this many messages queued.
fn with_backlog(disk: &MemoryDisk, messages: u32) -> Broker {
    let broker = Broker::with_sessions(disk.clone(), OPTIONS, &[("a", "a")]);
    (0..messages).for_each(|number| broker.publish("a", number));
    broker.settle();
    broker
}

fn disk_bytes(disk: &MemoryDisk) -> usize {
    disk.files().iter().map(|(_, bytes)| bytes.len()).sum()
}

#[test]
fn a_long_queue_leaves_memory_and_is_not_read_at_the_start() {
    let disk = MemoryDisk::default();
    let broker = with_backlog(&disk, 5000);
    assert_eq!(broker.session("a").queue_len(), 5000);
    assert!(broker.store.message_count() < 100);
    let broker = Broker::start(disk.clone(), OPTIONS).unwrap();
    assert!(broker.store.log().recovery_report().records < 500);
    assert!(broker.store.message_count() < 100);
    assert_eq!(broker.session("a").queue_len(), 5000);
    assert_eq!(broker.receive("a", usize::MAX), Vec::from_iter(0..5000));
    assert_eq!(broker.session("a").queue_usage(), (0, 0));
    broker.settle();
    assert_eq!(broker.store.log.attachments(), [0; 0]);
    assert!(disk_bytes(&disk) < 20_000, "{}", disk_bytes(&disk));
}

#[test]
fn large_messages_leave_the_disk_as_memory_allows() {
    let names = ["a", "b", "c", "d"];
    let sessions = names.map(|name| (name, "t"));
    let broker = Broker::with_sessions(MemoryDisk::default(), OPTIONS, &sessions);
    for _ in 0..3 {
        broker.publish_message("t", &vec![0; 1100 << 10], None, &[]);
    }
    broker.settle();
    let on_disk = || -> usize {
        let sessions = names.iter().map(|name| broker.session(name));
        sessions.map(|session| session.deferred().messages).sum()
    };
    let before = on_disk();
    // This leaves room for one message with its copies.
    let measure = || broker.router.note_memory_use(4 << 20, Some(8 << 20));
    measure();
    names.iter().for_each(|name| broker.ask_for_messages(name));
    for loaded in 1..=2 {
        broker.run();
        assert_eq!(on_disk(), before - loaded);
        measure();
        measure();
    }
    // The other messages arrive even if no memory becomes free.
    broker.router.note_memory_use(8 << 20, Some(8 << 20));
    broker.settle();
    assert_eq!(on_disk(), before - names.len());
}

#[test]
fn a_message_for_many_backlogs_is_stored_once() {
    let (disk, names) = (MemoryDisk::default(), ["a", "b", "c", "d", "e", "f"]);
    let broker = Broker::with_sessions(disk.clone(), OPTIONS, &names.map(|name| (name, "t")));
    (0..2000).for_each(|number| broker.publish("t", number));
    broker.settle();
    assert!(
        disk_bytes(&disk) < 2 * 2000 * PAYLOAD_BYTES,
        "{}",
        disk_bytes(&disk)
    );
    for name in names {
        assert_eq!(broker.receive(name, usize::MAX), Vec::from_iter(0..2000));
    }
}

#[test]
fn slowly_growing_backlogs_have_few_pages() {
    let names = Vec::from_iter((0..100).map(|number| number.to_string()));
    let sessions = Vec::from_iter(names.iter().map(|name| (&**name, &**name)));
    let options = PagerOptions {
        memory_bytes: 0,
        page_bytes: 1 << 20,
        ..OPTIONS
    };
    let broker = Broker::with_sessions(MemoryDisk::default(), options, &sessions);
    for number in 0..100 {
        names.iter().for_each(|name| broker.publish(name, number));
    }
    for name in &names {
        let id = broker.session(name).id;
        let pages = (broker.store.journal.lock().state.backlog(id)).map(|it| it.pages.len());
        assert!(matches!(pages, Some(1..=12)), "{pages:?}");
        assert_eq!(broker.receive(name, usize::MAX), Vec::from_iter(0..100));
    }
}

#[test]
fn the_oldest_message_of_many_queues_is_found_in_memory_and_in_backlogs() {
    let names = Vec::from_iter((0..600).map(|number| number.to_string()));
    let filters = Vec::from_iter(names.iter().map(|name| (&**name, &**name)));
    let options = PagerOptions {
        memory_bytes: 96 << 10,
        ..OPTIONS
    };
    let broker = Broker::with_sessions(MemoryDisk::default(), options, &filters);
    for (name, accepted_ms) in names.iter().zip(1000..) {
        broker.publish_accepted_at(name, accepted_ms);
    }
    // The oldest message comes last.
    let sessions = Vec::from_iter(names.iter().rev().map(|name| broker.session(name)));
    let since = |count| {
        let first = sessions.iter().take(count).map(|session| &**session);
        broker.router.any_queued_since(first)
    };
    assert_eq!(sessions[299].deferred().messages, 1);
    assert_eq!(since(300), Some(1300));
    assert_eq!(sessions[599].deferred().messages, 0);
    assert_eq!(since(600), Some(1000));
    assert_eq!(since(0), None);
}

#[test]
fn a_forgotten_session_pins_no_other_data() {
    let disk = MemoryDisk::default();
    let broker = Broker::with_sessions(disk.clone(), OPTIONS, &[("a", "#"), ("forgotten", "rare")]);
    for number in 0..5000 {
        broker.publish(if number % 50 == 0 { "rare" } else { "a" }, number);
    }
    assert_eq!(broker.receive("a", usize::MAX).len(), 5000);
    broker.settle();
    assert!(
        disk_bytes(&disk) < 4 * 100 * PAYLOAD_BYTES,
        "{}",
        disk_bytes(&disk)
    );
    let broker = Broker::start(disk, OPTIONS).unwrap();
    let expected = Vec::from_iter((0..5000).step_by(50));
    assert_eq!(broker.receive("forgotten", usize::MAX), expected);
}

#[test]
fn a_file_that_waits_for_the_disk_is_not_taken_for_damage() {
    let disk = MemoryDisk::default();
    let names = ["first", "second", "rare"];
    let options = PagerOptions {
        memory_bytes: 0,
        ..OPTIONS
    };
    let broker = Broker::with_sessions(disk.clone(), options, &names.map(|name| (name, name)));
    for number in 0..400 {
        let busy = if number < 200 { "first" } else { "second" };
        broker.publish(if number % 50 == 0 { "rare" } else { busy }, number);
    }
    // The first sweep moves the rare messages into a small file, which the second one wants to move again.
    for name in ["first", "second"] {
        broker.end(name);
        broker.stall();
    }
    let newest_file = broker
        .store
        .journal
        .lock()
        .state
        .files
        .bytes_per_used_file()
        .last();
    assert!(newest_file.unwrap().0 > broker.store.log.end().segment);
    broker.settle();
    assert_eq!(broker.total(Counter::DroppedDamaged), 0);
    let broker = Broker::start(disk, options).unwrap();
    let expected = Vec::from_iter((0..400).step_by(50));
    assert_eq!(broker.receive("rare", usize::MAX), expected);
}

#[test]
fn a_sweep_puts_only_a_few_files_ahead_of_later_commits() {
    let sessions = [("a", "a"), ("kept", "kept")];
    let broker = Broker::with_sessions(MemoryDisk::default(), OPTIONS, &sessions);
    for number in 0..4000 {
        broker.publish(if number % 4 == 0 { "kept" } else { "a" }, number);
    }
    broker.end("a");
    broker.run();
    broker.stall();
    let first_unwritten = broker.store.log.end().segment + 1;
    let journal = broker.store.journal.lock();
    let files = &journal.state.files;
    let unwritten = files.bytes_per_used_file_from(first_unwritten).count();
    drop(journal);
    assert!((1..=3).contains(&unwritten), "{unwritten}");
    broker.settle();
    let expected = Vec::from_iter((0..4000).step_by(4));
    assert_eq!(broker.receive("kept", usize::MAX), expected);
}

#[test]
fn a_sweep_copies_nothing_that_a_full_follower_has_no_room_for() {
    let options = PagerOptions {
        memory_bytes: 0,
        ..OPTIONS
    };
    let sessions = [("a", "a"), ("rare", "rare")];
    let broker = Broker::with_sessions(MemoryDisk::default(), options, &sessions);
    for number in 0..200 {
        broker.publish(if number % 20 == 0 { "rare" } else { "a" }, number);
    }
    broker.store.log.set_follower_disk_full(true);
    broker.end("a");
    let used = || {
        Vec::from_iter(
            broker
                .store
                .journal
                .lock()
                .state
                .files
                .bytes_per_used_file(),
        )
    };
    let before = used();
    broker.settle();
    assert_eq!(used(), before);
    broker.store.log.set_follower_disk_full(false);
    broker.settle();
    assert!(used().len() < before.len());
}

#[test]
fn a_snapshot_keeps_the_files_that_the_sweep_replaces() {
    let disk = MemoryDisk::default();
    let broker = Broker::with_sessions(disk.clone(), OPTIONS, &[("a", "a"), ("moving", "rare")]);
    for number in 0..2000 {
        broker.publish(if number % 20 == 0 { "rare" } else { "a" }, number);
    }
    let snapshot = broker
        .store
        .snapshot_queue(broker.session("moving").id)
        .unwrap();
    broker.end("a");
    broker.settle();
    let read = |part: &QueuePart| match part {
        QueuePart::Memory(delivery) => vec![delivery.clone()],
        QueuePart::Page(page) => broker.store.read_page(page).unwrap().unwrap(),
    };
    assert_eq!(snapshot.parts.iter().flat_map(read).flatten().count(), 100);
    let pinned_bytes = disk_bytes(&disk);
    drop(snapshot);
    broker.settle();
    assert!(disk_bytes(&disk) < pinned_bytes / 2);
}

#[test]
fn a_drained_queue_keeps_no_memory() {
    let options = PagerOptions {
        queue_bytes: 1 << 20,
        ..OPTIONS
    };
    let broker = Broker::with_sessions(MemoryDisk::default(), options, &[("a", "a")]);
    (0..200).for_each(|number| broker.publish("a", number));
    assert_eq!(broker.receive("a", usize::MAX).len(), 200);
    let id = broker.session("a").id;
    assert_eq!(
        broker.store.journal.lock().state.sessions[&id]
            .queue
            .capacity(),
        0
    );
}

#[test]
fn a_tenant_that_keeps_exceeding_its_quota_lifts_no_limit_of_others() {
    let options = PagerOptions {
        disk_bytes: 128 << 10,
        ..OPTIONS
    };
    let broker = Broker::with_sessions(MemoryDisk::default(), options, &[("a", "a")]);
    let quotas = [("acme", Some(1 << 10))];
    broker
        .router
        .tenants()
        .set_configured_tenants(quotas.into_iter());
    let counters = broker.router.metrics().register_thread();
    let stream = FeedSession::open(&broker.router, "$stream.log", &counters);
    stream.assign_first_stream_offset(false);
    stream.set_limits(Some(QueueLimits {
        when_full: WhenFull::DropOldest,
        ..QueueLimits::FEED
    }));
    broker.subscribe(stream.session(), "$tenant/+/log");

    // Every check of the budget finds new messages over quota, but fewer than the session has received.
    for round in 0..100 {
        for (topic, count) in [("$tenant/acme/log", 3), ("a", 20)] {
            for _ in 0..count {
                broker.try_publish(topic, &[0; PAYLOAD_BYTES], None, &[]);
            }
        }
        broker.run_after(Duration::from_millis(200));
        let space = broker.store.backlog_space();
        assert!(
            space.used < space.limit / 2 * 3,
            "{space:?} in round {round}"
        );
    }
    assert!(broker.router.dropped_message_count("$stream.log") > 0);
}

#[test]
fn the_end_of_a_session_frees_its_files() {
    let broker = with_backlog(&MemoryDisk::default(), 1000);
    broker.end("a");
    broker.settle();
    assert_eq!(broker.total(Counter::DroppedSessionEnded), 1000);
    assert_eq!(broker.store.log.attachments(), [0; 0]);
}

#[test]
fn expired_pages_are_dropped_without_a_client() {
    let broker = with_backlog(&MemoryDisk::default(), 100);
    for number in 100..2000 {
        broker.publish_with("a", number, Some(Duration::from_secs(5)));
    }
    (2000..2100).for_each(|number| broker.publish("a", number));
    broker.settle();
    let expired = broker.total(Counter::DroppedExpired) as usize;
    assert!((1850..=1900).contains(&expired), "{expired}");
    assert_eq!(broker.session("a").queue_len(), 2100 - expired);
    let mut received = broker.receive("a", usize::MAX);
    received.retain(|number| !(100..2000).contains(number));
    assert_eq!(received, Vec::from_iter((0..100).chain(2000..2100)));
}

#[test]
fn damage_loses_only_its_own_message() {
    // The second client has the page in its queue when the broker restarts.
    for received_before in [0, 20] {
        let disk = MemoryDisk::default();
        let broker = with_backlog(&disk, 1000);
        let mut received = broker.receive("a", received_before);
        broker.store.log.commit_all().unwrap();
        let marker = 25u32.to_be_bytes().repeat(4);
        let names = broker.store.log.attachments().into_iter().map(segment_name);
        for name in names {
            let mut bytes = disk.read(&name).unwrap();
            if let Some(at) = bytes.windows(marker.len()).position(|it| it == marker) {
                bytes[at] ^= 1;
                disk.put(&name, bytes);
            }
        }
        let broker = Broker::start(disk, OPTIONS).unwrap();
        received.extend(broker.receive("a", usize::MAX));
        assert_eq!(received, Vec::from_iter((0..25).chain(26..1000)));
        assert_eq!(broker.total(Counter::DroppedDamaged), 1);
    }
}

#[derive(Clone, Debug)]
enum Action {
    /// Publishes a number of messages for one of the two sessions, or for both.
    Publish(usize, u32),
    Receive(usize, usize),
    Wait,
    Stall,
    /// The power fails after this number of further disk operations.
    FailPower(u64),
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        4 => (0..3usize, 1..120u32).prop_map(|(topic, count)| Action::Publish(topic, count)),
        3 => (0..2usize, 1..100usize).prop_map(|(client, count)| Action::Receive(client, count)),
        1 => Just(Action::Wait),
        1 => Just(Action::Stall),
        2 => (0..150u64).prop_map(Action::FailPower),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn committed_messages_arrive_in_order_despite_power_failures(
        seed: u64,
        is_memory_scarce: bool,
        actions in prop::collection::vec(action(), 1..25),
    ) {
        const CLIENTS: [&str; 2] = ["a", "b"];
        const TOPICS: [&str; 3] = ["a/0", "0/b", "a/b"];
        let memory_bytes = if is_memory_scarce { 0 } else { OPTIONS.memory_bytes };
        let options = PagerOptions { memory_bytes, ..OPTIONS };
        let mut disk = FaultyDisk::new(seed);
        let mut broker = Broker::with_sessions(disk.clone(), options, &[("a", "a/+"), ("b", "+/b")]);
        let (mut committed, mut received) = ([vec![], vec![]], [vec![], vec![]]);
        let mut numbers = 0..;
        for action in actions.into_iter().chain([Action::FailPower(0), Action::Wait]) {
            match action {
                Action::Publish(topic, count) => for number in numbers.by_ref().take(count as usize) {
                    broker.publish(TOPICS[topic], number);
                    for client in (0..2).filter(|it| [*it, 2].contains(&topic) && !broker.has_failed()) {
                        committed[client].push(number);
                    }
                },
                Action::Receive(client, count) => received[client].extend(broker.receive(CLIENTS[client], count)),
                Action::Wait => broker.settle(),
                Action::Stall => broker.stall(),
                Action::FailPower(after) => disk.crash_at(disk.operations() + after),
            }
            if broker.has_failed() {
                disk = FaultyDisk::with_content(&disk.after_power_loss(), seed);
                broker = Broker::start(disk.clone(), options).unwrap();
            }
        }
        let broker = Broker::start(disk.after_power_loss(), options).unwrap();
        for (client, (committed, mut received)) in committed.into_iter().zip(received).enumerate() {
            received.extend(broker.receive(CLIENTS[client], usize::MAX));
            let mut seen = std::collections::HashSet::new();
            received.retain(|number| committed.binary_search(number).is_ok() && seen.insert(*number));
            prop_assert_eq!(received, committed);
        }
        prop_assert_eq!(broker.total(Counter::DroppedDamaged), 0);
    }
}
