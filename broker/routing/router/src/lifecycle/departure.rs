//! A persistent session on its old node (the original), while it is copied to another node.
//!
//! The session delivers nothing meanwhile, but its queue still grows. It is therefore complete if the move is cancelled.
//! It also stays in its shared subscriptions, because the other node can delete the copy at any time.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet, VecDeque};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use dunlin_journal::{Change, EntryKey, SessionRecord};
use dunlin_session::{Delivery, MessageId, Outbound};

use super::backlog_copy::BacklogExport;
use super::moved_entry::MovedEntry;
use crate::orphaned_backlogs::OrphanedBacklogRegistration;
use crate::publish::dispatch::Dispatch;
use crate::router::Router;
use crate::sessions::backlog_transfer::BacklogTransfer;
use crate::sessions::detached::DetachedSession;
use crate::sessions::session::Session;
use crate::subscriptions::delivery_group::group_of;

/// Stored session that is held for a move. Must end with [`complete`](Self::complete) or [`cancel`](Self::cancel).
pub struct DepartingSession {
    router: Arc<Router>,
    session: Arc<Session>,
    /// State of an offline session. `None` if the session is owned by a parked connection, which neither reads nor
    /// writes.
    detached: Option<Box<DetachedSession>>,
    inflight: Outbound,
    transfer: BacklogTransfer,
    /// Keeps this node's session store in service, even if the node is being removed from the cluster, until the
    /// session has ended here and its backlog is registered as an `OrphanedBacklog`, whose shared subscription messages
    /// go to other members.
    _orphan_guard: OrphanedBacklogRegistration,
    /// Messages of shared subscriptions that were exported to the session's new node.
    exported_shared: HashSet<SharedMessageKey>,
    /// Shared subscriptions that were cleared in stored queue entries when these were exported to the session's new node,
    /// by message and QoS. Used to restore them if the move is cancelled.
    unmarked: HashMap<(Option<MessageId>, u8), VecDeque<Option<NonZeroU32>>>,
}

impl DepartingSession {
    /// Begins to move the session of an offline client to another node. New connections of the client wait until the
    /// move has ended. Returns `None` if the client has no stored offline session that can move now.
    pub fn begin_for_offline_client(
        router: &Arc<Router>,
        client_id: &str,
        transfer: BacklogTransfer,
    ) -> Option<Self> {
        // A session can't move while its published will waits in the store for confirmation by other nodes, because the
        // will would be published again.
        let is_movable = |session: &Arc<Session>| {
            session.is_stored() && !router.unconfirmed_wills.contains(session.id)
        };
        router.session(client_id).filter(is_movable)?;
        let (session, detached) = router
            .sessions
            .take_ownership_of_offline_session(client_id)?;
        let inflight = detached.state().outbound;
        let mut departing = Self::begin_for_paused_connection(router, session, inflight, transfer);
        departing.detached = Some(detached);
        Some(departing)
    }

    /// Begins to move the session of a connected client to another node. The caller has paused (parked) the connection,
    /// which neither reads nor writes until the move has ended.
    pub fn begin_for_paused_connection(
        router: &Arc<Router>,
        session: Arc<Session>,
        inflight: Outbound,
        transfer: BacklogTransfer,
    ) -> Self {
        session.set_moving(Some(transfer));
        DepartingSession {
            router: router.clone(),
            _orphan_guard: router.orphaned_backlogs.register_client(&session.client_id),
            session,
            detached: None,
            inflight,
            transfer,
            exported_shared: HashSet::new(),
            unmarked: HashMap::new(),
        }
    }

    /// Returns the session.
    pub fn session(&self) -> &Arc<Session> {
        &self.session
    }

    /// Returns how the session's backlog gets to the other node.
    pub fn backlog_transfer_mode(&self) -> BacklogTransfer {
        self.transfer
    }

    /// Returns the state of the session without its queue, or `None` if the session isn't stored.
    pub fn record(&self) -> Option<SessionRecord> {
        self.router.store.session(self.session.id)
    }

    /// Waits until the store moves no more messages from the session's backlog on disk into memory, so that an export
    /// misses none. With [`BacklogTransfer::InMemory`], the whole backlog is then in memory, and stays there if the
    /// move is cancelled. With [`BacklogTransfer::ByPages`], only a load that is already requested must finish.
    pub async fn prepare_export(&self) {
        while !self.session.is_ready_for_export() {
            self.router.read_ahead(&self.session);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Returns a reader for the session's backlog on disk, for a move that copies the backlog file by file
    /// ([`BacklogTransfer::ByPages`]).
    ///
    /// The reader skips the messages of the session's shared subscriptions, which this node passes to other members
    /// once, after the move. If both nodes had these messages, the node that deletes its session would pass them on a
    /// second time, because the group of an entry can't be cleared in a backlog file.
    pub async fn export_backlog(&self) -> BacklogExport {
        let export = BacklogExport::new(&self.router, &self.session).await;
        export.without_groups(self.router.subscriptions.groups_of(&self.session))
    }

    /// Returns the inflight messages and the queued ones in memory, oldest first. Call
    /// [`prepare_export`](Self::prepare_export) before, and commit the store before the copy may replace the session.
    pub async fn export(&mut self) -> Vec<MovedEntry> {
        self.router
            .queues
            .flush_mailboxes_to_worker(self.session.worker());
        let sent = self
            .inflight
            .unfinished()
            .map(|(id, delivery)| MovedEntry::Sent(id, delivery));
        let pending = self.session.queued().into_iter().map(MovedEntry::Pending);
        let mut entries: Vec<_> = sent.chain(pending).collect();
        let deliveries = entries.iter().filter_map(MovedEntry::delivery);
        self.exported_shared = deliveries.filter_map(shared_message_key).collect();
        if !self.exported_shared.is_empty() {
            self.unmark_exported().await;
        }
        for delivery in entries.iter_mut().filter_map(MovedEntry::delivery_mut) {
            let stored_in = delivery.stored.then_some(self.session.id);
            self.router
                .subtract_downtime(&mut delivery.message, stored_in);
        }
        entries
    }

    /// Clears the shared subscriptions of the exported messages in the store, so that this node doesn't also pass them to
    /// other members if it deletes the session after a crash.
    async fn unmark_exported(&mut self) {
        let mut exported = HashMap::<_, Vec<_>>::new();
        for key in &self.exported_shared {
            exported
                .entry(key.message)
                .or_default()
                .push(Some(key.group));
        }
        let unmarked = &mut self.unmarked;
        let rewrite = self
            .router
            .store
            .rewrite_session_queue(self.session.id, |queue| {
                for entry in queue {
                    let Some(groups) = exported.get(&entry.message) else {
                        continue;
                    };
                    let is_exported = groups
                        .iter()
                        .any(|group| Delivery::may_be_same_group(*group, entry.group));
                    let cleared = unmarked
                        .entry((entry.message, entry.qos as u8))
                        .or_default();
                    cleared.push_back(entry.group.take_if(|_| is_exported));
                }
            });
        rewrite.await;
    }

    /// Completes the move: deletes the session on this node, because its new node has taken over. Messages of shared
    /// subscriptions that weren't exported go to other members, of which the moved session is one.
    pub fn complete(self, dispatch: &mut Dispatch) {
        self.session.take_matching(|delivery| {
            shared_message_key(delivery).is_some_and(|key| self.exported_shared.contains(&key))
        });
        self.pass_on_to_other_nodes(dispatch);
        dispatch.end_copy(&self.session);
        dispatch.flush();
    }

    /// Passes the remaining messages of shared subscriptions to other nodes. An ending session would prefer the members on
    /// this node, which may be part of the same move.
    fn pass_on_to_other_nodes(&self, dispatch: &mut Dispatch) {
        let groups = self.router.subscriptions.groups_of(&self.session);
        if groups.is_empty() {
            return;
        }
        let remaining = self
            .session
            .take_matching(|delivery| group_of(delivery, &groups).is_some());
        let stored = remaining.iter().filter(|delivery| delivery.stored);
        let removal = stored.map(|delivery| Change::Dequeued {
            session: self.session.id,
            entry: EntryKey::from_delivery(delivery),
        });
        let removal = removal.collect();
        dispatch.redistribute_copy(remaining.into(), &groups, removal);
    }

    /// Cancels the move to another node, so that the session continues on this node. A connection that was paused for
    /// the move may read and write again afterwards.
    pub async fn cancel(mut self, dispatch: &RefCell<Dispatch>) {
        self.session.set_moving(None);
        let router = &self.router;
        let unmarked = &mut self.unmarked;
        if !unmarked.is_empty() {
            let rewrite = router
                .store
                .rewrite_session_queue(self.session.id, |queue| {
                    for entry in queue {
                        let groups = unmarked.get_mut(&(entry.message, entry.qos as u8));
                        if let Some(group) = groups.and_then(VecDeque::pop_front)
                            && entry.group.is_none()
                        {
                            entry.group = group;
                        }
                    }
                });
            rewrite.await;
        }
        if let Some(detached) = self.detached {
            let mut dispatch = dispatch.borrow_mut();
            router.release(&self.session, detached, router.now(), &mut dispatch);
            dispatch.flush();
        }
    }
}

/// Identity of a delivery for a shared subscription.
#[derive(PartialEq, Eq, Hash)]
struct SharedMessageKey {
    group: NonZeroU32,
    /// ID of the message, if the delivery is stored.
    message: Option<MessageId>,
    provenance: Box<[u8]>,
}

fn shared_message_key(delivery: &Delivery) -> Option<SharedMessageKey> {
    Some(SharedMessageKey {
        group: delivery.group?,
        message: delivery.message.id().filter(|_| delivery.stored),
        provenance: delivery.message.provenance().into(),
    })
}
