//! Stores each message once, and removes it when it is neither in a queue nor retained.

use dunlin_session::{Message, MessageId};

use super::{StoreState, StoredMessage, message_bytes};

/// Maximum capacity of the list `StoreState::touched` that is kept after a record was applied.
const MAX_TOUCHED_CAPACITY: usize = 1024;

impl StoreState {
    /// Returns a message that is in a queue or retained.
    pub fn message(&self, id: MessageId) -> Option<&Message> {
        self.messages.get(&id)?.message.as_ref()
    }

    pub(super) fn add_references(&mut self, id: MessageId, count: u32) {
        // A record that refers to a message can outlive the message's content. The ID must not be used for another
        // message, in case a repair makes that record effective again.
        self.last_message = self.last_message.max(id.get());
        let stored = self.messages.get_or_insert_with(id, StoredMessage::default);
        stored.references += count;
        self.references += u64::from(count);
    }

    /// Stores a message that was written to `segment`, and returns its ID. Returns `None` if the message has no ID,
    /// which [`StoreState::assign_message_ids`] prevents.
    pub(super) fn store_message(
        &mut self,
        message: &Message,
        segment: u64,
        references: u32,
    ) -> Option<MessageId> {
        let id = message.id()?;
        self.last_message = self.last_message.max(id.get());
        let stored = self.messages.get_or_insert_with(id, StoredMessage::default);
        stored.references += references;
        self.references += u64::from(references);
        if stored.segment != segment {
            stored.segment = segment;
            self.segments.entry(segment).or_default().messages.push(id);
        }
        if stored.message.is_none() {
            stored.message = Some(message.clone());
            self.live_bytes += message_bytes(message);
        }
        Some(id)
    }

    pub(super) fn set_retained(&mut self, id: MessageId, message: &Message) {
        let earlier = self.retained.insert(id, message);
        if earlier == Some(id) {
            return;
        }
        self.add_references(id, 1);
        if let Some(earlier) = earlier {
            self.release(earlier);
        }
    }

    pub(super) fn clear_retained(&mut self, topic: &str) {
        if let Some(id) = self.retained.remove(topic) {
            self.release(id);
        }
    }

    pub(super) fn release(&mut self, id: MessageId) {
        let stored = self.messages.get_mut(&id);
        debug_assert!(
            stored.as_ref().is_some_and(|stored| stored.references > 0),
            "a message was released more often than it was referenced"
        );
        if let Some(stored) = stored {
            stored.references -= 1;
            self.references -= 1;
        }
        self.touch(id);
    }

    pub(super) fn touch(&mut self, id: MessageId) {
        if !self.recovering {
            self.touched.push(id);
        }
    }

    pub(super) fn drop_unreferenced_changed_messages(&mut self) {
        while let Some(id) = self.touched.pop() {
            self.drop_unreferenced(id);
        }
        self.touched.shrink_to(MAX_TOUCHED_CAPACITY);
    }

    fn drop_unreferenced(&mut self, id: MessageId) {
        if let Some(removed) = self
            .messages
            .remove_if(&id, |stored| stored.references == 0)
        {
            debug_assert_eq!(removed.in_tails, 0, "a tail has a removed message");
            self.live_bytes -= removed.message.as_ref().map_or(0, message_bytes);
        }
    }
}
