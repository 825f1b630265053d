//! Keeps stamps ascending across a restart while they are ahead of the clock.
//!
//! After one stamp from the future, each new stamp is the newest one plus 1. A node records only some messages, and
//! after a restart of all nodes, the store with the newest ones may be missing. Each node therefore records a floor for
//! the stamps of its next start. The record is a tombstone, which every release can read.

use std::borrow::Cow;

use dunlin_journal::{Change, RetainedChange};
use dunlin_session::{Message, MessageParts};

use super::values::{RETAINED_VERSION_STAMPS_PER_MILLISECOND, RetainedMessages};

/// Topic of the record.
pub(super) const TOPIC: &str = "$SYS/retained/stamp-floor";
/// Distance of the floor from the newest stamp. A smaller lead over the clock needs no floor, because the clock passes it
/// while a starting node waits for the missing store.
const MARGIN: u64 = 5_000 * RETAINED_VERSION_STAMPS_PER_MILLISECOND;

/// Returns the record of a higher floor, if the stamps are ahead of the clock and approach the recorded floor.
pub(super) fn next_record(retained: &mut RetainedMessages) -> Option<Change<'static>> {
    let newest = retained.newest_stamp();
    if newest <= retained.stamp_of_clock() + MARGIN
        || newest + MARGIN / 2 <= retained.recorded_floor
    {
        return None;
    }
    retained.recorded_floor = newest + MARGIN;
    let parts = MessageParts {
        retain: true,
        topic: TOPIC,
        ..MessageParts::default()
    };
    let message = Message::new(parts, &mut Vec::new());
    message.set_stamp(retained.recorded_floor);
    Some(Change::Published {
        message: Cow::Owned(message),
        retained: RetainedChange::Set,
        queued: Cow::Borrowed(&[]),
    })
}

/// Applies the floor of a stored record. It doesn't become the newest stamp, because other nodes may still give lower
/// ones to tombstones, which must not be purged yet.
pub(super) fn restore(retained: &mut RetainedMessages, record: &Message) {
    retained.stamp_floor = record.stamp();
    retained.recorded_floor = record.stamp();
}
