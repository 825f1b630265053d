//! Cluster-wide ownership of client IDs: of all connections with the same ID, only the newest
//! remains.
//!
//! ```text
//!  node of the new connection ──Claim──▶ coordinator ──Yield──▶ previous owner
//!                             ◀─Granted─             ◀─Yielded─ (its connection has ended)
//! ```
//!
//! If a claim would close another connection, the coordinator first responds with `Contested`. The claim only proceeds
//! if the claiming node confirms that its client still waits. An owner with queued messages of the client responds with
//! `Kept`, and the client is relayed to it.
//!
//! All nodes with the same list of members choose the same coordinator for a client ID, see
//! `coordinator.rs`.
//!
//! A connection owns its ID before it is attached to its session, so that a newer one can close it at any time. A node
//! that was marked as down owns no IDs.

mod responses;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::mem::DropGuard;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use arc_swap::ArcSwap;
use dunlin_meta::NodeId;
use dunlin_peer::{Channel, SendError, Transport};
use dunlin_session::SessionId;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::sleep;

use crate::clients::attaching::{AttachingClients, Eviction};
use crate::clients::coordinator::{ClaimCoordinator, Replies};
use crate::clients::members::LiveMembers;
use crate::clients::offline_ids::OfflineIds;
use crate::clients::queued::QueuedClients;
use crate::clients::report::ClientIdReport;
use crate::clients::requests::{
    ClaimError, ClaimOutcome, ClaimRequest, ClaimRequests, ConflictPolicy, RequestGuard,
};
use crate::clients::unused_ids::PossiblyUnusedIds;
use crate::frames::clients::ClaimFrame;
use crate::frames::encode;

/// Interval at which a request about a client ID is repeated until there is a response.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) struct Claims {
    me: NodeId,
    transport: Arc<dyn Transport>,
    /// Cluster members that are up, or only this node before the first update.
    members: ArcSwap<LiveMembers>,
    /// Client IDs of this node that could not be reported to their coordinators because links were
    /// full.
    unsent: Mutex<BTreeMap<NodeId, ClientIdReport>>,
    /// Wakes pending requests about client IDs, oldest first, when the members of the cluster
    /// change or a link comes up.
    changes: Notify,
    /// Records which node owns each client ID that this node coordinates, and answers requests for ownership (claims).
    coordinator: Mutex<ClaimCoordinator>,
    // Requests of this node about client IDs that wait for a response.
    requests: Mutex<ClaimRequests>,
    pub possibly_unused: PossiblyUnusedIds,
    pub offline: OfflineIds,
    pub attaching: Arc<AttachingClients>,
    pub queued: Arc<QueuedClients>,
}

impl Claims {
    pub fn new(
        me: NodeId,
        transport: Arc<dyn Transport>,
        evictions: mpsc::UnboundedSender<Eviction>,
        is_presence_enabled: Arc<AtomicBool>,
    ) -> Self {
        let members = LiveMembers {
            nodes: vec![me],
            id: LiveMembers::NO_ID,
        };
        let mut coordinator = ClaimCoordinator::new(members.clone());
        coordinator.handle_owned_ids_report(me, members.id, Vec::new(), true);
        Claims {
            me,
            transport,
            members: ArcSwap::from_pointee(members),
            unsent: Mutex::default(),
            changes: Notify::new(),
            coordinator: Mutex::new(coordinator),
            requests: Mutex::default(),
            possibly_unused: PossiblyUnusedIds::new(is_presence_enabled),
            offline: OfflineIds::default(),
            attaching: Arc::new(AttachingClients::new(evictions)),
            queued: Arc::default(),
        }
    }

    /// Keeps this node the owner of a client ID while messages of the session `publisher` wait in the queues for other
    /// nodes, so that the client can't overtake them by publishing on another node.
    pub fn keep_client_id_while_queued(&self, client_id: &Arc<str>, publisher: SessionId) {
        self.queued
            .keep_client_id_until_delivered(client_id, publisher);
    }

    /// Returns whether this node coordinates a client ID, and knows no owner.
    pub fn coordinates_unowned_id(&self, client_id: &str) -> bool {
        self.coordinator_of(client_id) == self.me
            && !self.coordinator.lock().is_client_id_owned(client_id)
    }

    fn coordinator_of(&self, client_id: &str) -> NodeId {
        self.members
            .load()
            .coordinator(client_id)
            .unwrap_or(self.me)
    }

    /// Updates the list of nodes that are up. `connected` returns the client IDs of connected
    /// sessions on this node.
    pub fn set_members(&self, members: LiveMembers, connected: impl FnOnce() -> Vec<Arc<str>>) {
        // The new members must be stored first, so that claims granted by former coordinators are
        // ignored from now on.
        let before = self.members.swap(Arc::new(members.clone()));
        if *before == members {
            return;
        }
        // This node is about to report the client IDs that it owns to their new coordinators. It must not give up one
        // of these IDs afterwards on an old request, because the new coordinator would not learn of that.
        self.attaching.cancel_all_requests_to_give_up_ids();
        let empty = |node: &NodeId| {
            let report = ClientIdReport {
                members_id: members.id,
                ..ClientIdReport::default()
            };
            (*node, report)
        };
        let mut reports: BTreeMap<_, _> = members.nodes.iter().map(empty).collect();
        for client_id in self.local_client_ids(connected) {
            let coordinator = members.coordinator(&client_id);
            if let Some(report) = coordinator.and_then(|it| reports.get_mut(&it)) {
                report.client_ids.push(client_id.to_string());
            }
        }
        for (coordinator, report) in reports {
            self.report(coordinator, report);
        }
        // The loop above must run first: `set_members` can ask other nodes to give up client IDs, and they ignore such
        // requests until they have received this node's list of client IDs for the new members.
        let replies = self.coordinator.lock().set_members(members);
        self.send_replies(replies);
        self.changes.notify_waiters();
    }

    /// Sends the lists of this node's client IDs that did not fit into full links before. Each list goes to the node
    /// that coordinates the ownership of its IDs.
    pub fn retry_unsent_id_reports(&self) {
        let unsent = std::mem::take(&mut *self.unsent.lock());
        for (coordinator, report) in unsent {
            self.report(coordinator, report);
        }
    }

    /// Reports client IDs and repeats pending requests to a node when the link to it comes up,
    /// because the node may have missed them.
    pub fn peer_connected(&self, node: NodeId, connected: impl FnOnce() -> Vec<Arc<str>>) {
        let members = self.members.load_full();
        let local_client_ids = self.local_client_ids(connected).into_iter();
        let ids = local_client_ids.filter(|id| members.coordinator(id) == Some(node));
        let report = ClientIdReport {
            members_id: members.id,
            client_ids: ids.map(|id| id.to_string()).collect(),
        };
        self.report(node, report);
        let yields = self
            .coordinator
            .lock()
            .unanswered_requests_to_give_up_ids(node);
        self.send_replies(yields);
        self.changes.notify_waiters();
    }

    /// Returns the client IDs that connections on this node own.
    fn local_client_ids(&self, connected: impl FnOnce() -> Vec<Arc<str>>) -> Vec<Arc<str>> {
        // Attaching clients must be read before connected ones, so that a client that attaches in
        // the meantime is in at least one of the lists.
        let mut local_client_ids = self.attaching.ids();
        local_client_ids.extend(connected());
        local_client_ids.extend(self.queued.client_ids());
        // Sorted, so that simulations are reproducible.
        local_client_ids.sort_unstable();
        local_client_ids
    }

    fn report(&self, coordinator: NodeId, report: ClientIdReport) {
        self.unsent.lock().remove(&coordinator);
        if let Some(rest) = report.send(|frame| self.send(coordinator, frame)) {
            self.unsent.lock().insert(coordinator, rest);
        }
    }

    /// Makes this node the owner of a client ID. Other nodes have then ended their sessions with the ID, except
    /// persistent ones that still belong to them. If another node hangs, the call waits until that node is marked as
    /// down, so the caller must limit the time.
    ///
    /// # Errors
    /// Returns an error if a newer connection claims the same ID.
    pub async fn claim(
        &self,
        client_id: &str,
        contest: ConflictPolicy,
    ) -> Result<ClaimOutcome, ClaimError> {
        let coordinator = || self.coordinator_of(client_id);
        let claim = |request| ClaimFrame::Claim {
            request,
            members_id: self.members.load().id,
            client_id: client_id.to_owned(),
        };
        // Marks the ID as possibly unused when the claim ends, unless it was refused. The coordinator may have granted a
        // claim whose caller stops waiting, and the client of a granted claim may never attach.
        let mut may_be_granted = DropGuard::new(true, |may_be_granted| {
            if may_be_granted {
                self.possibly_unused.mark(client_id);
            }
        });
        let outcome = self
            .request(Some(client_id), contest, coordinator, claim)
            .await;
        *may_be_granted = matches!(outcome, Ok(ClaimOutcome::Granted(_)));
        outcome
    }

    /// Ends a client's session on another node. Waits until that node responds, so the caller must
    /// limit the time.
    ///
    /// # Errors
    /// Returns an error if the node refuses the request.
    pub async fn end_remote_session(
        &self,
        node: NodeId,
        client_id: &str,
    ) -> Result<ClaimOutcome, ClaimError> {
        let end = |request| ClaimFrame::End {
            request,
            client_id: client_id.to_owned(),
        };
        self.request(None, ConflictPolicy::Insist, || node, end)
            .await
    }

    /// Sends a request about a client ID and waits for the response. Repeats the request
    /// periodically and after each change of the cluster's members, because its receiver may have
    /// missed it or changed.
    async fn request(
        &self,
        claimed: Option<&str>,
        contest: ConflictPolicy,
        target: impl Fn() -> NodeId,
        frame: impl Fn(u64) -> ClaimFrame,
    ) -> Result<ClaimOutcome, ClaimError> {
        let (answer, mut outcome) = oneshot::channel();
        let request = ClaimRequest {
            client_id: claimed.map(Arc::from),
            members_id: self.members.load().id,
            contest,
            reply: answer,
        };
        let mut request = RequestGuard::new(&self.requests, request);
        loop {
            let change = self.changes.notified();
            if claimed.is_some() {
                request.renumber_if_members_changed(self.members.load().id);
            }
            let _ = self.send(target(), frame(request.number));
            tokio::select! {
                biased;
                answer = &mut outcome => return answer.map_err(|_| ClaimError::Superseded),
                () = change => {}
                () = sleep(RETRY_INTERVAL) => {}
            }
        }
    }

    /// Reports to the coordinator that this node no longer needs a client ID. Does nothing if a new connection on this
    /// node claims or owns the ID, or if the client has an unfinished will or queued messages here. `is_needed`
    /// returns whether the client's session needs the ID.
    pub fn release(&self, client_id: &str, is_needed: impl FnOnce() -> bool) {
        // A new connection first claims its client ID, then attaches, and then has a session. The checks follow this
        // order, so that a connection that advances meanwhile is still found.
        let last = self
            .requests
            .lock()
            .last_request_number_unless_claim_pending(client_id);
        let Some(last) = last else { return };
        if self.attaching.has_guard_for(client_id) || is_needed() || self.queued.contains(client_id)
        {
            return;
        }
        let coordinator = self.coordinator_of(client_id);
        let released = ClaimFrame::Released {
            client_id: client_id.to_owned(),
            last,
        };
        if self.send(coordinator, released).is_err() {
            self.possibly_unused.mark(client_id);
        }
    }

    fn send(&self, to: NodeId, frame: ClaimFrame) -> Result<(), SendError> {
        if to == self.me {
            self.receive(to, frame);
            return Ok(());
        }
        self.transport
            .send(to, Channel::Messages, 1, encode(&frame))
    }

    fn send_replies(&self, replies: Replies) {
        for (node, frame) in replies {
            // If a response to a claim is lost, the claiming node repeats the claim.
            let _ = self.send(node, frame);
        }
    }

    /// Requests the end of a session on this node, even if the session is persistent.
    pub fn end_local_session(&self, client_id: &str) {
        self.attaching.evict(Eviction {
            client_id: client_id.into(),
            is_forced: true,
            request: None,
        });
    }
}
