//! Runs the feeds of a node: starts their hosts, routes links to them, and tells connections about new definitions.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{Control, Router, WhenFull};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::{JoinHandle, JoinSet, spawn_local};
use tokio::time::timeout;

use crate::active_topics::{set_active_topic_filters, watch_topics};
use crate::address::Address;
use crate::claiming;
use crate::definition::{Definition, FeedId, Settings};
use crate::feeds::Feeds;
use crate::host::{self, HostContext};
use crate::link::Peer;
use crate::memory::FeedMemory;
use crate::placement::Placement;
use crate::remote_systems;
use crate::routing::route_to_host;
use crate::threads::Job;

/// Interval between comparisons of the definitions with the stored partitions.
const PARTITIONING_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the queues and streams of this node on the current `LocalSet`, until that set is dropped. Call it when the
/// router has joined its cluster and all definitions are [declared](Feeds::declare): a stored feed without a definition
/// stops taking messages. Calls on further threads share the work.
pub async fn supervise(feeds: Feeds, router: Arc<Router>, placement: impl Placement) {
    let counters = router.metrics().register_thread();
    let dispatch = RefCell::new(router.dispatch(None, counters.clone()));
    let create = || Arc::new(FeedMemory::new(router.settings().feed_bytes));
    let memory = feeds.0.memory.get_or_init(create).clone();
    let mut jobs = feeds.0.threads.add();
    let new_links = feeds.0.new_links.lock().take();
    feeds.attach(&router);
    let context = Rc::new(HostContext {
        memory,
        feeds,
        router,
        counters,
        dispatch,
        placement,
    });
    if let Some(new_links) = new_links {
        spawn_local(follow_catalog(context.clone()));
        spawn_local(distribute_links(context.feeds.clone(), new_links));
    }
    while let Some(job) = jobs.recv().await {
        match job {
            Job::Route(id, peer) => spawn_local(route_to_host(context.clone(), id, peer)),
            Job::Host(assignment) => spawn_local(host::serve(context.clone(), assignment)),
        };
    }
}

async fn distribute_links(feeds: Feeds, mut new_links: UnboundedReceiver<(FeedId, Peer)>) {
    while let Some((id, peer)) = new_links.recv().await {
        feeds.0.threads.route(id, peer);
    }
}

async fn follow_catalog<P: Placement>(context: Rc<HostContext<P>>) {
    let mut declared = context.feeds.0.declared.subscribe();
    let mut hosts = BTreeMap::<_, JoinHandle<()>>::new();
    let mut watchers = BTreeMap::<Vec<FeedId>, JoinSet<()>>::new();
    let mut stored = Vec::new();
    context
        .router
        .for_each_loaded_session(|session| {
            stored.extend(FeedId::from_client_id(&session.client_id))
        })
        .await;
    stored.sort_unstable();
    for id in stored.extract_if(.., |id| id.is_remote_system()) {
        remote_systems::start_host(&context, &id, None);
    }
    let mut known_topics = Vec::new();
    loop {
        let catalog = declared.borrow_and_update().clone();
        let refuses = |feed: &Arc<Definition>| match &feed.settings {
            Settings::Queue(queue) => queue.when_full == WhenFull::Refuse,
            Settings::Stream(retention) => retention.max_bytes == usize::MAX,
        };
        context
            .router
            .set_any_queue_refuses_messages_when_full(catalog.values().any(refuses));
        hosts.retain(|_, host| !host.is_finished());
        let partitions = BTreeSet::from_iter(
            catalog
                .values()
                .map(|feed| Vec::from_iter(feed.partitions())),
        );
        for id in stored.drain(..).chain(partitions.iter().flatten().cloned()) {
            hosts
                .entry(id.clone())
                .or_insert_with(|| spawn_local(claiming::run(context.clone(), id)));
        }
        for (ids, _) in watchers.extract_if(.., |ids, _| !partitions.contains(ids)) {
            set_active_topic_filters(&context, &ids[0].whole(), None);
        }
        for ids in partitions {
            watchers
                .entry(ids)
                .or_insert_with_key(|ids| watch_topics(&context, ids));
        }
        // Notify the consumers if names, topics or `allow_qos0` have changed, because these decide which subscriptions
        // consume a queue or stream.
        let topics = Vec::from_iter(catalog.values().map(|feed| {
            (
                feed.id.clone(),
                feed.topics.clone(),
                feed.partitioning.clone(),
                matches!(&feed.settings, Settings::Queue(queue) if queue.allow_qos0),
            )
        }));
        if topics != known_topics {
            known_topics = topics;
            notify_consumers(&context.router).await;
        }
        // `context` has the sender, so the channel stays open.
        if catalog.is_empty() {
            let _ = declared.changed().await;
            continue;
        }
        while timeout(PARTITIONING_CHECK_INTERVAL, declared.changed())
            .await
            .is_err()
        {
            context.feeds.apply_stored_partitionings();
        }
    }
}

async fn notify_consumers(router: &Router) {
    let mut consumers = Vec::new();
    router
        .for_each_loaded_session(|session| {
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
