//! Copy of a persistent session that moves here from another node.
//!
//! The copy subscribes before it receives the queue of the original session, so some messages are in both queues. Merging
//! the queues removes these duplicates.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet, VecDeque};
use std::num::NonZeroU32;
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_journal::{
    Arrivals, Change, DeliveryState, QueueEntry, QueuedDelivery, RetainedChange, SessionRecord,
};
use dunlin_metrics::Counter;
use dunlin_session::{Delivery, MessageId, Provenance, SessionState};
use dunlin_topic::SubscriptionBuf;

use super::detach::DetachRequest;
use super::moved_entry::{MovedEntry, copy_keys, deduplication_key};
use crate::ports::{LocalSubscriptionAnnouncement, Urgency};
use crate::publish::dispatch::Dispatch;
use crate::restore::RestoredSession;
use crate::router::Router;
use crate::sessions::backlog_transfer::BacklogTransfer;
use crate::sessions::detached::DetachedSession;
use crate::sessions::memory_limit::{filter_bytes, will_bytes};
use crate::sessions::session::Session;
use crate::subscriptions::delivery_group::resolve_unknown_groups;

/// Maximum difference between the serial numbers of two messages that are assumed to have been accepted by the same
/// thread. Each thread numbers its messages in a separate range, so only numbers that are close together show which
/// message is newer.
const MAX_SERIAL_NUMBER_GAP_WITHIN_THREAD: u64 = 1 << 32;

/// Stored session that collects messages, but that no client can use yet. Must end with
/// [`allow_connections`](Self::allow_connections) or [`discard`](Self::discard).
pub struct ArrivingSession {
    router: Arc<Router>,
    session: Arc<Session>,
    record: SessionRecord,
    /// Queue entries received from the session's old node. Their messages are already in this node's store, but enter
    /// the queue in memory only once it is certain that the session moves here.
    imported: Vec<MovedEntry>,
    state: SessionState,
}

impl ArrivingSession {
    /// Creates this node's copy of a session that is moving here, and announces its subscriptions to the other nodes.
    /// Returns `None` if the client has a session on this node, or the backlog of an ended one, or if a limit is
    /// reached. No connection of the client may attach during this call.
    pub fn new(
        record: SessionRecord,
        transfer: BacklogTransfer,
        dispatch: &Dispatch,
    ) -> Option<Self> {
        let router = dispatch.router().clone();
        let parse = |(filter, state): &(Arc<str>, _)| {
            Some((SubscriptionBuf::new(Arc::clone(filter)).ok()?, *state))
        };
        let filters: Vec<_> = record
            .subscriptions
            .iter()
            .map(parse)
            .collect::<Option<_>>()?;
        let bytes = filters
            .iter()
            .map(|(filter, _)| filter_bytes(filter))
            .sum::<usize>();
        let bytes = bytes + record.client_id.len() + will_bytes(record.will.as_deref());
        if router.session(&record.client_id).is_some() || !router.sessions.has_room(bytes) {
            return None;
        }
        // After a crash, the store would only keep the newer session of the client, and drop the orphaned backlog.
        if router.orphaned_backlogs.contains(&record.client_id) {
            return None;
        }
        let id = router.sessions.next_session_id();
        let now = router.now();
        let snapshot = Change::SessionSnapshot {
            session: id,
            record: Cow::Borrowed(&record),
        };
        router.store.record(&[snapshot], Urgency::Later);
        // The session is restored without an expiry and a will, so that no timer can take it before this function does.
        let restored = RestoredSession {
            id,
            client_id: record.client_id.clone(),
            identity: record.identity.clone(),
            disconnected_at: record.disconnected_at().unwrap_or(now.wall),
            expiry: u32::MAX,
            will: None,
            subscriptions: filters.clone(),
            queue: Vec::new(),
            state: SessionState::default(),
        };
        router.insert_session(restored, Some(transfer), now, dispatch.counters());
        dispatch.counters().add(Counter::SessionsCreated, 1);
        let (session, _) = router
            .sessions
            .take_ownership_of_offline_session(&record.client_id)?;
        router
            .sessions
            .memory
            .set_will(&session, record.will.as_deref());
        if record.disconnected_at().is_none() {
            session.mark_as_awaiting_client();
        }
        for (filter, state) in &filters {
            router.subscriptions.sorted.insert(&session, filter);
            if let Some(cluster) = router.cluster() {
                let qos = state.flags.qos();
                cluster.subscribed(
                    &session.client_id,
                    filter,
                    LocalSubscriptionAnnouncement {
                        qos,
                        is_persistent: true,
                        replaces: false,
                    },
                );
            }
        }
        Some(ArrivingSession {
            router,
            session,
            record,
            imported: Vec::new(),
            state: SessionState::default(),
        })
    }

    /// Returns the session.
    pub fn session(&self) -> &Arc<Session> {
        &self.session
    }

    /// Stores the next queue entries that the session's old node has sent. Their messages must not be in this node's
    /// store yet.
    pub fn import(&mut self, entries: Vec<MovedEntry>) {
        let stored = entries
            .iter()
            .filter_map(MovedEntry::delivery)
            .filter(|delivery| delivery.stored);
        let changes = stored.map(|delivery| {
            let mut queued = QueuedDelivery::new(self.session.id, delivery);
            queued.entry.group = None;
            Change::Published {
                message: Cow::Borrowed(&delivery.message),
                retained: RetainedChange::Untouched,
                queued: vec![queued].into(),
            }
        });
        let changes: Vec<_> = changes.collect();
        if !changes.is_empty() {
            self.router.store.record(&changes, Urgency::Now);
        }
        self.imported.extend(entries);
    }

    /// Stores the arrival times that the old node of a declared queue or stream has after the export of its messages.
    pub fn import_arrival_times(&self, arrivals: Arrivals) {
        let now = self.router.read_clock();
        let store = &self.router.store;
        store.merge_arrival_times(self.session.id, arrivals, now);
    }

    /// Merges the queue that the session's old node has sent (the imported messages) with the messages that publishers
    /// have sent directly to this node during the move. Removes duplicates from memory, and stores the imported
    /// messages in front of the others.
    ///
    /// Call it when no imported message can arrive from its publisher any more. This node can take over the session
    /// once this change and any [imported backlog](crate::BacklogImport) are committed.
    pub async fn merge_imported_and_local_messages(&self) {
        self.router
            .queues
            .flush_mailboxes_to_worker(self.session.worker());
        let imported = self.imported.iter().filter_map(MovedEntry::delivery);
        let keys: HashSet<_> = imported.clone().flat_map(copy_keys).collect();
        let is_imported = |delivery: &Delivery| copy_keys(delivery).any(|key| keys.contains(&key));
        // This node may have a QoS 0 message that never reached the session's old node. If the old node's queue has
        // newer messages with the same publisher and topic, that message is dropped here, because it would be delivered
        // after them.
        let newest: HashMap<_, _> = imported.filter_map(qos_0_flow_and_serial_number).collect();
        let is_overtaken = |delivery: &Delivery| {
            let lead = qos_0_flow_and_serial_number(delivery)
                .and_then(|(flow, serial)| newest.get(&flow)?.checked_sub(serial));
            lead.is_some_and(|lead| lead < MAX_SERIAL_NUMBER_GAP_WITHIN_THREAD)
        };
        let duplicates = self
            .session
            .take_matching(|delivery| is_imported(delivery) || is_overtaken(delivery));
        // The group is cleared, because a deleted session passes messages with a group on to other members of its
        // shared subscriptions. If a crash cancels the move and this node's session is deleted, the old node still has
        // these messages.
        let front = self.imported.iter().filter_map(queue_entry);
        let front = front.map(|entry| QueueEntry {
            group: None,
            ..entry
        });
        self.replace_front_of_stored_queue(front.collect(), self.stored_keys(&duplicates))
            .await;
    }

    /// Puts the imported messages into the session's queue, after the move was decided.
    pub async fn adopt_queue(&mut self) {
        let subscriptions = &self.router.subscriptions;
        let imported = self
            .imported
            .iter_mut()
            .filter_map(MovedEntry::delivery_mut);
        resolve_unknown_groups(imported, || subscriptions.groups_of(&self.session));
        self.router
            .queues
            .flush_mailboxes_to_worker(self.session.worker());
        let collected = self
            .session
            .take_matching(|delivery| delivery.group.is_some());
        let replaced = self.stored_keys(&collected);
        let mut entries = std::mem::take(&mut self.imported);
        if !collected.is_empty() {
            entries.extend(collected.into_iter().map(MovedEntry::Pending));
            sort_shared_subscription_messages(&mut entries);
        }
        if entries
            .iter()
            .filter_map(MovedEntry::delivery)
            .any(|delivery| delivery.group.is_some())
        {
            self.replace_front_of_stored_queue(
                entries.iter().filter_map(queue_entry).collect(),
                replaced,
            )
            .await;
        }
        let mut sent = Vec::new();
        let mut pending = Vec::new();
        for entry in entries {
            match entry {
                MovedEntry::Sent(id, delivery) => sent.push((id, delivery)),
                MovedEntry::Pending(delivery) => pending.push(delivery),
            }
        }
        self.state = self.record.state(sent);
        self.session.put_back(pending.into_iter());
        self.session.set_moving(None);
        self.session.charge_to(self.router.tenants());
        // The imported and the collected messages together may exceed the limits of the queue.
        let backlogs = &self.router.queues.capacity.backlogs;
        let is_feed = self.session.owner().is_feed();
        if !is_feed && backlogs.request_load_or_trim(&self.session, true) {
            self.router.store.wake_pager_to_load_backlog();
        }
    }

    /// Lets connections attach to the session. If the client was connected to the original session, the copy waits for
    /// this connection: call [`detach_after_client_disconnected`](Self::detach_after_client_disconnected) if the
    /// connection doesn't attach.
    pub fn allow_connections(&mut self, dispatch: &mut Dispatch) {
        let record = &mut self.record;
        let now = self.router.now();
        let state = std::mem::take(&mut self.state);
        let detached = match record.disconnected_at() {
            Some(at) => DetachedSession::new(
                state,
                record.expiry,
                record.will.take().map(|will| *will),
                at,
                now,
            ),
            None => DetachedSession::new(state, u32::MAX, None, now.wall, now),
        };
        self.router
            .release(&self.session, detached.into(), now, dispatch);
        dispatch.flush();
    }

    /// Detaches the session after its client's connection has ended during the move. The will becomes due.
    pub fn detach_after_client_disconnected(self, dispatch: &mut Dispatch) {
        let router = &self.router;
        let is_own = |session: &Arc<Session>| Arc::ptr_eq(session, &self.session);
        if self.record.disconnected_at().is_none()
            && router
                .session(&self.session.client_id)
                .is_some_and(|session| is_own(&session))
            && let Some((session, detached)) = router
                .sessions
                .take_ownership_of_offline_session(&self.session.client_id)
        {
            let will = self.record.will.filter(|_| session.revocation().is_none());
            let request = DetachRequest {
                state: detached.into_state(),
                session_expiry: self.record.expiry,
                will: will.map(|will| *will),
            };
            router.detach(&session, request, router.now(), dispatch);
            drop(dispatch.take_pending_acks());
            dispatch.flush();
        }
    }

    /// Deletes this node's copy of the session, because the move is cancelled and the session stays on its old node.
    /// Messages of shared subscriptions that were queued here during the move go to other members.
    pub fn discard(self, dispatch: &mut Dispatch) {
        dispatch.end_copy(&self.session);
        dispatch.flush();
    }

    /// Returns the message ID and the group that identify entries in the stored queue, for all messages imported
    /// from the session's old node and for `collected`, which publishers have sent directly to this node.
    fn stored_keys(
        &self,
        collected: &VecDeque<Delivery>,
    ) -> HashSet<(MessageId, Option<NonZeroU32>)> {
        let imported = self
            .imported
            .iter()
            .filter_map(MovedEntry::delivery)
            .map(|delivery| (delivery, None));
        let collected = collected.iter().map(|delivery| (delivery, delivery.group));
        let keys = imported.chain(collected);
        keys.filter_map(|(delivery, group)| Some((delivery.message.id()?, group)))
            .collect()
    }

    /// Makes the stored queue start with `front`, in place of the entries with the keys in `replaced`.
    async fn replace_front_of_stored_queue(
        &self,
        front: Vec<QueueEntry>,
        replaced: HashSet<(MessageId, Option<NonZeroU32>)>,
    ) {
        if front.is_empty() && replaced.is_empty() {
            return;
        }
        let rewrite = self
            .router
            .store
            .rewrite_session_queue(self.session.id, |queue| {
                queue.retain(|entry| {
                    entry
                        .message
                        .is_some_and(|id| !replaced.contains(&(id, entry.group)))
                });
                for entry in front.iter().rev() {
                    queue.push_front(entry.clone());
                }
            });
        rewrite.await;
    }
}

/// Client ID of a publisher, and a topic. The messages of a flow keep their order.
type PublisherAndTopic<'a> = (&'a str, &'a str);

/// Returns the publisher's client ID, the topic and the serial number of a QoS 0 message. Returns `None` for other QoS
/// levels, and for a message that can't reach a moving session on both its old and its new node.
fn qos_0_flow_and_serial_number(delivery: &Delivery) -> Option<(PublisherAndTopic<'_>, u64)> {
    let message = &delivery.message;
    if message.qos() != Qos::AtMostOnce {
        return None;
    }
    let provenance = Provenance::decode(deduplication_key(delivery)?)?;
    let flow = (provenance.client_id, message.topic());
    Some((flow, provenance.serial))
}

/// Returns the stored form of an entry, or `None` for a message that is only in memory.
fn queue_entry(entry: &MovedEntry) -> Option<QueueEntry> {
    let stored = |delivery: &Delivery| delivery.stored.then(|| QueueEntry::from_delivery(delivery));
    match entry {
        MovedEntry::Pending(delivery) => stored(delivery),
        MovedEntry::Sent(id, Some(delivery)) => Some(QueueEntry {
            state: DeliveryState::Sent(*id),
            ..stored(delivery)?
        }),
        MovedEntry::Sent(id, None) => Some(QueueEntry {
            message: None,
            identifiers: Default::default(),
            state: DeliveryState::PubrecReceived(*id),
            qos: Qos::ExactlyOnce,
            retain: false,
            group: None,
        }),
    }
}

/// Sorts the unsent messages of shared subscriptions by the time at which they were accepted, because the original
/// session and the copy have received them in turns. Other entries keep their places.
fn sort_shared_subscription_messages(entries: &mut [MovedEntry]) {
    let shared = entries.iter_mut().filter_map(|entry| match entry {
        MovedEntry::Pending(delivery) if delivery.group.is_some() => Some(delivery),
        _ => None,
    });
    let places: Vec<_> = shared.collect();
    let mut sorted: Vec<Delivery> = places
        .iter()
        .map(|delivery| Delivery::clone(delivery))
        .collect();
    sorted.sort_by_cached_key(|delivery| {
        Provenance::decode(delivery.message.provenance())
            .map(|provenance| (provenance.accepted_ms, provenance.serial))
    });
    for (place, delivery) in places.into_iter().zip(sorted) {
        *place = delivery;
    }
}
