//! Rescue of the messages for shared subscriptions from the queue for a session store that was removed.
//!
//! Any member can take such a message, so the message isn't dropped with the store that was chosen for it.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_journal::{Change, EntryKey};
use dunlin_metrics::Counter;
use dunlin_session::{Delivery, SessionId};
use tokio::time::{Instant, sleep};

use crate::ports::recipients::Recipients;
use crate::publish::dispatch::Dispatch;
use crate::publish::reassignment::Placement;
use crate::sessions::detached::DetachedSession;
use crate::sessions::session::Session;

/// Time after which the messages of a shared subscription are dropped if it has no member that may get them.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(300);
/// Interval between attempts while no member accepts a message.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Deadline for each shared subscription that currently has no member for its messages. After the deadline, they are
/// dropped.
type Deadlines = BTreeMap<NonZeroU32, Instant>;

/// Empties the queue for a removed session store, one part of its backlog at a time. Messages for shared subscriptions
/// go to members in other stores, and all others are dropped. The routes to the removed store must be gone.
pub async fn drain_node_queue(queue: &Arc<Session>, dispatch: &RefCell<Dispatch>) {
    let router = dispatch.borrow().router().clone();
    let Some(mut detached) = take_queue_state(queue, dispatch).await else {
        return;
    };
    let mut unplaced = 0;
    let mut deadlines = Deadlines::new();
    loop {
        // The backlog on disk is checked before `DrainStep::run` empties the queue in memory. A check afterwards could
        // find the backlog empty because the store has just loaded its last messages, which would then be missed.
        let has_backlog = queue.deferred().messages > 0;
        let step = DrainStep::run(
            queue,
            &mut detached,
            &mut deadlines,
            &mut dispatch.borrow_mut(),
        );
        unplaced += step.unplaced;
        if step.has_kept {
            sleep(RETRY_INTERVAL).await;
        } else if has_backlog {
            queue.set_loads_backlog_without_client(true);
            router.read_ahead(queue);
            router.commit_now(router.last_recorded_log_position()).await;
            sleep(POLL_INTERVAL).await;
        } else {
            break;
        }
    }
    if unplaced > 0 {
        tracing::warn!(
            messages = unplaced,
            "dropped messages that were queued for a node that was removed from the cluster, because their \
             shared subscription had no other member for them for 5 minutes"
        );
    }
    let mut dispatch = dispatch.borrow_mut();
    router.release(queue, detached, router.now(), &mut dispatch);
    dispatch.flush();
}

/// Takes ownership of `queue`, the internal session that holds the messages for a removed node, and returns its
/// inflight state. If the removed node is still connected to receive these messages, closes that connection first.
/// Returns `None` if `queue` has ended.
async fn take_queue_state(
    queue: &Session,
    dispatch: &RefCell<Dispatch>,
) -> Option<Box<DetachedSession>> {
    let router = dispatch.borrow().router().clone();
    while !queue.has_ended() {
        if let Some(detached) = router.sessions.take_ownership_if_offline(queue) {
            return Some(detached);
        }
        queue.disconnect(
            ReasonCode::AdministrativeAction,
            "the session store was removed from the cluster",
        );
        sleep(RETRY_INTERVAL).await;
    }
    None
}

/// Result of one attempt to remove all messages that a queue has in memory.
#[derive(Default)]
struct DrainStep {
    has_kept: bool,
    /// Number of shared subscription messages that were dropped because there was no member for them within
    /// `PLACEMENT_TIMEOUT`.
    unplaced: u64,
}

impl DrainStep {
    /// Passes the shared subscription messages that the queue has in memory to other members, and drops its other
    /// messages. A message that no member accepts stays in the queue, unless its shared subscription has no
    /// member for it for `PLACEMENT_TIMEOUT`.
    fn run(
        queue: &Session,
        detached: &mut DetachedSession,
        deadlines: &mut Deadlines,
        dispatch: &mut Dispatch,
    ) -> Self {
        let router = dispatch.router().clone();
        let groups = &router.subscriptions.groups;
        let fan_out = dispatch.fan_out();
        let mut step = DrainStep::default();
        let mut dropped = 0;
        let now = Instant::now();
        let mut leaves = |delivery: &Delivery| {
            let Some(group) = group_of(delivery) else {
                dropped += 1;
                return true;
            };
            let local = groups.find_by_identifier(group, delivery.message.topic());
            let placement = fan_out.queue_stored_message_for_any_member(
                &router,
                group,
                local.as_ref(),
                &delivery.message,
            );
            if placement != Placement::NoMember {
                deadlines.remove(&group);
            }
            if placement == Placement::Placed {
                return true;
            }
            let deadline = *deadlines.entry(group).or_insert(now + PLACEMENT_TIMEOUT);
            if now < deadline {
                step.has_kept = true;
                return false;
            }
            step.unplaced += 1;
            dropped += 1;
            true
        };

        let session = queue.id;
        let mut removal = Vec::new();
        for (packet_id, delivery) in detached.remove_deliveries(&mut leaves) {
            if delivery.stored && delivery.qos == Qos::ExactlyOnce {
                removal.push(Change::PubrecReceived { session, packet_id });
            } else if delivery.stored {
                removal.push(dequeue_change(session, &delivery));
            }
        }
        let mut kept = VecDeque::new();
        for delivery in queue.take_matching(|_| true) {
            if !leaves(&delivery) {
                kept.push_back(delivery);
            } else if delivery.stored {
                removal.push(dequeue_change(session, &delivery));
            }
        }
        queue.put_back(kept.into_iter());

        fan_out.record_reassigned(&router, removal);
        fan_out.reassign_unqueued_shared_messages(&router);
        dispatch
            .counters()
            .add(Counter::DroppedSessionEnded, dropped);
        drop(dispatch.take_pending_acks());
        dispatch.flush();
        step
    }
}

/// Returns the identifier of the shared subscription for which a message is queued.
fn group_of(delivery: &Delivery) -> Option<NonZeroU32> {
    Recipients::of_queued(&delivery.identifiers).group()
}

fn dequeue_change(session: SessionId, delivery: &Delivery) -> Change<'static> {
    let entry = EntryKey::from_delivery(delivery);
    Change::Dequeued { session, entry }
}
