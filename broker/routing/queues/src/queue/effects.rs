//! Records what has become of the messages of a queue: acknowledgements, failures and dead letters.

use dunlin_journal::ProgressChange;
use dunlin_metrics::{Incident, Recipient};
use dunlin_router::ports::{Commit, Urgency};
use dunlin_router::{Partition, QUEUE_CLIENT_ID_PREFIX};
use dunlin_time::Monotonic;

use super::schedule::{FinalFailure, Retry};
use super::{Queue, State};
use crate::dead_letter;
use crate::failures::{FailedDelivery, explain_failure};
use crate::link::FrameToConsumer;

impl Queue {
    /// Applies the schedule's decisions, such as finished messages, retries and dead letters. New deliveries are sent
    /// separately.
    pub(super) fn record_effects(&self, state: &mut State) {
        let effects = &mut state.schedule.effects;
        for Retry {
            message,
            delivery,
            failures,
            cause,
            consumer,
        } in effects.failed.drain(..)
        {
            self.observer.report(FailedDelivery {
                queue: self.name(),
                message: &message,
                consumer: &consumer,
                delivery,
                reason: &explain_failure(&cause.to_string()),
                is_last: false,
            });
            if let (Some(message), Some(failures)) = (message.id(), failures) {
                self.session
                    .record(ProgressChange::Failed { message, failures }, Urgency::Later);
            }
        }
        if !effects.finished.is_empty() {
            let keys = Vec::from_iter(effects.finished.iter().filter_map(|job| job.key));
            let urgency = if keys.is_empty() {
                Urgency::Later
            } else {
                Urgency::Now
            };
            let ids = effects
                .finished
                .drain(..)
                .filter_map(|job| job.message.id());
            let commit = self
                .session
                .delete_consumed_messages(ids.collect(), urgency);
            if !keys.is_empty() {
                state.releases.push_back((commit, keys));
            }
        }
        effects.dead.retain(|failure| {
            let Some(commit) = self.move_to_dead_letters(failure) else {
                // The dead-letter list is full. Keep the message in `effects.dead`, so that the next step tries to move
                // it again.
                return true;
            };
            let keys = Vec::from_iter(failure.job.key);
            state.releases.push_back((commit, keys));
            state.schedule.totals.dead_lettered += 1;
            false
        });
        for id in effects.evicted.drain(..) {
            if let Some(link) = state.links.remove(&id) {
                let _ = link.send(Box::new(FrameToConsumer::Evicted));
            }
        }
    }

    pub(super) fn send_to_consumers(&self, state: &mut State, now: Monotonic) {
        let router = self.session.router();
        let stored_in = Some(self.session.session().id);
        for (id, mut frame) in state.schedule.take_frames(now) {
            if let FrameToConsumer::Messages { items, .. } = &mut frame {
                for item in items {
                    router.subtract_downtime(&mut item.message, stored_in);
                }
            }
            if let Some(link) = state.links.get(&id) {
                // If the link has ended, `Queue::serve` is about to notice.
                let _ = link.send(Box::new(frame));
            }
        }
    }

    /// Moves a message to the dead letters. Returns `None` if they have no room at the moment.
    fn move_to_dead_letters(
        &self,
        FinalFailure {
            job,
            cause,
            consumer,
        }: &FinalFailure,
    ) -> Option<Commit> {
        let reason = cause.to_string();
        let now_ms = self.session.router().system_ms();
        let letter = dead_letter::wrap(
            &job.message,
            &reason,
            consumer,
            job.history.failures,
            now_ms,
        );
        let commit = self
            .session
            .transfer(&job.message, self.dead_letters.session(), &letter)?;
        let reason = explain_failure(&reason);
        self.observer.report(FailedDelivery {
            queue: self.name(),
            message: &job.message,
            consumer,
            delivery: job.attempts(),
            reason: &reason,
            is_last: true,
        });
        let client_id = &*self.session.session().client_id;
        self.session
            .counters()
            .incidents()
            .record(Recipient(client_id), "dead letter", || Incident {
                event: "message became a dead letter",
                client_id: Some(client_id.into()),
                topic: Some(job.message.topic().into()),
                cause: format!("delivery {} to {consumer} failed: {reason}", job.attempts()),
                ..Incident::default()
            });
        Some(commit)
    }

    fn name(&self) -> &str {
        Partition::strip_from(&self.session.session().client_id[QUEUE_CLIENT_ID_PREFIX.len()..])
    }
}
