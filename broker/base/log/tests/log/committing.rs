//! Tests of the committer thread.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::task::{Wake, Waker};
use std::thread;
use std::time::{Duration, Instant};

use dunlin_log::{
    CommitError, CommitInFlight, CommitStage, FaultyDisk, Log, LogOffset, MemoryDisk, Options,
    Position, Replicator, Urgency,
};

use super::{open, options, written_log};

/// Time limit for each step of a test.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// Waker that sends a message to a channel.
struct ChannelWaker(mpsc::Sender<()>);

impl Wake for ChannelWaker {
    fn wake(self: Arc<Self>) {
        self.0.send(()).unwrap();
    }
}

fn channel_waker() -> (Waker, mpsc::Receiver<()>) {
    let (sender, receiver) = mpsc::channel();
    (Waker::from(Arc::new(ChannelWaker(sender))), receiver)
}

/// Blocks until the log has committed all records up to `position`.
fn wait(log: &Log, position: Position) {
    let (waker, woken) = channel_waker();
    if log.wake_at(position, &waker) {
        woken.recv_timeout(STEP_TIMEOUT).unwrap();
    }
    assert!(log.committed() >= position);
}

/// Runs `work` while the committer thread is running. Returns the thread's result.
fn with_committer(log: &Log, work: impl FnOnce()) -> Result<(), CommitError> {
    /// Stops the committer thread when dropped, even if the test fails.
    struct Close<'a>(&'a Log);
    impl Drop for Close<'_> {
        fn drop(&mut self) {
            self.0.close();
        }
    }
    thread::scope(|scope| {
        let close = Close(log);
        let committer = scope.spawn(|| log.run());
        wait(log, log.append(b"it runs", Urgency::Now).position);
        work();
        drop(close);
        committer.join().unwrap()
    })
}

#[test]
fn urgent_records_are_committed_immediately() {
    let (log, _) = open(MemoryDisk::default(), options()).unwrap();
    let ended = with_committer(&log, || {
        for _ in 0..100 {
            wait(&log, log.append(b"record", Urgency::Now).position);
        }
    });
    ended.unwrap();
    assert_eq!(log.stats().batches, 101);
}

#[test]
fn delayed_records_share_a_commit_that_can_be_expedited() {
    let options = Options {
        commit_delay: 10 * STEP_TIMEOUT,
        ..options()
    };
    let (log, _) = open(MemoryDisk::default(), options).unwrap();
    let ended = with_committer(&log, || {
        for _ in 0..1000 {
            log.append(b"a", Urgency::Soon);
            thread::yield_now();
        }
        assert_eq!(log.committed(), Position(1));
        log.expedite(Position(2));
        wait(&log, log.appended());
        assert_eq!(log.stats().batches, 2);
    });
    ended.unwrap();
}

#[test]
fn records_are_committed_after_their_delay() {
    let (log, _) = open(MemoryDisk::default(), options()).unwrap();
    let ended = with_committer(&log, || {
        for _ in 0..20 {
            wait(&log, log.append(b"record", Urgency::Soon).position);
        }
    });
    ended.unwrap();
    assert_eq!(log.stats().batches, 21);
}

#[test]
fn other_records_are_committed_within_the_maximum_delay() {
    let (log, _) = open(MemoryDisk::default(), options()).unwrap();
    let ended = with_committer(&log, || {
        let begin = Instant::now();
        let first = log.append(b"first", Urgency::Later).position;
        let second = log.append(b"second", Urgency::Later).position;
        assert_eq!(first, second, "both go with the same commit");
        wait(&log, second);
        assert!(
            begin.elapsed() >= Duration::from_millis(90),
            "{:?}",
            begin.elapsed()
        );
        let can_wait = log.append(b"can wait", Urgency::Later).position;
        let cannot = log.append(b"cannot", Urgency::Now).position;
        assert_eq!(can_wait, cannot);
        wait(&log, cannot);
    });
    ended.unwrap();
    assert_eq!(log.stats().batches, 3);
}

/// Appends a record for which nothing waits, and blocks until it is written and its sync is deferred.
fn write_deferred(log: &Log) -> Position {
    let position = log.append(b"deferred", Urgency::Later).position;
    poll_until(|| log.buffered_bytes() == 0);
    position
}

fn poll_until(is_done: impl Fn() -> bool) {
    let begin = Instant::now();
    while !is_done() {
        assert!(begin.elapsed() < STEP_TIMEOUT);
        thread::sleep(Duration::from_millis(1));
    }
}

#[test]
fn records_are_written_promptly_but_only_synced_for_a_waiting_task_or_at_the_end() {
    let disk = MemoryDisk::default();
    let (log, _) = open(disk.clone(), options()).unwrap();
    let ended = with_committer(&log, || {
        let syncs = log.stats().syncs;
        let first = write_deferred(&log);
        write_deferred(&log);
        assert_eq!(open(disk.copy(), options()).unwrap().1.len(), 3);
        assert!(log.committed() < first);
        assert_eq!(log.stats().syncs, syncs);
        wait(&log, first);
        write_deferred(&log);
        wait(&log, log.append(b"awaited", Urgency::Soon).position);
        assert_eq!(log.stats().syncs, syncs + 2);
        write_deferred(&log);
    });
    ended.unwrap();
    assert_eq!(log.committed(), log.appended());
    assert_eq!(log.stats().records, 6);
}

#[test]
fn a_write_is_synced_for_a_task_that_waits_for_its_first_frame() {
    let (log, _) = open(MemoryDisk::default(), options()).unwrap();
    let ended = with_committer(&log, || {
        let first = log.append(&[1; 3000], Urgency::Later).position;
        log.append(&[2; 3000], Urgency::Later);
        wait(&log, first);
    });
    ended.unwrap();
}

#[test]
fn a_sync_is_deferred_for_a_limited_time_and_size() {
    for (sync_delay, bytes) in [(Duration::ZERO, 1), (10 * STEP_TIMEOUT, 1 << 20)] {
        let options = Options {
            sync_delay,
            ..options()
        };
        let (log, _) = open(MemoryDisk::default(), options).unwrap();
        let ended = with_committer(&log, || {
            let position = log.append(&vec![1; bytes], Urgency::Later).position;
            poll_until(|| log.committed() == position);
        });
        ended.unwrap();
    }
}

#[test]
fn deferred_records_are_committed_on_a_full_disk_and_then_survive_a_power_loss() {
    let disk = FaultyDisk::new(1);
    let (log, _) = open(disk.clone(), options()).unwrap();
    let ended = with_committer(&log, || {
        let position = write_deferred(&log);
        disk.set_capacity(100);
        log.append(&vec![1; 2 << 20], Urgency::Now);
        wait(&log, position);
        assert_eq!(open(disk.after_power_loss(), options()).unwrap().1.len(), 2);
        disk.set_capacity(u64::MAX);
    });
    ended.unwrap();
}

#[test]
fn closing_commits_remaining_records() {
    let disk = MemoryDisk::default();
    let options = Options {
        segment_bytes: 100,
        ..options()
    };
    let (log, _) = open(disk.clone(), options.clone()).unwrap();
    for _ in 0..10 {
        log.append(&[1; 50], Urgency::Later);
    }
    log.close();
    log.run().unwrap();
    assert_eq!(open(disk, options).unwrap().1.len(), 10);
}

#[test]
fn stages_are_reached_independently() {
    /// Replicator that never finishes copying the log, so nothing is committed.
    struct NeverReplicated;
    impl Replicator for NeverReplicated {
        fn appended(&self, _: LogOffset) {}
        fn wait_replicated(&self, _: LogOffset) -> bool {
            false
        }
    }
    let (log, _) = open(MemoryDisk::default(), options()).unwrap();
    log.set_replicator(Arc::new(NeverReplicated));
    let stages = || {
        [
            CommitStage::Written,
            CommitStage::Synced,
            CommitStage::Committed,
        ]
        .map(|it| log.watermark(it).reached())
    };
    log.append(b"record", Urgency::Now);
    assert_eq!(stages(), [0, 0, 0]);
    assert!(!log.commit().unwrap());
    assert_eq!(stages(), [1, 1, 0]);
}

/// Replicator that confirms everything once the test has set the flag, and nothing before.
#[derive(Default)]
struct SwitchedReplicator(AtomicBool);

impl Replicator for SwitchedReplicator {
    fn appended(&self, _: LogOffset) {}
    fn wait_replicated(&self, _: LogOffset) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Replicator that passes each commit to the test, which can complete it.
struct HandingReplicator {
    commits: mpsc::Sender<Arc<CommitInFlight>>,
    confirmed: SwitchedReplicator,
}

impl Replicator for HandingReplicator {
    fn appended(&self, _: LogOffset) {}
    fn complete_when_replicated(&self, _: LogOffset, commit: Arc<CommitInFlight>) {
        self.commits.send(commit).unwrap();
    }
    fn wait_replicated(&self, end: LogOffset) -> bool {
        self.confirmed.wait_replicated(end)
    }
}

/// Sets a replicator that has confirmed nothing. Also returns the receiver of the commits that it gets.
fn hand_over_commits(log: &Log) -> (Arc<HandingReplicator>, mpsc::Receiver<Arc<CommitInFlight>>) {
    let (commits, received) = mpsc::channel();
    let confirmed = SwitchedReplicator::default();
    let replicator = Arc::new(HandingReplicator { commits, confirmed });
    log.set_replicator(replicator.clone());
    (replicator, received)
}

#[test]
fn a_replicator_gets_one_synced_commit_at_a_time() {
    let disk = FaultyDisk::new(1);
    let (log, _) = open(disk.clone(), options()).unwrap();
    let (replicator, commits) = hand_over_commits(&log);
    let first = log.append(b"first", Urgency::Now).position;
    assert!(!log.commit().unwrap());
    assert_eq!(open(disk.after_power_loss(), options()).unwrap().1.len(), 1);
    log.append(b"second", Urgency::Now);
    assert!(!log.commit().unwrap());
    let commit = commits.try_recv().unwrap();
    assert!(commits.try_recv().is_err());
    assert!(log.committed() < first);
    commit.complete();
    assert_eq!(log.committed(), first);
    replicator.confirmed.0.store(true, Ordering::Relaxed);
    assert!(log.commit().unwrap());
    assert_eq!(log.committed(), first);
    assert_eq!((log.stats().batches, log.stats().records), (1, 1));
}

#[test]
fn a_completed_commit_does_not_wait_for_the_replica_again() {
    let (log, _) = open(MemoryDisk::default(), options()).unwrap();
    // The replicator never confirms, as if a new follower joined right after the completion.
    let (_, commits) = hand_over_commits(&log);
    let first = log.append(b"first", Urgency::Now).position;
    assert!(!log.commit().unwrap());
    commits.try_recv().unwrap().complete();
    assert!(log.commit().unwrap());

    let second = log.append(b"second", Urgency::Now).position;
    assert!(!log.commit().unwrap());
    assert_eq!(log.watermark(CommitStage::Synced).reached(), second.0);
    assert_eq!(log.committed(), first);
}

#[test]
fn a_task_that_a_commit_wakes_finds_room_in_the_buffer() {
    /// Waker that reports whether the log is behind at the moment of the wake-up.
    struct Probe(Arc<Log>, mpsc::Sender<bool>);
    impl Wake for Probe {
        fn wake(self: Arc<Self>) {
            self.1.send(self.0.is_behind()).unwrap();
        }
    }
    // The buffer fills up before the commit, or during its replication.
    for (bytes_before, bytes_during) in [(2000, 1), (600, 600)] {
        let options = Options {
            buffer_bytes: 1000,
            ..options()
        };
        let log = Arc::new(open(MemoryDisk::default(), options).unwrap().0);
        let (_, commits) = hand_over_commits(&log);
        let position = log.append(&vec![1; bytes_before], Urgency::Now).position;
        assert!(!log.commit().unwrap());
        log.append(&vec![2; bytes_during], Urgency::Now);
        assert!(log.is_behind());
        let (sender, was_behind) = mpsc::channel();
        let waker = Waker::from(Arc::new(Probe(log.clone(), sender)));
        assert!(log.wake_at(position, &waker));
        commits.try_recv().unwrap().complete();
        assert_eq!(was_behind.try_recv(), Ok(false));
    }
}

#[test]
fn urgent_records_and_closing_wake_the_thread_during_replication() {
    let options = Options {
        commit_delay: 10 * STEP_TIMEOUT,
        ..options()
    };
    let (log, _) = open(MemoryDisk::default(), options).unwrap();
    let begin = Instant::now();
    let ended = with_committer(&log, || {
        let (replicator, commits) = hand_over_commits(&log);
        replicator.confirmed.0.store(true, Ordering::Relaxed);
        for _ in 0..100 {
            let position = log.append(b"record", Urgency::Now).position;
            let commit = commits.recv_timeout(STEP_TIMEOUT).unwrap();
            commit.complete();
            assert_eq!(log.committed(), position);
        }
    });
    ended.unwrap();
    assert!(begin.elapsed() < STEP_TIMEOUT);
    assert_eq!(log.stats().batches, 101);
}

#[test]
fn small_attachments_share_their_round_trips_to_the_replica() {
    for (bytes, expected) in [(100, 3), (1 << 20, 6)] {
        let disk = MemoryDisk::default();
        let (log, _) = open(disk.clone(), options()).unwrap();
        let replicator = Arc::new(SwitchedReplicator::default());
        log.set_replicator(replicator.clone());
        log.append(b"first", Urgency::Now);
        for _ in 0..4 {
            log.append_attachment(&vec![1; bytes]);
            log.append(b"record", Urgency::Now);
        }
        let mut round_trips = 0;
        while log.committed() < log.appended() {
            let before = log.committed();
            replicator.0.store(false, Ordering::Relaxed);
            assert!(!log.commit().unwrap());
            assert_eq!(log.committed(), before);
            replicator.0.store(true, Ordering::Relaxed);
            assert!(log.commit().unwrap());
            round_trips += 1;
        }
        assert_eq!(round_trips, expected, "attachments of {bytes} bytes");
        assert_eq!(log.buffered_bytes(), 0);
        assert_eq!(open(disk, options()).unwrap().1.len(), 5);
    }
}

#[test]
fn segments_can_be_dropped_while_a_batch_awaits_replication() {
    let (disk, _) = written_log(20, 500);
    let (log, _) = open(disk.clone(), options()).unwrap();
    log.set_replicator(Arc::new(SwitchedReplicator::default()));
    log.append(b"written", Urgency::Now);
    assert!(!log.commit().unwrap());
    let error = log.drop_before(3).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
    let (_, records) = open(disk, options()).unwrap();
    assert_eq!(records.last().unwrap().1, b"written");
}

#[test]
fn segments_can_be_dropped_after_the_replica_has_caught_up() {
    let (disk, _) = written_log(20, 500);
    let (log, _) = open(disk.clone(), options()).unwrap();
    let replicator = Arc::new(SwitchedReplicator::default());
    log.set_replicator(replicator.clone());
    let error = log.drop_before(3).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
    replicator.0.store(true, Ordering::Relaxed);
    log.append(b"later", Urgency::Now);
    assert!(log.commit().unwrap());
    let (_, records) = open(disk.copy(), options()).unwrap();
    assert_eq!(records.last().unwrap().1, b"later");
    log.drop_before(3).unwrap();
    assert_eq!(log.segment_range().0, 3);
    let (_, records) = open(disk, options()).unwrap();
    assert_eq!(records.last().unwrap().1, b"later");
}

#[test]
fn one_sync_wakes_all_waiting_tasks() {
    struct Count(AtomicUsize);
    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
    let (log, _) = open(MemoryDisk::default(), options()).unwrap();
    let count = Arc::new(Count(AtomicUsize::new(0)));
    let waker = Waker::from(count.clone());
    for _ in 0..10_000 {
        assert!(log.wake_at(log.append(b"record", Urgency::Now).position, &waker));
    }
    let syncs = log.stats().syncs;
    assert!(log.commit().unwrap());
    assert_eq!(count.0.load(Ordering::Relaxed), 10_000);
    assert_eq!(log.stats().syncs, syncs + 1);
    assert!(!log.wake_at(log.appended(), &waker), "it is committed");
    assert_eq!(Arc::strong_count(&count), 2, "no waker is kept");
}

#[test]
fn wakers_wait_for_their_own_position() {
    let (log, _) = open(
        MemoryDisk::default(),
        Options {
            segment_bytes: 100,
            ..options()
        },
    )
    .unwrap();
    let wakeups: Vec<_> = (0..3)
        .map(|_| {
            let (waker, woken) = channel_waker();
            assert!(log.wake_at(log.append(&[1; 50], Urgency::Now).position, &waker));
            woken
        })
        .collect();
    for (done, woken) in wakeups.iter().enumerate() {
        assert!(woken.try_recv().is_err());
        assert!(log.commit().unwrap());
        woken.try_recv().unwrap();
        assert_eq!(log.committed(), Position(done as u64 + 1));
    }
}

#[test]
fn appends_never_block_but_report_a_slow_disk() {
    let disk = MemoryDisk::default();
    let options = Options {
        buffer_bytes: 1000,
        ..options()
    };
    let (log, _) = open(disk.clone(), options.clone()).unwrap();
    let behind = [1, 2, 3, 4, 5].map(|byte| {
        log.append(&[byte; 300], Urgency::Later);
        log.is_behind()
    });
    assert_eq!(behind, [false, false, false, true, true]);
    assert!(log.commit().unwrap());
    assert!(!log.is_behind());
    assert_eq!(open(disk, options).unwrap().1.len(), 5);
}

#[test]
fn appends_do_not_block_after_a_failed_sync() {
    let disk = FaultyDisk::new(1);
    let options = Options {
        buffer_bytes: 1000,
        ..options()
    };
    let (log, _) = open(disk.clone(), options).unwrap();
    let ended = with_committer(&log, || {
        disk.fail_sync(disk.syncs());
        for _ in 0..100 {
            log.append(&[1; 300], Urgency::Now);
        }
    });
    assert!(ended.unwrap_err().to_string().contains("the sync failed"));
    assert!(log.committed() < log.appended());
}

#[test]
fn the_thread_continues_once_there_is_space() {
    let disk = FaultyDisk::new(1);
    let (log, _) = open(disk.clone(), options()).unwrap();
    let ended = with_committer(&log, || {
        disk.set_capacity(100);
        let (waker, woken) = channel_waker();
        let position = log.append(&vec![1; 2 << 20], Urgency::Now).position;
        assert!(log.wake_at(position, &waker));
        let begin = Instant::now();
        while log.low_space_reason().is_none() {
            assert!(begin.elapsed() < STEP_TIMEOUT);
            thread::yield_now();
        }
        assert!(log.committed() < position);
        disk.set_capacity(u64::MAX);
        woken.recv_timeout(STEP_TIMEOUT).unwrap();
        assert_eq!(log.low_space_reason(), None);
    });
    ended.unwrap();
}

#[test]
fn closing_on_a_full_disk_reports_unwritten_bytes() {
    let disk = FaultyDisk::new(1);
    let (log, _) = open(disk.clone(), options()).unwrap();
    disk.set_capacity(100);
    log.append(&[1; 5000], Urgency::Now);
    log.close();
    let error = log.run().unwrap_err().to_string();
    assert!(
        error.starts_with("closing with 5052 bytes unwritten"),
        "{error}"
    );
}

#[test]
fn segments_can_be_dropped_during_commits() {
    let disk = MemoryDisk::default();
    let options = Options {
        segment_bytes: 1000,
        ..options()
    };
    let (log, _) = open(disk.clone(), options.clone()).unwrap();
    let append = || {
        for byte in 0..200u8 {
            wait(&log, log.append(&[byte; 100], Urgency::Now).position);
        }
    };
    let ended = with_committer(&log, || {
        thread::scope(|scope| {
            let appender = scope.spawn(append);
            while !appender.is_finished() {
                let (_, newest) = log.segment_range();
                log.drop_before(newest).unwrap();
            }
        });
    });
    ended.unwrap();
    let (log, found) = open(disk.clone(), options).unwrap();
    assert_eq!(found.last().unwrap().1[0], 199);
    assert_eq!(
        crate::segments(&disk).len() as u64,
        log.segment_range().1 - log.segment_range().0 + 1
    );
}
