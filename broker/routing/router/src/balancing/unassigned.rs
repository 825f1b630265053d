//! Finds new members for [stored originals](crate::stored_originals): messages on disk whose copies in the queues of
//! clean sessions are lost, for example in a crash.

use std::time::Duration;

use dunlin_journal::{Change, EntryKey};
use dunlin_metrics::Counter;
use dunlin_time::Monotonic;

use crate::ports::recipients::Recipients;
use crate::publish::dispatch::Dispatch;
use crate::publish::reassignment::Placement;
use crate::router::Router;
use crate::stored_originals::SHARED_MESSAGES_ON_DISK_QUEUE_ID;

/// Maximum number of stored messages without a member that are assigned to members in one step.
const MAX_REASSIGNED_PER_STEP: usize = 1024;
/// Interval between attempts while no member accepts a message.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Number of attempts without a member after which the waiting messages are dropped, because their shared subscription has
/// ended. The attempts take five minutes.
const MAX_ATTEMPTS: u32 = 1200;

/// Retry state for stored messages of shared subscriptions that have lost their member and wait for a new one.
#[derive(Default)]
pub(super) struct UnassignedMessages {
    retry_at: Monotonic,
    /// Number of messages that were still in the queue after the last attempt.
    waiting: usize,
    /// Number of failed attempts to find a member for the waiting messages, since a message last entered or left the
    /// queue.
    attempts: u32,
}

impl UnassignedMessages {
    /// Offers the waiting messages to the members on all nodes.
    pub fn offer_to_members(&mut self, router: &Router, dispatch: &mut Dispatch, now: Monotonic) {
        let Some(queue) = router.node_queue(SHARED_MESSAGES_ON_DISK_QUEUE_ID) else {
            return;
        };
        if now < self.retry_at || queue.queue_len() == 0 {
            return;
        }
        let groups = &router.subscriptions.groups;
        let mut messages = queue.take_matching(|_| true);
        if messages.len() != self.waiting {
            self.attempts = 0;
        }
        let fan_out = dispatch.fan_out();
        let mut removal = Vec::new();
        messages.retain(|delivery| {
            if removal.len() == MAX_REASSIGNED_PER_STEP {
                return true;
            }
            let placement = match Recipients::of_queued(&delivery.identifiers).group() {
                Some(identifier) => {
                    let local = groups.find_by_identifier(identifier, delivery.message.topic());
                    fan_out.queue_stored_message_for_any_member(
                        router,
                        identifier,
                        local.as_ref(),
                        &delivery.message,
                    )
                }
                None => Placement::NoMember,
            };
            if placement != Placement::NoMember {
                self.attempts = 0;
            }
            if placement != Placement::Placed {
                if self.attempts < MAX_ATTEMPTS {
                    return true;
                }
                fan_out.outbox.counters.add(Counter::DroppedSessionEnded, 1);
            }
            let session = queue.id;
            let entry = EntryKey::from_delivery(delivery);
            removal.push(Change::Dequeued { session, entry });
            false
        });
        if removal.is_empty() {
            self.attempts += 1;
            self.retry_at = now + RETRY_INTERVAL;
        }
        self.waiting = messages.len();
        queue.put_back(messages.into_iter());
        fan_out.record_reassigned(router, removal);
        fan_out.reassign_unqueued_shared_messages(router);
        dispatch.flush();
    }
}
