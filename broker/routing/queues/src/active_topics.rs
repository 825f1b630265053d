//! Tracks the topic filters to which a queue or stream is subscribed. They stay valid while its node is down, because the
//! other nodes keep matching messages until it returns.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use dunlin_topic::SubscriptionBuf;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::definition::{FeedId, FeedKind};
use crate::host::HostContext;
use crate::link::{FrameToConsumer, Request};
use crate::placement::Placement;
use crate::routing::RETRY_INTERVAL;

/// Time to wait for a queue or stream to report the topic filters to which it is subscribed. After this time, the
/// filters are looked up in the cluster's routing table instead.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Topic filters of each partition of a feed, once they are known.
type Reports = RefCell<Vec<Option<Vec<SubscriptionBuf>>>>;

/// Starts the tasks that track the partitions of one feed. A topic filter counts once all of them have it.
pub(crate) fn watch_topics<P: Placement>(
    context: &Rc<HostContext<P>>,
    partitions: &[FeedId],
) -> JoinSet<()> {
    let reports = Rc::new(RefCell::new(vec![None; partitions.len()]));
    let mut tasks = JoinSet::new();
    for id in partitions {
        let id = id.clone();
        let context = context.clone();
        let reports = reports.clone();
        tasks.spawn_local(async move {
            tokio::join!(
                biased;
                receive_topic_filter_reports(&context, &id, &reports),
                confirm_subscriptions_from_routing_table(&context, &id, &reports)
            );
        });
    }
    tasks
}

async fn receive_topic_filter_reports<P>(context: &HostContext<P>, id: &FeedId, reports: &Reports) {
    loop {
        let mut link = context.feeds.link(id, Request::Watch);
        while let Some(FrameToConsumer::Filters(filters)) = link.receive_frame().await {
            let topics = filters
                .into_iter()
                .filter_map(|filter| SubscriptionBuf::new(filter).ok());
            record_report(context, id, reports, topics.collect());
        }
    }
}

/// Marks the declared topic filters of a queue or stream as subscribed, once its local session or the cluster's routing
/// table has them all. This is the fallback for a queue or stream that can't report its filters, because its node is
/// down or still starting.
async fn confirm_subscriptions_from_routing_table(
    context: &HostContext<impl Placement>,
    id: &FeedId,
    reports: &Reports,
) {
    let is_unconfirmed = || reports.borrow()[report_index(id)].is_none();
    // First give the queue or stream time to report its own topic filters. The routing table is less reliable, because
    // a route to its node can also belong to another session there.
    sleep(REPORT_TIMEOUT).await;
    while is_unconfirmed()
        && let Some(definition) = context.feeds.definition_of(id)
    {
        let topics = &definition.topics;
        // A host on this node reports only after a commit, which `cluster.min_copies` can hold back until other nodes have
        // started. The publishers on this node wait for that commit, too.
        let local = context.router.session(&id.client_id());
        let subscribed = local.map_or_else(Vec::new, |session| {
            context.router.subscriptions_of(&session)
        });
        let is_kept = topics.iter().all(|topic| subscribed.contains(topic))
            || has_durable_routes(context, id, topics).await;
        if is_kept && is_unconfirmed() {
            return record_report(context, id, reports, topics.clone());
        }
        sleep(5 * RETRY_INTERVAL).await;
    }
}

/// Returns whether the messages that this node queues for the store of a queue or stream reach it, even after a crash.
async fn has_durable_routes(
    context: &HostContext<impl Placement>,
    id: &FeedId,
    topics: &[SubscriptionBuf],
) -> bool {
    let placement = &context.placement;
    let client_id = id.client_id();
    placement
        .has_durable_routes_to_session(&client_id, topics)
        .await
}

pub(crate) fn set_active_topic_filters<P>(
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

fn record_report<P>(
    context: &HostContext<P>,
    id: &FeedId,
    reports: &Reports,
    mut topics: Vec<SubscriptionBuf>,
) {
    reports.borrow_mut()[report_index(id)] = Some(topics.clone());
    for report in reports.borrow().iter() {
        let Some(reported) = report else {
            return;
        };
        topics.retain(|topic| reported.contains(topic));
    }
    set_active_topic_filters(context, &id.whole(), Some(topics));
}

fn report_index(id: &FeedId) -> usize {
    id.partition_index().unwrap_or(0).into()
}
