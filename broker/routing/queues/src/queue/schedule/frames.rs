//! Translates between a schedule and the frames of its consumers' links.

use std::mem::take;

use dunlin_time::Monotonic;

use super::{ConsumerId, Schedule};
use crate::link::{Answer, FrameToConsumer};

impl Schedule {
    /// Applies an answer of a consumer, except [`Answer::Leave`].
    pub fn apply(&mut self, id: ConsumerId, answer: Answer, now: Monotonic) {
        match answer {
            Answer::Settled(outcomes) => {
                for (number, outcome) in outcomes {
                    self.settle(id, number, outcome, now);
                }
            }
            Answer::Renew(from) => self.restart_ack_timeouts(id, from, now),
            Answer::Permitted => self.offer_denied_messages_again(id),
            Answer::Stop => self.stop(id),
            Answer::Pause => self.pause(id),
            Answer::Pull(count) => self.pull(id, count, now),
            Answer::Reached(progress) => self.note_progress(id, progress),
            Answer::Leave | Answer::Next | Answer::Rewind(_) => {}
        }
    }

    /// Returns the frames for the new deliveries, and then the responses to pulls.
    pub fn take_frames(
        &mut self,
        now: Monotonic,
    ) -> impl Iterator<Item = (ConsumerId, FrameToConsumer)> + use<> {
        let warnings = take(&mut self.effects.with_suspect)
            .into_iter()
            .map(|id| (id, FrameToConsumer::Suspect));
        let messages = take(&mut self.effects.leased)
            .into_iter()
            .map(|(id, items)| (id, FrameToConsumer::Messages { items, next: 0 }));
        warnings.chain(messages).chain(self.finish_pulls(now))
    }
}
