//! The committer thread, which writes and syncs appended records.

use std::io;
use std::time::{Duration, Instant};

use crate::error::CommitError;
use crate::log::Log;
use crate::log::committer::CommitOutcome;
use crate::queue::WaitState;
use crate::schedule::{Schedule, Step};

/// Interval between checks of the free disk space, and of the deadline for a deferred sync.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval between attempts to write a batch to a full disk.
const NO_SPACE_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Next action of the committer thread.
enum Action {
    Commit,
    SpaceCheck,
    Close,
}

impl Log {
    pub(crate) fn commit_until_closed(&self) -> Result<(), CommitError> {
        let mut schedule = Schedule::new(self.commit_delay, Instant::now());
        let mut space_check = Instant::now() + SPACE_CHECK_INTERVAL;
        let mut sync_deadline = None;
        // The thread starts with a commit, because an earlier call of `commit` may have left a batch that didn't fit on
        // the disk.
        let mut action = Action::Commit;
        loop {
            action = match action {
                Action::Commit => {
                    let start = Instant::now();
                    let outcome = self.commit_next(true, Some(start))?;
                    if matches!(outcome, CommitOutcome::Deferred) {
                        sync_deadline.get_or_insert(start + self.sync_delay);
                    }
                    match outcome {
                        CommitOutcome::NoSpace => self.sleep_on_full_disk_then_choose_action(),
                        CommitOutcome::Written { queued } => {
                            sync_deadline = None;
                            schedule.finish_commit(start, queued, Instant::now());
                            self.sleep(&mut schedule, space_check)
                        }
                        CommitOutcome::Deferred | CommitOutcome::Nothing => {
                            let queued = self.queue.lock().urgency();
                            schedule.finish_commit(start, queued, Instant::now());
                            self.sleep(&mut schedule, space_check)
                        }
                    }
                }
                Action::SpaceCheck => {
                    self.check_space();
                    if sync_deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                        self.commit_now();
                    }
                    space_check = Instant::now() + SPACE_CHECK_INTERVAL;
                    self.sleep(&mut schedule, space_check)
                }
                Action::Close => match self.commit_next(false, None)? {
                    CommitOutcome::Nothing => return Ok(()),
                    CommitOutcome::Written { .. } | CommitOutcome::Deferred => Action::Close,
                    CommitOutcome::NoSpace => return Err(self.out_of_space_at_close()),
                },
            };
        }
    }

    /// Waits until the committer thread has something to do, and returns what.
    fn sleep(&self, schedule: &mut Schedule, space_check: Instant) -> Action {
        let mut queue = self.queue.lock();
        loop {
            let now = Instant::now();
            if queue.closed {
                return Action::Close;
            }
            if now >= space_check {
                return Action::SpaceCheck;
            }
            let Step::Wait(wait_state, until) = schedule.next_step(queue.urgency(), now) else {
                return Action::Commit;
            };
            queue.wait_state = wait_state;
            let until = until.map_or(space_check, |it| it.min(space_check));
            self.wake_committer.wait_until(&mut queue, until);
            queue.wait_state = WaitState::Running;
        }
    }

    fn sleep_on_full_disk_then_choose_action(&self) -> Action {
        self.check_space();
        let mut queue = self.queue.lock();
        if !queue.closed {
            self.wake_committer
                .wait_for(&mut queue, NO_SPACE_RETRY_INTERVAL);
        }
        if queue.closed {
            Action::Close
        } else {
            Action::Commit
        }
    }

    fn out_of_space_at_close(&self) -> CommitError {
        let operation = format!("closing with {} bytes unwritten", self.buffered_bytes());
        CommitError::new(operation, io::ErrorKind::StorageFull.into())
    }
}
