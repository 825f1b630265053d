//! Handle with which all threads reach the queues and streams of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use dunlin_journal::Cursor;
use dunlin_router::Router;
use dunlin_topic::{SubscriptionBuf, TopicName};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::definition::{Catalog, FeedId};
use crate::failures::{FailedDelivery, FailureObserver};
use crate::link::{Answer, Consumer, FrameToConsumer, Item, Link, Opened, Peer, Request};
use crate::management::{Command, DeadLetter, FeedStatus, ManageError, Reply, Selection};
use crate::stream::MAX_PREFETCHED_BATCHES;
use crate::{dead_letter, remote};

/// Time for which an operator waits for the state of a feed.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for management requests that may have to read many stored messages, such as purging a queue, listing dead
/// letters or reading the history of a stream.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);

/// Handle with which the threads of a node declare, consume and manage queues and streams. Clones share the state.
/// Requests get no response until [`supervise`](crate::supervise) runs.
#[derive(Clone)]
pub struct Feeds(pub(crate) Arc<FeedsState>);

pub(crate) struct FeedsState {
    catalog: ArcSwap<Catalog>,
    pub declared: watch::Sender<Arc<Catalog>>,
    /// Topics that the host of each declared feed has last confirmed.
    pub confirmed: watch::Sender<BTreeMap<FeedId, Vec<SubscriptionBuf>>>,
    /// Queues and streams that this node serves. Each value is the channel that passes new requests of consumers and
    /// operators to the task that serves the queue or stream.
    pub hosts: Mutex<BTreeMap<FeedId, UnboundedSender<Peer>>>,
    pub failures: FailureObserver,
    /// Channel that passes new requests of consumers and operators to the supervisor, which forwards each one to the
    /// task or node that serves its queue or stream. It holds at most one entry for each consumer or management
    /// request.
    links: UnboundedSender<(FeedId, Peer)>,
    pub new_links: Mutex<Option<UnboundedReceiver<(FeedId, Peer)>>>,
}

impl Default for Feeds {
    fn default() -> Self {
        let (links, new_links) = unbounded_channel();
        Feeds(Arc::new(FeedsState {
            catalog: ArcSwap::default(),
            declared: watch::Sender::default(),
            confirmed: watch::Sender::default(),
            hosts: Mutex::default(),
            failures: FailureObserver::default(),
            links,
            new_links: Mutex::new(Some(new_links)),
        }))
    }
}

impl FeedsState {
    /// Passes a new link to the host of a feed on this node. Returns `false`, and ends the link, if there is no host.
    fn send_to_host(&self, id: &FeedId, peer: Peer) -> bool {
        let hosts = self.hosts.lock();
        let Some(host) = hosts.get(id) else {
            return false;
        };
        host.send(peer).is_ok()
    }
}

/// Methods that declare queues and streams, and open links to them.
impl Feeds {
    /// Replaces the definitions. A feed that loses its definition takes no more messages, and keeps those that it has.
    pub fn declare(&self, catalog: Catalog) {
        if **self.0.catalog.load() != catalog {
            let catalog = Arc::new(catalog);
            self.0.catalog.store(catalog.clone());
            self.0.declared.send_replace(catalog);
        }
    }

    /// Returns the current definitions.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.0.catalog.load_full()
    }

    pub fn has_definitions(&self) -> bool {
        !self.0.catalog.load().is_empty()
    }

    /// Waits until the declared queues and streams that `is_wanted` selects have subscribed to all their topics on all
    /// nodes. A new topic isn't confirmed while the node of its queue or stream is down, so the caller must limit the
    /// time.
    pub async fn wait_until_open(&self, is_wanted: impl Fn(&FeedId) -> bool) {
        let are_open = |confirmed: &BTreeMap<FeedId, Vec<SubscriptionBuf>>| {
            let catalog = self.0.catalog.load();
            let mut wanted = catalog.values().filter(|feed| is_wanted(&feed.id));
            wanted.all(|feed| {
                confirmed
                    .get(&feed.id)
                    .is_some_and(|known| feed.topics.iter().all(|topic| known.contains(topic)))
            })
        };
        // This can't fail, because `self` has the sender.
        let _ = self.0.confirmed.subscribe().wait_for(are_open).await;
    }

    /// Passes each failed delivery of the queues on this node to `observer`, which must not block. Call it at most once.
    pub fn observe_failures(&self, observer: impl Fn(FailedDelivery<'_>) + Send + Sync + 'static) {
        self.0.failures.set(Box::new(observer));
    }

    /// Returns the queues and streams that store messages with this topic. A queue or stream only counts once its
    /// subscription to the topic is known to be active on all nodes.
    pub fn feeds_subscribed_to(&self, topic: TopicName<'_>) -> Vec<FeedId> {
        let confirmed = self.0.confirmed.borrow();
        let takes = |filter: &SubscriptionBuf| filter.as_subscription().filter.matches(topic);
        let taking = confirmed
            .iter()
            .filter(|(_, filters)| filters.iter().any(takes));
        taking.map(|(id, _)| id.clone()).collect()
    }

    /// Opens a link to the host of a feed, on whichever node it runs. The link waits while there is no host.
    pub fn link(&self, id: &FeedId, request: Request) -> Link {
        let (link, peer) = Link::new(request);
        // Sending fails only at shutdown, and then ends the link.
        let _ = self.0.links.send((id.clone(), peer));
        link
    }

    /// Serves a stream that another node has opened with [`Placement::connect`](crate::Placement::connect).
    pub async fn serve(&self, router: &Router, mut stream: impl AsyncRead + AsyncWrite + Unpin) {
        let Ok((id, request)) = remote::receive::<(FeedId, Request)>(router, &mut stream).await
        else {
            return;
        };
        let (link, peer) = Link::new(request);
        let is_hosted = self.0.send_to_host(&id, peer);
        if is_hosted {
            let (mut offers, answers) = link.into_parts();
            remote::forward_frames(router, stream, &mut offers, &answers).await;
        }
    }

    /// Returns the feeds whose messages are on this node, including those that are no longer declared.
    pub fn hosted(&self) -> BTreeSet<FeedId> {
        self.0.hosts.lock().keys().cloned().collect()
    }
}

/// Commands of operators, which work on any node.
///
/// # Errors
/// Each fails if the feed doesn't exist, its host is unavailable, or it refuses the command.
#[allow(clippy::missing_errors_doc, reason = "they are the same for all")]
impl Feeds {
    /// Returns the state of a feed.
    pub async fn status(&self, id: &FeedId) -> Result<FeedStatus, ManageError> {
        match self.execute(id, Command::Status, STATUS_TIMEOUT).await? {
            (Reply::Status(status), _) => Ok(*status),
            _ => Err(ManageError::Unavailable),
        }
    }

    /// Drops all messages of a queue, except those that are in flight to a consumer. Returns the number of dropped
    /// messages.
    pub async fn purge(&self, id: &FeedId) -> Result<u64, ManageError> {
        self.execute_and_count(id, Command::Purge).await
    }

    /// Deletes a feed that is no longer declared, and returns the number of its messages and dead letters.
    pub async fn delete(&self, id: &FeedId) -> Result<u64, ManageError> {
        // The host's node may not have applied the removal of the definition yet.
        let deadline = Instant::now() + STATUS_TIMEOUT;
        loop {
            match self.execute_and_count(id, Command::Delete).await {
                Err(ManageError::Declared | ManageError::Unavailable)
                    if Instant::now() < deadline =>
                {
                    sleep(STATUS_TIMEOUT / 40).await;
                }
                result => return result,
            }
        }
    }

    /// Returns up to `limit` dead letters from a [position](DeadLetter::position) on, oldest first. Returns fewer if
    /// they are large.
    pub async fn dead_letters(
        &self,
        id: &FeedId,
        from: u64,
        limit: usize,
    ) -> Result<Vec<DeadLetter>, ManageError> {
        self.status(id).await?;
        let command = Command::ListDeadLetters { from, limit };
        let (_, items) = self.execute(id, command, COMMAND_TIMEOUT).await?;
        Ok(items.iter().map(dead_letter::describe).collect())
    }

    /// Moves dead letters to the end of their queue, and returns their number.
    pub async fn retry_dead_letters(
        &self,
        id: &FeedId,
        selection: Selection,
    ) -> Result<u64, ManageError> {
        self.execute_and_count(id, Command::RetryDeadLetters(selection))
            .await
    }

    /// Drops dead letters, and returns their number.
    pub async fn delete_dead_letters(
        &self,
        id: &FeedId,
        selection: Selection,
    ) -> Result<u64, ManageError> {
        self.execute_and_count(id, Command::DeleteDeadLetters(selection))
            .await
    }

    /// Deletes the messages and dead letters of a tenant, and returns their number. All nodes must have cluster version 5.
    pub async fn delete_messages_of_tenant(
        &self,
        id: &FeedId,
        tenant: &str,
    ) -> Result<u64, ManageError> {
        self.execute_and_count(id, Command::DeleteTenant(tenant.into()))
            .await
    }

    /// Starts to read the messages that a stream has now. No access rules apply.
    pub async fn history(
        &self,
        id: &FeedId,
        consumer: Consumer,
        cursor: Cursor,
    ) -> Result<HistoryReader, ManageError> {
        self.status(id).await?;
        let mut link = self.link(id, Request::Read(consumer, cursor));
        match timeout(COMMAND_TIMEOUT, link.receive_frame()).await {
            Ok(Some(FrameToConsumer::Opened(opened))) => Ok(HistoryReader {
                link,
                opened,
                next: opened.from,
            }),
            _ => Err(ManageError::Unavailable),
        }
    }

    async fn execute_and_count(&self, id: &FeedId, command: Command) -> Result<u64, ManageError> {
        // Ask for the status first, which has a short timeout. Otherwise, the command would wait a long time for a node
        // that is down.
        self.status(id).await?;
        match self.execute(id, command, COMMAND_TIMEOUT).await? {
            (Reply::Count(count), _) => Ok(count),
            _ => Err(ManageError::Unavailable),
        }
    }

    async fn execute(
        &self,
        id: &FeedId,
        command: Command,
        time: Duration,
    ) -> Result<(Reply, Vec<Item>), ManageError> {
        let mut link = self.link(id, Request::Manage(command));
        let mut listed = Vec::new();
        loop {
            match timeout(time, link.receive_frame()).await {
                Ok(Some(FrameToConsumer::Messages { items, .. })) => listed.extend(items),
                Ok(Some(FrameToConsumer::Reply(Reply::Failed(error)))) => return Err(error),
                Ok(Some(FrameToConsumer::Reply(reply))) => return Ok((reply, listed)),
                _ => return Err(ManageError::Unavailable),
            }
        }
    }
}

/// Reads the stored messages of a stream, without those that arrive meanwhile.
pub struct HistoryReader {
    link: Link,
    opened: Opened,
    next: u64,
}

impl HistoryReader {
    /// Returns the offset at which the search for further messages continues.
    pub fn position(&self) -> u64 {
        self.next
    }

    /// Returns the next messages, which may be none, or `None` at the end.
    ///
    /// # Errors
    /// The node with the stream has failed.
    pub async fn next(&mut self) -> Result<Option<Vec<Item>>, ManageError> {
        if self.next >= self.opened.end {
            return Ok(None);
        }
        let (mut items, next) = match timeout(COMMAND_TIMEOUT, self.link.receive_frame()).await {
            Ok(Some(FrameToConsumer::Messages { items, next })) => (items, next),
            Ok(Some(FrameToConsumer::Recall)) => {
                self.link.answer(Answer::Rewind(self.next));
                for _ in 0..MAX_PREFETCHED_BATCHES {
                    self.link.answer(Answer::Next);
                }
                return Ok(Some(Vec::new()));
            }
            _ => return Err(ManageError::Unavailable),
        };
        self.link.answer(Answer::Next);
        self.next = next;
        items.retain(|item| item.number < self.opened.end);
        Ok(Some(items))
    }
}
