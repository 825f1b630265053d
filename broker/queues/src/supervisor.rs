//! Runs the feeds of a node: starts their hosts, routes links to them, and tells connections about new definitions.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{Control, Router, Session, WhenFull};
use dunlin_topic::SubscriptionBuf;
use tokio::io::AsyncWriteExt;
use tokio::task::{JoinHandle, spawn_local, yield_now};
use tokio::time::{sleep, timeout};

use crate::address::Address;
use crate::definition::{Definition, FeedId, FeedKind, Settings};
use crate::feeds::Feeds;
use crate::host::{self, HostContext};
use crate::link::{FrameToConsumer, Peer, Request};
use crate::management::{ManageError, Reply};
use crate::memory::FeedMemory;
use crate::placement::Placement;
use crate::remote;

/// Interval between attempts to reach a host.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum time to open a stream to another node.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time to wait for a queue or stream to report the topic filters to which it is subscribed. After this time, the
/// filters are looked up in the cluster's routing table instead.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the queues and streams of this node on the current `LocalSet`, until that set is dropped. Call it once, when the
/// router has joined its cluster and all definitions are [declared](Feeds::declare): a stored feed without a definition
/// stops taking messages.
pub async fn supervise(feeds: Feeds, router: Arc<Router>, placement: impl Placement) {
    let Some(mut new_links) = feeds.0.new_links.lock().take() else {
        return;
    };
    let counters = router.metrics().register_thread();
    let dispatch = RefCell::new(router.dispatch(None, counters.clone()));
    let memory = Rc::new(FeedMemory::new(router.settings().feed_bytes));
    let context = Rc::new(HostContext {
        memory,
        feeds,
        router,
        counters,
        dispatch,
        placement,
    });
    spawn_local(follow_catalog(context.clone()));
    while let Some((id, peer)) = new_links.recv().await {
        spawn_local(route_to_host(context.clone(), id, peer));
    }
}

async fn follow_catalog<P: Placement>(context: Rc<HostContext<P>>) {
    let mut declared = context.feeds.0.declared.subscribe();
    let mut hosts = BTreeMap::<_, JoinHandle<()>>::new();
    let mut watchers = BTreeMap::<_, JoinHandle<()>>::new();
    let mut stored = Vec::new();
    for_each_session(&context.router, |session| {
        stored.extend(FeedId::from_client_id(&session.client_id))
    })
    .await;
    stored.sort_unstable();
    let mut known_topics = Vec::new();
    loop {
        let catalog = declared.borrow_and_update().clone();
        let refuses = |feed: &Arc<Definition>| match &feed.settings {
            Settings::Queue(queue) => queue.when_full == WhenFull::Refuse,
            Settings::Stream(_) => false,
        };
        context
            .router
            .set_any_queue_refuses_messages_when_full(catalog.values().any(refuses));
        hosts.retain(|_, host| !host.is_finished());
        for id in stored.drain(..).chain(catalog.keys().cloned()) {
            hosts
                .entry(id.clone())
                .or_insert_with(|| spawn_local(host::run(context.clone(), id)));
        }
        for (id, watcher) in watchers.extract_if(.., |id, _| !catalog.contains_key(id)) {
            watcher.abort();
            set_active_topic_filters(&context, &id, None);
        }
        for id in catalog.keys() {
            watchers
                .entry(id.clone())
                .or_insert_with(|| spawn_local(watch_topics(context.clone(), id.clone())));
        }
        // Notify the consumers if names or topics have changed, because these decide which subscriptions refer to a
        // queue or stream.
        let topics = Vec::from_iter(
            catalog
                .values()
                .map(|feed| (feed.id.clone(), feed.topics.clone())),
        );
        if topics != known_topics {
            known_topics = topics;
            notify_consumers(&context.router).await;
        }
        if declared.changed().await.is_err() {
            return;
        }
    }
}

/// Tracks the topic filters to which a queue or stream is subscribed. The filters stay valid while the node that stores
/// the queue or stream is down, because the other nodes keep matching messages until it returns.
async fn watch_topics(context: Rc<HostContext<impl Placement>>, id: FeedId) {
    tokio::join!(
        biased;
        receive_topic_filter_reports(&context, &id),
        confirm_subscriptions_from_routing_table(&context, &id)
    );
}

async fn receive_topic_filter_reports<P>(context: &HostContext<P>, id: &FeedId) {
    loop {
        let mut link = context.feeds.link(id, Request::Watch);
        while let Some(FrameToConsumer::Filters(filters)) = link.receive_frame().await {
            let topics = filters
                .into_iter()
                .filter_map(|filter| SubscriptionBuf::new(filter).ok());
            set_active_topic_filters(context, id, Some(topics.collect()));
        }
    }
}

/// Marks the declared topic filters of a queue or stream as subscribed, once its local session or the cluster's routing
/// table has them all. This is the fallback for a queue or stream that can't report its filters, because its node is
/// down or still starting.
async fn confirm_subscriptions_from_routing_table(
    context: &HostContext<impl Placement>,
    id: &FeedId,
) {
    let is_unconfirmed = || !context.feeds.0.confirmed.borrow().contains_key(id);
    // First give the queue or stream time to report its own topic filters. The routing table is less reliable, because
    // a route to its node can also belong to another session there.
    sleep(REPORT_TIMEOUT).await;
    while is_unconfirmed()
        && let Some(definition) = context.feeds.catalog().get(id)
    {
        let topics = &definition.topics;
        // A host on this node reports only after a commit, which `cluster.min_copies` can hold back until other nodes have
        // started.
        let local = context.router.session(&id.client_id());
        let subscribed = local.map_or_else(Vec::new, |session| {
            context.router.subscriptions_of(&session)
        });
        let is_kept = topics.iter().all(|topic| subscribed.contains(topic))
            || context
                .placement
                .has_persistent_routes_to_session(&id.client_id(), topics)
                .await;
        if is_kept && is_unconfirmed() {
            return set_active_topic_filters(context, id, Some(topics.clone()));
        }
        sleep(5 * RETRY_INTERVAL).await;
    }
}

fn set_active_topic_filters<P>(
    context: &HostContext<P>,
    id: &FeedId,
    topics: Option<Vec<SubscriptionBuf>>,
) {
    context.feeds.0.confirmed.send_modify(|all| {
        match topics {
            Some(topics) => all.insert(id.clone(), topics),
            None => all.remove(id),
        };
        let queues = all.iter().filter(|(id, _)| id.kind() == FeedKind::Queue);
        context.router.set_declared_queue_filters(
            queues
                .map(|(id, topics)| (id.name().into(), topics.clone()))
                .collect(),
        );
    });
}

async fn notify_consumers(router: &Router) {
    let mut consumers = Vec::new();
    for_each_session(router, |session| {
        if session.is_connected()
            && router
                .subscriptions_of(&session)
                .iter()
                .any(Address::may_be_address)
        {
            consumers.push(session);
        }
    })
    .await;
    // Sorted, so that simulations are reproducible.
    consumers.sort_unstable_by_key(|session| session.id);
    for session in &consumers {
        session.send_control(Control::FeedsChanged);
    }
}

async fn for_each_session(router: &Router, mut visit: impl FnMut(Arc<Session>)) {
    const SESSIONS_PER_STEP: usize = 1000;
    let shards = (0..).map_while(|shard| router.sessions_in_shard(shard));
    for (count, session) in (1..).zip(shards.flatten()) {
        visit(session);
        if count % SESSIONS_PER_STEP == 0 {
            yield_now().await;
        }
    }
}

/// Passes the channel of a new consumer or management request to the task that serves the queue or stream, or forwards
/// its frames to the node that runs this task. Waits if no node serves the queue or stream yet.
async fn route_to_host<P: Placement>(context: Rc<HostContext<P>>, id: FeedId, mut peer: Peer) {
    let HostContext {
        feeds,
        router,
        placement,
        ..
    } = &*context;
    let client_id = id.client_id();
    while !peer.offers.is_closed() {
        if let Some(host) = feeds.0.hosts.lock().get(&id) {
            // If the host has just stopped, the link ends.
            return drop(host.send(peer));
        }
        if placement.is_session_on_other_node(&client_id) {
            let connect = async {
                let mut stream = placement.connect(&client_id).await?;
                let mut request = Vec::new();
                remote::encode(router, &(id.clone(), peer.request.clone()), &mut request);
                stream.write_all(&request).await?;
                stream.flush().await?;
                std::io::Result::Ok(stream)
            };
            if let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, connect).await {
                remote::forward_frames(router, stream, &mut peer.answers, &peer.offers).await;
                // Pause, because consumers open a new link as soon as this one ends.
                return sleep(RETRY_INTERVAL).await;
            }
        } else if matches!(peer.request, Request::Manage(_))
            && !feeds.catalog().contains_key(&id)
            && router.session(&client_id).is_none()
        {
            return peer.offer(FrameToConsumer::Reply(Reply::Failed(ManageError::NotFound)));
        }
        sleep(RETRY_INTERVAL).await;
    }
}
