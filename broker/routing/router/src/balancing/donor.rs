//! Moves the messages of one member of a shared subscription to others.

use std::collections::{HashSet, VecDeque};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_journal::{Change, EntryKey};
use dunlin_metrics::Counter;
use dunlin_session::{Delivery, Provenance};
use dunlin_time::Monotonic;

use crate::publish::dispatch::Dispatch;
use crate::router::Router;
use crate::sessions::session::Session;
use crate::stored_originals::{SharedMessageOnDisk, may_keep_original};
use crate::subscriptions::groups::Group;
use crate::subscriptions::subscriber::SessionTarget;

/// Maximum number of messages that move at once.
const MAX_MESSAGES_REASSIGNED_PER_STEP: usize = 256;
/// Time for which an offline member keeps its unacknowledged messages, because it may just be reconnecting.
const RECONNECT_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// Maximum time for which a message that was sent to another node is remembered, so that it isn't sent again if it
/// comes back.
const FORWARDED_MESSAGE_ID_LIFETIME: Duration = Duration::from_secs(2);

/// Result of trying to move a member's messages to other members. The variants are ordered from least to most progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MoveOutcome {
    /// No message can move.
    Done,
    /// No message has moved to another member now, but a later check may move some, for example once a member is idle.
    Waiting,
    /// Messages have moved to another node.
    Exported,
    /// Messages have moved to members on this node.
    Moved,
}

/// IDs of the messages that were recently sent to other nodes. A message returns if no member there may read it.
#[derive(Default)]
pub(super) struct ForwardedMessageIds {
    // Shared subscription, acceptance time and serial number of each message that was sent to another node. The set is
    // cleared after `FORWARDED_MESSAGE_ID_LIFETIME`, which bounds its size.
    ids: HashSet<(Option<NonZeroU32>, u64, u64)>,
    forget_at: Monotonic,
}

impl ForwardedMessageIds {
    /// Remembers that a message is being sent to another node. Returns `false` if it was already sent recently.
    fn add(&mut self, delivery: &Delivery, now: Monotonic) -> bool {
        if now >= self.forget_at {
            self.ids = HashSet::new();
            self.forget_at = now + FORWARDED_MESSAGE_ID_LIFETIME;
        }
        let Some(provenance) = Provenance::decode(delivery.message.provenance()) else {
            return true;
        };
        self.ids
            .insert((delivery.group, provenance.accepted_ms, provenance.serial))
    }
}

/// State for moving the queued messages of one shared subscription from its offline or stalled members to idle ones.
pub(super) struct MemberRebalancing<'a> {
    pub router: &'a Router,
    pub dispatch: &'a mut Dispatch,
    pub group: &'a Arc<Group>,
    /// Members on this node that can take messages. If there are none, messages go to other nodes.
    pub idle: Vec<SessionTarget>,
    pub exported: &'a mut ForwardedMessageIds,
}

impl MemberRebalancing<'_> {
    /// Moves the oldest messages of the member `donor` to other members of the shared subscription.
    pub fn take_from(&mut self, donor: &Arc<Session>) -> MoveOutcome {
        let is_offline = !donor.is_connected();
        if self.idle.is_empty()
            && self.group.strategy().is_sticky()
            && self.group.counts().connected > 0
        {
            return MoveOutcome::Waiting;
        }
        let mut outcome = MoveOutcome::Done;
        if self.router.pending_messages(&donor.client_id) > donor.queue_len() {
            outcome = self.reassign_unacknowledged_messages(donor);
        }
        // The store's thread can finish a load right after the queue was found empty. Nothing would then request another
        // check, so the need is also noted beforehand.
        let backlogs = &self.router.queues.capacity.backlogs;
        let read_ahead_bytes = backlogs.memory().read_ahead_bytes;
        let needed_load = donor.needs_load(read_ahead_bytes);
        // A connected member keeps half of its messages, so that two busy members don't swap them back and forth.
        let limit = if is_offline {
            MAX_MESSAGES_REASSIGNED_PER_STEP
        } else {
            donor
                .queue_len()
                .div_ceil(2)
                .min(MAX_MESSAGES_REASSIGNED_PER_STEP)
        };
        outcome = outcome.max(self.reassign_unsent_messages(donor, limit));

        donor.set_loads_backlog_without_client(is_offline && donor.deferred().messages > 0);
        self.router.read_ahead(donor);
        if needed_load || donor.needs_load(read_ahead_bytes) {
            outcome = outcome.max(MoveOutcome::Waiting);
        }
        outcome
    }

    /// Moves QoS 1 messages that an offline member has not acknowledged, as MQTT 5 permits in section 4.8.2.
    fn reassign_unacknowledged_messages(&mut self, donor: &Arc<Session>) -> MoveOutcome {
        let router = self.router;
        let now = self.router.now();
        if now.wall - donor.client_info().since < RECONNECT_GRACE_PERIOD {
            return MoveOutcome::Waiting;
        }
        let Some(mut detached) = router.sessions.take_ownership_if_offline(donor) else {
            return MoveOutcome::Done;
        };
        let group = Some(self.group.identifier());
        let moved = detached.remove_deliveries(|delivery| {
            if delivery.group != group || delivery.qos != Qos::AtLeastOnce {
                return false;
            }
            self.try_move_to_other_member(delivery, now.monotonic)
        });
        let session = donor.id;
        let stored = moved.iter().filter(|(_, delivery)| delivery.stored);
        // `PubcompReceived` is recorded even for QoS 1, because this change removes an entry from the stored queue by
        // its packet ID. If the entry's shared subscription is unknown, only the packet ID distinguishes it from one that
        // holds the same message for another shared subscription.
        let removal = stored.map(|&(packet_id, _)| Change::PubcompReceived { session, packet_id });
        let originals = moved
            .iter()
            .filter_map(|(_, delivery)| router.originals.take_original_of(delivery));
        let removal = removal
            .chain(originals.map(SharedMessageOnDisk::into_removal))
            .collect();
        let outcome = self.finish(moved.len(), removal);
        router.release(donor, detached, now, self.dispatch);
        self.dispatch.flush();
        outcome
    }

    fn reassign_unsent_messages(&mut self, donor: &Arc<Session>, limit: usize) -> MoveOutcome {
        let session = donor.id;
        let now = self.router.now().monotonic;
        let taken = donor
            .take_shared(self.group.identifier(), limit)
            .into_iter();
        let mut moved = 0;
        let mut kept = VecDeque::new();
        let mut removal = Vec::new();
        for delivery in taken {
            if !self.try_move_to_other_member(&delivery, now) {
                kept.push_back(delivery);
                continue;
            }
            moved += 1;
            if delivery.stored {
                let entry = EntryKey::from_delivery(&delivery);
                removal.push(Change::Dequeued { session, entry });
            }
            if let Some(original) = self.router.originals.take_original_of(&delivery) {
                removal.push(original.into_removal());
            }
        }
        let outcome = self.finish(moved, removal);
        if !kept.is_empty() {
            donor.put_back(kept.into_iter());
            donor.wake();
            if donor.has_ended() {
                // Another thread has ended the session while these messages were out of its queue, so they must be
                // redistributed here.
                let kept = donor.take_shared(self.group.identifier(), usize::MAX);
                self.dispatch
                    .redistribute(kept, std::slice::from_ref(self.group), Vec::new());
                self.dispatch.flush();
            }
        }
        outcome
    }

    /// Queues a delivery for another member. Returns `false` if the delivery must stay with its current member.
    fn try_move_to_other_member(&mut self, delivery: &Delivery, now: Monotonic) -> bool {
        let router = self.router;
        let group = self.group;
        // Another shared subscription of the session can have the same identifier.
        if !group.matches(delivery.message.topic()) {
            return false;
        }
        let fan_out = self.dispatch.fan_out();
        if self.idle.is_empty() {
            if !self.exported.add(delivery, now) {
                return false;
            }
            return fan_out.move_delivery_to_member(router, group, delivery, None);
        }
        let message = &delivery.message;
        let is_on_disk = router.originals.is_on_disk(delivery);
        let mut offer = |member: &SessionTarget| {
            let can_store = member.session.is_stored()
                || may_keep_original(message, member.flags.delivery_qos(message.qos()));
            if is_on_disk && !can_store {
                return false;
            }
            fan_out.move_delivery_to_member(router, group, delivery, Some(member))
        };
        if group.strategy().is_sticky() {
            let Some(member) = group.next_member(message) else {
                return false;
            };
            return offer(&member);
        }
        self.idle.rotate_left(1);
        self.idle.iter().any(offer)
    }

    /// Records the moved deliveries in the store, together with `removal`, which deletes them from their previous
    /// member.
    fn finish(&mut self, moved: usize, removal: Vec<Change<'static>>) -> MoveOutcome {
        let fan_out = self.dispatch.fan_out();
        fan_out.record_reassigned(self.router, removal);
        fan_out.reassign_unqueued_shared_messages(self.router);
        self.dispatch
            .counters()
            .add(Counter::SharedMoved, moved as u64);
        drop(self.dispatch.take_pending_acks());
        self.dispatch.flush();
        match moved {
            0 => MoveOutcome::Done,
            _ if self.idle.is_empty() => MoveOutcome::Exported,
            _ => MoveOutcome::Moved,
        }
    }
}
