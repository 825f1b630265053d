//! Host of a feed on one node: applies the definition, and serves the links.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_journal::StreamName;
use dunlin_metrics::WorkerCounters;
use dunlin_router::{Dispatch, FeedSession, Router, purge};
use dunlin_topic::SubscriptionBuf;
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::definition::{Definition, FeedId, FeedKind, Key, Settings};
use crate::excerpt::Reader;
use crate::feeds::Feeds;
use crate::link::{FrameToConsumer, Peer, Request};
use crate::management::{Command, FeedStatus, ManageError, Reply};
use crate::memory::FeedMemory;
use crate::placement::{MoveRequest, Placement};
use crate::queue::{DeadLetters, Destination, Queue};
use crate::stream::Stream;
use crate::threads::{Assignment, StopReason};

/// Interval between attempts to claim a feed, and between checks of one that has no definition.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Delay between announcing that a topic was removed from a queue's definition and unsubscribing the queue from it.
/// While a queue stores a topic, a `$share` group with the queue's name gets the topic only through the queue. The
/// delay lets the nodes resume direct delivery to that group first, so that the group misses no message.
pub const TOPIC_REMOVAL_DELAY: Duration = Duration::from_millis(250);

/// State shared by all tasks of one thread that serve a queue or stream.
pub(crate) struct HostContext<P> {
    pub feeds: Feeds,
    pub router: Arc<Router>,
    pub counters: Arc<WorkerCounters>,
    pub dispatch: RefCell<Dispatch>,
    pub memory: Arc<FeedMemory>,
    pub placement: P,
}

struct Host<P> {
    context: Rc<HostContext<P>>,
    id: FeedId,
    session: FeedSession,
    engine: QueueOrStream,
    /// Topic filters for which the queue or stream receives messages from all nodes. `None` until they are known.
    topics: RefCell<Option<Vec<SubscriptionBuf>>>,
    /// Signals a change of `topics`. A `watch` channel would wake tasks in a random order, which a simulation can't repeat.
    topics_changed: Notify,
}

enum QueueOrStream {
    Queue(Box<Queue>),
    Stream(Box<Stream>),
}

/// Serves a queue, stream or partition that this node has claimed, until the host must stop.
pub(crate) async fn serve<P: Placement>(context: Rc<HostContext<P>>, mut assignment: Assignment) {
    let host = Host::open(&context, &assignment.id).await;
    let reason = host.serve(&mut assignment.links, assignment.stay).await;
    assignment.finish(reason);
}

impl<P: Placement> Host<P> {
    async fn open(context: &Rc<HostContext<P>>, id: &FeedId) -> Rc<Self> {
        let name = StreamName::of(&id.client_id());
        let is_known = id.kind() == FeedKind::Stream && context.placement.knows_stream(name).await;
        let open = |client_id: &str| Reader {
            session: FeedSession::open(&context.router, client_id, &context.counters),
            memory: context.memory.clone(),
        };
        let reader = open(&id.client_id());
        let session = reader.session.clone();
        let engine = match id.dead_letters_client_id() {
            Some(dead) => {
                let dead_letters = DeadLetters::new(open(&dead));
                let observer = context.feeds.0.failures.clone();
                QueueOrStream::Queue(Queue::new(reader, dead_letters, observer).into())
            }
            None => {
                session.assign_first_stream_offset(is_known);
                QueueOrStream::Stream(Stream::new(reader).into())
            }
        };
        let context = context.clone();
        let id = id.clone();
        Rc::new(Host {
            context,
            id,
            session,
            engine,
            topics: RefCell::new(None),
            topics_changed: Notify::new(),
        })
    }

    /// Serves links until the host must stop. A request to move the feed is not honored before the time `stay` has passed.
    async fn serve(
        self: Rc<Self>,
        links: &mut UnboundedReceiver<Peer>,
        stay: Duration,
    ) -> StopReason {
        let mut tasks = JoinSet::new();
        // The queue or stream runs in its own task, because it is woken much more often than the rest of the host.
        let host = self.clone();
        tasks.spawn_local(async move { match host.run_engine().await {} });
        if self.id.kind() == FeedKind::Stream {
            // This task begins after `follow_definition` has subscribed, so its commit includes the subscriptions.
            tasks.spawn_local(self.clone().record_name_in_cluster());
        }
        let accept = async {
            while let Some(peer) = links.recv().await {
                // Finished tasks stay in the set until they are joined.
                while tasks.try_join_next().is_some() {}
                match &peer.request {
                    // Without a lease, another node may serve the feed by now, and wouldn't see the change.
                    Request::Manage(command) if !command.is_read_only() && !self.has_lease() => {
                        let refusal = Reply::Failed(ManageError::Unavailable);
                        peer.offer(FrameToConsumer::Reply(refusal));
                    }
                    Request::Manage(Command::Delete) if self.definition().is_none() => {
                        let status = self.status();
                        return StopReason::Deleted(Some((
                            peer,
                            status.messages + status.dead_letters,
                        )));
                    }
                    // A status request never waits, so it is served inline. A spawned task wouldn't reply if the host
                    // stopped first.
                    Request::Manage(Command::Status) => self.clone().serve_link(peer).await,
                    _ => drop(tasks.spawn_local(self.clone().serve_link(peer))),
                }
            }
            StopReason::Outdated
        };
        let wanted = async {
            sleep(stay).await;
            self.wait_until_ready_to_move().await;
        };
        let ending = tokio::select! {
            biased;
            ending = self.follow_definition() => ending,
            () = wanted => StopReason::Wanted,
            ending = accept => ending,
        };
        // Wait until the tasks are dropped: a queue then puts its messages in memory back into its session, which must
        // happen before the queue is opened again.
        tasks.shutdown().await;
        ending
    }

    async fn wait_until_ready_to_move(&self) {
        let placement = &self.context.placement;
        let client_id = self.id.client_id();
        loop {
            let request = placement
                .wait_until_other_node_requests_session(&client_id)
                .await;
            let (MoveRequest::Optional, QueueOrStream::Queue(queue)) = (request, &self.engine)
            else {
                return;
            };
            let Err(reason) = queue.drain().await else {
                return;
            };
            tracing::info!(
                name = self.id.name(),
                partition = self.id.partition_index(),
                %reason,
                "postponing the move of a queue to another node, it keeps running on this one"
            );
            placement.postpone_move(&client_id);
        }
    }

    /// Records the name of this stream in the cluster once its session is durable, so that it is still known if the store
    /// is lost.
    async fn record_name_in_cluster(self: Rc<Self>) {
        // Without this commit, a crash could leave only the name. A recreated stream would then be mistaken for the
        // successor of a lost one, whose offsets don't start at 0.
        let router = &self.context.router;
        router.commit_now(router.last_recorded_log_position()).await;
        let name = StreamName::of(&self.id.client_id());
        self.context
            .placement
            .record_stream_name_in_metadata(name)
            .await;
    }

    async fn run_engine(&self) -> Infallible {
        match &self.engine {
            QueueOrStream::Queue(queue) => queue.run().await,
            QueueOrStream::Stream(stream) => stream.run().await,
        }
    }

    fn has_lease(&self) -> bool {
        let router = &self.context.router;
        router.may_serve(router.now().monotonic)
    }

    fn definition(&self) -> Option<Arc<Definition>> {
        self.context.feeds.definition_of(&self.id)
    }

    /// Applies the definition and its changes, until a new host is needed or the feed is deleted.
    async fn follow_definition(&self) -> StopReason {
        let mut declared = self.context.feeds.0.declared.subscribe();
        let mut applied = None;
        let mut is_recorded = false;
        let Some(key) = self.definition().map(|definition| key_of(&definition)) else {
            return self.keep_messages_while_undeclared().await;
        };
        while let Some(definition) = self
            .definition()
            .filter(|definition| key_of(definition) == key && !self.session.has_ended())
        {
            if applied.as_ref() != Some(&definition) {
                match (&self.engine, &definition.partition_settings()) {
                    (QueueOrStream::Queue(queue), Settings::Queue(settings)) => {
                        queue.configure(settings)
                    }
                    (QueueOrStream::Stream(stream), Settings::Stream(retention)) => {
                        stream.configure(Some(*retention))
                    }
                    _ => debug_assert!(false, "the settings of {} are of another kind", self.id),
                }
                self.set_topics(&definition.topics).await;
                applied = Some(definition);
                is_recorded = false;
            }
            if !is_recorded {
                is_recorded = self.record_durable_filters().await;
            }
            let _ = timeout(4 * CHECK_INTERVAL, declared.changed()).await;
        }
        StopReason::Outdated
    }

    /// Keeps the messages of a feed without a definition, because the definition may have been removed by mistake.
    async fn keep_messages_while_undeclared(&self) -> StopReason {
        let mut declared = self.context.feeds.0.declared.subscribe();
        let mut is_logged = false;
        while self.definition().is_none() && !self.session.has_ended() {
            let is_permanent = self.context.placement.is_permanent_session_owner().await;
            // A feed that a failover instance has never known may be in the configuration file of the failed node, and
            // must then miss no message.
            if is_permanent || self.context.feeds.was_removed(&self.id) {
                self.set_topics(&[]).await;
                let FeedStatus {
                    messages,
                    dead_letters,
                    ..
                } = self.status();
                let is_empty = messages + dead_letters == 0;
                if is_empty && is_permanent {
                    return StopReason::Deleted(None);
                }
                if !is_empty && !is_logged {
                    is_logged = true;
                    let kind = self.id.kind().as_str();
                    let name = self.id.name();
                    tracing::warn!(
                        name,
                        messages,
                        dead_letters,
                        "keeping the messages of a {kind} that is no longer declared; declare it again, or run `dunlin {kind}s delete {name}`"
                    );
                }
            }
            let _ = timeout(4 * CHECK_INTERVAL, declared.changed()).await;
        }
        StopReason::Outdated
    }

    async fn set_topics(&self, topics: &[SubscriptionBuf]) {
        let before = self.topics.borrow().clone();
        if before.as_deref() == Some(topics) {
            return;
        }
        let subscribed = self.context.router.subscriptions_of(self.session.session());
        if subscribed.iter().any(|topic| !topics.contains(topic)) {
            let kept = before
                .into_iter()
                .flatten()
                .filter(|topic| topics.contains(topic));
            self.report_subscribed_topics(kept.collect());
            tokio::join!(biased; self.withdraw_durable_filters(topics), sleep(TOPIC_REMOVAL_DELAY));
        }
        if !self.session.set_filters(topics).await {
            tracing::error!(
                name = self.id.name(),
                "a queue or stream cannot subscribe to all its topics, so it misses messages: raise limits.subscriptions or limits.memory, and restart"
            );
        }
        let subscribed = self.context.router.subscriptions_of(self.session.session());
        let taken = topics.iter().filter(|topic| subscribed.contains(topic));
        self.report_subscribed_topics(taken.cloned().collect());
    }

    /// Tells nodes that get no report from this host that they can rely on its topics.
    async fn record_durable_filters(&self) -> bool {
        let placement = &self.context.placement;
        let client_id = self.id.client_id();
        let topics = self.topics.borrow().clone().unwrap_or_default();
        placement.record_durable_filters(&client_id, &topics).await
    }

    /// Waits until no other topics than `kept` count as durable, so that a topic that is added again must be committed
    /// again.
    async fn withdraw_durable_filters(&self, kept: &[SubscriptionBuf]) {
        let placement = &self.context.placement;
        let client_id = self.id.client_id();
        while !placement.withdraw_durable_filters(&client_id, kept).await
            && !self.session.has_ended()
        {
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn report_subscribed_topics(&self, topics: Vec<SubscriptionBuf>) {
        self.topics.replace(Some(topics));
        self.topics_changed.notify_waiters();
    }

    async fn serve_link(self: Rc<Self>, peer: Peer) {
        // Without the boxes, the task of each link would be as large as that of the largest kind.
        match (&self.engine, peer.request.clone()) {
            (QueueOrStream::Queue(queue), Request::Consume(consumer, window)) => {
                Box::pin(queue.serve(peer, consumer, window)).await
            }
            (QueueOrStream::Stream(stream), Request::Read(consumer, cursor)) => {
                Box::pin(stream.serve(peer, consumer, cursor)).await
            }
            (_, Request::Watch) => self.report_topics(&peer).await,
            (_, Request::Manage(command)) => {
                let reply = Box::pin(self.execute(command, &peer)).await;
                peer.offer(FrameToConsumer::Reply(reply.unwrap_or_else(Reply::Failed)));
            }
            (_, Request::Consume(..) | Request::Read(..)) => {
                debug_assert!(false, "{} is of another kind", self.id)
            }
        }
    }

    async fn report_topics(&self, peer: &Peer) {
        loop {
            if let Some(topics) = &*self.topics.borrow() {
                peer.offer(FrameToConsumer::Filters(
                    topics.iter().map(|topic| topic.as_str().into()).collect(),
                ));
            }
            tokio::select! {
                biased;
                () = peer.offers.closed() => return,
                () = self.topics_changed.notified() => {}
            }
        }
    }

    async fn execute(&self, command: Command, peer: &Peer) -> Result<Reply, ManageError> {
        let count = match (command, &self.engine) {
            (Command::Status, _) => return Ok(Reply::Status(self.status().into())),
            (Command::Delete, _) => return Err(ManageError::Declared),
            (Command::DeleteTenant(name), engine) => {
                let erased = self.session.erase(&name).await;
                let mut count = erased.ok_or(ManageError::Unavailable)?;
                if let QueueOrStream::Queue(queue) = engine {
                    count += queue.delete_messages_of_tenant(&name).await?;
                }
                let router = &self.context.router;
                router.commit_now(router.last_recorded_log_position()).await;
                count
            }
            (_, QueueOrStream::Stream(_)) => return Err(ManageError::NoQueue),
            (Command::Purge, QueueOrStream::Queue(queue)) => {
                let scheduled = queue.purge_loaded_messages();
                let stored = purge(self.session.session(), &self.context.dispatch).await;
                scheduled + stored.ok_or(ManageError::Unavailable)? as u64
            }
            (Command::ListDeadLetters { from, limit }, QueueOrStream::Queue(queue)) => {
                queue.dead_letters.list(from, limit, peer).await?
            }
            (Command::RetryDeadLetters(selection), QueueOrStream::Queue(queue)) => {
                let destination = Destination::Queue(&queue.session);
                queue.dead_letters.remove(selection, destination).await?
            }
            (Command::DeleteDeadLetters(selection), QueueOrStream::Queue(queue)) => {
                queue
                    .dead_letters
                    .remove(selection, Destination::Nowhere)
                    .await?
            }
        };
        Ok(Reply::Count(count))
    }

    fn status(&self) -> FeedStatus {
        let router = &self.context.router;
        let session = self.session.session();
        let (messages, bytes) = session.queue_usage();
        let mut status = FeedStatus {
            is_declared: self.definition().is_some(),
            messages: messages as u64,
            bytes: bytes as u64,
            oldest_ms: router.queued_since(session),
            ..FeedStatus::empty(self.id.clone())
        };
        match &self.engine {
            QueueOrStream::Queue(queue) => queue.describe(&mut status),
            QueueOrStream::Stream(stream) => stream.describe(&mut status),
        }
        status.totals.dropped += router.dropped_message_count(&session.client_id);
        status
    }
}

fn key_of(definition: &Definition) -> Option<Key> {
    match &definition.settings {
        Settings::Queue(settings) => settings.key.clone(),
        Settings::Stream(_) => None,
    }
}
