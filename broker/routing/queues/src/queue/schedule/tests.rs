//! Decisions of the schedule, with a clock and a store that the tests control.

use std::collections::{BTreeMap, BTreeSet};
use std::num::{NonZeroU16, NonZeroU32};
use std::task::Poll;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_session::{MessageParts, SessionId};
use proptest::prelude::*;

use super::draining::Postponement;
use super::*;
use crate::definition::Key;
use crate::link::Outcome;

const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Schedule whose effects are carried out at once. Each message has a unique number as its payload.
struct Bench {
    schedule: Schedule,
    now: Monotonic,
    added: u8,
    /// Deliveries that each consumer has not answered.
    held: BTreeMap<ConsumerId, Vec<Item>>,
    /// All deliveries, oldest first.
    delivered: Vec<Item>,
    finished: Vec<u8>,
    dead: Vec<u8>,
}

impl Bench {
    fn new(max_deliveries: u32) -> Self {
        Bench {
            schedule: Schedule::new(
                QueueSettings {
                    key: Some(Key::Level(NonZeroU16::new(2).unwrap())),
                    ack_timeout: TIMEOUT,
                    max_deliveries: NonZeroU32::new(max_deliveries).unwrap(),
                    ..QueueSettings::default()
                },
                0,
            ),
            now: Monotonic::default(),
            added: 0,
            held: BTreeMap::new(),
            delivered: Vec::new(),
            finished: Vec::new(),
            dead: Vec::new(),
        }
    }

    /// Adds a message, which has a key if its topic has two levels.
    fn add(&mut self, topic: &str) {
        let provenance = Provenance {
            accepted_ms: 1 + self.now.0,
            serial: self.added.into(),
            client_id: "",
            user_name: "",
        };
        let mut encoded = Vec::new();
        provenance.encode(&mut encoded);
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: Qos::AtLeastOnce,
            retain: false,
            expires: None,
            topic,
            forwarded: &[],
            provenance: &encoded,
            payload: &[self.added],
        };
        self.schedule.add(Message::new(parts, &mut Vec::new()), 0);
        self.added += 1;
    }

    fn join(&mut self, window: u16) -> ConsumerId {
        let id = self.schedule.join(Consumer::default(), window);
        self.held.insert(id, Vec::new());
        id
    }

    fn crash(&mut self, id: ConsumerId) {
        self.held.remove(&id);
        self.schedule.leave(id, Departure::LinkLost, self.now);
    }

    /// Answers the oldest delivery of a consumer, if it has one.
    fn answer(&mut self, id: ConsumerId, outcome: Outcome) {
        if let Some(held) = self.held.get_mut(&id).filter(|it| !it.is_empty()) {
            self.schedule
                .settle(id, held.remove(0).number, outcome, self.now);
        }
    }

    fn step(&mut self, time: Duration) {
        self.now = self.now + time;
        self.schedule.tick(self.now);
        let effects = std::mem::take(&mut self.schedule.effects);
        self.held.retain(|id, _| !effects.evicted.contains(id));
        let dead = effects.dead.into_iter().map(|it| (it.job, true));
        for (job, is_dead) in effects
            .finished
            .into_iter()
            .map(|it| (it, false))
            .chain(dead)
        {
            assert!(job.history.failures <= self.schedule.settings.max_deliveries.get());
            let list = if is_dead {
                &mut self.dead
            } else {
                &mut self.finished
            };
            list.push(number(&job.message));
            job.key
                .into_iter()
                .for_each(|key| self.schedule.jobs.release(key));
        }
        self.schedule.assign(self.now);
        for (id, items) in std::mem::take(&mut self.schedule.effects.leased) {
            self.delivered.extend(items.iter().cloned());
            self.held.get_mut(&id).unwrap().extend(items);
        }
    }

    fn drain(&mut self) -> Poll<Result<(), Postponement>> {
        self.schedule.continue_draining(false, self.now)
    }

    fn add_many(&mut self, count: u8) {
        (0..count).for_each(|_| self.add("t"));
        self.step(Duration::ZERO);
    }

    /// Lets all consumers process their messages one after the other for an hour. Each takes `seconds`.
    fn work_in_turn(&mut self, seconds: u32) {
        let mut spent = BTreeMap::from_iter(self.held.keys().map(|id| (*id, 0)));
        for _ in 0..3600 {
            self.step(SECOND);
            for (id, spent) in &mut spent {
                *spent += u32::from(!self.held[id].is_empty());
                if *spent == seconds {
                    *spent = 0;
                    self.answer(*id, Outcome::Accepted);
                }
            }
        }
    }

    fn held_by(&self, id: ConsumerId) -> Vec<u8> {
        self.held[&id]
            .iter()
            .map(|it| number(&it.message))
            .collect()
    }
}

fn number(message: &Message) -> u8 {
    message.payload()[0]
}

#[test]
fn consumers_take_turns_within_their_windows() {
    let mut bench = Bench::new(5);
    let (small, large) = (bench.join(1), bench.join(3));
    (0..6).for_each(|_| bench.add("t"));
    bench.step(Duration::ZERO);
    assert_eq!(
        (bench.held_by(small), bench.held_by(large)),
        (vec![0], vec![1, 2, 3])
    );
}

#[test]
fn the_number_of_deliveries_never_decreases_and_counts_a_returned_message_once() {
    let mut bench = Bench::new(5);
    let consumer = bench.join(10);
    bench.add_many(1);
    bench.answer(consumer, Outcome::Returned);
    assert_eq!(bench.schedule.totals.delivered, 1);
    bench.step(SECOND);
    assert_eq!(bench.delivered.len(), 2);
    assert_eq!(bench.schedule.totals.delivered, 1);
}

#[test]
fn the_retry_delay_doubles_up_to_its_limit() {
    let schedule = Bench::new(5).schedule;
    let seconds = [1, 2, 3, 7, u32::MAX].map(|failures| schedule.retry_delay(failures).as_secs());
    assert_eq!(seconds, [1, 2, 4, 60, 60]);
}

#[test]
fn a_late_acknowledgement_saves_the_retry() {
    let mut bench = Bench::new(5);
    let slow = bench.join(10);
    bench.add("t");
    bench.step(Duration::ZERO);
    bench.step(TIMEOUT);
    bench.answer(slow, Outcome::Accepted);
    bench.step(TIMEOUT);
    assert_eq!((bench.finished, bench.delivered.len()), (vec![0], 1));
}

#[test]
fn an_unresponsive_consumer_gets_nothing_that_another_can_take() {
    let mut bench = Bench::new(5);
    let hung = bench.join(10);
    bench.add("t");
    bench.step(Duration::ZERO);
    bench.step(TIMEOUT);
    let healthy = bench.join(10);
    (0..3).for_each(|_| bench.add("t"));
    bench.step(Duration::from_secs(1));
    assert_eq!(
        (bench.held_by(hung), bench.held_by(healthy)),
        (vec![0], vec![1, 2, 3, 0])
    );
}

#[test]
fn a_message_that_crashes_each_consumer_takes_no_other_along() {
    let mut bench = Bench::new(5);
    (0..20).for_each(|_| bench.add("t"));
    let mut consumer = bench.join(64);
    for _ in 0..200 {
        bench.step(Duration::from_secs(1));
        if bench.held_by(consumer).contains(&0) {
            bench.crash(consumer);
            consumer = bench.join(64);
        }
        (0..20).for_each(|_| bench.answer(consumer, Outcome::Accepted));
    }
    assert_eq!((bench.dead, bench.finished.len()), (vec![0], 19));
}

#[test]
fn a_consumer_that_keeps_acknowledging_gets_each_message_once() {
    for (count, seconds) in [(64, 1), (200, 1), (100, 2), (20, 10), (100, 29)] {
        let mut bench = Bench::new(5);
        bench.join(1024);
        bench.add_many(count);
        bench.work_in_turn(seconds);
        assert_eq!(bench.finished, Vec::from_iter(0..count));
        assert_eq!(bench.delivered.len(), usize::from(count));
    }
}

#[test]
fn a_late_acknowledgement_finishes_a_message_that_was_lent_again() {
    let mut bench = Bench::new(5);
    bench.join(1024);
    bench.join(1024);
    bench.add_many(1);
    bench.work_in_turn(45);
    assert_eq!((bench.finished, bench.delivered.len()), (vec![0], 2));
}

#[test]
fn a_key_waits_for_the_retry_of_a_finished_message() {
    let mut bench = Bench::new(5);
    let slow = bench.join(10);
    let other = bench.join(10);
    bench.add("t/key");
    bench.add("t/key");
    for time in [Duration::ZERO, TIMEOUT, SECOND] {
        bench.step(time);
    }
    bench.answer(slow, Outcome::Accepted);
    bench.step(SECOND);
    assert_eq!((bench.finished.len(), bench.delivered.len()), (1, 2));
    bench.answer(other, Outcome::Rejected(0x80));
    bench.step(SECOND);
    assert_eq!(bench.held_by(slow), [1]);
}

#[test]
fn a_consumer_that_was_slow_once_keeps_its_prefetched_messages() {
    let mut bench = Bench::new(5);
    bench.join(1024);
    bench.add_many(20);
    bench.step(TIMEOUT);
    bench.work_in_turn(10);
    assert_eq!((bench.finished.len(), bench.delivered.len()), (20, 21));
}

#[test]
fn a_skipped_message_times_out_while_later_ones_are_acknowledged() {
    let mut bench = Bench::new(3);
    let consumer = bench.join(10);
    for _ in 0..100 {
        bench.add_many(1);
        bench
            .held
            .get_mut(&consumer)
            .unwrap()
            .retain(|item| number(&item.message) != 0);
        bench.answer(consumer, Outcome::Accepted);
        bench.step(SECOND);
    }
    assert_eq!((bench.dead, bench.finished.len()), (vec![0], 99));
}

#[test]
fn overdue_messages_count_towards_max_inflight_until_the_consumer_is_evicted() {
    let mut bench = Bench::new(5);
    let hung = bench.join(1024);
    bench.add_many(200);
    (0..10).for_each(|_| bench.step(TIMEOUT));
    assert_eq!(bench.held_by(hung).len(), 64);
    bench.step(TIMEOUT);
    assert!(bench.held.is_empty());
}

#[test]
fn a_consumer_that_is_full_of_skipped_messages_is_evicted_sooner() {
    let mut bench = Bench::new(5);
    let consumer = bench.join(1024);
    bench.add_many(200);
    bench.held.get_mut(&consumer).unwrap().drain(..63);
    bench.answer(consumer, Outcome::Accepted);
    bench.step(Duration::ZERO);
    (0..2).for_each(|_| bench.step(TIMEOUT));
    assert!(bench.held.is_empty());
}

#[test]
fn a_changed_timeout_applies_to_messages_that_are_already_lent() {
    for (timeout, overdue) in [(SECOND, 2), (2 * TIMEOUT, 0)] {
        let mut bench = Bench::new(5);
        bench.join(10);
        bench.add_many(1);
        bench.schedule.settings.ack_timeout = timeout;
        bench.add_many(1);
        bench.step(timeout.min(TIMEOUT));
        assert_eq!(bench.schedule.describe_consumers()[0].overdue, overdue);
    }
}

#[test]
fn messages_behind_one_that_stops_each_consumer_do_not_become_dead_letters() {
    // Without a departure, the consumer hangs.
    for departure in [None, Some(Departure::LinkLost), Some(Departure::Left)] {
        for max_deliveries in [1, 2, 5] {
            let mut bench = Bench::new(max_deliveries);
            let mut consumer = bench.join(1024);
            bench.add_many(30);
            for _ in 0..4000 {
                if !bench.held.contains_key(&consumer) {
                    consumer = bench.join(1024);
                }
                if bench.held_by(consumer).first() != Some(&3) {
                    bench.answer(consumer, Outcome::Accepted);
                } else if let Some(departure) = departure {
                    bench.held.remove(&consumer);
                    bench.schedule.leave(consumer, departure, bench.now);
                }
                bench.step(5 * SECOND);
            }
            assert_eq!(
                (bench.dead, bench.finished.len()),
                (vec![3], 29),
                "{departure:?}, {max_deliveries}"
            );
        }
    }
}

#[test]
fn a_poison_message_is_found_among_others_that_are_processed_in_parallel() {
    let mut bench = Bench::new(3);
    let mut consumer = bench.join(8);
    bench.add_many(100);
    for _ in 0..300 {
        if bench.held_by(consumer).contains(&5) {
            bench.crash(consumer);
            consumer = bench.join(8);
        }
        bench.answer(consumer, Outcome::Accepted);
        bench.step(SECOND);
    }
    assert_eq!((bench.dead, bench.finished.len()), (vec![5], 99));
}

#[test]
fn an_oversized_message_fails_only_when_no_other_consumer_can_take_it() {
    let mut bench = Bench::new(1);
    let busy = bench.join(1);
    let small = bench.join(1);
    bench.add_many(2);
    bench.answer(small, Outcome::TooLarge);
    bench.step(SECOND);
    assert!(bench.dead.is_empty());
    bench.schedule.stop(busy);
    bench.step(SECOND);
    assert_eq!(bench.dead, [1]);
}

#[derive(Clone, Debug)]
enum Event {
    Add(u8),
    Join(u16),
    Crash(usize),
    Answer(usize, Outcome),
    Wait(u64),
}

fn event() -> impl Strategy<Value = Event> {
    use Outcome::{Accepted, Discarded, Lost, Rejected, Returned, TooLarge};
    let outcome = prop::sample::select(vec![
        Accepted,
        Accepted,
        Rejected(0x80),
        Discarded(0x80),
        Returned,
        TooLarge,
        Lost,
    ]);
    prop_oneof![
        4 => (0..4_u8).prop_map(Event::Add),
        1 => (1..4_u16).prop_map(Event::Join),
        1 => (0..4_usize).prop_map(Event::Crash),
        5 => (0..4_usize, outcome).prop_map(|(consumer, outcome)| Event::Answer(consumer, outcome)),
        2 => (0..40_u64).prop_map(Event::Wait),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn each_message_ends_once_and_after_the_previous_one_of_its_key(events in prop::collection::vec(event(), 0..200)) {
        let mut bench = Bench::new(3);
        for event in events {
            let nth = |n: usize| bench.held.keys().nth(n).copied().unwrap_or(0);
            match event {
                Event::Add(key) => bench.add(&format!("t/{key}")),
                Event::Join(window) => drop(bench.join(window)),
                Event::Crash(n) => bench.crash(nth(n)),
                Event::Answer(n, outcome) => bench.answer(nth(n), outcome),
                Event::Wait(seconds) => bench.step(Duration::from_secs(seconds)),
            }
            bench.step(Duration::ZERO);
        }
        // One healthy consumer must finish the rest, while all others hang.
        let healthy = bench.join(1);
        for _ in 0..2000 {
            bench.answer(healthy, Outcome::Accepted);
            bench.step(Duration::from_secs(1));
        }
        let mut ended = [bench.finished, bench.dead].concat();
        ended.sort_unstable();
        prop_assert_eq!(&ended, &Vec::from_iter(0..bench.added));
        prop_assert_eq!(bench.schedule.jobs.bytes(), 0);

        let (mut last, mut seen) = (BTreeMap::new(), BTreeSet::new());
        for item in &bench.delivered {
            let this = number(&item.message);
            prop_assert!(last.insert(item.message.topic(), this).is_none_or(|before| before <= this));
            seen.insert(this);
        }
        prop_assert_eq!(Vec::from_iter(seen), ended);
    }
}

#[test]
fn a_draining_queue_keeps_slow_consumers_busy_and_leaves_no_message_with_them() {
    let mut bench = Bench::new(5);
    let prefetching = bench.join(64);
    let other = bench.join(1);
    bench.add_many(200);
    while bench.drain().is_pending() {
        bench.step(Duration::ZERO);
        assert!(bench.held[&prefetching].len() == 1 || bench.held[&other].len() == 1);
        bench.step(SECOND);
        bench.answer(prefetching, Outcome::Accepted);
        bench.answer(other, Outcome::Accepted);
    }
    bench.step(SECOND);
    assert_eq!((bench.delivered.len(), bench.finished.len()), (127, 127));
}

#[test]
fn a_draining_queue_gives_up_within_seconds_if_jobs_wait_for_an_idle_consumer() {
    for (age, expected_pause) in [(0, 3), (2, 1), (10, 0)] {
        let mut bench = Bench::new(5);
        bench.join(1);
        bench.add_many(1);
        let idle = bench.join(1);
        bench.step(age * SECOND);
        assert_eq!(bench.drain(), Poll::Pending);
        bench.add_many(1);
        for _ in 0..expected_pause {
            assert_eq!(bench.drain(), Poll::Pending);
            bench.step(SECOND);
        }
        assert!(bench.held[&idle].is_empty());
        assert_eq!(bench.drain(), Poll::Ready(Err(Postponement::LongJob)));
        bench.step(Duration::ZERO);
        assert_eq!(bench.held[&idle].len(), 1);
    }
}

#[test]
fn a_draining_queue_waits_for_a_long_job_that_delays_no_other_consumer() {
    let mut bench = Bench::new(5);
    let only = bench.join(1);
    bench.add_many(10);
    for _ in 0..20 {
        assert_eq!(bench.drain(), Poll::Pending);
        bench.step(SECOND);
    }
    bench.answer(only, Outcome::Accepted);
    assert_eq!(bench.drain(), Poll::Ready(Ok(())));
}

#[test]
fn a_queue_does_not_wait_for_prefetched_jobs_that_would_take_too_long() {
    let mut bench = Bench::new(5);
    let slow = bench.join(64);
    bench.add_many(64);
    bench.step(5 * SECOND);
    assert_eq!(bench.drain(), Poll::Ready(Err(Postponement::LongJob)));
    bench.answer(slow, Outcome::Accepted);
    assert_eq!(bench.drain(), Poll::Ready(Err(Postponement::Prefetch)));
}

#[test]
fn failed_messages_can_return_to_the_disk_and_keep_their_counts() {
    let mut bench = Bench::new(2);
    let crashing = bench.join(2);
    bench.add_many(2);
    let unload = |bench: &mut Bench| bench.schedule.remove_newest_waiting(0..=usize::MAX);
    assert!(unload(&mut bench).is_empty(), "a consumer has them");
    bench.crash(crashing);
    assert!(unload(&mut bench).is_empty(), "their retries aren't due");
    bench.step(SECOND);
    let messages = unload(&mut bench);
    assert_eq!((messages.len(), bench.schedule.jobs.bytes()), (2, 0));

    for message in messages {
        bench.schedule.add(message, 0);
    }
    let next = bench.join(2);
    for _ in 0..2 {
        bench.step(Duration::ZERO);
        assert_eq!(bench.held[&next][0].deliveries, 2);
        bench.answer(next, Outcome::Rejected(0x80));
    }
    bench.step(Duration::ZERO);
    assert_eq!(
        bench.dead,
        [0],
        "only the first message was to blame for the crash"
    );
}

#[test]
fn retry_delays_and_the_time_for_a_job_do_not_count_as_waiting() {
    let mut bench = Bench::new(5);
    let waiting_since = |bench: &Bench| bench.schedule.jobs.waiting_since_ms(TIMEOUT);
    bench.add("a/1");
    assert_eq!(waiting_since(&bench), Some(1));
    let worker = bench.join(1);
    bench.step(SECOND);
    assert_eq!(waiting_since(&bench), Some(30_001));
    bench.add("a/1");
    assert_eq!(waiting_since(&bench), Some(1001), "behind a running job");
    bench.answer(worker, Outcome::Rejected(0x80));
    assert_eq!(waiting_since(&bench), None, "behind a retry delay");
    bench.add("a/2");
    assert_eq!(waiting_since(&bench), Some(1001), "another key");
}
