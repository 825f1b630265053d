//! The declared queues and streams of a simulated process.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use dunlin_node::ClusterPlacement;
use dunlin_queues::{
    Catalog, Definition, FeedId, FeedKind, Feeds, Key, ManageError, QueueSettings, Settings,
    supervise,
};
use dunlin_router::{Partitioning, Retention};
use dunlin_time::Clock;
use dunlin_topic::SubscriptionBuf;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::broker::{Broker, Role};
use crate::bug::Bug;
use crate::features::Features;
use crate::feed_log::{JOBS_FILTER, MAX_DELIVERIES, QueueReport};

/// Maximum time for which a starting node waits for its queues and streams, as in the server.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Declares and runs the queues and streams that the run has. Returns when the process may accept clients.
pub async fn start(broker: &Broker) {
    let (feeds, environment) = (&broker.feeds, &broker.machine.environment);
    let features = environment.settings.features;
    let declared = catalog(features, environment.settings.max_age(), environment.bug);
    if declared.is_empty() {
        return;
    }
    feeds.declare(declared);
    if broker.has_bug(Bug::SystemClockTrusted)
        && let Some(max_age) = environment.settings.max_age()
    {
        spawn_local(expire_messages_on_system_clock_jumps(
            feeds.clone(),
            features,
            broker.clocks.get(),
            max_age,
        ));
    }
    let placement = ClusterPlacement(broker.node.clone());
    spawn_local(supervise(feeds.clone(), broker.router.clone(), placement));
    if broker.role == Role::Node {
        // Like the server, the process also starts if the wait times out.
        let _ = timeout(OPEN_TIMEOUT, feeds.wait_until_open(|_| true)).await;
    }
}

/// Simulates the bug that the queue and the stream measure the age of messages with the system clock. Whenever that
/// clock jumps forward, shortens `max_age` by the size of the jump for two seconds, so that messages expire early.
async fn expire_messages_on_system_clock_jumps(
    feeds: Feeds,
    features: Features,
    clock: Clock,
    max_age: Duration,
) {
    loop {
        let before = clock.read();
        sleep(Duration::from_secs(2)).await;
        let step_ms = clock.read().clock_change_since(before).max(0);
        let left = max_age.saturating_sub(Duration::from_millis(step_ms.unsigned_abs()));
        feeds.declare(catalog(
            features,
            Some(left.max(Duration::from_millis(1))),
            None,
        ));
    }
}

fn catalog(features: Features, max_age: Option<Duration>, bug: Option<Bug>) -> Catalog {
    let partitioning = Partitioning::new(features.partitions.unwrap_or(1), Some(Key::Topic))
        .expect("the count is valid");
    let mut catalog = Catalog::new();
    let mut retention = Settings::DEFAULT_RETENTION;
    if features.has_quotas {
        // Only streams with a size make room in the disk budget.
        retention.max_bytes = 1 << 30;
    }
    if features.has_feeds {
        catalog.extend(feeds_for_jobs(&partitioning, retention, max_age, bug));
    }
    if features.has_quotas {
        catalog.extend(feeds_for_quotas(&partitioning, retention));
    }
    if features.has_tenant_deletion {
        let definition = Definition {
            id: leftovers_id(),
            topics: vec![
                SubscriptionBuf::new("$tenant/+/leftover/#").expect("the filter is valid"),
            ],
            settings: Settings::Queue(QueueSettings::default()),
            partitioning,
        };
        catalog.insert(leftovers_id(), Arc::new(definition));
    }
    catalog
}

/// Returns the ID of a queue without consumers, in which only the tenant that is deleted has messages.
pub fn leftovers_id() -> FeedId {
    FeedId::new(FeedKind::Queue, "leftovers").expect("the name is valid")
}

fn feeds_for_jobs(
    partitioning: &Partitioning,
    mut retention: Retention,
    max_age: Option<Duration>,
    bug: Option<Bug>,
) -> Catalog {
    let mut queue = QueueSettings {
        key: Some(Key::Topic),
        ack_timeout: Duration::from_secs(1),
        max_deliveries: MAX_DELIVERIES,
        retry_delay: Duration::from_millis(50),
        max_retry_delay: Duration::from_millis(200),
        max_age,
        ..QueueSettings::default()
    };
    retention.max_age = max_age.unwrap_or(retention.max_age);
    let max_age = Duration::from_millis(500);
    match bug {
        Some(Bug::QueueKeyIgnored) => queue.key = None,
        Some(Bug::QueueDropsMessages) => queue.max_age = Some(max_age),
        Some(Bug::PoisonRetriedForever) => queue.max_deliveries = NonZeroU32::MAX,
        Some(Bug::StreamDropsMessages) => {
            retention = Retention {
                max_age,
                ..retention
            }
        }
        _ => {}
    }
    let declare = |(kind, settings)| {
        let definition = Definition {
            id: id(kind),
            topics: vec![SubscriptionBuf::new(JOBS_FILTER).expect("the filter is valid")],
            settings,
            partitioning: partitioning.clone(),
        };
        (id(kind), Arc::new(definition))
    };
    let all = [
        (FeedKind::Queue, Settings::Queue(queue)),
        (FeedKind::Stream, Settings::Stream(retention)),
    ];
    all.map(declare).into()
}

/// Returns the queue and stream definitions for runs with tenant quotas: a queue and a stream that the tenants share,
/// and a queue that never has a consumer.
fn feeds_for_quotas(partitioning: &Partitioning, retention: Retention) -> Catalog {
    let queue = || Settings::Queue(QueueSettings::default());
    let stream = Settings::Stream(retention);
    let log = ["$tenant/+/task", "$tenant/+/log", "$hog/log"];
    let all = [
        (FeedKind::Queue, "tasks", &["$tenant/+/task"][..], queue()),
        (FeedKind::Queue, "unread", &["$hog/unread"][..], queue()),
        (FeedKind::Stream, "log", &log[..], stream),
    ];
    let mut catalog = Catalog::new();
    for (kind, name, filters, settings) in all {
        let id = FeedId::new(kind, name).expect("the name is valid");
        let parse = |filter: &&str| SubscriptionBuf::new(*filter).expect("the filter is valid");
        let definition = Definition {
            id: id.clone(),
            topics: filters.iter().map(parse).collect(),
            settings,
            partitioning: partitioning.clone(),
        };
        catalog.insert(id, Arc::new(definition));
    }
    catalog
}

fn id(kind: FeedKind) -> FeedId {
    FeedId::new(kind, "jobs").expect("the name is valid")
}

/// Asks for the state of the queue, as an operator does.
pub async fn report(feeds: &Feeds) -> Result<QueueReport, ManageError> {
    let id = id(FeedKind::Queue);
    let (status, mut dead_letters, mut from) = (feeds.status(&id).await?, Vec::new(), 0);
    while let letters @ [.., last] = &feeds.dead_letters(&id, from, usize::MAX).await?[..] {
        from = last.position + 1;
        let numbers = letters.iter().map(|it| it.message.payload().first_chunk());
        dead_letters.extend(numbers.map(|it| u64::from_be_bytes(*it.expect("jobs have numbers"))));
    }
    Ok(QueueReport {
        messages: status.messages,
        dead_letters,
    })
}
