//! Passes queued messages to the mapper plugin.

use dunlin_time::{Monotonic, Now};
use dunlin_topic::{LEVELS_CEILING, TopicName};

use super::Intake;
use super::added::FirstInputTimestampAndId;
use crate::session::skipped::Skipped;
use crate::system::blocking::{BlockingMessage, SkipOutcome};
use crate::system::kind::LogEvent;
use crate::system::mapper::{Mapper, MapperError, MessageOrigin, TransitMessage};
use crate::topics::BrokerSide;

impl Intake {
    /// Passes up to `count` queued messages to the mapper plugin, which may change them, and returns the messages to
    /// forward. Messages on which the plugin fails stay in the queue until they are skipped.
    pub fn map(&mut self, now: Now, count: usize, map: &dyn Mapper) -> Vec<TransitMessage> {
        let (now, mut remaining, mut mapped) = (now.monotonic, count, Vec::new());
        while remaining > 0
            && self.mapper_failures.retry_at().is_none_or(|at| at <= now)
            && let Some(oldest) = self.queue.front()
        {
            let is_alone = self.mapper_failures.must_be_mapped_alone(oldest);
            let mut batch = self.take(if is_alone { 1 } else { remaining });
            let taken = batch.len();
            self.drop_expired(now, &mut batch);
            self.skip_unmappable(now, &mut batch, map);
            match self.map_batch(now, &mut batch, map) {
                Ok(()) if mapped.is_empty() => mapped = batch,
                Ok(()) => mapped.append(&mut batch),
                Err(MapperError(fault)) => {
                    self.on_mapper_failed(now, batch, is_alone, &fault, map);
                    continue;
                }
            }
            remaining -= taken;
        }
        mapped
    }

    /// Returns the oldest message if the mapper plugin fails on it.
    pub fn message_blocking_delivery(&self) -> Option<BlockingMessage> {
        let fault = self.mapper_failures.message_fault()?;
        Some(BlockingMessage::new(self.queue.front()?, 1, fault))
    }

    /// Skips the message that [`Intake::message_blocking_delivery`] returns.
    pub fn skip_message_blocking_delivery(&mut self, now: Monotonic) -> Option<SkipOutcome> {
        let blocking = self.message_blocking_delivery()?;
        self.mapper_failures.reset();
        for message in self.take(1) {
            self.skip_message(now, (&message).into(), &blocking.skip_reason());
        }
        Some(SkipOutcome::Skipped(blocking))
    }

    /// Updates the remaining message expiry intervals in a batch, and drops the messages that have expired.
    pub fn drop_expired(&mut self, now: Monotonic, batch: &mut Vec<TransitMessage>) {
        batch.retain_mut(|message| {
            let is_alive = message.update_expiry(now);
            if !is_alive {
                self.drop_message(message.origin);
            }
            is_alive
        });
    }

    fn skip_unmappable(
        &mut self,
        now: Monotonic,
        batch: &mut Vec<TransitMessage>,
        map: &dyn Mapper,
    ) {
        batch.retain(|message| {
            let Err(MapperError(reason)) = map.check(message) else {
                return true;
            };
            self.skip_message(now, message.into(), &reason);
            false
        });
    }

    /// Replaces a batch by the messages to forward.
    ///
    /// # Errors
    /// The plugin failed. The batch is unchanged.
    fn map_batch(
        &mut self,
        now: Monotonic,
        batch: &mut Vec<TransitMessage>,
        map: &dyn Mapper,
    ) -> Result<(), MapperError> {
        if batch.is_empty() {
            self.mapper_failures.reset();
            return Ok(());
        }
        let before = batch.iter().map(|message| message.origin).collect();
        let test_message = self.mapper_failures.choose_new_test_message(now, batch);
        let anchor = FirstInputTimestampAndId::new(&batch[0]);
        if !map.is_identity() {
            // A retry of a dead letter passes the plugin again.
            for message in &*batch {
                let copy = || Skipped::from(message).to_original();
                self.acknowledgements.keep_original(message.origin, copy);
            }
        }
        self.call_mapper(batch, map)?;
        anchor.set_time_and_id_of_plugin_messages(batch);
        self.mapper_failures.on_success(now, test_message);
        self.check_output(now, before, batch);
        self.link_plugin_messages_to_originals(batch);
        Ok(())
    }

    /// Makes the acknowledgement of each message wait for those that the plugin has added after it. Otherwise, a crash
    /// would lose the rest of a message that was split.
    fn link_plugin_messages_to_originals(&mut self, batch: &mut [TransitMessage]) {
        for group in batch.chunk_by_mut(|_, next| next.origin.number == 0) {
            if let [kept, added @ ..] = group
                && !added.is_empty()
                && kept.origin.packet_id.is_some()
            {
                let first = self.last_number + 1;
                for message in added {
                    self.last_number += 1;
                    message.origin = MessageOrigin {
                        number: self.last_number,
                        ..kept.origin
                    };
                }
                self.acknowledgements
                    .delay_ack_until_plugin_messages_finish(
                        kept.origin,
                        first..self.last_number + 1,
                    );
            }
        }
    }

    fn call_mapper(
        &self,
        batch: &mut Vec<TransitMessage>,
        map: &dyn Mapper,
    ) -> Result<(), MapperError> {
        match self.source {
            BrokerSide::Local => map.egress(batch),
            BrokerSide::Remote => map.ingress(batch),
        }
    }

    /// Acknowledges the messages that the plugin has removed, and skips those with an invalid topic. The plugin must
    /// keep the order: if it moves a message forward, the messages that this one overtakes count as removed, too.
    fn check_output(
        &mut self,
        now: Monotonic,
        before: Vec<MessageOrigin>,
        batch: &mut Vec<TransitMessage>,
    ) {
        let mut left = before.into_iter().peekable();
        batch.retain(|mapped| {
            let number = mapped.origin.number;
            while let Some(removed) = left.next_if(|origin| number != 0 && origin.number < number) {
                self.filter_message(removed);
            }
            left.next_if(|origin| origin.number == number);
            let is_name = TopicName::new_bounded(&mapped.topic, LEVELS_CEILING).is_ok();
            if !is_name {
                self.skip_message(now, mapped.into(), "its topic is invalid after mapping");
            }
            is_name
        });
        for removed in left {
            self.filter_message(removed);
        }
    }

    /// Queues a failed batch again, or skips its only message.
    fn on_mapper_failed(
        &mut self,
        now: Monotonic,
        batch: Vec<TransitMessage>,
        is_alone: bool,
        fault: &str,
        map: &dyn Mapper,
    ) {
        let failures = &self.mapper_failures;
        if failures.retry_at().is_none() && !failures.has_skipped_recently(now) {
            self.id.log(&LogEvent::MapperFailed { fault });
        }
        if let ([message], true) = (&batch[..], is_alone) {
            let test_message = failures.message_to_test_plugin_with(self.queue.iter());
            let is_accepted =
                |it: &TransitMessage| self.call_mapper(&mut vec![it.detached_copy()], map).is_ok();
            let accepted = test_message
                .filter(|it| map.check(it).is_ok())
                .filter(is_accepted);
            let has_dead_letters = self.dead_letters.topic().is_some();
            let failures = &mut self.mapper_failures;
            if failures.on_message_failed(now, fault, accepted, has_dead_letters) {
                return self.skip_message(now, message.into(), fault);
            }
        } else {
            let last_number = batch.last().map_or(0, |it| it.origin.number);
            self.mapper_failures.on_batch_failed(now, last_number);
        }
        self.requeue(batch);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use super::*;
    use crate::system::life_cycle::Context;

    /// Mapper that fails on the payload `bad`, and on all messages while its flag is set. It has no room
    /// for payloads of more than 4 bytes, and removes them from a batch like the plugin host.
    struct Picky(AtomicBool);

    impl Mapper for Picky {
        fn egress(&self, batch: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
            batch.retain(|it| self.check(it).is_ok());
            let is_broken = self.0.load(Ordering::Relaxed) && !batch.is_empty();
            if is_broken || batch.iter().any(|it| it.payload == b"bad") {
                return Err(MapperError("trap".into()));
            }
            Ok(())
        }

        fn ingress(&self, batch: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
            self.egress(batch)
        }

        fn check(&self, message: &TransitMessage) -> Result<(), MapperError> {
            if message.payload.len() > 4 {
                return Err(MapperError("too large".into()));
            }
            Ok(())
        }
    }

    struct Fixture {
        intake: Intake,
        mapper: Picky,
        now: Now,
    }

    impl Fixture {
        fn new(dead_letter_topic: Option<&str>) -> Self {
            Fixture {
                intake: Intake::new(&Context::for_tests(dead_letter_topic), BrokerSide::Local),
                mapper: Picky(AtomicBool::new(false)),
                now: Now::default(),
            }
        }

        /// Queues messages, and returns the payloads that are mapped within some seconds.
        fn run(&mut self, payloads: &[&str], seconds: u64) -> Vec<String> {
            for payload in payloads {
                let mut message = TransitMessage::new("t".into(), payload.as_bytes().into());
                self.intake.last_number += 1;
                message.origin.number = self.intake.last_number;
                message.origin.packet_id = Some(dunlin_codec::PacketId::MIN);
                self.intake.bytes += message.memory_bytes();
                self.intake.queue.push_back(message);
            }
            let mut mapped = Vec::new();
            for _ in 0..seconds * 100 {
                mapped.extend(self.intake.map(self.now, 100, &self.mapper));
                self.now = self.now + Duration::from_millis(10);
            }
            let payloads = mapped.into_iter().map(|it| String::from_utf8(it.payload));
            payloads.map(Result::unwrap).collect()
        }

        fn skipped(&self) -> u64 {
            self.intake.traffic.snapshot().skipped
        }
    }

    #[test]
    fn added_messages_get_the_timestamp_of_their_neighbor() {
        struct Adding;

        impl Mapper for Adding {
            fn egress(&self, batch: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
                for at in [2, 0] {
                    batch.insert(at, TransitMessage::new("added".into(), Vec::new()));
                }
                Ok(())
            }

            fn ingress(&self, _: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
                Ok(())
            }
        }

        let mut intake = Fixture::new(None).intake;
        let messages = [10, 20].map(|timestamp| {
            let mut message = TransitMessage::new("t".into(), Vec::new());
            (message.timestamp, message.origin.number) = (timestamp, timestamp);
            message
        });
        intake.requeue(messages.into());
        let mapped = intake.map(Now::default(), 2, &Adding);
        let timestamps: Vec<_> = mapped.iter().map(|it| it.timestamp).collect();
        assert_eq!(timestamps, [10, 10, 20, 20]);
    }

    #[test]
    fn only_messages_on_which_the_plugin_fails_are_skipped() {
        let mut test = Fixture::new(None);
        assert_eq!(test.run(&["bad", "bad", "1", "bad", "2"], 8), ["1", "2"]);
        assert_eq!(test.skipped(), 3);
        assert_eq!(test.run(&[&["bad"; 20][..], &["3"]].concat(), 1), ["3"]);
        assert_eq!(test.skipped(), 23);
    }

    #[test]
    fn messages_too_large_for_the_plugin_become_dead_letters_at_once() {
        let mut test = Fixture::new(Some("dead"));
        let large = "x".repeat(17 << 20);
        assert_eq!(test.run(&["1", &large, &large, &large, "2"], 1), ["1", "2"]);
        assert_eq!(test.skipped(), 3);
        let dead_letters = &mut test.intake.dead_letters;
        assert!(!dead_letters.is_empty());
        assert!(dead_letters.take_finished().is_empty(), "none is dropped");
    }

    #[test]
    fn a_message_that_is_too_large_is_no_control_message() {
        let mut test = Fixture::new(None);
        test.mapper.0.store(true, Ordering::Relaxed);
        assert!(test.run(&["1"], 2).is_empty());
        assert!(test.run(&["large"], 30).is_empty());
        test.mapper.0.store(false, Ordering::Relaxed);
        assert_eq!(test.run(&[], 2), ["1"]);
        assert_eq!(test.skipped(), 1);
    }

    #[test]
    fn an_outage_of_the_plugin_causes_no_loss() {
        let mut test = Fixture::new(Some("dead"));
        assert_eq!(test.run(&["1"], 1), ["1"]);
        test.mapper.0.store(true, Ordering::Relaxed);
        assert!(test.run(&["2", "3"], 120).is_empty());
        test.mapper.0.store(false, Ordering::Relaxed);
        assert_eq!(test.run(&["4"], 2), ["2", "3", "4"]);
        assert_eq!(test.skipped(), 0);
    }

    #[test]
    fn an_operator_can_skip_a_message_on_which_the_plugin_fails() {
        let mut test = Fixture::new(None);
        assert_eq!(
            test.intake
                .skip_message_blocking_delivery(test.now.monotonic),
            None
        );
        assert!(test.run(&["bad"], 15).is_empty());
        let blocking = test.intake.message_blocking_delivery().unwrap();
        assert_eq!((&*blocking.topic, &*blocking.reason), ("t", "trap"));
        let outcome = test
            .intake
            .skip_message_blocking_delivery(test.now.monotonic);
        assert_eq!(outcome, Some(SkipOutcome::Skipped(blocking)));
        assert_eq!(test.run(&["1"], 1), ["1"]);
        assert_eq!(
            (test.skipped(), test.intake.message_blocking_delivery()),
            (1, None)
        );
    }

    #[test]
    fn without_a_control_message_only_dead_letters_are_skipped() {
        for (topic, skipped) in [(None, 0), (Some("dead"), 1)] {
            let mut test = Fixture::new(topic);
            assert!(test.run(&["bad"], 15).is_empty());
            assert_eq!(test.skipped(), skipped);
        }
    }
}
