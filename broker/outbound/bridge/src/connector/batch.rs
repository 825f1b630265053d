//! The batch in progress: its attempts, the outcomes of its messages, and the search for a message on which instances
//! trap or that blocks the others.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;

use super::plugin::{Delivery, MessageOutcome};
use super::thread::Call;
use crate::system::blocking::BlockingMessage;
use crate::system::mapper::TransitMessage;

/// Number of plugin traps after which a batch is split in half to find the message that causes them. The halves are
/// split again after a single trap.
const TRAPS_BEFORE_SPLIT: u32 = 2;
/// Number of plugin traps after which a single message is skipped, if the plugin has processed other messages since the
/// first trap.
const TRAPS_BEFORE_SKIP: u32 = 2;
/// Number of plugin traps after which a single message becomes a dead letter without proof that the message is at
/// fault. The proof would be that the plugin processes other messages. The retry delay grows with each trap, so a
/// plugin that traps on every message turns only few of them into dead letters.
const TRAPS_BEFORE_FORCED_SKIP: u32 = 8;

/// Messages that are acknowledged together to the local broker.
pub(super) struct Batch {
    messages: Arc<Vec<TransitMessage>>,
    /// Final outcome of each message, or `None` if it must still be sent.
    outcomes: Vec<Option<MessageOutcome>>,
    /// Number of messages at the start that [`Batch::take_settled`] has returned.
    taken: usize,
    /// Consecutive ranges of messages that are delivered one after the other. Each has a message without an outcome.
    parts: VecDeque<Part>,
    memory_bytes: usize,
    has_trapped: bool,
    was_split: bool,
    /// Whether any message was delivered or rejected since the plugin first trapped, which shows that the plugin
    /// doesn't trap on all messages.
    has_evidence: bool,
}

/// Range of a batch's messages that is passed to the plugin in one `deliver` call.
struct Part {
    range: Range<usize>,
    id: u64,
    attempts: u32,
    traps: u32,
}

impl Part {
    fn new(range: Range<usize>) -> Self {
        Part {
            // Generates a random ID: each `RandomState` has different keys, which are seeded by the operating system.
            id: RandomState::new().hash_one(range.start),
            range,
            attempts: 0,
            traps: 0,
        }
    }
}

impl Batch {
    /// Creates a batch of at least one message. `sizes` has the memory that each message needs in a plugin instance,
    /// and `max_bytes` limits their sum in one delivery.
    pub fn new(messages: Vec<TransitMessage>, sizes: &[usize], max_bytes: usize) -> Self {
        let (mut parts, mut start, mut bytes) = (VecDeque::new(), 0, 0);
        for (index, size) in sizes.iter().enumerate() {
            if index > start && bytes + size > max_bytes {
                parts.push_back(Part::new(start..index));
                (start, bytes) = (index, 0);
            }
            bytes += size;
        }
        parts.push_back(Part::new(start..messages.len()));
        Batch {
            outcomes: vec![None; messages.len()],
            memory_bytes: messages.iter().map(TransitMessage::memory_bytes).sum(),
            messages: Arc::new(messages),
            taken: 0,
            parts,
            has_trapped: false,
            was_split: false,
            has_evidence: false,
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Whether all messages have a final outcome.
    pub fn is_finished(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns the number of deliveries that still have to succeed.
    pub fn parts_left(&self) -> usize {
        self.parts.len()
    }

    /// Returns the messages with their final outcomes, except those from [`Batch::take_settled`].
    pub fn outcomes(&self) -> impl Iterator<Item = (&TransitMessage, Option<&MessageOutcome>)> {
        let outcomes = self.outcomes.iter().map(Option::as_ref);
        self.messages.iter().zip(outcomes).skip(self.taken)
    }

    /// Returns the messages of the completed parts of the batch, with their outcomes. Each message is returned only
    /// once.
    pub fn take_settled(&mut self) -> impl Iterator<Item = (&TransitMessage, &MessageOutcome)> {
        let end = self
            .parts
            .front()
            .map_or(self.messages.len(), |it| it.range.start);
        let range = std::mem::replace(&mut self.taken, end)..end;
        let outcomes = self.outcomes[range.clone()].iter().flatten();
        self.messages[range].iter().zip(outcomes)
    }

    /// Returns a description, for operators, of the messages that block the connector after a delivery has failed with
    /// `error`: the first message to retry, and the number of messages to retry. `None` if the batch is finished.
    pub fn message_blocking_delivery(&self, error: &str) -> Option<BlockingMessage> {
        let unsettled = self.unsettled();
        let first = &self.messages[*unsettled.first()?];
        Some(BlockingMessage::new(first, unsettled.len(), error))
    }

    /// Narrows down which message blocks the delivery, after a failed attempt. If several messages have failed, splits
    /// them into two deliveries. If only one has failed, marks it as rejected and returns it.
    pub fn split_or_reject(&mut self, error: &str) -> Option<BlockingMessage> {
        let (blocking, unsettled) = (self.message_blocking_delivery(error)?, self.unsettled());
        if let [alone] = unsettled[..] {
            self.reject_last(alone, blocking.skip_reason());
            return Some(blocking);
        }
        self.split(&unsettled);
        None
    }

    /// Returns the plugin call for the next delivery attempt, and the number of its messages that have no final outcome
    /// yet. Returns `None` if the batch is finished.
    pub fn next_attempt(&mut self) -> Option<(Call<Vec<MessageOutcome>>, usize)> {
        let part = self.parts.front_mut()?;
        let (id, attempt, range) = (part.id, part.attempts, part.range.clone());
        part.attempts = attempt.saturating_add(1);
        let outcomes = self.outcomes[range.clone()].iter().zip(0..);
        let settled = outcomes.filter_map(|(outcome, index)| outcome.as_ref().map(|_| index));
        let (settled, messages): (Vec<u32>, _) = (settled.collect(), self.messages.clone());
        let unsettled = range.len() - settled.len();
        let call: Call<_> = Box::new(move |instance| {
            instance.deliver(&Delivery {
                id,
                attempt,
                messages: &messages[range],
                settled: &settled,
            })
        });
        Some((call, unsettled))
    }

    /// Records the outcomes of an attempt.
    ///
    /// # Errors
    /// The attempt must be repeated. Contains the reason for the first message that must be sent again.
    pub fn on_outcomes(&mut self, outcomes: Vec<MessageOutcome>) -> Result<(), String> {
        let Some(part) = self.parts.front_mut() else {
            return Ok(());
        };
        if outcomes.len() != part.range.len() {
            return Err("the plugin did not return one outcome for each message".into());
        }
        part.traps = 0;
        let mut result = Ok(());
        for (known, outcome) in self.outcomes[part.range.clone()].iter_mut().zip(outcomes) {
            match outcome {
                _ if known.is_some() => {}
                MessageOutcome::Retry(reason) => result = result.and(Err(reason)),
                outcome => {
                    *known = Some(outcome);
                    self.has_evidence |= self.has_trapped;
                }
            }
        }
        result?;
        self.parts.pop_front();
        Ok(())
    }

    /// Records that the plugin instance has trapped in a delivery attempt. Returns `true` if the next attempt contains
    /// different messages, because the batch was split or its only message was rejected.
    ///
    /// A plugin may trap on every message during an outage. A message is therefore rejected only after the plugin has
    /// processed another one. If the connector `keeps_dead_letters`, [`TRAPS_BEFORE_FORCED_SKIP`] traps also suffice.
    pub fn on_trap(&mut self, error: &str, keeps_dead_letters: bool) -> bool {
        let Some(part) = self.parts.front_mut() else {
            return false;
        };
        part.traps = part.traps.saturating_add(1);
        self.has_trapped = true;
        let traps = part.traps;
        let unsettled = self.unsettled();
        if let [alone] = unsettled[..] {
            let is_guilty = self.has_evidence && traps >= TRAPS_BEFORE_SKIP
                || keeps_dead_letters && traps >= TRAPS_BEFORE_FORCED_SKIP;
            if !is_guilty {
                return false;
            }
            self.reject_last(alone, format!("the plugin fails on this message: {error}"));
            // Resets the evidence that the plugin works for other messages, because an outage may have begun since. The
            // plugin must process a message again before another one is rejected after just `TRAPS_BEFORE_SKIP` traps.
            self.has_evidence = false;
        } else if self.was_split || traps >= TRAPS_BEFORE_SPLIT {
            self.split(&unsettled);
            self.was_split = true;
        } else {
            return false;
        }
        true
    }

    /// Returns the indexes of the messages that the next attempt has to deliver.
    fn unsettled(&self) -> Vec<usize> {
        let range = self.parts.front().map_or(0..0, |part| part.range.clone());
        range.filter(|at| self.outcomes[*at].is_none()).collect()
    }

    /// Marks the message at `index` as rejected. It must be the last message without an outcome in the current [`Part`]
    /// (the range of messages for one `deliver` call), so that part is complete and is removed.
    fn reject_last(&mut self, index: usize, reason: String) {
        self.outcomes[index] = Some(MessageOutcome::Rejected(reason));
        self.parts.pop_front();
    }

    /// Splits the current [`Part`] (the range of messages for one `deliver` call) into two calls. Each gets half of the
    /// `unsettled` messages, which have no outcome yet.
    fn split(&mut self, unsettled: &[usize]) {
        let (range, middle) = (self.parts[0].range.clone(), unsettled[unsettled.len() / 2]);
        self.parts[0] = Part::new(middle..range.end);
        self.parts.push_front(Part::new(range.start..middle));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugin_that_always_traps_drops_no_message() {
        for keeps_dead_letters in [false, true] {
            let messages = [(); 2].map(|()| TransitMessage::new("t".into(), Vec::new()));
            let mut batch = Batch::new(messages.into(), &[1, 1], 100);
            for _ in 0..100 {
                batch.on_trap("panic", keeps_dead_letters);
            }
            assert_eq!(batch.is_finished(), keeps_dead_letters);
            let rejected = batch.outcomes().filter(|(_, outcome)| outcome.is_some());
            assert_eq!(rejected.count(), if keeps_dead_letters { 2 } else { 0 });
        }
    }
}
