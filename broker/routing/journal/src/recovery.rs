//! Creates the state from the records of a log.

use std::borrow::Cow;
use std::collections::BTreeMap;

use dunlin_session::MessageId;

use crate::state::message_bytes;
use crate::{Change, RecordError, RecordReader, SessionRecord, StoreState, invariants};

/// A queue refers to a message that is not in the log, so a part of the log is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("message {0} is in a queue but not in the log")]
pub struct MissingMessage(pub MessageId);

impl StoreState {
    /// Decodes a record that was read from the log segment `segment`, and applies its changes.
    ///
    /// # Errors
    /// This version cannot decode one of the changes, or one contradicts the earlier records.
    pub fn read(
        &mut self,
        record: &[u8],
        segment: u64,
        scratch: &mut Vec<u8>,
    ) -> Result<(), RecordError> {
        let mut reader = RecordReader(record);
        while !reader.is_empty() {
            let change = Change::read(&mut reader, scratch)?;
            self.check_and_apply(change, segment)?;
        }
        Ok(())
    }

    /// Applies a change that was read from the log segment `segment`, unless it contradicts the earlier records.
    #[inline]
    pub(crate) fn check_and_apply(
        &mut self,
        mut change: Change<'_>,
        segment: u64,
    ) -> Result<(), RecordError> {
        self.check(&change)?;
        sort_recipients(&mut change);
        self.apply_one(change, segment);
        Ok(())
    }

    /// Checks that a change from a file can be applied.
    ///
    /// # Errors
    /// The change contradicts the earlier records.
    pub fn check(&self, change: &Change<'_>) -> Result<(), RecordError> {
        invariants::check(change, |session| self.session(*session))
    }

    /// Removes messages that are neither retained nor in a queue, after the whole log was read.
    ///
    /// # Errors
    /// A queue refers to a message that is not in the log.
    pub fn finish_recovery(&mut self) -> Result<(), MissingMessage> {
        self.recovering = false;
        let live_bytes = &mut self.live_bytes;
        let mut missing = None;
        self.messages.retain(|id, stored| {
            if stored.references > 0 && stored.message.is_none() {
                missing = Some(*id);
            }
            if stored.references == 0 {
                *live_bytes -= stored.message.as_ref().map_or(0, message_bytes);
            }
            stored.references > 0
        });
        self.recompute_unpaged_backlog_bytes();
        if cfg!(debug_assertions) {
            self.check_counts();
        }
        missing.map_or(Ok(()), |id| Err(MissingMessage(id)))
    }

    /// Compares the reference counts and the size of the live data with the sessions and messages. They must agree for
    /// every log, even a damaged one.
    fn check_counts(&self) {
        let sessions = self.sessions.values().map(Box::as_ref);
        let queued = sessions.clone().flat_map(SessionRecord::entries);
        let mut references = BTreeMap::<MessageId, u32>::new();
        for id in queued
            .filter_map(|entry| entry.message)
            .chain(self.retained.ids())
        {
            *references.entry(id).or_default() += 1;
        }
        let counted = self.messages.iter();
        assert!(
            counted
                .map(|(id, stored)| (id, &stored.references))
                .eq(&references),
            "the reference counts of messages differ from queues and retained messages"
        );
        let messages = self
            .messages
            .values()
            .filter_map(|stored| stored.message.as_ref());
        let bytes = messages.map(message_bytes).sum::<u64>()
            + sessions.map(|session| session.bytes).sum::<u64>();
        assert_eq!(
            self.live_bytes, bytes,
            "the size of the live data differs from sessions and messages"
        );
    }
}

/// Sorts the queue entries of a message by session. In the order of the log, which is random, each lookup among very
/// many sessions would miss the CPU cache several times. Entries of the same session keep their order.
fn sort_recipients(change: &mut Change<'_>) {
    const MIN_RECIPIENTS_WORTH_SORTING: usize = 1024;
    if let Change::Published { queued, .. } | Change::Enqueued { queued, .. } = change
        && let Cow::Owned(queued) = queued
        && queued.len() >= MIN_RECIPIENTS_WORTH_SORTING
    {
        queued.sort_by_key(|delivery| delivery.session);
    }
}
