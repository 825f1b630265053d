//! End of sessions: their wills, subscriptions and undelivered messages.

use std::collections::VecDeque;
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_journal::{Change, ClientIdentity, EntryKey};
use dunlin_metrics::Counter;
use dunlin_session::{Delivery, SessionId, SessionState, Will};
use dunlin_time::Now;

use crate::memory::MemoryPressure;
use crate::orphaned_backlogs::OrphanedBacklog;
use crate::ports::{Commit, Urgency};
use crate::publication::{Origin, Published};
use crate::publish::dispatch::Dispatch;
use crate::publish::shared::has_members;
use crate::router::Router;
use crate::sessions::detached::DetachedSession;
use crate::sessions::session::Session;
use crate::will_access::WillOwner;

/// Maximum length of a queue whose messages are freed by the thread that ends its session.
const MAX_MESSAGES_FREED_AT_ONCE: usize = 256;
/// Number of messages of ended sessions that one step of the cleanup frees.
const MESSAGES_FREED_PER_STEP: usize = 8192;

impl Dispatch {
    /// Publishes the will of a session. In a cluster, the will of a session that isn't stored is left to the cluster,
    /// because another node has a backup of it.
    pub(crate) fn publish_will(&mut self, will: &Will, session: &Session) {
        let router = self.router().clone();
        if let Some(cluster) = router.cluster().filter(|_| !session.is_stored()) {
            // Another thread publishes the will, and must not overtake the client's messages.
            self.flush_mailboxes();
            return cluster.publish_will(
                &session.client_id,
                session.id,
                will,
                self.request_all_acks(),
            );
        }
        // In a cluster, a published will stays in the store until the other nodes confirm that they have it, so a
        // failover can publish it again. QoS 2 forbids such a duplicate, so a QoS 2 will is deleted at once. It isn't
        // lost, because this node's queues keep it for the persistent sessions of other nodes.
        let needs_confirmation = router.cluster().is_some() && will.qos != Qos::ExactlyOnce;
        let origin = if session.is_stored() && !needs_confirmation {
            Origin::Will(session.id)
        } else {
            Origin::Untracked
        };
        let user = session.client_info().user;
        let names = (&*session.client_id, user.as_deref().unwrap_or_default());
        let mut published = self.publish_will_message(will, session.id, names, origin);
        if session.is_stored() {
            // The will must be in all queues now, because the next record may delete it from the store.
            self.finish_fan_out_blocking(&mut published);
        } else if !published.is_complete() {
            self.limit_pending_fan_outs();
        }
        if needs_confirmation {
            let acks = match will.qos {
                Qos::AtMostOnce => self.request_all_acks(),
                _ => self.take_pending_acks(),
            };
            let unconfirmed = &router.unconfirmed_wills;
            unconfirmed.delete_will_once_acknowledged(
                session.id,
                will.qos,
                acks.unwrap_or_default(),
            );
        }
    }

    /// Publishes a will that has outlived its connection, unless its client has lost the permission since.
    pub(crate) fn publish_delayed_will(&mut self, will: &Will, session: &Session) {
        if session.revocation().is_none() && self.permits_will(will, WillOwner::Session(session)) {
            self.publish_will(will, session);
        } else if session.is_stored() {
            let cleared = Change::WillCleared {
                session: session.id,
            };
            self.router().store.record(&[cleared], Urgency::Now);
        } else if let Some(cluster) = self.router().cluster() {
            cluster.discard_will(&session.client_id);
        }
    }

    /// Returns whether the current users and access rules permit a will.
    pub fn permits_will(&mut self, will: &Will, owner: WillOwner<'_>) -> bool {
        let access = self.router().will_access.lock().clone();
        let Some(access) = access else {
            return true;
        };
        let now = self.router().now().wall;
        let (plugin_time, counters) = self.plugin_budget_and_counters();
        access.permits(will, owner, now, plugin_time, counters)
    }

    /// Publishes a will that was passed to [`Cluster::publish_will`](crate::ports::Cluster::publish_will). Returns the
    /// position in the store's log that must be committed before the will is safe. `identity` is the encoded
    /// [`ClientIdentity`] of its client.
    pub fn publish_cluster_will(
        &mut self,
        will: &Will,
        publisher: SessionId,
        client_id: &str,
        identity: Option<&str>,
    ) -> Commit {
        let user = identity.and_then(|encoded| ClientIdentity::decode(encoded)?.user);
        let names = (client_id, user.as_deref().unwrap_or_default());
        let mut published = self.publish_will_message(will, publisher, names, Origin::Untracked);
        self.finish_fan_out_blocking(&mut published);
        // Subscribers must get the will before the messages of the client's next connection.
        self.flush_mailboxes();
        published.commit
    }

    fn publish_will_message(
        &mut self,
        will: &Will,
        publisher: SessionId,
        (client_id, user_name): (&str, &str),
        origin: Origin,
    ) -> Published {
        let message = will.to_message(publisher, &will.topic, self.router().now().wall);
        let mut parts = message.parts();
        let router = self.router();
        parts.expires = router
            .settings()
            .message_expiry
            .expiry_time_for(&parts, router.now().wall);
        let message = self.accept(parts, client_id, user_name);
        self.counters().add(Counter::WillsPublished, 1);
        self.publish_message(&message, origin)
    }

    /// Ends a session that was removed from the directory or replaced there, and publishes its delayed will
    /// [MQTT-3.1.2-8].
    pub(crate) fn end_with_will(&mut self, session: &Arc<Session>, detached: DetachedSession) {
        // The will is published first, because recording the end of the session also deletes the will from the store.
        if let Some((_, will)) = detached.will() {
            self.publish_delayed_will(will, session);
        }
        self.end_session(session, detached.into_state(), false);
    }

    /// Ends a session that also exists on another node, and doesn't publish its will. The session on the other node has
    /// the same queued messages, except those of shared subscriptions.
    pub(super) fn end_copy(&mut self, session: &Arc<Session>) {
        let router = self.router().clone();
        router.sessions.directory.set_connected(session, false);
        let mut shard = router.sessions.directory.lock(&session.client_id);
        shard.remove();
        // Connections that wait for the session are refused.
        while session.pop_takeover_request().is_some() {}
        drop(shard);
        self.end_session(session, SessionState::default(), true);
    }

    /// Ends a session and removes its subscriptions. Other members of its shared subscriptions are offered the messages
    /// that are still queued, and the unacknowledged ones with QoS 1.
    fn end_session(&mut self, session: &Arc<Session>, mut state: SessionState, is_copy: bool) {
        let router = self.router().clone();
        router.sessions.memory.set_will(session, None);
        // A deferred cleanup frees memory a little later, so it isn't used while memory is short.
        let may_defer = router.memory_pressure() < MemoryPressure::High;
        let groups = router
            .subscriptions
            .unsubscribe_all(session, may_defer, self.counters());
        // Messages for the session that are still in mailboxes between threads are moved to its queue, so that they are
        // redistributed, too.
        session.refuse_deliveries();
        router.queues.flush_mailboxes_to_worker(session.worker());
        let unacknowledged = state.outbound.take_shared_subscription_deliveries();
        let (mut queue, deferred) = session.close_queue_and_take_messages();
        let has_other_members =
            deferred > 0 && groups.iter().any(|group| has_members(&router, group));
        if is_copy {
            queue.retain(|delivery| delivery.group.is_some());
        } else if !has_other_members {
            let counters = self.counters();
            counters.add(Counter::DroppedSessionEnded, deferred as u64);
        }
        if may_defer && queue.len() > MAX_MESSAGES_FREED_AT_ONCE {
            self.discard_later(&mut queue);
        }
        let removal = if has_other_members {
            orphaned_backlog_changes(
                session.id,
                unacknowledged.iter().chain(&queue),
                router.now(),
            )
        } else {
            let ended = Change::SessionEnded {
                session: session.id,
            };
            Vec::from_iter(session.is_stored().then_some(ended))
        };
        self.redistribute(unacknowledged.into_iter().chain(queue), &groups, removal);
        if has_other_members {
            let guard = router.orphaned_backlogs.register_client(&session.client_id);
            let session = session.id;
            let ended_at = router.now().monotonic;
            router.orphaned_backlogs.add(OrphanedBacklog {
                session,
                ended_at,
                groups,
                is_copy,
                _guard: guard,
            });
            router.store.wake_pager_to_load_backlog();
        }
        announce_end(&router, session);
        self.counters().add(Counter::SessionsEnded, 1);
    }

    /// Empties the queue of an ended session and leaves its messages to [`clean_up_step`], unless other members of a
    /// shared subscription may need one of them.
    fn discard_later(&self, queue: &mut VecDeque<Delivery>) {
        if queue.iter().all(|delivery| delivery.group.is_none()) {
            self.counters()
                .add(Counter::DroppedSessionEnded, queue.len() as u64);
            let messages = std::mem::take(queue).into_iter();
            // If too many messages already wait for cleanup, `push` returns these messages, and they are freed at once.
            drop(self.router().sessions.discarded.push(messages));
        }
    }
}

/// Returns the changes to record for an ended session whose backlog on disk must still go to other members of its
/// shared subscriptions (an [`OrphanedBacklog`]). Deleting the session would delete that backlog, so the session is
/// only marked as expired. The changes also dequeue the shared subscription messages in `in_memory`, which go to other
/// members at once.
fn orphaned_backlog_changes<'d>(
    session: SessionId,
    in_memory: impl Iterator<Item = &'d Delivery>,
    now: Now,
) -> Vec<Change<'static>> {
    let shared = in_memory.filter(|delivery| delivery.stored && delivery.group.is_some());
    let dequeued = shared.map(|delivery| Change::Dequeued {
        session,
        entry: EntryKey::from_delivery(delivery),
    });
    let expired = Change::SessionDisconnected {
        session,
        at: now.wall,
        expiry: 0,
        will: false,
    };
    dequeued.chain([expired]).collect()
}

/// Removes some subscriptions and messages that ended sessions have left. Also frees a part of the sorted subscription
/// list for operators, if that list is idle or memory is short. Returns whether more work may be left.
pub(super) fn clean_up_step(router: &Router, now: Now) -> bool {
    let has_filters = router.subscriptions.remove_ended_subscriptions();
    let freed = router
        .sessions
        .discarded
        .take(MESSAGES_FREED_PER_STEP)
        .len();
    let has_messages = freed == MESSAGES_FREED_PER_STEP;
    let is_memory_short = router.memory_pressure() > MemoryPressure::Normal;
    let sorted = &router.subscriptions.sorted;
    let is_freeing_index = sorted.continue_freeing_sorted_list(now.monotonic, is_memory_short);
    is_freeing_index || has_filters || has_messages
}

/// Announces the end of a session to other nodes, unless the client already has a new session on this node. If a
/// persistent session ended and the new one isn't persistent, the end is announced anyway.
fn announce_end(router: &Router, session: &Session) {
    if let Some(cluster) = router.cluster() {
        cluster.publisher_ended(&session.client_id, session.id, session.is_stored());
        let next = router.session(&session.client_id);
        let has_stored_session = next.as_ref().is_some_and(|next| next.is_stored());
        if next.is_none() || session.is_stored() && !has_stored_session {
            cluster.session_ended(&session.client_id, session.is_stored());
        }
    }
}
