//! Routine changes that are in the log, but not yet in the state of the store.

use dunlin_codec::PacketId;
use dunlin_journal::{Change, EntryKey, QueuedDelivery, RetainedChange, StoreState};
use dunlin_session::{Message, SessionId};

/// Buffer of changes that needs no allocation per message.
#[derive(Default)]
pub(crate) struct Unapplied {
    /// Changes with their segments.
    changes: Vec<(RoutineChange, u64)>,
    /// Deliveries of all published messages, in the order of `changes`.
    deliveries: Vec<QueuedDelivery>,
}

/// Variants of [`Change`] that each delivery needs, at a fraction of its size.
enum RoutineChange {
    Published {
        message: Message,
        retained: RetainedChange,
        deliveries: usize,
    },
    Sent(SessionId, EntryKey, PacketId),
    Dequeued(SessionId, EntryKey),
}

impl Unapplied {
    pub fn len(&self) -> usize {
        self.changes.len()
    }

    pub fn push(&mut self, change: &Change<'_>, segment: u64) {
        let change = match change {
            Change::Published {
                message,
                retained,
                queued,
            } => {
                self.deliveries.extend_from_slice(queued);
                RoutineChange::Published {
                    message: Message::clone(message),
                    retained: *retained,
                    deliveries: queued.len(),
                }
            }
            Change::Sent {
                session,
                entry,
                packet_id,
            } => RoutineChange::Sent(*session, *entry, *packet_id),
            Change::Dequeued { session, entry } => RoutineChange::Dequeued(*session, *entry),
            _ => unreachable!("`can_apply_changes_later` admits no other change"),
        };
        self.changes.push((change, segment));
    }

    /// Applies and removes all changes.
    pub fn apply_to(&mut self, state: &mut StoreState) {
        let mut remaining = &self.deliveries[..];
        for (change, segment) in self.changes.drain(..) {
            match change {
                RoutineChange::Published {
                    message,
                    retained,
                    deliveries,
                } => {
                    let (queued, rest) = remaining.split_at(deliveries);
                    remaining = rest;
                    state.apply_published(&message, retained, queued, segment);
                }
                RoutineChange::Sent(session, entry, packet_id) => {
                    state.apply_sent(session, entry, packet_id, segment)
                }
                RoutineChange::Dequeued(session, entry) => {
                    state.apply_dequeued(session, entry, segment)
                }
            }
        }
        self.deliveries.clear();
    }
}
