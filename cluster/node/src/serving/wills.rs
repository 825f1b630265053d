//! Publication of the wills of clients without a persistent session, see `clients/wills.rs`.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::ports::{Commit, PendingAcks};
use dunlin_router::{Dispatch, Router, WillOwner};
use tokio::task::{spawn_local, yield_now};
use tokio::time::{sleep, timeout};

use crate::clients::wills::{Content, DueWill, Kind, WillEvent};
use crate::node::Node;

/// Maximum number of wills that are published together.
const MAX_BATCH: usize = 256;

/// Time for which a will waits for a response of all nodes. Afterwards, its backup nodes and a majority are enough.
const ALL_NODES_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval between checks whether the backup nodes of a will and a majority have responded.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Time for other nodes to confirm a published will. Afterwards, it is enough that the will is in the queues for them.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum time for which a client's next connection waits until its published will has reached the nodes with QoS 0
/// subscribers, so that new messages don't overtake the will. It is short, because the will's backups remain during the
/// wait, and would publish it a second time if this node failed.
const QOS_0_WILL_DELIVERY_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone)]
struct WillPublisher {
    node: Arc<Node>,
    router: Arc<Router>,
    dispatch: Rc<RefCell<Dispatch>>,
}

/// Publishes due wills while the node is running. Only the first call has an effect.
pub(super) async fn publish_wills(node: Arc<Node>, dispatch: Rc<RefCell<Dispatch>>) {
    let router = dispatch.borrow().router().clone();
    let Some(mut queue) = node.take_will_events() else {
        return;
    };
    let publisher = WillPublisher {
        node,
        router,
        dispatch,
    };
    let mut events = Vec::new();
    while queue.recv_many(&mut events, MAX_BATCH).await > 0 {
        let mut due = Vec::new();
        for event in events.drain(..) {
            match event {
                WillEvent::Due(will) => due.push(will),
                WillEvent::Finished(client_id) => publisher.node.release_if_unused(&client_id),
            }
        }
        if !due.is_empty() {
            spawn_local(publisher.clone().publish_after_cluster_contact(due));
        }
        yield_now().await;
    }
}

impl WillPublisher {
    /// Publishes each will once this node knows that it was in contact with the cluster after the will became due. A
    /// node that is cut off leaves the publication to the backup nodes, because it could not tell them that it has
    /// published the wills.
    async fn publish_after_cluster_contact(self, mut waiting: Vec<DueWill>) {
        let wills = self.node.wills();
        let since = self.router.now().monotonic;
        self.request_responses(&mut waiting);
        let responses = waiting.iter().flat_map(|it| &it.earlier_messages);
        if timeout(ALL_NODES_TIMEOUT, wait_for_all(responses))
            .await
            .is_err()
        {
            waiting
                .iter()
                .for_each(|will| wills.request_backup_confirmations(will.id));
        }
        loop {
            waiting.retain(|will| wills.is_due(will.id));
            let may_serve = self.router.may_serve(self.router.now().monotonic);
            let has_majority = self.node.had_majority_after(since);
            let is_ready = |will: &mut DueWill| {
                let has_contact = will.earlier_messages.iter().all(|it| it.is_complete())
                    || has_majority && wills.is_confirmed(will.id);
                has_contact && !wills.is_contested(will.id) || wills.is_stopping()
            };
            let ready = waiting.extract_if(.., |will| may_serve && is_ready(will));
            self.publish(ready.collect());
            if waiting.is_empty() {
                return;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// For wills taken over from a failed node, asks all other nodes for an acknowledgement, which proves that this
    /// node is in contact with them. For its own clients' wills, this node asked when the connection ended.
    fn request_responses(&self, wills: &mut [DueWill]) {
        let mut responses = None;
        for will in wills.iter_mut().filter(|it| it.earlier_messages.is_none()) {
            let request = || self.dispatch.borrow_mut().request_all_acks();
            will.earlier_messages = responses.get_or_insert_with(request).clone();
        }
    }

    fn publish(&self, mut wills: Vec<DueWill>) {
        if wills.is_empty() {
            return;
        }
        let mut dispatch = self.dispatch.borrow_mut();
        let commits = wills
            .iter_mut()
            .filter_map(|will| publish_one(&mut dispatch, will));
        let commit = commits.max().unwrap_or_default();
        let acks = [dispatch.take_pending_acks(), dispatch.request_all_acks()];
        dispatch.flush();
        spawn_local(self.clone().finish(wills, commit, acks));
    }

    /// Completes the publication of wills: waits until other nodes have received them or they are durably queued, so
    /// that a failure of this node cannot lose them, and then deletes them on their backup nodes.
    async fn finish(
        self,
        mut wills: Vec<DueWill>,
        commit: Commit,
        [above_qos_0, all]: [Option<Arc<PendingAcks>>; 2],
    ) {
        let (is_confirmed, _) = tokio::join!(
            self.wait_until_confirmed_or_queued(&wills, &above_qos_0),
            timeout(QOS_0_WILL_DELIVERY_TIMEOUT, wait_for_all(&all))
        );
        let commit = if is_confirmed {
            commit
        } else {
            self.router.last_recorded_log_position()
        };
        self.router.wait_for_commit(commit).await;
        let mut with_state: Vec<_> = wills.extract_if(.., |will| will.state.is_some()).collect();
        if !with_state.is_empty() {
            for will in &mut with_state {
                will.earlier_messages = all.clone();
            }
            spawn_local(self.clone().publish_after_cluster_contact(with_state));
        }
        for will in wills.iter().filter(|it| self.node.wills().is_due(it.id)) {
            let claims = self.node.claims();
            let sessions = self.node.directory();
            match sessions
                .client_hash(&will.client_id)
                .and_then(|it| sessions.session(it))
            {
                // While this node keeps the client ID, a client with a persistent session on another node cannot
                // connect. So keep the ID only until the disconnect event has reached the live nodes and the session's
                // store, without waiting for other nodes that are down.
                Some(session) if will.will.kind() == Kind::Presence => {
                    let live = self.node.live_peers().into_iter().map(|(_, store)| store);
                    for store in live.chain([session.store]) {
                        claims.queued.keep_client_id_until_delivered_to(
                            store.get(),
                            &will.client_id,
                            will.publisher,
                        );
                    }
                }
                _ => claims.keep_client_id_while_queued(&will.client_id, will.publisher),
            }
            self.node.wills().published(will.id);
        }
    }

    /// Returns `true` once other nodes have confirmed published wills, or `false` once the wills are queued for the
    /// nodes that don't respond. Until then, the next messages of their clients could overtake them.
    async fn wait_until_confirmed_or_queued(
        &self,
        published: &[DueWill],
        acks: &Option<Arc<PendingAcks>>,
    ) -> bool {
        if timeout(CONFIRMATION_TIMEOUT, wait_for_all(acks))
            .await
            .is_ok()
        {
            return true;
        }
        let wills = self.node.wills();
        let queued = self.node.links().track_unconfirmed_qos_1_messages();
        while !wills.is_stopping() && published.iter().any(|it| wills.is_due(it.id)) {
            if timeout(CHECK_INTERVAL, queued.wait()).await.is_ok() {
                break;
            }
        }
        false
    }
}

/// Publishes a will, a disconnect event, or the state "offline" that follows the event. Returns its position in the
/// store's log.
fn publish_one(dispatch: &mut Dispatch, due: &mut DueWill) -> Option<Commit> {
    if let Some(state) = due.state.take() {
        return Some(dispatch.publish_state(&state));
    }
    match &due.will {
        Content::Presence(record) => {
            let (commit, state) = dispatch.publish_disconnect(record, due.publisher)?;
            due.state = Some(state);
            Some(commit)
        }
        Content::Will(will) => {
            let identity = due.identity.as_deref();
            let owner = identity.map(|identity| WillOwner::Identity(&due.client_id, identity));
            let is_permitted = owner.is_none_or(|owner| dispatch.permits_will(will, owner));
            is_permitted.then(|| {
                dispatch.publish_cluster_will(will, due.publisher, &due.client_id, identity)
            })
        }
    }
}

async fn wait_for_all(all: impl IntoIterator<Item = &Arc<PendingAcks>>) {
    for acks in all {
        acks.wait().await;
    }
}
