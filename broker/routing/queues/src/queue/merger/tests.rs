//! Mergers together with the schedules of their partitions, on a clock that the tests control.

use std::collections::BTreeSet;
use std::num::NonZeroU16;
use std::task::Poll;

use dunlin_codec::Qos;
use dunlin_router::{Key, Partitioning};
use dunlin_session::{Message, MessageParts, SessionId};

use super::*;
use crate::link::packet_id_of_delivery;
use crate::queue::schedule::{ConsumerId, Departure, Schedule};

const PARTITIONS: usize = 4;
const SECOND: Duration = Duration::from_secs(1);

/// Queue whose links have no delay. Worker N is on the node of partition N.
struct Bench {
    partitions: Vec<Schedule>,
    workers: Vec<Worker>,
    now: Monotonic,
    dead: Vec<String>,
}

struct Worker {
    merger: Merger,
    ids: Vec<ConsumerId>,
    held: VecDeque<Item>,
    finished: Vec<String>,
    is_evicted: bool,
}

impl Bench {
    fn new(workers: usize, max_inflight: u16) -> Self {
        let settings = QueueSettings {
            max_inflight: NonZeroU16::new(max_inflight).unwrap(),
            ..QueueSettings::default()
        };
        let mut bench = Bench {
            partitions: Vec::new(),
            workers: Vec::new(),
            now: Monotonic::default(),
            dead: Vec::new(),
        };
        for partition in Partitioning::new(PARTITIONS as u16, None)
            .unwrap()
            .partitions()
            .flatten()
        {
            let mut schedule = Schedule::new(settings.clone(), 0);
            schedule.set_partition(&partition);
            bench.partitions.push(schedule);
        }
        bench.workers = (0..workers).map(|node| bench.connect(node)).collect();
        bench
    }

    fn connect(&mut self, node: usize) -> Worker {
        let ids = Vec::from_iter(
            self.partitions
                .iter_mut()
                .map(|schedule| schedule.join(Consumer::default(), 1024)),
        );
        self.partitions[node].mark_local(ids[node]);
        let merger = Merger::new(
            Consumer::default(),
            1024,
            PARTITIONS,
            self.partitions[0].settings.clone(),
        );
        Worker {
            merger,
            ids,
            held: VecDeque::new(),
            finished: Vec::new(),
            is_evicted: false,
        }
    }

    fn add(&mut self, partition: usize, topic: &str, count: usize) {
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: Qos::AtLeastOnce,
            retain: false,
            expires: None,
            topic,
            forwarded: &[],
            provenance: &[],
            payload: &[],
        };
        for _ in 0..count {
            self.partitions[partition].add(Message::new(parts, &mut Vec::new()), 0);
        }
    }

    /// Adds messages to each partition, with its index as their topic.
    fn add_to_all(&mut self, count: usize) {
        for partition in 0..PARTITIONS {
            self.add(partition, &partition.to_string(), count);
        }
    }

    /// Lets each worker finish up to `count` messages after `time`.
    fn work(&mut self, time: Duration, count: usize) {
        self.step(time);
        for worker in &mut self.workers {
            for item in worker.held.drain(..count.min(worker.held.len())) {
                worker.finished.push(item.message.topic().into());
                worker.merger.answer(
                    Answer::Settled(vec![(item.number, Outcome::Accepted)]),
                    self.now,
                );
            }
        }
        self.step(Duration::ZERO);
    }

    fn crash_first_worker(&mut self) {
        let worker = &mut self.workers[0];
        let lost = worker.held.iter().map(|item| (item.number, Outcome::Lost));
        worker
            .merger
            .answer(Answer::Settled(lost.collect()), self.now);
        worker.merger.answer(Answer::Leave, self.now);
        self.pass_answers();
        self.workers[0] = self.connect(0);
    }

    fn step(&mut self, time: Duration) {
        self.now = self.now + time;
        self.pass_answers();
        self.pass_frames();
        while self.pass_answers() {
            self.pass_frames();
        }
    }

    fn pass_frames(&mut self) {
        for (index, schedule) in self.partitions.iter_mut().enumerate() {
            schedule.tick(self.now);
            schedule.assign(self.now);
            for (id, frame) in schedule.take_frames(self.now) {
                let worker = self
                    .workers
                    .iter_mut()
                    .find(|worker| worker.ids[index] == id)
                    .unwrap();
                worker.merger.receive(index, frame, self.now);
            }
            self.dead.extend(
                schedule
                    .effects
                    .dead
                    .drain(..)
                    .map(|failure| failure.job.message.topic().into()),
            );
        }
    }

    fn pass_answers(&mut self) -> bool {
        let mut has_passed = false;
        for worker in &mut self.workers {
            worker.merger.step(self.now);
            for frame in worker.merger.frames.drain(..) {
                match frame {
                    FrameToConsumer::Messages { items, .. } => worker.held.extend(items),
                    _ => worker.is_evicted = true,
                }
            }
            assert!(worker.held.len() <= worker.merger.settings.max_inflight.get().into());
            for (index, answer) in worker.merger.answers.drain(..) {
                has_passed = true;
                let schedule = &mut self.partitions[index];
                match answer {
                    Answer::Leave => schedule.leave(worker.ids[index], Departure::Left, self.now),
                    _ => schedule.apply(worker.ids[index], answer, self.now),
                }
            }
        }
        has_passed
    }

    fn finished(&self, worker: usize, topic: &str) -> usize {
        self.workers[worker]
            .finished
            .iter()
            .filter(|other| *other == topic)
            .count()
    }
}

#[test]
fn a_worker_with_room_for_one_message_serves_all_partitions_in_turn() {
    let mut bench = Bench::new(1, 1);
    bench.add_to_all(100);
    for _ in 0..40 {
        bench.work(SECOND, 1);
    }
    for topic in ["0", "1", "2", "3"] {
        assert!((9..=11).contains(&bench.finished(0, topic)));
    }
}

#[test]
fn a_partition_with_blocked_messages_stays_paused_until_a_pull_is_empty() {
    for (messages, pauses) in [(1, [false].as_slice()), (2, [true, false].as_slice())] {
        let mut bench = Bench::new(1, 64);
        bench.partitions[0].settings.key = Some(Key::Topic);
        bench.add(0, "key", messages);
        let id = bench.workers[0].ids[0];
        let schedule = &mut bench.partitions[0];
        schedule.pause(id);
        for &stays_paused in pauses {
            schedule.pull(id, 10, bench.now);
            schedule.assign(bench.now);
            let last = schedule.take_frames(bench.now).last();
            let Some((_, FrameToConsumer::Pulled { has_more, .. })) = last else {
                panic!("the pull has no response");
            };
            assert_eq!(has_more, stays_paused);
            assert_eq!(schedule.jobs.leased_count(), 1);
        }
    }
}

#[test]
fn messages_behind_those_of_other_partitions_do_not_time_out() {
    let mut bench = Bench::new(1, 64);
    bench.add_to_all(30);
    bench.step(Duration::ZERO);
    for _ in 0..120 {
        bench.work(29 * SECOND, 1);
    }
    assert_eq!(bench.workers[0].finished.len(), 120);
    assert!(
        bench
            .partitions
            .iter()
            .all(|schedule| schedule.totals.retried == 0 && schedule.jobs.len() == 0)
    );
}

#[test]
fn only_the_message_that_crashes_workers_becomes_a_dead_letter() {
    for (partition, parallel) in [(0, 1), (3, 1), (0, 64), (3, 64)] {
        let mut bench = Bench::new(1, 64);
        bench.add(partition, "poison", 1);
        bench.add_to_all(3);
        for _ in 0..200 {
            bench.step(SECOND);
            if bench.workers[0]
                .held
                .iter()
                .take(parallel)
                .any(|item| item.message.topic() == "poison")
            {
                bench.crash_first_worker();
            } else {
                bench.work(Duration::ZERO, 1);
            }
        }
        assert_eq!(bench.dead, ["poison"]);
        assert!(
            bench
                .partitions
                .iter()
                .all(|schedule| schedule.jobs.len() == 0)
        );
    }
}

#[test]
fn a_busy_worker_waits_for_a_suspect_message_only_until_another_one_has_it() {
    let mut bench = Bench::new(1, 64);
    bench.add(0, "suspect", 1);
    for _ in 0..2 {
        bench.step(10 * SECOND);
        bench.crash_first_worker();
    }
    bench.add(1, "long", 1);
    bench.step(Duration::ZERO);
    bench.step(10 * SECOND);
    bench.add(2, "short", 10);
    for _ in 0..3 {
        bench.step(SECOND);
        assert_eq!(bench.workers[0].held.len(), 1);
    }
    let other = bench.connect(1);
    bench.workers.push(other);
    bench.step(Duration::ZERO);
    bench.step(SECOND);
    bench.add(2, "short", 10);
    bench.step(SECOND);
    assert_eq!(bench.workers[1].held[0].message.topic(), "suspect");
    assert!(bench.workers[0].held.len() > 1);
}

#[test]
fn a_worker_whose_window_is_filled_by_several_partitions_is_evicted() {
    let mut bench = Bench::new(1, 4);
    bench.add_to_all(1);
    for _ in 0..340 {
        bench.step(SECOND);
    }
    assert!(bench.workers[0].is_evicted);
    assert!(bench.dead.is_empty());
}

#[test]
fn partitions_use_different_packet_ids() {
    let mut bench = Bench::new(1, 64);
    bench.add_to_all(16);
    bench.step(Duration::ZERO);
    let ids = bench.workers[0]
        .held
        .iter()
        .map(|item| packet_id_of_delivery(item.number));
    assert_eq!(BTreeSet::from_iter(ids).len(), 64);
}

#[test]
fn fast_workers_mostly_get_the_messages_of_their_own_node() {
    // The second rate is more than the workers can take.
    for rate in [20, 100] {
        let mut bench = Bench::new(PARTITIONS, 64);
        for _ in 0..200 {
            bench.add_to_all(rate);
            bench.work(SECOND / 100, 64);
        }
        for worker in 0..PARTITIONS {
            let local = bench.finished(worker, &worker.to_string());
            assert!(local > 200 * rate.min(64) * 8 / 10, "{local} at {rate}");
        }
    }
}

#[test]
fn workers_on_other_nodes_do_not_starve() {
    let mut bench = Bench::new(2, 64);
    for _ in 0..500 {
        bench.add(0, "job", 1);
        bench.work(SECOND / 100, 64);
    }
    assert!((9..=12).contains(&bench.finished(1, "job")));
}

#[test]
fn a_slow_local_worker_is_not_preferred() {
    let mut bench = Bench::new(2, 64);
    bench.add(0, "first", 2);
    bench.step(Duration::ZERO);
    bench.work(SECOND, 1);
    bench.add(0, "job", 20);
    bench.step(Duration::ZERO);
    assert!(bench.workers.iter().all(|worker| worker.held.len() == 10));
}

#[test]
fn a_draining_partition_adds_no_message_to_the_windows_of_busy_workers() {
    let mut bench = Bench::new(3, 64);
    bench.add_to_all(400);
    for _ in 0..100 {
        bench.work(SECOND, 1);
    }
    let sent = |partition: &Schedule| partition.totals.delivered - partition.unsent_deliveries;
    let sent_before = sent(&bench.partitions[0]);
    let outcome = loop {
        if let Poll::Ready(outcome) = bench.partitions[0].continue_draining(false, bench.now) {
            break outcome;
        }
        bench.work(SECOND, 1);
        assert!(bench.workers.iter().all(|worker| worker.held.len() == 64));
    };
    assert_eq!(outcome, Ok(()));
    assert_eq!(sent(&bench.partitions[0]), sent_before);
}

#[test]
fn a_draining_partition_serves_a_worker_that_has_run_out_of_other_work() {
    let mut bench = Bench::new(2, 64);
    bench.add_to_all(400);
    for _ in 0..100 {
        bench.work(SECOND, 1);
    }
    for _ in 0..10 {
        let progress = bench.partitions[0].continue_draining(false, bench.now);
        assert!(progress.is_pending());
        bench.work(SECOND, 1);
    }
    for partition in &mut bench.partitions[1..] {
        partition.drop_waiting(|_| true);
    }
    let fast = &mut bench.workers[1];
    let outcomes = fast
        .held
        .drain(..)
        .map(|item| (item.number, Outcome::Accepted));
    fast.merger
        .answer(Answer::Settled(outcomes.collect()), bench.now);
    bench.step(3 * SECOND);
    assert!(!bench.workers[1].held.is_empty());
}
