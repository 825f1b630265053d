//! Time for which a message holds the locks that all workers share: `cargo bench -p dunlin-micro --bench locks`.
//!
//! The calls that hold a lock are measured from outside, once on one thread, and once on two threads that take turns, so
//! that each call must fetch its data from the cache of the other core. The machine needs two idle CPUs.

use std::borrow::Cow;
use std::hint::{black_box, spin_loop};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::scope;
use std::time::{Duration, Instant};

use dunlin_codec::{PacketId, Qos};
use dunlin_journal::{Change, DeliveryState, EntryKey, QueueEntry, QueuedDelivery, RetainedChange};
use dunlin_log::{MemoryDisk, Options};
use dunlin_router::ports::{NoStore, Store, Urgency};
use dunlin_router::{Router, Settings};
use dunlin_session::{Identifiers, Message, MessageParts, SessionId};
use dunlin_store::DiskStore;
use dunlin_time::Clock;

#[global_allocator]
static ALLOCATOR: dunlin_allocator::Allocator = dunlin_allocator::Allocator;

/// Number of messages per round. The store doesn't apply so few changes until its state is read.
const MESSAGES: usize = 496;
const ROUNDS: usize = 401;

fn main() {
    println!(
        "{:<48} {:>10} {:>12}",
        "ns per message", "one core", "alternating"
    );
    for (sessions, per_turn) in [(8, 1), (8, 16), (8_000, 1)] {
        let name = format!("{sessions} sessions, {per_turn} deliveries per turn");
        let [one, two] = [1, 2].map(|threads| journal(sessions, per_turn, threads));
        print(&format!("intake, {name}"), [one.0, two.0]);
        print(&format!("state, {name}"), [one.1, two.1]);
    }
    for topics in [8_000, 500_000] {
        print(
            &format!("retained messages, {topics} topics"),
            [1, 2].map(|threads| retained(topics, threads)),
        );
    }
}

fn print(name: &str, rounds: [Vec<Duration>; 2]) {
    let [one, two] = rounds.map(|mut times| {
        times.sort();
        times[ROUNDS / 2].as_nanos() as usize / MESSAGES
    });
    println!("{name:<48} {one:>10} {two:>12}");
}

/// Returns the times that each round needs to record its messages as published, sent and acknowledged, and to apply that.
fn journal(sessions: usize, per_turn: usize, threads: usize) -> (Vec<Duration>, Vec<Duration>) {
    let store = DiskStore::open(
        Arc::new(MemoryDisk::default()),
        Options::default(),
        &mut |_| (),
    )
    .expect("a store");
    let session = |number: usize| SessionId::new(0, 1 + (number / per_turn % sessions) as u64);
    for number in 0..sessions {
        let created = Change::SessionCreated {
            session: session(number * per_turn),
            client_id: number.to_string().into(),
            expiry: u32::MAX,
            will: None,
        };
        store.record(&[created], Urgency::Later);
    }
    let apply = || {
        let start = Instant::now();
        black_box(store.message_count());
        start.elapsed()
    };
    let round = |round: usize| {
        let session = |number| session(round * MESSAGES + number);
        let messages = Vec::from_iter((0..MESSAGES).map(|it| message(it, false)));
        let mut time = take_turns(MESSAGES, threads, |number| {
            let entry = QueueEntry {
                message: None,
                identifiers: Identifiers::None,
                state: DeliveryState::Pending,
                qos: Qos::AtLeastOnce,
                retain: false,
                group: None,
            };
            let queued = [QueuedDelivery {
                session: session(number),
                entry,
            }];
            let published = Change::Published {
                message: Cow::Borrowed(&messages[number]),
                retained: RetainedChange::Untouched,
                queued: Cow::Borrowed(&queued),
            };
            store.record(&[published], Urgency::Later);
        });
        let mut applying = apply();
        let (mut sent, mut acknowledged) = (Vec::new(), Vec::new());
        for (number, message) in messages.iter().enumerate() {
            let (session, entry) = (
                session(number),
                EntryKey {
                    message: message.id(),
                    group: None,
                },
            );
            sent.push(Change::Sent {
                session,
                entry,
                packet_id: PacketId::MIN,
            });
            acknowledged.push(Change::Dequeued { session, entry });
        }

        drop(messages);
        for changes in [sent, acknowledged] {
            time += take_turns(changes.len() / per_turn, threads, |turn| {
                store.record(&changes[turn * per_turn..][..per_turn], Urgency::Later);
            });
            applying += apply();
        }
        assert_eq!(store.message_count(), 0);
        store.log().commit_all().expect("memory");
        (time, applying)
    };
    (0..ROUNDS).map(round).collect()
}

/// Returns the time that each round needs to check and replace retained messages, in a scattered order.
fn retained(topics: usize, threads: usize) -> Vec<Duration> {
    let router = Router::new(
        Settings::default(),
        Clock::start(),
        Arc::new(NoStore),
        Arc::default(),
    );
    (0..topics).for_each(|number| router.restore_retained(&message(number, true)));
    let round = |round: usize| {
        let numbers = (round * MESSAGES..).take(MESSAGES);
        let messages = Vec::from_iter(numbers.map(|it| message(it * 7919 % topics, true)));
        let parts = Vec::from_iter(messages.iter().map(Message::parts));
        take_turns(MESSAGES, threads, |number| {
            black_box(router.check_retained(&parts[number]).is_ok());
            router.restore_retained(&messages[number]);
        })
    };
    (0..ROUNDS).map(round).collect()
}

/// Makes the threads do the calls in turn. Returns the time from the first call of the last thread to its end.
fn take_turns(calls: usize, threads: usize, call: impl Fn(usize) + Sync) -> Duration {
    let next = AtomicUsize::new(0);
    let run = |first: usize| {
        let mut start = None;
        for number in (first..calls).step_by(threads) {
            while next.load(Ordering::Acquire) != number {
                spin_loop();
            }
            start.get_or_insert_with(Instant::now);
            call(number);
            next.store(number + 1, Ordering::Release);
        }
        start.expect("a call").elapsed()
    };
    scope(|scope| {
        for first in 0..threads - 1 {
            scope.spawn(move || run(first));
        }
        run(threads - 1)
    })
}

fn message(device: usize, retain: bool) -> Message {
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::AtLeastOnce,
        retain,
        expires: None,
        topic: &format!("site/{}/device/{device}", device % 8),
        forwarded: &[],
        provenance: &[],
        payload: &[b'x'; 128],
    };
    Message::new(parts, &mut Vec::new())
}
