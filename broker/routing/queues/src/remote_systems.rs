//! Dead letters of bridges, webhooks and connectors.
//!
//! Those of the session `$bridge.NAME` are in `$dead.$bridge.NAME`, which only exists while it has some. The cluster moves
//! it to the node with the remote system. Its host starts on demand, and keeps it on this node meanwhile.

use std::hash::BuildHasher;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use dunlin_router::FeedSession;
use dunlin_session::{Message, MessageParts, Provenance};
use foldhash::quality::FixedState;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;

use crate::claiming::end_session;
use crate::dead_letter;
use crate::definition::FeedId;
use crate::excerpt::Reader;
use crate::feeds::{DeadLetterHost, Feeds};
use crate::host::{CHECK_INTERVAL, HostContext};
use crate::link::{FrameToConsumer, Peer, Request};
use crate::management::{Command, FeedStatus, ManageError, Reply, Selection};
use crate::placement::Placement;
use crate::queue::{DeadLetters, Destination};

/// Time after which a session without dead letters ends. A remote system repeats its attempt to store one sooner.
const EMPTY_LIFETIME: Duration = Duration::from_secs(2);

/// Reason why a dead letter can't be stored at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotStored {
    #[error("the other dead letters are not on this node yet")]
    Unavailable,
    #[error("the disk or limits.disk is full")]
    NoRoom,
}

/// Dead letters of remote systems. Operators reach them with the commands for those of queues.
impl Feeds {
    /// Records a message that the remote system `id` has skipped as a dead letter. It is durable with the next commit.
    /// The store must [support feeds](dunlin_router::Router::supports_feeds).
    ///
    /// # Errors
    /// The caller must keep the message, and try again.
    pub fn store_dead_letter(
        &self,
        id: &FeedId,
        message: &Message,
        reason: &str,
        is_incoming: bool,
    ) -> Result<(), NotStored> {
        let router = self.router().ok_or(NotStored::Unavailable)?;
        // The host waits for this lock before it lets the session move or end.
        let mut hosts = self.0.dead_letter_hosts.lock();
        let Some(host) = hosts.get_mut(id) else {
            // This request starts the host.
            drop(self.link(id, Request::Watch));
            return Err(NotStored::Unavailable);
        };
        let session = host.session.as_ref().ok_or(NotStored::Unavailable)?;
        // An outgoing message only moves here from its queue, which refuses publishers while there is no room.
        if is_incoming && (router.is_storage_low() || session.is_over_disk_budget()) {
            return Err(NotStored::NoRoom);
        }
        let now_ms = router.system_ms();
        let mut letter = dead_letter::wrap(message, reason, id.name(), 1, now_ms);
        if is_incoming {
            letter = dead_letter::mark_incoming(&letter);
        }
        if letter.provenance().is_empty() {
            let serial = FixedState::default().hash_one((id, host.stored));
            letter = with_id(&letter, now_ms, serial);
        }
        if !session.append_to(session.session(), &letter) {
            return Err(NotStored::NoRoom);
        }
        host.stored += 1;
        Ok(())
    }

    /// Returns the remote systems and partitions that have dead letters on this node. Visits all sessions.
    pub async fn remote_systems_with_dead_letters(&self) -> Vec<FeedId> {
        let mut ids = Vec::new();
        if let Some(router) = self.router() {
            router
                .for_each_loaded_session(|session| {
                    ids.extend(FeedId::from_client_id(&session.client_id));
                })
                .await;
        }
        ids.retain(FeedId::is_remote_system);
        ids
    }
}

/// Serves an operator's link to dead letters that no other node has.
pub(crate) fn serve_link<P: Placement>(context: &Rc<HostContext<P>>, id: &FeedId, peer: Peer) {
    if context.router.session(&id.client_id()).is_some() {
        return start_host(context, id, Some(peer));
    }
    let queue = id.subscriber_client_id();
    let is_known = context.router.session(&queue).is_some()
        || context.placement.is_session_on_other_node(&queue);
    let reply = match peer.request {
        _ if !is_known => Reply::Failed(ManageError::NotFound),
        Request::Manage(Command::Status) => status(id, 0),
        _ => Reply::Count(0),
    };
    peer.offer(FrameToConsumer::Reply(reply));
}

/// Starts the host of `id` unless it runs, and passes `peer` to it.
pub(crate) fn start_host<P: Placement>(
    context: &Rc<HostContext<P>>,
    id: &FeedId,
    peer: Option<Peer>,
) {
    let mut hosts = context.feeds.0.dead_letter_hosts.lock();
    if !hosts.contains_key(id) {
        let (links, receiver) = unbounded_channel();
        let address = DeadLetterHost {
            links,
            session: None,
            stored: 0,
        };
        hosts.insert(id.clone(), address);
        let host = Host {
            context: context.clone(),
            id: id.clone(),
            links: receiver,
        };
        spawn_local(host.run());
    }
    if let Some(peer) = peer {
        // The receiver outlives the entry.
        let _ = hosts[id].links.send(peer);
    }
}

struct Host<P> {
    context: Rc<HostContext<P>>,
    id: FeedId,
    links: UnboundedReceiver<Peer>,
}

impl<P: Placement> Host<P> {
    async fn run(mut self) {
        let context = self.context.clone();
        let client_id = self.id.client_id();
        while !context.placement.claim(&client_id).await {
            if context.router.session(&client_id).is_none() {
                return;
            }
            sleep(CHECK_INTERVAL).await;
        }
        let letters = Rc::new(DeadLetters::new(Reader {
            session: FeedSession::open(&context.router, &client_id, &context.counters),
            memory: context.memory.clone(),
        }));
        let is_empty = self.serve(&letters).await;
        letters.session().set_loads_backlog_without_client(false);
        context.placement.unclaim(&client_id);
        if is_empty {
            end_session(&context, &client_id).await;
        } else {
            let placement = &context.placement;
            placement.wait_until_session_moved_away(&client_id).await;
        }
    }

    /// Takes dead letters and serves links. Returns `true` when the session is empty, and `false` when it must move.
    async fn serve(&mut self, letters: &Rc<DeadLetters>) -> bool {
        let context = self.context.clone();
        let client_id = self.id.client_id();
        let placement = &context.placement;
        let mut wanted = pin!(placement.wait_until_other_node_requests_session(&client_id));
        let is_empty = || letters.session().session().queue_len() == 0;
        let mut tasks = JoinSet::new();
        self.set_session(Some(letters.session().clone()));
        let has_emptied = loop {
            tokio::select! {
                biased;
                _ = &mut wanted => break false,
                Some(_) = tasks.join_next() => {}
                Some(peer) = self.links.recv() => {
                    tasks.spawn_local(reply(context.clone(), self.id.clone(), letters.clone(), peer));
                }
                () = sleep(EMPTY_LIFETIME), if tasks.is_empty() && is_empty() => {
                    // No dead letter may arrive after the check.
                    self.set_session(None);
                    if is_empty() {
                        break true;
                    }
                    self.set_session(Some(letters.session().clone()));
                }
            }
        };
        self.set_session(None);
        tasks.shutdown().await;
        has_emptied
    }

    fn set_session(&self, session: Option<FeedSession>) {
        let mut hosts = self.context.feeds.0.dead_letter_hosts.lock();
        if let Some(host) = hosts.get_mut(&self.id) {
            host.session = session;
        }
    }
}

impl<P> Drop for Host<P> {
    fn drop(&mut self) {
        let feeds = &self.context.feeds.0;
        feeds.dead_letter_hosts.lock().remove(&self.id);
        while let Ok(peer) = self.links.try_recv() {
            feeds.route(&self.id, peer);
        }
    }
}

async fn reply<P: Placement>(
    context: Rc<HostContext<P>>,
    id: FeedId,
    letters: Rc<DeadLetters>,
    peer: Peer,
) {
    if let Request::Manage(command) = peer.request.clone() {
        let reply = execute(&context, &id, &letters, command, &peer).await;
        peer.offer(FrameToConsumer::Reply(reply.unwrap_or_else(Reply::Failed)));
    }
}

async fn execute(
    context: &HostContext<impl Placement>,
    id: &FeedId,
    letters: &DeadLetters,
    command: Command,
    peer: &Peer,
) -> Result<Reply, ManageError> {
    let router = &context.router;
    // Without a lease, another node may serve the dead letters by now, and wouldn't see the change.
    if !command.is_read_only() && !router.may_serve(router.now().monotonic) {
        return Err(ManageError::Unavailable);
    }
    let count = match command {
        Command::Status => return Ok(status(id, letters.session().session().queue_len())),
        Command::Purge | Command::Delete => return Err(ManageError::NoQueue),
        Command::ListDeadLetters { from, limit } => letters.list(from, limit, peer).await?,
        Command::RetryDeadLetters(selection) => {
            let client_id = id.subscriber_client_id();
            if context.placement.is_session_on_other_node(&client_id) {
                return Err(ManageError::Unavailable);
            }
            let queue = router.session(&client_id).ok_or(ManageError::NoQueue)?;
            let destination = Destination::RemoteSystem(&queue);
            letters.remove(selection, destination).await?
        }
        Command::DeleteDeadLetters(selection) => {
            letters.remove(selection, Destination::Nowhere).await?
        }
        Command::DeleteTenant(name) => {
            let selection = Selection::Tenant(name);
            letters.remove(selection, Destination::Nowhere).await?
        }
    };
    Ok(Reply::Count(count))
}

fn status(id: &FeedId, dead_letters: usize) -> Reply {
    Reply::Status(Box::new(FeedStatus {
        dead_letters: dead_letters as u64,
        ..FeedStatus::empty(id.clone())
    }))
}

/// Gives a message the ID by which operators select it.
fn with_id(message: &Message, accepted_ms: u64, serial: u64) -> Message {
    let mut provenance = Vec::new();
    Provenance {
        accepted_ms,
        serial,
        client_id: "",
        user_name: "",
    }
    .encode(&mut provenance);
    let parts = MessageParts {
        provenance: &provenance,
        ..message.parts()
    };
    Message::new(parts, &mut Vec::new())
}
