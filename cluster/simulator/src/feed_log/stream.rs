//! Checks of the stream: each reader gets all jobs in order, and each offset always has the same job.

use super::{FeedLog, Job};
use crate::violation::{Violation, ViolationKind};

/// Minimum number of offsets that a stream skips when it falls back to an outdated replica, to avoid reusing offsets of
/// lost messages. No run publishes this many messages, so a jump this large can't be mistaken for missed messages.
const MIN_OFFSETS_SKIPPED_AFTER_ROLLBACK: u64 = 100_000;

impl FeedLog {
    /// Records that a reader has a new connection.
    pub fn reader_connected(&mut self, reader: &'static str) {
        self.readers.entry((reader, 0)).or_default();
        for (_, log) in self.readers.range_mut((reader, 0)..=(reader, u16::MAX)) {
            log.next_offset = None;
        }
    }

    /// Records that the broker may never get a reader's acknowledgement of the stream message at `offset`, so that the
    /// message may be delivered again.
    pub fn record_unconfirmed_read(
        &mut self,
        (reader, partition): (&'static str, u16),
        offset: u64,
    ) {
        let log = self.readers.entry((reader, partition)).or_default();
        log.unconfirmed = Some(log.unconfirmed.map_or(offset, |first| first.min(offset)));
    }

    /// Records that a stream reader has received the job (test message) `number` at `offset`. If the run `has_faults`,
    /// a new connection may repeat jobs whose acknowledgements were lost.
    ///
    /// # Errors
    /// The job doesn't follow the previous one, or contradicts an earlier delivery.
    pub fn read(
        &mut self,
        (reader, partition): (&'static str, u16),
        number: u64,
        offset: u64,
        has_faults: bool,
    ) -> Result<(), Violation> {
        let log = self.readers.entry((reader, partition)).or_default();
        let end = log.end;
        log.end = end.max(offset + 1);
        log.jobs.insert(number);
        let is_unconfirmed = log.unconfirmed.is_some_and(|first| first <= offset);
        let may_repeat = has_faults || is_unconfirmed;
        if is_unconfirmed && (log.next_offset.is_none() || offset < end) {
            log.unconfirmed = Some(offset + 1).filter(|next| *next < end);
        }
        let resumed = if may_repeat { offset.min(end) } else { end };
        let expected = log.next_offset.replace(offset + 1).unwrap_or(resumed);
        let known = *self.offsets.entry((partition, offset)).or_insert(number);
        let job = self.job_mut(number)?;
        let first = *job.offset.get_or_insert((partition, offset));
        let may_be_repeated = job.may_be_repeated || job.is_rolled_back;
        // Accept a large jump in the offsets, which a fallback to an outdated replica causes on purpose. If the jump
        // also hides missed messages, `check_stream` reports them at the end of the run.
        let follows_gap =
            self.may_have_gaps && offset >= expected + MIN_OFFSETS_SKIPPED_AFTER_ROLLBACK;
        // If this partition has dropped messages, `check_stream` verifies that no later job is missing.
        let follows_drop = self.stream_dropped_below.contains_key(&partition);
        let (kind, cause) = if offset > expected && !follows_gap && !follows_drop {
            (ViolationKind::StreamGap, format!("{expected} is next"))
        } else if offset < expected {
            (ViolationKind::StreamRepeats, format!("{expected} is next"))
        } else if known != number {
            (ViolationKind::OffsetChanged, format!("job {known} had it"))
        } else if first.0 != partition || first.1 != offset && !may_be_repeated {
            (ViolationKind::StreamRepeats, format!("it had {first:?}"))
        } else {
            return Ok(());
        };
        Err(kind.because(format!(
            "{reader} got job {number} with offset {offset} in partition {partition}, but {cause}"
        )))
    }

    /// Checks the stream after the readers have had time for all jobs.
    pub fn check_stream(&self) -> Result<(), Violation> {
        for &(reader, _) in self.readers.keys().filter(|(_, partition)| *partition == 0) {
            let logs = self.readers.range((reader, 0)..=(reader, u16::MAX));
            let mut numbers = self
                .jobs_that_must_be_delivered()
                .filter(|(number, job)| !self.may_be_dropped_from_stream(*number, job))
                .map(|(number, _)| number);
            if let Some(number) =
                numbers.find(|number| !logs.clone().any(|(_, log)| log.jobs.contains(number)))
            {
                return Err(ViolationKind::StreamGap.because(format!(
                    "job {number} was acknowledged, but {reader} did not get it"
                )));
            }
        }
        Ok(())
    }

    /// Returns whether the partition of a job has dropped messages after the job was published.
    fn may_be_dropped_from_stream(&self, number: u64, job: &Job) -> bool {
        // The partition of a key is known once a reader has received one of its jobs.
        let mut same_key = self.jobs.iter().filter(|other| other.key == job.key);
        let known = same_key.find_map(|other| other.offset);
        let mut drops = self.stream_dropped_below.iter();
        drops.any(|(partition, below)| {
            number < *below && known.is_none_or(|(known, _)| known == *partition)
        })
    }
}

#[cfg(test)]
mod tests {
    use dunlin_codec::Qos;

    use super::*;
    use crate::session_stores::{Loss, Rollback};
    use crate::time::SimTime;

    #[test]
    fn only_jobs_that_arrived_after_a_stop_may_repeat_without_faults() {
        for (first_again, is_excused) in [(0, false), (1, true)] {
            let mut log = FeedLog::default();
            let jobs =
                [(); 2].map(|()| log.record_publish("publisher", 0, Qos::ExactlyOnce, false));
            assert!(log.read(("reader", 0), jobs[0], 0, false).is_ok());
            assert!(log.read(("reader", 0), jobs[1], 1, false).is_ok());
            log.record_unconfirmed_read(("reader", 0), 1);
            for is_excused in [is_excused, false] {
                log.reader_connected("reader");
                let read = log.read(("reader", 0), jobs[first_again], first_again as u64, false);
                assert_eq!(read.is_ok(), is_excused);
            }
        }
    }

    #[test]
    fn a_repeated_job_may_repeat_again_if_it_stays_unconfirmed() {
        let mut log = FeedLog::default();
        let jobs = [(); 2].map(|()| log.record_publish("publisher", 0, Qos::ExactlyOnce, false));
        for received in [2, 1, 2] {
            log.reader_connected("reader");
            for job in &jobs[..received] {
                assert!(log.read(("reader", 0), *job, *job, false).is_ok());
            }
            log.record_unconfirmed_read(("reader", 0), 0);
        }
    }

    #[test]
    fn an_acknowledged_job_may_repeat_if_it_was_on_its_way_to_an_outdated_replica() {
        for (client, since, is_excused) in [
            ("$stream.jobs", 10, true),
            ("$stream.jobs", 11, false),
            ("publisher", 10, false),
        ] {
            let mut log = FeedLog::default();
            let job = log.record_publish("publisher", 0, Qos::ExactlyOnce, false);
            log.acknowledged(job, SimTime::from_secs(10));
            assert!(log.read(("reader", 0), job, 0, true).is_ok());
            log.roll_back(&Rollback {
                loss: Loss::PacketIds,
                since: SimTime::from_secs(since),
                clients: [client.into()].into(),
            });
            assert_eq!(
                log.read(("reader", 0), job, 1, true).is_ok(),
                is_excused,
                "{client} {since}"
            );
        }
    }
}
