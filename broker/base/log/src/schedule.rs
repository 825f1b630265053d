//! Decides when the next commit starts. Decision 077 explains the design.
//!
//! The first record that may share a commit waits for the commit delay, unless no commit has started for twice that
//! time. While commits follow each other, the next deadline is set in advance, so that few records wake the log only to
//! set it.

use std::time::{Duration, Instant};

use crate::queue::{Urgency, WaitState};

/// Maximum delay before the log writes records that were appended with [`Urgency::Later`].
const MAX_LATER_DELAY: Duration = Duration::from_millis(100);

/// Deadlines of the queued records.
pub(crate) struct Schedule {
    /// Value of [`Options::commit_delay`](crate::Options::commit_delay).
    delay: Duration,
    /// Time from which the log counts as quiet. In a quiet log, a commit is not delayed, because a second record would
    /// probably not arrive in time to share it.
    quiet_from: Instant,
    /// Deadline of the records with [`Urgency::Soon`]. In a busy log, it is set before the first one arrives.
    soon: Option<Instant>,
    /// Deadline of the records with [`Urgency::Later`], if there are any.
    later: Option<Instant>,
}

/// Next step of the committer thread.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Commit,
    /// Wait for a record, but at most until the given time.
    Wait(WaitState, Option<Instant>),
}

impl Schedule {
    pub fn new(delay: Duration, now: Instant) -> Self {
        Schedule {
            delay,
            quiet_from: now,
            soon: None,
            later: None,
        }
    }

    /// Notes the end of a commit that began at `start`. `queued` is the urgency of the records that arrived meanwhile.
    pub fn finish_commit(&mut self, start: Instant, queued: Option<Urgency>, now: Instant) {
        let is_busy = start < self.quiet_from;
        self.quiet_from = start + 2 * self.delay;
        self.soon = if queued == Some(Urgency::Soon) {
            // The commit delay of the queued records is counted from the start of the finished commit, not from its
            // end. If a slow disk has made that commit take longer than the delay, the next commit starts immediately.
            Some(start + self.delay)
        } else if is_busy {
            // No record that arrives from now on has an earlier deadline, so none has to wake the thread.
            Some(self.quiet_from.min(now + self.delay))
        } else {
            None
        };
        self.later = None;
    }

    /// Returns what to do with queued records of this urgency.
    pub fn next_step(&mut self, queued: Option<Urgency>, now: Instant) -> Step {
        if queued != Some(Urgency::Soon) {
            self.soon = self.soon.filter(|deadline| now < *deadline);
        }
        let is_quiet = now >= self.quiet_from;
        let (wait_state, deadline) = match queued {
            Some(Urgency::Now) => return Step::Commit,
            Some(Urgency::Soon) => {
                let deadline = if is_quiet { now } else { now + self.delay };
                (WaitState::UntilUrgent, *self.soon.get_or_insert(deadline))
            }
            Some(Urgency::Later) => (
                WaitState::UntilAwaited,
                *self.later.get_or_insert(now + MAX_LATER_DELAY),
            ),
            None if is_quiet => return Step::Wait(WaitState::UntilAppend, None),
            // The queue is empty, but the last commit was recent, so more commits will probably follow. The thread
            // sleeps until `quiet_from` at the latest, and records with `Urgency::Later` don't wake it: the next commit
            // includes them anyway.
            None => (WaitState::UntilAwaited, self.quiet_from),
        };
        if now >= deadline {
            Step::Commit
        } else if let Some(soon) = self.soon {
            Step::Wait(WaitState::UntilUrgent, Some(soon.min(deadline)))
        } else {
            Step::Wait(wait_state, Some(deadline))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_millis(4);
    const SOON: Option<Urgency> = Some(Urgency::Soon);

    fn after_commit(queued: Option<Urgency>) -> (Schedule, Instant) {
        let start = Instant::now();
        let mut schedule = Schedule::new(DELAY, start);
        schedule.finish_commit(start, queued, start);
        (schedule, start)
    }

    /// Returns the schedule after two commits in a row, and the end of the second one, which took `duration`.
    fn after_two_commits(duration: Duration) -> (Schedule, Instant) {
        let (mut schedule, first) = after_commit(None);
        let end = first + DELAY + duration;
        schedule.finish_commit(first + DELAY, None, end);
        (schedule, end)
    }

    #[test]
    fn no_record_wakes_a_log_that_commits_steadily() {
        let (mut schedule, end) = after_two_commits(DELAY / 4);
        let wait = Step::Wait(WaitState::UntilUrgent, Some(end + DELAY));
        assert_eq!(schedule.next_step(None, end), wait);
        assert_eq!(schedule.next_step(Some(Urgency::Later), end), wait);
        assert_eq!(schedule.next_step(SOON, end + DELAY), Step::Commit);
    }

    #[test]
    fn a_record_after_an_unused_deadline_sets_its_own() {
        let (mut schedule, end) = after_two_commits(Duration::ZERO);
        let wait = Step::Wait(WaitState::UntilAwaited, Some(end + 2 * DELAY));
        assert_eq!(schedule.next_step(None, end + DELAY), wait);
        let first = end + DELAY * 3 / 2;
        let wait = Step::Wait(WaitState::UntilUrgent, Some(first + DELAY));
        assert_eq!(schedule.next_step(SOON, first), wait);
    }

    #[test]
    fn a_record_after_a_slow_commit_is_not_delayed() {
        let (mut schedule, end) = after_two_commits(2 * DELAY);
        let wait = Step::Wait(WaitState::UntilAppend, None);
        assert_eq!(schedule.next_step(None, end), wait);
        assert_eq!(schedule.next_step(SOON, end), Step::Commit);
    }

    #[test]
    fn a_quiet_log_commits_at_once() {
        let (mut schedule, start) = after_commit(None);
        assert_eq!(schedule.next_step(SOON, start + 2 * DELAY), Step::Commit);
    }

    #[test]
    fn the_first_record_after_a_single_commit_sets_the_deadline() {
        let (mut schedule, start) = after_commit(None);
        let first = start + DELAY * 3 / 2;
        let wait = Step::Wait(WaitState::UntilUrgent, Some(first + DELAY));
        assert_eq!(schedule.next_step(SOON, first), wait);
        assert_eq!(schedule.next_step(SOON, first + DELAY * 3 / 4), wait);
        assert_eq!(schedule.next_step(Some(Urgency::Now), first), Step::Commit);
        assert_eq!(schedule.next_step(SOON, first + DELAY), Step::Commit);
    }

    #[test]
    fn records_that_have_waited_for_a_slow_commit_wait_no_longer() {
        let (mut schedule, start) = after_commit(SOON);
        assert_eq!(schedule.next_step(SOON, start + DELAY), Step::Commit);
    }

    #[test]
    fn no_record_stays_unnoticed() {
        let (mut schedule, start) = after_commit(None);
        let quiet = start + 2 * DELAY;
        assert_eq!(
            schedule.next_step(None, start),
            Step::Wait(WaitState::UntilAwaited, Some(quiet))
        );
        assert_eq!(
            schedule.next_step(None, quiet),
            Step::Wait(WaitState::UntilAppend, None)
        );
    }
}
