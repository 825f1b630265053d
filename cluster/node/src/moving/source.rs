//! Source of a move: holds sessions, sends them to the target, and deletes or continues them.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashSet};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dunlin_codec::ReasonCode;
use dunlin_connection::{BRIDGE_CLIENT_ID_PREFIX, ParkedConnection, is_reserved_client_id};
use dunlin_journal::Change;
use dunlin_meta::{ClientHash, StoreId};
use dunlin_metrics::Counter;
use dunlin_router::{
    BacklogExport, BacklogTransfer, DEAD_LETTERS_CLIENT_ID_PREFIX, DepartingSession, Dispatch,
    PrecopyReader, Router, Session, is_feed_client_id,
};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::backlogs::send_part;
use super::flush::commit_recorded;
use super::precopy::Reserved;
use super::settling::{
    assign_sessions_to_store, have_left_store, unregister_deleted_session_copies,
};
use super::stream::{MoveError, MoveStream, STEP_TIMEOUT};
use super::transfer::{BatchSize, queued_bytes};
use crate::clients::moves::MoveGuard;
use crate::frames::moves::{
    FreezeSessionsRequest, FrozenSessionState, MoveFrame, TopicAlias, put_entry,
};
use crate::node::Node;

/// Maximum number of sessions in one move.
pub(super) const MAX_SESSIONS: usize = 256;
/// Maximum time between two requests of the target, which has several steps between them.
pub(super) const TARGET_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which the store of a removed node disconnects clients whose connections could not be moved, and gives its
/// sessions to any node.
pub(super) const FORCED_MOVE_DELAY: Duration = Duration::from_secs(10);
/// Time after which the store of a removed node gives the queues and dead letters of bridges to any node. The nodes that
/// have a bridge in their configuration fetch it sooner.
const UNCONFIGURED_BRIDGE_DELAY: Duration = Duration::from_secs(12);
/// Maximum number of messages and bytes in a queue that counts as short. Sessions with longer queues only move out of
/// the store of a removed node.
const SHORT_QUEUE: (usize, usize) = (1_000, 1 << 20);
/// Size at which a frame with queue entries is complete.
const FRAME_BYTES: usize = 256 << 10;
/// Maximum time for a connection to handle its last packets, or to close.
const PARK_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum backlog with which the session of a connected client moves. A relay only pauses for some seconds, so a client
/// with a longer backlog must shorten it, or is disconnected for the move.
const MAX_CONNECTED_BACKLOG_BYTES: u64 = 128 << 20;

struct Source<'a> {
    node: &'a Node,
    router: Arc<Router>,
    store: StoreId,
    began_at: u64,
    held: Vec<FrozenSession>,
    size: BatchSize,
    /// Readers for the backlogs that are sent from disk in parts, without loading them. The key is the session's index
    /// in `held`.
    backlogs: BTreeMap<u64, BacklogExport>,
    /// Pages that were sent before the move, by client ID.
    precopied: BTreeMap<String, PrecopyReader>,
    /// Whether the target has requested the sessions' queues. From then on, it can take ownership of the sessions in
    /// the metadata log at any time.
    has_exported: bool,
}

struct FrozenSession {
    client: ClientHash,
    departing: DepartingSession,
    connection: Option<ParkedConnection>,
    guard: MoveGuard,
}

/// Serves a move from [`MoveFrame::HoldWithBacklogs`] to its end. `free_bytes` is the disk space that the target has for backlogs
/// that are streamed from disk to disk in parts.
pub(super) async fn give_sessions(
    node: &Node,
    dispatch: &RefCell<Dispatch>,
    mut stream: MoveStream,
    request: FreezeSessionsRequest,
    free_bytes: u64,
    mut reserved: Option<Reserved<'_>>,
) -> Result<(), MoveError> {
    let mut source = Source {
        node,
        router: dispatch.borrow().router().clone(),
        store: node.store_id().ok_or(MoveError::Unavailable)?,
        began_at: request.began_at,
        held: Vec::new(),
        size: BatchSize::new(free_bytes),
        backlogs: BTreeMap::new(),
        precopied: BTreeMap::new(),
        has_exported: false,
    };
    source.hold_connected(&request).await;
    if let Some(reserved) = &mut reserved {
        source.precopied = std::mem::take(&mut reserved.readers);
        for client_id in &reserved.client_ids {
            source
                .hold_internal_session(client_id, BacklogTransfer::ByPages)
                .await;
        }
    } else if let Some(time) = node.moves().time_movable_after_node_removal(source.store) {
        let is_bridge = |it: &str| it.starts_with(BRIDGE_CLIENT_ID_PREFIX);
        source
            .hold_internal_sessions(&request.bridges, is_bridge)
            .await;
        source
            .freeze_additional_sessions(
                (request.spare as usize).min(MAX_SESSIONS),
                time > FORCED_MOVE_DELAY,
            )
            .await;
        // A declared queue or stream only moves if no other session is in this batch, so that no client has to wait for
        // its long transfer.
        if source.held.is_empty() {
            source
                .hold_internal_sessions(&request.bridges, is_feed_client_id)
                .await;
        }
        let is_overdue = time > UNCONFIGURED_BRIDGE_DELAY
            && !node
                .moves()
                .spread
                .had_departure_within(UNCONFIGURED_BRIDGE_DELAY);
        if source.held.is_empty() && request.spare > 0 && is_overdue {
            let client_ids = source.stopped_bridges();
            source.hold_internal_sessions(&client_ids, |_| true).await;
        }
    }
    let sent = source.send(&mut stream).await;
    let (router, store) = (source.router.clone(), source.store);
    let moved = source
        .delete_moved_and_resume_other_sessions(dispatch)
        .await;
    // The next move needn't wait for the commit of the deletion. The guards in `moved` keep these sessions locked.
    drop(reserved);
    let finished = async { stream.send(sent.map(|()| MoveFrame::Done {})?).await };
    let clients = moved.iter().map(|(client, _)| *client).collect();
    tokio::join!(
        finished,
        unregister_deleted_session_copies(node, &router, store, clients)
    )
    .0
}

impl Source<'_> {
    /// Locks a client's session for a move. Returns `None` if the session is in use, is not in this node's store, or
    /// was created or moved here after the log index at which the target began this move.
    fn lock_session_for_move(&self, client_id: &Arc<str>) -> Option<(ClientHash, MoveGuard)> {
        let directory = self.node.directory();
        let client = directory.client_hash(client_id)?;
        let session = directory.session(client)?;
        if session.store != self.store || session.generation.0 > self.began_at {
            return None;
        }
        Some((
            client,
            self.node
                .moves()
                .begin(client_id, &self.node.claims().attaching)?,
        ))
    }

    /// Returns how the backlog of a session is transferred, or `None` if the session doesn't fit into this move. Logs a
    /// warning if it doesn't fit even alone.
    fn admit(&self, session: &Session) -> Option<BacklogTransfer> {
        if self.router.must_stay_for_clock(session) {
            return None;
        }
        let transfer = self.size.admit(&self.router, session);
        if transfer.is_none() && self.held.is_empty() && self.node.moves().start_backlog_warning() {
            tracing::warn!(
                client_id = &*session.client_id,
                backlog_bytes = session.backlog_bytes(),
                free_bytes = self.size.target_free_bytes(),
                "cannot move a session from the store of a removed node, retrying later: its backlog exceeds a \
                 quarter of limits.memory, so all nodes must be updated, and another node needs room for it in \
                 limits.disk"
            );
        }
        transfer
    }

    fn add(
        &mut self,
        (client, guard): (ClientHash, MoveGuard),
        departing: DepartingSession,
        connection: Option<ParkedConnection>,
    ) {
        debug_assert!(
            !self.has_exported,
            "all sessions are held before the export"
        );
        debug_assert!(
            self.held.iter().all(|held| held.client != client),
            "a session is held once"
        );
        debug_assert_eq!(*guard.client_id, *departing.session().client_id);
        self.size
            .add(departing.session(), departing.backlog_transfer_mode());
        self.held.push(FrozenSession {
            client,
            departing,
            connection,
            guard,
        });
    }

    async fn hold_connected(&mut self, request: &FreezeSessionsRequest) {
        let moves = self.node.moves();
        let relays = request.relays.iter().take(MAX_SESSIONS);
        let parking: Vec<_> = relays
            .map(|it| moves.relays.park(it.id, it.forwarded_bytes))
            .collect();
        let (deadline, is_abandoned) = (
            Instant::now() + PARK_TIMEOUT,
            moves.time_movable_after_node_removal(self.store).is_some(),
        );
        for parked in parking {
            let Ok(Ok(mut connection)) = timeout_at(deadline, parked).await else {
                continue;
            };
            let session = connection.session.clone();
            // Suspending the connection for the move deletes the backups of its disconnect event on other nodes. Until
            // they confirm this, this node must remain the owner of the client ID, so the session cannot move.
            if let Some(removed) = self
                .node
                .wills()
                .pending_will_removal_acks(&session.client_id)
                && timeout_at(deadline, removed.wait()).await.is_err()
            {
                continue;
            }
            let is_transfer_quick = session.backlog_bytes() <= MAX_CONNECTED_BACKLOG_BYTES;
            if session.is_stored()
                && (has_short_queue(&session) || is_abandoned && is_transfer_quick)
                && let Some(transfer) = self.admit(&session)
                && let Some(begun) = self.lock_session_for_move(&session.client_id)
            {
                let inflight = std::mem::take(&mut connection.inflight);
                self.add(
                    begun,
                    DepartingSession::begin_for_paused_connection(
                        &self.router,
                        session,
                        inflight,
                        transfer,
                    ),
                    Some(connection),
                );
            }
        }
    }

    /// Freezes up to `count` sessions of offline clients for the move, in addition to those that the target has named.
    /// If the move `is_overdue`, also disconnects clients and freezes their sessions.
    async fn freeze_additional_sessions(&mut self, count: usize, is_overdue: bool) {
        let moves = self.node.moves();
        // A move can fail repeatedly, so a client with a short queue is disconnected only once. A client that quickly
        // shortens a long queue stays connected, because it couldn't connect during the long transfer.
        let may_disconnect = |session: &Session| {
            if !is_overdue {
                false
            } else if has_short_queue(session) {
                !moves.was_disconnected(&session.client_id)
            } else {
                moves.is_slow_to_catch_up(&session.client_id, queued_bytes(session))
            }
        };
        let is_spare = |session: &Arc<Session>| {
            session.is_stored()
                && !is_reserved_client_id(&session.client_id)
                && (!session.is_connected() || may_disconnect(session))
                && self.admit(session).is_some()
        };
        if count > 0 {
            // A failover instance loads sessions only when they are needed, so it may have too few to choose from.
            self.router.load_sessions(MAX_SESSIONS);
        }
        let shards = (0..)
            .map_while(|shard| self.router.sessions_in_shard(shard))
            .flatten();
        let limit = if count == 0 { 0 } else { 4 * MAX_SESSIONS };
        let mut sessions: Vec<_> = shards.filter(is_spare).take(limit).collect();
        // Long queues come last, so that their transfers delay no session with a short one.
        sessions.sort_by_cached_key(|session| {
            (
                !has_short_queue(session),
                session.is_connected(),
                session.id,
            )
        });
        let begun = sessions
            .iter()
            .filter_map(|it| Some((it, self.lock_session_for_move(&it.client_id)?)));
        let begun: Vec<_> = begun.take(count).collect();
        let mut expected = self.size;
        for (session, _) in &begun {
            let Some(transfer) = expected.admit(&self.router, session) else {
                continue;
            };
            expected.add(session, transfer);
            if session.is_connected() && may_disconnect(session) {
                let long_queue_bytes = (!has_short_queue(session)).then(|| queued_bytes(session));
                moves.record_disconnect(&session.client_id, long_queue_bytes);
                session.disconnect(
                    ReasonCode::UseAnotherServer,
                    "the session moves to another node",
                );
            }
        }
        let deadline = Instant::now() + PARK_TIMEOUT;
        for (session, begun) in begun {
            while let Some(transfer) = self.admit(session)
                && Instant::now() < deadline
            {
                let client_id = &session.client_id;
                if let Some(departing) =
                    DepartingSession::begin_for_offline_client(&self.router, client_id, transfer)
                {
                    self.add(begun, departing, None);
                    break;
                }
                sleep(Duration::from_millis(5)).await;
            }
        }
    }

    /// Returns the client IDs of the queues and dead letters of bridges that don't run here. Includes empty ones, because
    /// a queue that had messages when its bridge stopped never ends by itself.
    fn stopped_bridges(&self) -> Vec<String> {
        let router = &self.router;
        let is_stopped = |client_id: &String| {
            let queue = client_id.strip_prefix(DEAD_LETTERS_CLIENT_ID_PREFIX);
            let queue = queue.unwrap_or(client_id);
            queue.starts_with(BRIDGE_CLIENT_ID_PREFIX)
                && router.session(queue).is_none_or(|it| !it.is_connected())
        };
        let shards = (0..).map_while(|shard| router.sessions_in_shard(shard));
        let reserved = shards
            .flatten()
            .filter(|session| is_reserved_client_id(&session.client_id));
        let client_ids = reserved.map(|session| session.client_id.to_string());
        let mut client_ids = Vec::from_iter(client_ids.filter(is_stopped));
        // Sorted, so that simulations are reproducible.
        client_ids.sort_unstable();
        client_ids.truncate(MAX_SESSIONS);
        client_ids
    }

    /// Freezes the sessions of stopped bridges, queues or streams for the move. Those that still run are only asked to
    /// stop, and move when the target node requests them again.
    async fn hold_internal_sessions(
        &mut self,
        client_ids: &[String],
        is_wanted: impl Fn(&str) -> bool,
    ) {
        for client_id in client_ids.iter().filter(|it| is_wanted(it)) {
            let transfer = match self.router.session(client_id) {
                Some(session) => self.admit(&session),
                None => Some(BacklogTransfer::InMemory),
            };
            let Some(transfer) = transfer else {
                continue;
            };
            self.node.moves().stop_bridge(client_id);
            self.hold_internal_session(client_id, transfer).await;
        }
    }

    async fn hold_internal_session(&mut self, client_id: &str, transfer: BacklogTransfer) {
        let Some(begun) = self.lock_session_for_move(&client_id.into()) else {
            return;
        };
        if let Some(departing) =
            DepartingSession::begin_for_offline_client(&self.router, client_id, transfer)
        {
            self.add(begun, departing, None);
        } else if self.router.session(client_id).is_none() {
            // The bridge keeps no session, so any node can claim it.
            self.node.let_other_nodes_run_bridge(client_id).await;
        }
    }

    /// Sends the state of the frozen sessions to the node that they move to, and then answers that node's requests
    /// until it sends [`MoveFrame::Finish`].
    async fn send(&mut self, stream: &mut MoveStream) -> Result<(), MoveError> {
        for held in &self.held {
            let departing = &held.departing;
            let is_feed = is_feed_client_id(&departing.session().client_id);
            if departing.backlog_transfer_mode() == BacklogTransfer::ByPages && !is_feed {
                // Stop loading the backlog into memory before the target creates its copy of the session. New messages
                // then reach both sessions, and such duplicates are only detected while they are in the backlog.
                timeout(STEP_TIMEOUT, departing.prepare_export()).await?;
                stream.send(MoveFrame::HasBacklog {}).await?;
            }
            let session = describe(held, &self.router).ok_or(MoveError::Unavailable)?;
            stream.send(MoveFrame::Session { session }).await?;
        }
        loop {
            stream.send(MoveFrame::Done {}).await?;
            match stream.receive(TARGET_TIMEOUT).await? {
                MoveFrame::Export {} if !self.has_exported => self.export(stream).await?,
                MoveFrame::Fetch { session } => {
                    let export = self
                        .backlogs
                        .get_mut(&session)
                        .ok_or(MoveError::UnexpectedFrame)?;
                    send_part(&self.router, export, stream).await?;
                }
                MoveFrame::Finish {} => return Ok(()),
                _ => return Err(MoveError::UnexpectedFrame),
            }
        }
    }

    async fn export(&mut self, stream: &mut MoveStream) -> Result<(), MoveError> {
        self.has_exported = true;
        let mut queues = Vec::new();
        for (FrozenSession { departing, .. }, position) in self.held.iter_mut().zip(0..) {
            let is_feed = is_feed_client_id(&departing.session().client_id);
            // A session whose access was revoked does not move. The target may have applied the revocation before its
            // copy of the session existed, so the client would regain access there.
            if !is_feed && departing.session().revocation().is_some() {
                continue;
            }
            match departing.backlog_transfer_mode() {
                BacklogTransfer::InMemory => {
                    timeout(STEP_TIMEOUT, departing.prepare_export()).await?
                }
                BacklogTransfer::ByPages => {
                    let mut export = timeout(STEP_TIMEOUT, departing.export_backlog()).await?;
                    if let Some(reader) = self.precopied.remove(&*departing.session().client_id) {
                        reader.finish(&mut export);
                    }
                    self.backlogs.insert(position, export);
                }
            }
            if !is_feed {
                queues.push((position, departing.export().await));
            }
        }
        self.send_arrival_times(stream).await?;
        // Commit the received QoS 2 packet IDs before sending the queues. If this node forgot one in a crash, it would
        // accept the publisher's resend as new, and the moved session would get the message twice.
        commit_recorded(&self.router, STEP_TIMEOUT).await?;
        for (session, queue) in queues {
            let (mut queue, mut is_last) = (queue.into_iter(), false);
            while !is_last {
                let (mut entries, now) = (Vec::new(), self.router.now().wall);
                while entries.len() < FRAME_BYTES
                    && let Some(entry) = queue.next()
                {
                    put_entry(&entry, now, &mut entries);
                }
                is_last = queue.as_slice().is_empty();
                stream
                    .send(MoveFrame::Queue {
                        session,
                        entries,
                        is_last,
                    })
                    .await?;
            }
        }
        Ok(())
    }

    /// Sends the state of declared queues and streams again, with the arrival times of all exported messages. The target
    /// would otherwise trust the timestamps of the messages that have arrived since the first state, and could drop those
    /// from a slow clock as too old.
    async fn send_arrival_times(&self, stream: &mut MoveStream) -> Result<(), MoveError> {
        for held in &self.held {
            if is_feed_client_id(&held.departing.session().client_id) {
                let session = describe(held, &self.router).ok_or(MoveError::Unavailable)?;
                stream.send(MoveFrame::Session { session }).await?;
            }
        }
        Ok(())
    }

    /// Determines which sessions have moved to the target, deletes them here and returns them. Resumes the sessions
    /// that stay on this node. Never returns if this node stops or is removed before it knows the outcome.
    async fn delete_moved_and_resume_other_sessions(
        mut self,
        dispatch: &RefCell<Dispatch>,
    ) -> Vec<(ClientHash, MoveGuard)> {
        let clients: Vec<_> = self.held.iter().map(|it| it.client).collect();
        let staying = if !self.has_exported {
            clients.into_iter().collect()
        } else if have_left_store(self.node, self.store, &clients).await {
            HashSet::new()
        } else {
            let outcome =
                assign_sessions_to_store(self.node, self.store, &clients, self.began_at).await;
            let Some((_, staying)) = outcome else {
                // The sessions may have moved, so their connections must not continue or publish wills.
                for held in &mut self.held {
                    if let Some(connection) = held.connection.take() {
                        connection.close_after_session_moved();
                    }
                }
                return pending().await;
            };
            staying
        };
        let mut moved = Vec::new();
        for (held, position) in self.held.into_iter().zip(0..) {
            if staying.contains(&held.client) {
                held.departing.cancel(dispatch).await;
                continue;
            }
            debug_assert!(
                self.has_exported,
                "a session is only deleted after its export"
            );
            let damaged = self
                .backlogs
                .get(&position)
                .map_or(0, BacklogExport::damaged);
            // The backlog of a member is read again to pass it on, which reports the damage.
            if damaged > 0 && !held.departing.session().has_shared_subscriptions() {
                let client_id = &*held.guard.client_id;
                tracing::error!(
                    client_id,
                    damaged,
                    "a session, queue or stream has moved without its damaged messages: they could not be read for the move to another node and are lost, check the disk of this node"
                );
                (dispatch.borrow().counters()).add(Counter::DroppedDamaged, damaged);
            }
            self.node.directory().remove_bridge(held.client);
            held.departing.complete(&mut dispatch.borrow_mut());
            held.connection
                .into_iter()
                .for_each(ParkedConnection::close_after_session_moved);
            moved.push((held.client, held.guard));
        }
        self.node
            .moves()
            .departed
            .fetch_add(moved.len() as u64, Ordering::Relaxed);
        moved
    }
}

fn has_short_queue(session: &Session) -> bool {
    let (messages, bytes) = session.queue_usage();
    messages <= SHORT_QUEUE.0 && bytes <= SHORT_QUEUE.1
}

fn describe(held: &FrozenSession, router: &Router) -> Option<FrozenSessionState> {
    let (mut record, now) = (held.departing.record()?, router.now().wall);
    let disconnected_at = record.disconnected_at().unwrap_or(now);
    record.set_disconnected_at(held.connection.is_none().then_some(disconnected_at));
    let snapshot = Change::SessionSnapshot {
        session: held.departing.session().id,
        record: Cow::Owned(record),
    };
    let mut record = Vec::new();
    snapshot.write(&mut record);
    let state = held
        .connection
        .as_ref()
        .map(|it| it.state.clone())
        .unwrap_or_default();
    let aliases = state
        .aliases
        .into_iter()
        .map(|(alias, topic)| TopicAlias { alias, topic });
    Some(FrozenSessionState {
        record,
        now_ms: now.0,
        relay: held.connection.as_ref().map_or(0, |it| it.relay_id),
        sent_bytes: state.sent_bytes,
        aliases: aliases.collect(),
    })
}
