//! A persistent session on its old node (the original), while it is copied to another node.
//!
//! The session delivers nothing meanwhile, but its queue still grows. It is therefore complete if the move is cancelled.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use dunlin_journal::SessionRecord;
use dunlin_session::{MessageId, Outbound};
use dunlin_topic::SubscriptionBuf;

use super::backlog_copy::BacklogExport;
use super::moved_entry::MovedEntry;
use crate::orphaned_backlogs::OrphanedBacklogRegistration;
use crate::publish::dispatch::Dispatch;
use crate::router::Router;
use crate::sessions::backlog_transfer::BacklogTransfer;
use crate::sessions::detached::DetachedSession;
use crate::sessions::session::Session;
use crate::subscriptions::groups::Group;
use crate::subscriptions::subscriber::SessionTarget;
use crate::subscriptions::target::Target;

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
    /// Shared subscriptions that the session has left for the time of the move.
    left_groups: Vec<(SubscriptionBuf, Arc<Group>, SessionTarget)>,
    /// Identities (encoded acceptance time, serial number and publisher) of the shared subscription messages that were
    /// exported to the session's new node.
    exported_shared: HashSet<Box<[u8]>>,
    /// Number of stored queue entries, by message and QoS, whose `shared` flag (message of a shared subscription) was
    /// cleared when they were exported to the session's new node. Used to restore the flags if the move is cancelled.
    unmarked: HashMap<(Option<MessageId>, u8), usize>,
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
        let inflight = detached.state.outbound.clone();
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
            left_groups: Vec::new(),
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

    /// Removes the session from its shared subscriptions on this node, because each of their messages goes to only one
    /// member, which must now be the session on its new node. The subscriptions aren't withdrawn from the other nodes,
    /// so that these still have a route for the messages if both the old and the new node fail.
    pub fn leave_groups(&mut self) {
        let subscriptions = &self.router.subscriptions;
        let shared: Vec<_> = self
            .session
            .subscriptions
            .lock()
            .shared()
            .cloned()
            .collect();
        for subscription in shared {
            let group = subscriptions.groups.find(subscription.as_str());
            if let Some(group) = group
                && let Some(member) = group.member(self.session.id)
            {
                let filter = subscription.as_subscription().filter;
                subscriptions
                    .groups
                    .leave(subscription.as_str(), self.session.id, |group| {
                        subscriptions.index.remove(filter, &group.key());
                    });
                self.left_groups.push((subscription, group, member));
            }
        }
    }

    /// Undoes [`leave_groups`](Self::leave_groups). If the move to the other node is completed after this call, the
    /// shared subscription messages queued here in the meantime are passed to other members when this node deletes the
    /// session.
    pub fn rejoin_groups(&mut self) {
        let subscriptions = &self.router.subscriptions;
        for (subscription, group, member) in self.left_groups.drain(..) {
            let filter = subscription.as_subscription().filter;
            subscriptions.groups.reopen(&group, || {
                subscriptions
                    .index
                    .insert(filter, Target::Group(group.clone()));
            });
            subscriptions.add_target(&subscription, member);
        }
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
    /// second time, because the `shared` flag that causes this can't be cleared in a backlog file.
    pub async fn export_backlog(&self) -> BacklogExport {
        let left = self.left_groups.iter().map(|(_, group, _)| group.clone());
        let export = BacklogExport::new(&self.router, &self.session).await;
        export.without_groups(left.collect())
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
        let entries: Vec<_> = sent.chain(pending).collect();
        let shared = entries
            .iter()
            .filter_map(MovedEntry::delivery)
            .filter(|delivery| delivery.group.is_some());
        self.exported_shared = shared
            .map(|delivery| delivery.message.provenance().into())
            .collect();
        if !self.exported_shared.is_empty() {
            // The session's new node gets the messages of shared subscriptions. Their `shared` flags are cleared here,
            // so that this node doesn't also pass them to other members if it deletes the session after a crash.
            // `unmarked` counts the cleared flags, so that `cancel` can restore them.
            let unmarked = &mut self.unmarked;
            let rewrite = self
                .router
                .store
                .rewrite_session_queue(self.session.id, |queue| {
                    for entry in queue.iter_mut().filter(|entry| entry.shared) {
                        entry.shared = false;
                        *unmarked
                            .entry((entry.message, entry.qos as u8))
                            .or_default() += 1;
                    }
                });
            rewrite.await;
        }
        entries
    }

    /// Completes the move: deletes the session on this node, because its new node has taken over.
    pub fn complete(mut self, dispatch: &mut Dispatch) {
        if self.transfer == BacklogTransfer::ByPages {
            // The backlog still has messages for the shared subscriptions that the session left for the move. An ending
            // session only passes messages to other members of subscriptions that it belongs to, so it joins them again
            // first.
            self.rejoin_groups();
        }
        self.session
            .take_matching(|delivery| self.exported_shared.contains(delivery.message.provenance()));
        dispatch.end_copy(&self.session);
        dispatch.flush();
    }

    /// Cancels the move to another node, so that the session continues on this node. A connection that was paused for
    /// the move may read and write again afterwards.
    pub async fn cancel(mut self, dispatch: &RefCell<Dispatch>) {
        self.session.set_moving(None);
        self.rejoin_groups();
        let router = &self.router;
        let unmarked = &mut self.unmarked;
        if !unmarked.is_empty() {
            let rewrite = router
                .store
                .rewrite_session_queue(self.session.id, |queue| {
                    for entry in queue {
                        if let Some(count @ 1..) =
                            unmarked.get_mut(&(entry.message, entry.qos as u8))
                        {
                            entry.shared = true;
                            *count -= 1;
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
