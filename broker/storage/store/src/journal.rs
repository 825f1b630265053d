//! Shares the state of the store between threads, and keeps it in the order of the log.
//!
//! ```text
//!  published, sent, acknowledged ──▶ intake ──▶ log
//!                                      ╰─ in batches, and before any other access ──▶ state
//! ```
//!
//! The *routine changes* of a delivery (published, sent, acknowledged) can be written without reading the state. Writing
//! them only locks the *intake*, which collects the changes that are not applied yet. One thread can thus apply a batch
//! of them while others append more. Decision 078 explains the design.

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};

use dunlin_journal::{Change, QueuedDelivery, StoreState};
use dunlin_log::{Log, Position, Urgency};
use dunlin_session::MessageId;
use dunlin_time::{ClockReading, MAX_TRUSTED_PAUSE};
use dunlin_topic::tenant;
use parking_lot::{Mutex, MutexGuard};

use crate::compact::progress::Compaction;
use crate::unapplied::Unapplied;

/// Number of unapplied changes from which an appending thread applies them, unless another thread has locked the state.
const BATCH_CHANGES: usize = 512;

/// Number of unapplied changes from which an appending thread waits for the lock of the state, and applies them.
const MAX_UNAPPLIED: usize = 4 * BATCH_CHANGES;

/// Maximum size of a published message that takes the fast path, which appends to the log at once but updates the
/// store's state later, in batches. The size is limited because the message stays in memory until the batch with its
/// acknowledgement is applied.
const MAX_MESSAGE_BYTES: usize = 4096;

/// Maximum number of recipients of a published message that takes the fast path, which appends to the log at once but
/// updates the store's state later, in batches. Limits the time for applying a batch.
const MAX_RECIPIENTS: usize = 8;

/// Tolerated difference in milliseconds between the system clock and the elapsed time. If it is larger, the system
/// clock was adjusted, and the time is recorded again.
const MAX_CLOCK_DRIFT_MS: u64 = 1000;

pub(crate) struct SharedJournal {
    // Locked before `intake`.
    journal: Mutex<Journal>,
    intake: Mutex<AppendState>,
}

pub(crate) struct Journal {
    /// Sessions and messages in the log that are still needed.
    pub state: StoreState,
    pub compaction: Compaction,
    /// Log position of the latest clock record that this process has written, or position 0 if it has written none.
    pub clock_at: Position,
    pub scratch: Vec<u8>,
    /// Empty buffer for [`AppendState::unapplied`].
    spare: Unapplied,
}

#[derive(Default)]
struct AppendState {
    /// `last_message` and `has_feeds` are copied from the state. `last_message` is ahead of the state while messages are
    /// unapplied.
    last_message: u64,
    has_feeds: bool,
    unapplied: Unapplied,
}

/// Exclusive access to a state that has all changes in the log.
pub(crate) struct JournalGuard<'j> {
    intake: MutexGuard<'j, AppendState>,
    journal: MutexGuard<'j, Journal>,
}

impl SharedJournal {
    pub fn new(state: StoreState) -> Self {
        let mut intake = AppendState::default();
        intake.copy_from_state(&state);
        let journal = Journal {
            state,
            compaction: Compaction::default(),
            clock_at: Position::default(),
            scratch: Vec::new(),
            spare: Unapplied::default(),
        };
        SharedJournal {
            journal: Mutex::new(journal),
            intake: Mutex::new(intake),
        }
    }

    pub fn lock(&self) -> JournalGuard<'_> {
        // `journal` is locked before `intake`, as in `apply_if_due`. The other order could deadlock.
        let mut journal = self.journal.lock();
        let mut intake = self.intake.lock();
        intake.unapplied.apply_to(&mut journal.state);
        JournalGuard { intake, journal }
    }

    /// Runs one of many consecutive steps of a long job with the state locked, and then hands the locks to the threads
    /// that wait for them.
    ///
    /// A dropped [`JournalGuard`] only wakes such a thread. The job would lock the state again before that thread runs, so
    /// a worker could wait until the whole job is done.
    pub fn step<T>(&self, work: impl FnOnce(&mut Journal) -> T) -> T {
        let mut journal = self.journal.lock();
        let mut intake = self.intake.lock();
        intake.unapplied.apply_to(&mut journal.state);
        let result = work(&mut journal);
        intake.copy_from_state(&journal.state);
        MutexGuard::unlock_fair(intake);
        MutexGuard::unlock_fair(journal);
        result
    }

    /// Fast path for *routine changes*: the publication of a small message to a few queues, or the sending and
    /// acknowledging of messages. Appends the changes to the log as one record, and leaves the update of the state to a
    /// later batch. For any other changes, does nothing and returns `None`.
    pub fn try_append_on_fast_path(
        &self,
        log: &Log,
        changes: &[Change<'_>],
        urgency: Urgency,
    ) -> Option<Position> {
        if !can_apply_changes_later(changes) {
            return None;
        }
        let mut intake = self.intake.lock();
        if let [Change::Published { message, .. }] = changes {
            // A tenant's message that may enter a declared queue must count towards the tenant's quota immediately. So
            // reject it from this fast path, which updates the state only later.
            if intake.has_feeds && message.topic_bytes().starts_with(tenant::PREFIX.as_bytes()) {
                return None;
            }
            // Checked under the lock, because two threads may store the same retained message.
            if message.id().is_some() {
                return None;
            }
            let id = MessageId::from_u64(intake.last_message + 1)?;
            message.set_id(id);
            intake.last_message = id.get();
        }
        let appended = RECORD.with_borrow_mut(|record| {
            record.clear();
            for change in changes {
                change.write(record);
            }
            log.append(record, urgency)
        });
        for change in changes {
            intake.unapplied.push(change, appended.segment);
        }
        let unapplied = intake.unapplied.len();
        drop(intake);
        self.apply_if_due(unapplied);
        Some(appended.position)
    }

    fn apply_if_due(&self, unapplied: usize) {
        let journal = match unapplied {
            ..BATCH_CHANGES => None,
            BATCH_CHANGES..MAX_UNAPPLIED => self.journal.try_lock(),
            MAX_UNAPPLIED.. => Some(self.journal.lock()),
        };
        if let Some(mut journal) = journal {
            let Journal { state, spare, .. } = &mut *journal;
            std::mem::swap(spare, &mut self.intake.lock().unapplied);
            spare.apply_to(state);
        }
    }
}

thread_local! {
    /// Buffer in which the fast path for published, sent and acknowledged messages encodes a log record. Each thread
    /// has its own, because a shared buffer would move between CPU caches.
    static RECORD: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

impl Journal {
    /// Appends a reading of the clock, unless the last reading is recent, still matches the system clock, and is the
    /// last record of the log.
    pub fn record_clock(&mut self, log: &Log, reading: ClockReading) {
        // Even an idle broker must write the time to the log regularly. The next start measures the downtime from the
        // last time in the log, so a stale time would make a short restart look like a long downtime.
        let is_current = |last: ClockReading| {
            reading.clock_change_since(last).unsigned_abs() <= MAX_CLOCK_DRIFT_MS
                && reading.wall - last.wall < MAX_TRUSTED_PAUSE / 2
        };
        if self.state.clock().is_some_and(is_current) && self.clock_at == log.appended() {
            self.state.note_clock(reading);
            return;
        }
        let mut record = Vec::new();
        let change = Change::Clock(reading);
        change.write(&mut record);
        let appended = log.append(&record, Urgency::Later);
        self.state.apply([change], appended.segment);
        self.clock_at = appended.position;
    }
}

impl AppendState {
    fn copy_from_state(&mut self, state: &StoreState) {
        self.last_message = state.highest_message_id();
        self.has_feeds = !state.feeds.is_empty();
    }
}

impl Deref for JournalGuard<'_> {
    type Target = Journal;

    fn deref(&self) -> &Journal {
        &self.journal
    }
}

impl DerefMut for JournalGuard<'_> {
    fn deref_mut(&mut self) -> &mut Journal {
        &mut self.journal
    }
}

impl Drop for JournalGuard<'_> {
    fn drop(&mut self) {
        self.intake.copy_from_state(&self.journal.state);
    }
}

/// Returns whether changes may take the fast path, which appends them to the log now and applies them to the state
/// later, each on its own. A message that enters a backlog may not, because it must immediately wake the thread that
/// writes backlogs to files.
fn can_apply_changes_later(changes: &[Change<'_>]) -> bool {
    match changes {
        [
            Change::Published {
                message, queued, ..
            },
        ] => {
            message.memory_bytes() <= MAX_MESSAGE_BYTES
                && queued.len() <= MAX_RECIPIENTS
                && !queued.iter().any(QueuedDelivery::goes_to_backlog)
        }
        _ => {
            changes.len() <= BATCH_CHANGES
                && changes
                    .iter()
                    .all(|change| matches!(change, Change::Sent { .. } | Change::Dequeued { .. }))
        }
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::mpsc::channel;
    use std::time::{Duration, Instant};
    use std::{fs, thread};

    use super::*;

    /// Waits until the thread with this path below `/proc` sleeps.
    fn expect_sleep(thread: &Path) {
        let status = Path::new("/proc").join(thread).join("status");
        let start = Instant::now();
        while !fs::read_to_string(&status).unwrap().contains("State:\tS") {
            assert!(start.elapsed() < Duration::from_secs(30), "it never sleeps");
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// Returns whether a thread that begins to `wait` during one step of a job is served before the next step.
    fn is_served_between_two_steps(wait: impl Fn(&SharedJournal, &AtomicBool) + Sync) -> bool {
        let journal = SharedJournal::new(StoreState::default());
        let is_served = AtomicBool::new(false);
        let (sender, paths) = channel();
        thread::scope(|scope| {
            journal.step(|_| {
                scope.spawn(|| {
                    sender.send(fs::read_link("/proc/thread-self")).unwrap();
                    wait(&journal, &is_served);
                });
                expect_sleep(&paths.recv().unwrap().unwrap());
            });
            journal.step(|_| is_served.load(Ordering::Relaxed))
        })
    }

    /// Repeats the attempt, because an unfair lock sometimes serves the thread too.
    fn is_always_served(wait: impl Fn(&SharedJournal, &AtomicBool) + Sync) -> bool {
        (0..15).all(|_| is_served_between_two_steps(&wait))
    }

    #[test]
    fn a_long_job_lets_a_thread_use_the_state_between_two_steps() {
        assert!(is_always_served(|journal, is_served| {
            let _state = journal.lock();
            is_served.store(true, Ordering::Relaxed);
        }));
    }

    #[test]
    fn a_long_job_lets_a_thread_append_between_two_steps() {
        assert!(is_always_served(|journal, is_served| {
            let _intake = journal.intake.lock();
            is_served.store(true, Ordering::Relaxed);
        }));
    }
}
