//! Choice of the node that serves a client.

mod entries;

use std::sync::{Arc, Weak};
use std::time::Duration;

use dunlin_connection::SessionRequest;
use dunlin_meta::{ClientHash, Command, Generation, NodeId, PersistentSession, StoreId};
use dunlin_router::{BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX, Router};
use tokio::time::sleep;

use super::spread::is_spread;
use crate::clients::claims::Claims;
use crate::clients::moves::SessionMoves;
use crate::clients::requests::{ClaimError, ClaimOutcome, ConflictPolicy};
use crate::clients::session_directory::SessionDirectory;
use crate::metadata::handle::MetadataHandle;

/// Maximum number of attempts to find a session that is moving between nodes.
const MAX_ATTEMPTS: usize = 3;

/// Time for which only the designated node creates the session of a queue, stream or partition.
const HEAD_START: Duration = Duration::from_millis(300);

/// Location of a client's session.
pub enum SessionPlacement {
    /// The session is on this node, or will be created here. Until the guard is dropped, newer connections with the
    /// same client ID on other nodes wait, and a persistent session keeps its entry in the metadata log.
    Local(Option<Box<dyn Send>>),
    /// Another node has the session, or has queued messages of the client that its new messages must not overtake.
    Remote(NodeId),
}

/// Reason why no node can serve a client at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// This node accepts no clients. Contains the reason.
    #[error("{0}")]
    NotReady(&'static str),
    /// The node with the client's session is down.
    #[error("the node with the client's session is down")]
    OwnerDown,
    /// A newer connection has the client ID.
    #[error("{0}")]
    Claim(#[from] ClaimError),
    /// This node has not joined the cluster yet, so it has no session store for a new session.
    #[error("this node has not joined the cluster yet")]
    NotAMember,
    /// The client's session moved between nodes at each attempt to find it.
    #[error(
        "cannot locate or create the client's session after several attempts, probably because the client is \
         connecting to several nodes at the same time"
    )]
    Moving,
}

/// Finds sessions in the cluster, and creates new ones on this node.
pub(crate) struct SessionPlacer {
    pub me: NodeId,
    pub router: Weak<Router>,
    pub directory: Arc<SessionDirectory>,
    pub claims: Arc<Claims>,
    pub moves: Arc<SessionMoves>,
    pub metadata: MetadataHandle,
}

impl SessionPlacer {
    /// Finds the node that has a client's session or is going to create it. If the result is this node, connections
    /// with the client ID on other nodes have ended, and a local one is taken over as usual.
    pub async fn find(
        self: &Arc<Self>,
        request: SessionRequest<'_>,
    ) -> Result<SessionPlacement, PlacementError> {
        let SessionRequest {
            client_id,
            is_persistent: persistent,
            is_relayed,
            may_be_foreign,
            has_other_mount_points,
            ..
        } = request;
        let sessions = &self.directory;
        // A node of 0.5.0 would check no owner, and would keep the client relayed.
        let needs_check_by = |node: NodeId| {
            may_be_foreign && (has_other_mount_points || sessions.checks_session_owners(node))
        };
        let Some(client) = sessions.client_hash(client_id) else {
            return Ok(SessionPlacement::Local(None));
        };
        for _ in 0..MAX_ATTEMPTS {
            self.moves.wait_for(client_id).await;
            self.remove_unused_entry(client_id, client).await;
            if let Some(session) = sessions.session(client) {
                let owner = sessions.owner(session.store);
                let needs_check = match owner {
                    Some(owner) => needs_check_by(owner),
                    // A session in memory has ended with its node, so it has no owner to protect.
                    None => may_be_foreign && !sessions.is_in_memory(session.store),
                };
                let clean_start = request.clean_start && !needs_check;
                match owner {
                    Some(owner) if owner == self.me => {}
                    Some(owner) if !clean_start => return Ok(SessionPlacement::Remote(owner)),
                    None if !clean_start => return Err(PlacementError::OwnerDown),
                    Some(owner) => {
                        let ended = self.end_remote_session(owner, session.store, client_id);
                        let Some(ended) = ended.await? else {
                            continue;
                        };
                        self.end_session(client, session).await;
                        if let ClaimOutcome::KeptBy(node) = ended {
                            return Ok(SessionPlacement::Remote(node));
                        }
                    }
                    None => {
                        // The session's node is down, so the end of the session is only recorded in the metadata log.
                        // That node deletes its copy when it restarts and reads the entry.
                        self.end_session(client, session).await;
                        // The node may have restarted before the session ended in the metadata log,
                        // and then still has the session.
                        if let Some(owner) = sessions.owner(session.store) {
                            self.end_remote_session(owner, session.store, client_id)
                                .await?;
                        }
                    }
                }
            }
            let session = sessions.session(client);
            // A node that holds the ID of a session here has nothing to protect, and couldn't serve the client.
            let is_here = session.is_some_and(|it| sessions.owner(it.store) == Some(self.me));
            // A relayed client may have given up and reconnected elsewhere without this node knowing yet. If it has no
            // persistent session here, any connection with its ID on another node is newer than the relayed one. So
            // this node gives up instead of closing that connection.
            let contest = if is_relayed && session.is_none() {
                ConflictPolicy::GiveUp
            } else if may_be_foreign && !is_relayed && !is_here {
                ConflictPolicy::Follow
            } else {
                ConflictPolicy::Insist
            };
            let mut outcome = self.claims.claim(client_id, contest).await?;
            if contest == ConflictPolicy::Follow
                && matches!(outcome, ClaimOutcome::KeptBy(node) if !needs_check_by(node))
            {
                outcome = self.claims.claim(client_id, ConflictPolicy::Insist).await?;
            }
            let claimed = match outcome {
                ClaimOutcome::Granted(claimed) => claimed,
                ClaimOutcome::KeptBy(node) => return Ok(SessionPlacement::Remote(node)),
            };
            if !persistent && claimed.as_ref().is_some_and(|claimed| claimed.is_takeover) {
                // The previous connection may have created a persistent session in the metadata log
                // that this node has not applied yet.
                self.catch_up(client).await;
            }
            if self.moves.is_moving(client_id) {
                continue;
            }
            let pin = persistent.then(|| self.pin(client_id, client));
            // An unused entry may be ending. The proposal follows that end, and is refused if the entry stays.
            if persistent
                && (self.unused_entry(client_id, client).is_some()
                    || sessions.session(client).is_none())
            {
                let store = sessions.own_store().ok_or(PlacementError::NotAMember)?;
                let begin = Command::BeginSession { client, store };
                let _ = self.metadata.propose(begin).await;
            }
            // If another node has created a session for the client first, that session is found in the next attempt.
            let is_placed = match sessions.session(client) {
                Some(session) => sessions.owner(session.store) == Some(self.me),
                None => !persistent,
            };
            if is_placed {
                return Ok(SessionPlacement::Local(Some(Box::new((pin, claimed)))));
            }
        }
        Err(PlacementError::Moving)
    }

    /// Returns whether this node runs the bridge or webhook with this client ID.
    pub async fn claim_bridge(self: &Arc<Self>, client_id: &str) -> bool {
        let sessions = &self.directory;
        let (Some(client), Some(store)) = (sessions.client_hash(client_id), sessions.own_store())
        else {
            return false;
        };
        if !self.moves.try_pin_bridge_session(client_id) {
            return false;
        }
        let _pin = self.pin(client_id, client);
        self.remove_unused_entry(client_id, client).await;
        if sessions.session(client).is_none() && is_spread(client_id) {
            self.let_designated_node_go_first(client_id, store).await;
        }
        let is_here = match sessions.session(client) {
            Some(session) => session.store == store,
            None => {
                // A bridge runs on the node whose store has the bridge's session. If several nodes propose to create
                // the session, the first proposal in the metadata log wins. A failover instance proposes none: it only
                // continues the bridges of the failed node, which may get their first dead letter there.
                let begin = Command::BeginSession { client, store };
                let may_begin = client_id.starts_with(BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX)
                    || !self.is_failover_instance().await;
                may_begin && self.metadata.propose(begin).await.is_ok()
            }
        };
        if is_here {
            sessions.record_local_bridge(client);
        } else {
            self.moves.unpin_bridge_session(client_id);
            self.moves.request_bridge_session_move(client_id);
        }
        is_here
    }

    /// Lets another node run a bridge or webhook, after its session here has ended.
    pub async fn let_other_nodes_run_bridge(&self, client_id: &str) {
        let sessions = &self.directory;
        let Some(client) = sessions.client_hash(client_id) else {
            return;
        };
        sessions.remove_bridge(client);
        if let Some(session) = sessions.session(client)
            && Some(session.store) == sessions.own_store()
        {
            self.end_session(client, session).await;
        }
    }

    /// Delays the creation of a session unless it is the turn of `store`, so that new queues and partitions rarely have to
    /// move. The delay is short, because the other node may lack their configuration.
    async fn let_designated_node_go_first(&self, client_id: &str, store: StoreId) {
        let stores = self.moves.cluster_session_stores().permanent;
        if stores.len() < 2 {
            return;
        }
        // The other sessions of the same configuration are being claimed right now.
        sleep(HEAD_START / 20).await;
        let runnable = self.moves.spread.runnable();
        let rank = runnable.iter().position(|other| **other == *client_id);
        if runnable.len() > 1 && rank.is_some_and(|rank| stores[rank % stores.len()] != store) {
            sleep(HEAD_START).await;
        }
    }

    async fn is_failover_instance(&self) -> bool {
        let view = self.metadata.view().await;
        view.is_none_or(|view| view.state.failover_parent(self.me).is_some())
    }

    /// Waits until this node has applied all entries that were in the metadata log at the time of
    /// the call.
    async fn catch_up(&self, client: ClientHash) {
        // The response to a command only arrives once this node has applied all earlier log entries, so a command
        // without effect serves as a barrier. This one has no effect, because no session has generation 0.
        let generation = Generation(0);
        let end = Command::EndSession { client, generation };
        let _ = self.metadata.propose(end).await;
    }

    /// Ends a client's session on the owner of its store. Returns `None` if that node stops serving the store first,
    /// for example because it hangs and is marked as down.
    async fn end_remote_session(
        &self,
        owner: NodeId,
        store: StoreId,
        client_id: &str,
    ) -> Result<Option<ClaimOutcome>, ClaimError> {
        let directory = &self.directory;
        let owner_changed = directory.wait_for_members(|| directory.owner(store) != Some(owner));
        tokio::select! {
            biased;
            ended = self.claims.end_remote_session(owner, client_id) => ended.map(Some),
            () = owner_changed => Ok(None),
        }
    }

    async fn end_session(&self, client: ClientHash, session: PersistentSession) {
        let generation = session.generation;
        let end = Command::EndSession { client, generation };
        // Errors are ignored, because the session may have ended in the meantime.
        let _ = self.metadata.propose(end).await;
    }
}
