//! Retained messages that other session stores keep on disk.

use std::num::NonZeroU16;

use dunlin_session::Message;
use dunlin_topic::{Cursor, TopicFilter, TopicName};

use super::{RetainedMessages, order_key};
use crate::presence::topics;
use crate::retained::storage::{RetainedCopy, Storage};
use crate::retained::withholding::RetainedEntry;

impl RetainedMessages {
    pub fn set_remote_stores(&mut self, stores: &[NonZeroU16]) {
        self.remote_stores = stores.to_vec();
    }

    /// Returns all retained messages and tombstones with topics after `topic`, sorted by topic level.
    pub fn copies_after(&self, topic: Option<TopicName<'_>>) -> impl Iterator<Item = RetainedCopy> {
        self.values.after(topic).map(|entry| RetainedCopy {
            message: entry.message.clone(),
            stored_in: entry.storage.remote_store(),
        })
    }

    /// Like [`scan`](Self::scan), but with tombstones and the store of each message.
    pub fn scan_copies(
        &self,
        filter: TopicFilter<'_>,
        from: Option<&Cursor>,
        limit: usize,
    ) -> (Vec<RetainedCopy>, Option<Cursor>) {
        let page = self.values.scan(filter, from, limit);
        let copies = page.matches.into_iter().map(|(_, entry)| RetainedCopy {
            stored_in: entry.storage.remote_store(),
            message: entry.message,
        });
        (copies.collect(), page.next)
    }

    pub fn raise_stamp_floor(&mut self, stamp: u64) {
        self.stamp_floor = self.stamp_floor.max(stamp);
    }

    /// Returns whether a node with only a part of the messages would act differently. It can neither enforce a limit
    /// that is near, nor wait for a fetch while it decodes a Sparkplug message.
    pub fn are_all_needed(&self) -> bool {
        let is_near = |used: usize, limit: usize| used >= limit - limit / 10;
        let count = self.values.len() - self.own_count - self.states.count;
        self.has_mounted_births
            || is_near(count, self.limits.messages)
            || is_near(self.bytes - self.states.bytes, self.limits.bytes)
    }

    /// Changes the store of a message that this node already has. Returns the message if this node must now record it.
    pub fn relocate(&mut self, topic: TopicName<'_>, copy: &RetainedCopy) -> Option<Message> {
        let stored_in = self.usable_store(&copy.message, copy.stored_in);
        let mut unrecorded = None;
        self.values.update(topic, |entry| {
            // A node only gives up its responsibility for a newer message, so two nodes never rely on each other.
            let mut entry = entry
                .filter(|entry| entry.storage != Storage::Local)?
                .clone();
            if order_key(&entry.message) != order_key(&copy.message) {
                return None;
            }
            if stored_in.is_none() && !entry.storage.is_recorded() {
                // The record gives the message a new ID, but stored queues may refer to its current one.
                entry.message = Message::new(entry.message.parts(), &mut Vec::new());
                entry.message.set_stamp(copy.message.stamp());
                unrecorded = Some(entry.message.clone());
            }
            entry.storage = Storage::next(Some(entry.storage), stored_in, self.round);
            Some(entry)
        });
        unrecorded
    }

    /// Returns `store` if this node can leave the message to it. Every node records the states of clients, which it needs
    /// for the disconnect events after a crash, and messages that expire, because only a record ages during a downtime.
    pub(super) fn usable_store(
        &self,
        message: &Message,
        store: Option<NonZeroU16>,
    ) -> Option<NonZeroU16> {
        let store = store.filter(|store| self.remote_stores.contains(store))?;
        let is_needed_here = message.expires().is_some() || topics::is_presence(message.topic());
        (!is_needed_here).then_some(store)
    }

    /// Gives up the record of a topic if it is no longer needed, and returns whether it must be deleted.
    pub(super) fn release(&mut self, message: &Message, storage: Storage) -> bool {
        let Some(storage) = storage.released(self.round) else {
            return false;
        };
        let Ok(topic) = TopicName::new_bounded(message.topic(), usize::MAX) else {
            return false;
        };
        if self.usable_store(message, storage.remote_store()).is_none() {
            return false;
        }
        self.values.update(topic, |entry| {
            Some(RetainedEntry {
                storage,
                ..entry?.clone()
            })
        });
        true
    }
}
