//! Checks of the queue: no job is lost, keys keep their order, and each poison job becomes one dead letter.

use std::collections::BTreeMap;

use super::{FeedLog, QueueReport};
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

impl FeedLog {
    /// Records that a worker has got a job, and returns whether it is poison.
    ///
    /// # Errors
    /// Nobody has published the job.
    pub fn record_delivery_to_worker(
        &mut self,
        number: u64,
        now: SimTime,
    ) -> Result<bool, Violation> {
        self.event_count += 1;
        let (event, job) = (self.event_count, self.job_mut(number)?);
        job.delivered_in.get_or_insert(event);
        job.active_at = now;
        Ok(job.is_poison)
    }

    /// Records that a worker acknowledges a job that it has got.
    pub fn finished(&mut self, number: u64, now: SimTime) {
        self.event_count += 1;
        let job = &mut self.jobs[number as usize];
        job.finished_in.get_or_insert(self.event_count);
        job.active_at = now;
    }

    /// Checks the queue after the workers have had time for all jobs.
    pub fn check_queue(&self, report: &QueueReport, has_faults: bool) -> Result<(), Violation> {
        self.check_order(report)?;
        for (number, job) in self.jobs_that_must_be_delivered() {
            let letters = report.dead_letters.iter().filter(|it| **it == number);
            let letters = letters.count();
            // A job can only be missing as a dropped dead letter, which it becomes after failed deliveries.
            if letters == 0 && number < self.letters_dropped_below && (job.is_poison || has_faults)
            {
                continue;
            }
            if letters == 0 && job.finished_in.is_none() && !job.is_poison {
                return Err(ViolationKind::JobLost.because(format!(
                    "job {number} was acknowledged, but is neither finished nor a dead letter"
                )));
            }
            // In a run with faults, any job may become a dead letter, because each of its deliveries can fail.
            let is_expected = if job.is_poison {
                letters == 1 || letters > 1 && job.may_be_repeated
            } else {
                letters == 0 || has_faults
            };
            if !is_expected {
                return Err(ViolationKind::DeadLettersWrong.because(format!(
                    "job {number} has {letters} dead letters, poison: {}",
                    job.is_poison
                )));
            }
        }
        match report.messages {
            0 => Ok(()),
            count => Err(ViolationKind::NotRecovered.because(format!(
                "{count} jobs stay in the queue despite idle workers"
            ))),
        }
    }

    /// Checks that each job was first delivered after the previous one with its key was finished.
    fn check_order(&self, report: &QueueReport) -> Result<(), Violation> {
        let mut finished = BTreeMap::<u64, Vec<(u64, u64)>>::new();
        for (number, job) in self.jobs_that_must_be_delivered() {
            let earlier = finished.entry(job.key).or_default();
            let mut ahead = (earlier.iter())
                .filter(|(before, _)| number >= self.jobs[*before as usize].overtaken_below);
            if let Some(delivered_in) = job.delivered_in
                && let Some((before, _)) =
                    ahead.rfind(|(_, finished_in)| delivered_in < *finished_in)
            {
                return Err(ViolationKind::JobReordered.because(format!(
                    "job {number} was delivered before job {before} with the same key was finished"
                )));
            }
            // Later jobs with the same ordering key needn't wait for a job that became a dead letter, even if a
            // consumer that had lost contact with the queue's node still finishes that job afterwards.
            if let Some(finished_in) = job.finished_in
                && !report.dead_letters.contains(&number)
            {
                earlier.push((number, finished_in));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dunlin_codec::Qos;

    use super::*;

    #[test]
    fn a_job_may_only_be_overtaken_if_its_refusal_may_have_been_lost() {
        for (full, interrupted, is_excused) in [
            ("publisher", "publisher", true),
            ("other", "publisher", false),
            ("publisher", "other", false),
        ] {
            let mut log = FeedLog::default();
            let first = log.record_publish("publisher", 0, Qos::AtLeastOnce, false);
            log.disk_full(&[full.into()].into());
            let second = log.record_publish("publisher", 0, Qos::AtLeastOnce, false);
            log.record_connection_lost(interrupted);
            for job in [second, first] {
                log.acknowledged(job, SimTime::ZERO);
                assert!(log.record_delivery_to_worker(job, SimTime::ZERO).is_ok());
                log.finished(job, SimTime::ZERO);
            }
            let report = QueueReport {
                messages: 0,
                dead_letters: Vec::new(),
            };
            let is_ok = log.check_order(&report).is_ok();
            assert_eq!(is_ok, is_excused, "{full} {interrupted}");
        }
    }
}
