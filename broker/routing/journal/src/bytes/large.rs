//! Encoding of a change that queues a message for very many sessions, in small steps.

use std::num::NonZeroU32;

use super::groups::put_groups;
use super::number::put_number;
use super::parts::{put_backlog_change_header, put_queued_delivery};
use crate::{Change, QueuedDelivery};

/// Encoded list of the sessions to whose queues a message is added.
#[derive(Debug, Default)]
pub struct EncodedDeliveries {
    direct: EncodedList,
    /// Entries that go into backlogs.
    deferred: EncodedList,
}

#[derive(Debug, Default)]
struct EncodedList {
    count: usize,
    bytes: Vec<u8>,
    /// Shared subscriptions of the entries that have one.
    groups: Vec<NonZeroU32>,
}

impl EncodedDeliveries {
    /// Adds sessions to the list.
    pub fn extend(&mut self, queued: &[QueuedDelivery]) {
        for one in queued {
            let list = if one.goes_to_backlog() {
                &mut self.deferred
            } else {
                &mut self.direct
            };
            list.count += 1;
            list.groups.extend(one.entry.group);
            put_queued_delivery(&mut list.bytes, one);
        }
    }

    /// Like [`Change::write`], with this list as the field `queued` of `change`. The change must be
    /// [`Change::Published`] or [`Change::Enqueued`], and its own list must be empty.
    pub fn write(&self, change: &Change<'_>, out: &mut Vec<u8>) {
        debug_assert!(
            matches!(change, Change::Published { queued, .. } | Change::Enqueued { queued, .. } if queued.is_empty()),
            "the list replaces an empty one"
        );
        put_groups(out, self.direct.groups.iter().copied());
        change.write(out);
        // The encodings of `Published` and `Enqueued` end with the list `queued`. That list is empty here, so it is a
        // single byte, the length 0. Removes this byte to write the real list in its place.
        out.pop();
        put_number(out, self.direct.count as u64);
        out.extend_from_slice(&self.direct.bytes);
        if self.deferred.count > 0 {
            put_groups(out, self.deferred.groups.iter().copied());
            put_backlog_change_header(out, change.queued_message(), self.deferred.count);
            out.extend_from_slice(&self.deferred.bytes);
        }
    }
}
