//! Applies the three changes that each stored delivery needs, without building a [`Change`].
//!
//! A `Change` is large, so moving and dropping it costs as much as the effect of these changes. Each method does the
//! same as [`StoreState::apply`] for a record with one change.

use std::borrow::Cow;

use dunlin_codec::PacketId;
use dunlin_session::{Message, SessionId};

use super::StoreState;
use crate::{Change, EntryKey, QueuedDelivery, RetainedChange};

impl StoreState {
    /// Applies a [`Change::Published`] that was written to `segment`.
    pub fn apply_published(
        &mut self,
        message: &Message,
        retained: RetainedChange,
        queued: &[QueuedDelivery],
        segment: u64,
    ) {
        if cfg!(debug_assertions) {
            let change = Change::Published {
                message: Cow::Borrowed(message),
                retained,
                queued: Cow::Borrowed(queued),
            };
            self.assert_applicable(&change, segment);
        }
        self.apply_published_message(message, retained, Cow::Borrowed(queued), segment);
        self.drop_unreferenced_changed_messages();
    }

    /// Applies a [`Change::Sent`] that was written to `segment`.
    pub fn apply_sent(
        &mut self,
        session: SessionId,
        entry: EntryKey,
        packet_id: PacketId,
        segment: u64,
    ) {
        if cfg!(debug_assertions) {
            self.assert_applicable(
                &Change::Sent {
                    session,
                    entry,
                    packet_id,
                },
                segment,
            );
        }
        self.change_session(session, |record, _| {
            record.send(entry, packet_id);
            None
        });
    }

    /// Applies a [`Change::Dequeued`] that was written to `segment`.
    pub fn apply_dequeued(&mut self, session: SessionId, entry: EntryKey, segment: u64) {
        if cfg!(debug_assertions) {
            self.assert_applicable(&Change::Dequeued { session, entry }, segment);
        }
        self.change_session(session, |record, _| record.dequeue(entry));
        self.drop_unreferenced_changed_messages();
    }
}
