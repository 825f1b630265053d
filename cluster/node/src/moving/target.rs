//! Target of a move: copies sessions from the source, assigns them to its store, and continues their connections.

mod preconditions;
mod record;

use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dunlin_connection::{ConnectionState, OpenRelay, PausedRelay};
use dunlin_journal::SessionRecord;
use dunlin_meta::{ClientHash, Command, NodeId, StoreId};
use dunlin_router::{
    ArrivingSession, BacklogTransfer, Dispatch, Router, Session, is_feed_client_id,
};
use tokio::task::spawn_local;
use tokio::time::{Instant, timeout, timeout_at};

use super::backlogs;
use super::flush::{Flusher, commit_recorded};
use super::precopy::{self, Precopies};
use super::settling::{assign_sessions_to_store, unregister_deleted_session_copies};
use super::stream::{MoveError, MoveStream, STEP_TIMEOUT};
use crate::clients::moves::MoveGuard;
use crate::clients::requests::ConflictPolicy;
use crate::frames::moves::{FreezeSessionsRequest, MoveFrame, RelayPosition, read_entries};
use crate::node::Node;
use record::read_record;

/// Maximum time for a relay to reach the end of its client's current packet.
const RELAY_PAUSE_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum time for the source to confirm that it has deleted the moved sessions with their queues. If this time passes
/// without the confirmation, the target disconnects the sessions' clients.
const DELETION_TIMEOUT: Duration = Duration::from_secs(8);

/// Function that applies the access rules of this node to the copy of a session.
type Prepare = dyn Fn(&Arc<Session>);

/// This node in its role as the receiver of persistent sessions that move here from other nodes.
pub(super) struct Target {
    pub node: Arc<Node>,
    pub router: Arc<Router>,
    pub dispatch: Rc<RefCell<Dispatch>>,
    pub prepare: Box<Prepare>,
}

/// Sessions to move from one node.
#[derive(Default)]
pub(super) struct SessionsToMoveHere {
    pub relays: Vec<OpenRelay>,
    /// Number of sessions to take from the store of a removed node, besides those named by `relays` and `bridges`.
    pub spare: u64,
    /// See [`FreezeSessionsRequest::bridges`].
    pub bridges: Vec<String>,
    /// Client IDs of one queue, stream or partition, with its dead letters. They move without other sessions.
    pub spread: Vec<String>,
    /// Whether `spread` may exceed what is left of `limits.disk`.
    pub may_exceed_budget: bool,
    /// Whether a move of spread sessions has failed since the last successful one. Refusals by busy sources don't count.
    pub follows_failure: bool,
}

/// One move in progress.
struct Batch<'a> {
    target: &'a Target,
    store: StoreId,
    from: NodeId,
    source: MoveStream,
    flusher: Flusher,
    /// This node's copies of the moving sessions. The key is the session's position in the source's response.
    copies: BTreeMap<u64, Copy>,
    /// Clients for which this node has proposed to record in the metadata log that it has a copy of their session.
    listed: Vec<ClientHash>,
    precopies: Precopies,
}

/// Session that the node it is leaving has frozen and offered to this node.
struct Offer {
    position: u64,
    client: ClientHash,
    transfer: BacklogTransfer,
    connection: Option<(PausedRelay, ConnectionState)>,
    guard: MoveGuard,
}

struct Copy {
    offer: Offer,
    arriving: ArrivingSession,
    has_queue: bool,
}

impl Target {
    /// Moves sessions from another node to this one. Returns their number. Never returns if this node stops or is
    /// removed before it knows the outcome.
    pub async fn take_sessions(
        self: &Rc<Self>,
        from: NodeId,
        wanted: SessionsToMoveHere,
    ) -> Result<usize, MoveError> {
        let (node, moves) = (&self.node, self.node.moves());
        // Read the applied log index before the owners of the stores. If an owner changes after that index, the
        // metadata log refuses the move, so an outdated list of owners does no harm.
        let mut began_at = moves.applied_log_index().reached();
        let owners = moves.cluster_session_stores().owners;
        let store = node.store_id().filter(|_| owners.contains(&from));
        let store = store.ok_or(MoveError::Unavailable)?;
        // The move pauses its clients. So first check that it is likely to succeed quickly: this node's store has a
        // replica, and a flush shows that all nodes deliver their pending messages in time.
        self.check_replica(store, from).await?;
        let mut source = MoveStream::open(node, from).await?;
        if !wanted.spread.is_empty() {
            self.reserve(&wanted, &owners, &mut source).await?;
        }
        let mut batch = Batch {
            target: self,
            store,
            from,
            source,
            flusher: Flusher::open(node, &owners).await?,
            copies: BTreeMap::new(),
            listed: Vec::new(),
            precopies: Precopies::new(),
        };
        if wanted.spread.is_empty() {
            batch.flush().await?;
        } else {
            began_at = batch.precopy_and_stop(&wanted, &owners).await?;
        }
        let offers = batch.request(began_at, wanted).await?;
        let count = offers.len();
        let (result, assigned) = match batch.copy(offers).await {
            Ok(clients) if clients.is_empty() => (Ok(()), HashSet::new()),
            Ok(clients) => {
                let outcome = assign_sessions_to_store(node, batch.store, &clients, began_at).await;
                let Some((result, assigned)) = outcome else {
                    batch.close_relays();
                    return pending().await;
                };
                (result.map_err(MoveError::from), assigned)
            }
            Err(error) => (Err(error), HashSet::new()),
        };
        debug_assert!(assigned.len() <= count, "only offered sessions move");
        batch.finish(self, &assigned).await;
        moves
            .arrived
            .fetch_add(assigned.len() as u64, Ordering::Relaxed);
        moves
            .cancelled
            .fetch_add((count - assigned.len()) as u64, Ordering::Relaxed);
        if assigned.is_empty() {
            return result.map(|()| 0);
        }
        tracing::info!(node = %from, sessions = assigned.len(), "moved persistent sessions from another node to this one");
        Ok(assigned.len())
    }

    /// Activates a session that has moved here. This node takes over the client's relayed connection if the source has
    /// confirmed that it no longer serves it (`has_source_finished`), and closes the connection otherwise.
    async fn open(
        self: Rc<Self>,
        Copy {
            offer,
            mut arriving,
            ..
        }: Copy,
        has_source_finished: bool,
    ) {
        let connection = match offer.connection {
            Some((relay, _)) if !has_source_finished => {
                relay.close();
                None
            }
            connection => connection,
        };
        // Claim the client ID, so that its coordinator knows the new owner. The client stays connected even if the
        // claim fails, because all nodes route newer connections with this ID to the node with the session anyway.
        let claim = self
            .node
            .claims()
            .claim(&offer.guard.client_id, ConflictPolicy::Insist);
        let _claim = if connection.is_some() {
            timeout(STEP_TIMEOUT, claim).await.ok()
        } else {
            None
        };
        arriving.allow_connections(&mut self.dispatch.borrow_mut());
        if let Some((relay, state)) = connection
            && relay.continue_locally(state).await
        {
            return;
        }
        arriving.detach_after_client_disconnected(&mut self.dispatch.borrow_mut());
    }
}

impl Batch<'_> {
    async fn flush(&mut self) -> Result<(), MoveError> {
        self.flusher
            .flush(&self.target.node, &self.target.router)
            .await
    }

    /// Copies the backlogs of reserved sessions while the source serves them, and then makes it stop. `flushed` are the
    /// nodes that the flusher was opened for. Returns the log index at which the move itself begins.
    async fn precopy_and_stop(
        &mut self,
        wanted: &SessionsToMoveHere,
        flushed: &[NodeId],
    ) -> Result<u64, MoveError> {
        let target = self.target;
        let Target { node, router, .. } = target;
        let started = Instant::now();
        let fetch = precopy::fetch(router, &wanted.spread, &mut self.source, || {
            target.has_room()
        });
        // On a slow link, the copy can make a concurrent flush time out. So a retry flushes before and after the copy.
        self.precopies = if wanted.follows_failure {
            fetch.await?
        } else {
            let flush = self.flusher.flush(node, router);
            let ((), precopies) = tokio::try_join!(flush, fetch)?;
            precopies
        };
        let began_at = node.moves().applied_log_index().reached();
        let owners = node.moves().cluster_session_stores().owners;
        if !owners.contains(&self.from) {
            return Err(MoveError::Unavailable);
        }
        target.check_replica(self.store, self.from).await?;
        // The copy can take so long that idle streams end, and that the first flush says nothing any more.
        let is_outdated = owners != flushed || started.elapsed() > STEP_TIMEOUT;
        if is_outdated {
            self.flusher = Flusher::open(node, &owners).await?;
        }
        if is_outdated || wanted.follows_failure {
            self.flush().await?;
        }
        precopy::stop(&mut self.source).await?;
        Ok(began_at)
    }

    /// Pauses the relayed connections in `wanted`, and asks the node that has their sessions to freeze them for the
    /// move. Returns the sessions that it has frozen.
    async fn request(
        &mut self,
        began_at: u64,
        wanted: SessionsToMoveHere,
    ) -> Result<Vec<(Offer, SessionRecord)>, MoveError> {
        let Target { node, router, .. } = self.target;
        let pausing: Vec<_> = wanted.relays.into_iter().map(OpenRelay::pause).collect();
        let (deadline, mut paused) = (Instant::now() + RELAY_PAUSE_TIMEOUT, Vec::new());
        for relay in pausing {
            if let Ok(Ok(relay)) = timeout_at(deadline, relay).await {
                paused.push(relay);
            }
        }
        let relays = paused.iter().map(|it| RelayPosition {
            id: it.id,
            forwarded_bytes: it.forwarded_bytes,
        });
        let request = FreezeSessionsRequest {
            began_at,
            relays: relays.collect(),
            spare: wanted.spare,
            bridges: wanted.bridges,
        };
        let free_bytes = router.remaining_backlog_budget_bytes();
        let hold = MoveFrame::HoldWithBacklogs {
            request,
            free_bytes,
        };
        self.source.send(hold).await?;
        let mut offers = Vec::new();
        for position in 0.. {
            let mut frame = self.source.receive(STEP_TIMEOUT).await?;
            let mut transfer = BacklogTransfer::InMemory;
            if frame == (MoveFrame::HasBacklog {}) {
                transfer = BacklogTransfer::ByPages;
                frame = self.source.receive(STEP_TIMEOUT).await?;
            }
            let session = match frame {
                MoveFrame::Session { session } => session,
                MoveFrame::Done {} => break,
                _ => return Err(MoveError::UnexpectedFrame),
            };
            let record = read_record(&session, router.now().wall)?;
            let mut connection = None;
            if record.disconnected_at().is_none() {
                let at = paused.iter().position(|relay| relay.id == session.relay);
                let relay = paused.swap_remove(at.ok_or(MoveError::UnexpectedFrame)?);
                let aliases = session
                    .aliases
                    .into_iter()
                    .map(|it| (it.alias, it.topic))
                    .collect();
                connection = Some((
                    relay,
                    ConnectionState {
                        sent_bytes: session.sent_bytes,
                        aliases,
                    },
                ));
            }
            let client_id = record.client_id.clone();
            let guard = node.moves().begin(&client_id, &node.claims().attaching);
            if let Some((client, guard)) = node.directory().client_hash(&client_id).zip(guard) {
                offers.push((
                    Offer {
                        position,
                        client,
                        transfer,
                        connection,
                        guard,
                    },
                    record,
                ));
            }
        }
        Ok(offers)
    }

    /// Creates durable copies of sessions. Returns the clients whose copies can replace the originals.
    async fn copy(
        &mut self,
        offers: Vec<(Offer, SessionRecord)>,
    ) -> Result<Vec<ClientHash>, MoveError> {
        let Target {
            node,
            router,
            dispatch,
            prepare,
        } = self.target;
        if offers.is_empty() {
            return Ok(Vec::new());
        }
        self.listed = offers.iter().map(|(offer, _)| offer.client).collect();
        let list = Command::SetCopies {
            store: self.store,
            clients: self.listed.clone(),
            are_present: true,
        };
        // Before creating the session copies, wait until all earlier messages have been delivered (flush). Otherwise a
        // copy could get a message that the client has already received from the original session on the source.
        let (listed, flushed) =
            tokio::join!(timeout(STEP_TIMEOUT, node.propose(list)), self.flush());
        listed??;
        flushed?;
        for (offer, record) in offers {
            if let Some(arriving) = ArrivingSession::new(record, offer.transfer, &dispatch.borrow())
            {
                prepare(arriving.session());
                self.copies.insert(
                    offer.position,
                    Copy {
                        offer,
                        arriving,
                        has_queue: false,
                    },
                );
            }
        }
        if self.copies.is_empty() {
            return Err(MoveError::NoCopies);
        }
        // Wait until the subscriptions of the session copies are in the metadata log. Requesting the view also waits
        // until this node has applied that entry, so the flush below makes all other nodes apply it too.
        let announced = async {
            node.metadata()
                .wait_until_logged()
                .await
                .and(node.view().await)
        };
        timeout(STEP_TIMEOUT, announced)
            .await?
            .ok_or(MoveError::Unavailable)?;
        // From now on, all nodes send new messages to the copies, and the original sessions on the source have all
        // earlier messages.
        self.flush().await?;
        self.import().await?;
        self.flush().await?;
        let mut clients = Vec::new();
        for (position, copy) in &self.copies {
            let session = copy.arriving.session();
            let is_feed = is_feed_client_id(&session.client_id);
            if copy.has_queue {
                copy.arriving.merge_imported_and_local_messages().await;
            } else if !is_feed {
                continue;
            }
            if is_feed || copy.offer.transfer == BacklogTransfer::ByPages {
                let has_room = || self.target.has_room();
                let precopy = self.precopies.remove(&*session.client_id);
                backlogs::fetch(
                    router,
                    (*position, session),
                    precopy,
                    &mut self.source,
                    has_room,
                )
                .await?;
            }
            debug_assert!(
                self.listed.contains(&copy.offer.client),
                "the metadata log lists each copy"
            );
            clients.push(copy.offer.client);
        }
        commit_recorded(router, STEP_TIMEOUT).await?;
        // Check again: a commit also completes if an unresponsive follower is dropped, which can leave the session
        // copies without a replica.
        self.target.check_replica(self.store, self.from).await?;
        Ok(clients)
    }

    /// Disconnects the clients whose relays are paused for the move.
    fn close_relays(&mut self) {
        for copy in self.copies.values_mut() {
            if let Some((relay, _)) = copy.offer.connection.take() {
                relay.close();
            }
        }
    }

    fn has_shared_subscriptions(&self) -> bool {
        let mut sessions = self.copies.values().map(|copy| copy.arriving.session());
        sessions.any(|session| session.has_shared_subscriptions())
    }

    /// Requests the queues of the sessions from the source, and adds them to the copies.
    async fn import(&mut self) -> Result<(), MoveError> {
        let router = &self.target.router;
        self.source.send(MoveFrame::Export {}).await?;
        loop {
            match self.source.receive(2 * STEP_TIMEOUT).await? {
                MoveFrame::Queue {
                    session,
                    entries,
                    is_last,
                } => {
                    if let Some(copy) = self.copies.get_mut(&session) {
                        copy.arriving
                            .import(read_entries(&entries, router.now().wall)?);
                        copy.has_queue = is_last;
                    }
                }
                MoveFrame::Session { session } => {
                    let record = read_record(&session, router.now().wall)?;
                    let mut copies = self.copies.values();
                    let copy = copies.find(|copy| *copy.offer.guard.client_id == *record.client_id);
                    if let Some((copy, arrivals)) = copy.zip(record.arrivals()) {
                        copy.arriving.import_arrival_times(arrivals.clone());
                    }
                }
                MoveFrame::Done {} => return Ok(()),
                _ => return Err(MoveError::UnexpectedFrame),
            }
            if router.is_store_busy() {
                commit_recorded(router, STEP_TIMEOUT).await?;
            }
            if !self.target.has_room() {
                // The source only confirms the end of the move after this response.
                while self.source.receive(STEP_TIMEOUT).await? != (MoveFrame::Done {}) {}
                return Err(MoveError::Unavailable);
            }
        }
    }

    /// Ends the move. Activates this node's copies of the sessions that the metadata log has `assigned` to it, and
    /// deletes the copies of all other sessions.
    async fn finish(mut self, target: &Rc<Target>, assigned: &HashSet<ClientHash>) {
        let has_source_finished = self.finish_move_on_source_node(assigned).await.is_ok();
        let mut guards = Vec::new();
        for (_, copy) in self
            .copies
            .extract_if(.., |_, it| !assigned.contains(&it.offer.client))
        {
            copy.arriving.discard(&mut target.dispatch.borrow_mut());
            guards.push(copy.offer.guard);
        }
        debug_assert_eq!(
            self.copies.len(),
            assigned.len(),
            "each assigned session has a copy"
        );
        if self.has_shared_subscriptions() {
            self.wait_for_forwarded_shared_messages().await;
        }
        for mut copy in self.copies.into_values() {
            copy.arriving.adopt_queue().await;
            spawn_local(target.clone().open(copy, has_source_finished));
        }
        self.listed.retain(|client| !assigned.contains(client));
        unregister_deleted_session_copies(&target.node, &target.router, self.store, self.listed)
            .await;
    }

    /// Tells the source node that the move is over, and waits until it has deleted the sessions `assigned` to this node
    /// and resumed the sessions that stay with it.
    async fn finish_move_on_source_node(
        &mut self,
        assigned: &HashSet<ClientHash>,
    ) -> Result<(), MoveError> {
        let time = if assigned.is_empty() {
            STEP_TIMEOUT
        } else {
            DELETION_TIMEOUT
        };
        self.source.send(MoveFrame::Finish {}).await?;
        self.source.expect(MoveFrame::Done {}, time).await
    }

    /// Waits for messages of shared subscriptions that reached the source node after the export of the queues, and
    /// that it forwards to this node. They can then be sorted into the sessions' queues ahead of newer messages.
    async fn wait_for_forwarded_shared_messages(&mut self) {
        // A flush waits until all messages in transit have made one hop. These messages need two: from the publisher's
        // node to the sessions' old node, and from there to this node.
        if self.flush().await.is_ok() && self.flush().await.is_ok() {
            return;
        }
        // A third node may have failed, so ask only the source. If that fails too, the messages still arrive, but possibly
        // after newer ones.
        let flush_source = async {
            let mut source = MoveStream::open(&self.target.node, self.from).await?;
            source.call(MoveFrame::Flush { index: 0 }).await
        };
        let _ = timeout(STEP_TIMEOUT, flush_source).await;
    }
}
