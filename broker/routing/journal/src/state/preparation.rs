//! Prepares changes for writing.

use std::borrow::Cow;

use dunlin_session::MessageId;

use super::StoreState;
use crate::{Change, RetainedChange};

impl StoreState {
    /// Returns the highest message ID used so far.
    pub fn highest_message_id(&self) -> u64 {
        self.last_message
    }

    /// Assigns IDs to new messages, and returns the changes to write. Messages that are already in the log are not
    /// written again, unless they also change a retained message.
    pub fn assign_message_ids<'c, 'a>(
        &mut self,
        changes: &'c [Change<'a>],
    ) -> Cow<'c, [Change<'a>]> {
        // IDs above `before` are assigned during this call. Their messages are written by earlier changes, so they
        // count as known.
        let before = self.last_message;
        let mut prepared = Cow::Borrowed(changes);
        for (index, change) in changes.iter().enumerate() {
            if let Some(enqueued) = self.assign_message_id(change, before) {
                prepared.to_mut()[index] = enqueued;
            }
        }
        prepared
    }

    /// Gives a new message its ID. For a known message, returns the change that only refers to it.
    fn assign_message_id<'a>(&mut self, change: &Change<'a>, before: u64) -> Option<Change<'a>> {
        let Change::Published {
            message,
            retained,
            queued,
        } = change
        else {
            return None;
        };
        let is_known = |id: &MessageId| id.get() > before || self.messages.contains_key(id);
        if *retained == RetainedChange::Untouched
            && let Some(message) = message.id().filter(is_known)
        {
            let queued = queued.clone();
            return Some(Change::Enqueued { message, queued });
        }
        self.last_message += 1;
        message.set_id(MessageId::from_u64(self.last_message)?);
        None
    }
}
