//! Turns subscriptions into consumers of declared queues and streams.
//!
//! The session keeps such a subscription like any other. The subscription has a consumer only while the client is connected,
//! a feed with that name is declared and accepts the subscription's QoS, and the client may read `$queue/NAME` or
//! `$stream/NAME`.

use std::collections::BTreeMap;
use std::time::Duration;

use dunlin_auth::Decision;
use dunlin_codec::{Properties, Qos, ReasonCode};
use dunlin_journal::{Change, ProgressChange, StreamPosition};
use dunlin_queues::{
    Address, Answer, Catalog, Cursor, FeedKind, InvalidStart, START_PROPERTY, Settings, Start,
    Starts,
};
use dunlin_router::MemoryPressure;
use dunlin_router::ports::Urgency;
use dunlin_session::{Failure, Identifiers, ServerOptions};
use dunlin_topic::{SubscriptionBuf, tenant};

use crate::client::Client;
use crate::client::consumer::{Consumer, Role};
use crate::client::consumers::MAX_CONSUMERS;
use crate::node_red;
use crate::worker::Worker;
use crate::worker::turn::Turn;

/// Maximum time for which SUBACK waits for the offset at which a stream begins. After that, a reader of new messages begins
/// at the time of SUBSCRIBE instead.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// Time after which a permission check is retried if a plugin couldn't decide it.
pub(super) const ACCESS_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Reason why a consumer with QoS 0 gets no messages of a queue.
const QOS_0_REFUSAL: &str = "with QoS 0, a queue would delete messages before the worker has processed them: subscribe \
                             with QoS 1 on a listener whose max_qos allows it, or set queues[].allow_qos0";

/// Validated subscription to a queue or stream.
pub(super) struct Consumption {
    pub address: Address,
    /// Start position in a stream, as text and parsed, if the client has specified one.
    start: Option<(Box<str>, Starts)>,
}

/// Checks whether the client may consume the feed that a subscription names. Returns `None` for an ordinary subscription.
///
/// # Errors
/// Returns the reason code and the cause if the client can't consume the feed.
pub(super) fn check(
    client: &mut Client,
    turn: &Turn<'_, '_>,
    subscription: &SubscriptionBuf,
    qos: Qos,
    properties: Properties<'_>,
) -> Result<Option<Consumption>, (ReasonCode, &'static str)> {
    let Some(address) = declared_address(client, turn.worker, subscription) else {
        return Ok(None);
    };
    match client
        .permissions
        .may_consume(&address.id, turn.now.monotonic)
    {
        Decision::Allow => {}
        Decision::Unavailable => {
            return Err((
                ReasonCode::ImplementationSpecificError,
                "a plugin cannot decide about the permission to consume",
            ));
        }
        Decision::Deny | Decision::Next => {
            let cause =
                "consuming needs the permission to read the topic $queue/NAME or $stream/NAME";
            return Err((ReasonCode::NotAuthorized, cause));
        }
    }
    if let Some(cause) = loss_by(client, turn.worker, &address, qos) {
        return Err((ReasonCode::ImplementationSpecificError, cause));
    }
    let others = client.consumers.iter().flat_map(|it| &it.list);
    let others = others.filter(|other| !other.address.reads_same_topics(&address));
    let others = others.filter(|other| other.address.id.partition_index().unwrap_or(0) == 0);
    if others.filter(|it| it.subscription != *subscription).count() >= MAX_CONSUMERS {
        return Err((
            ReasonCode::QuotaExceeded,
            "a client can have 64 subscriptions to queues and streams",
        ));
    }
    if lacks_memory_for_links(client, turn.worker, subscription, &address) {
        return Err((
            ReasonCode::QuotaExceeded,
            "limits.memory is reached, and a consumer needs memory for each partition",
        ));
    }
    let in_packet = (properties.user_properties())
        .find_map(|(name, value)| (name == START_PROPERTY).then_some(value));
    let text = address
        .start
        .as_deref()
        .or(in_packet)
        .filter(|_| address.id.kind() == FeedKind::Stream);
    let start = text
        .map(|text| text.parse::<Starts>().map(|start| (text.into(), start)))
        .transpose();
    let start = start.map_err(|InvalidStart(cause)| (ReasonCode::TopicFilterInvalid, cause))?;
    if let Some((_, starts)) = &start
        && let Some(stream) = turn.worker.feeds.catalog().get(&address.id)
    {
        starts
            .check(stream.partitioning.count())
            .map_err(|InvalidStart(cause)| (ReasonCode::TopicFilterInvalid, cause))?;
    }
    Ok(Some(Consumption { address, start }))
}

/// Returns why a client's subscription would delete the messages of a queue without processing them, if it would. Such a
/// subscription gets no messages.
pub fn cause_of_loss(
    options: &ServerOptions,
    client_id: &str,
    catalog: &Catalog,
    address: &Address,
    qos: Qos,
) -> Option<&'static str> {
    let needs_acknowledgements = catalog
        .get(&address.id)
        .is_some_and(|feed| matches!(&feed.settings, Settings::Queue(queue) if !queue.allow_qos0));
    if needs_acknowledgements && qos.min(options.maximum_qos) == Qos::AtMostOnce {
        return Some(QOS_0_REFUSAL);
    }
    let filter = address.filter.as_deref().filter(|_| address.is_shared)?;
    let is_unmatched = options.mount_point.strip_prefix(filter) == "#"
        && node_red::is_client_id(tenant::local(client_id));
    is_unmatched.then_some(node_red::SHARED_WILDCARD_REFUSAL)
}

fn loss_by(client: &Client, worker: &Worker, address: &Address, qos: Qos) -> Option<&'static str> {
    let client_id = &client.session.client_id;
    let catalog = worker.feeds.catalog();
    cause_of_loss(client.mqtt.options(), client_id, &catalog, address, qos)
}

/// Returns whether a subscription would open links to several partitions although the memory is used up.
fn lacks_memory_for_links(
    client: &Client,
    worker: &Worker,
    subscription: &SubscriptionBuf,
    address: &Address,
) -> bool {
    let mut consumers = client
        .consumers
        .iter()
        .flat_map(|consumers| &consumers.list);
    worker.router.memory_pressure() >= MemoryPressure::Over
        && worker
            .feeds
            .catalog()
            .get(&address.id)
            .is_some_and(|feed| feed.partitioning.count() > 1)
        && !consumers.any(|consumer| consumer.subscription == *subscription)
}

/// Starts delivering the messages of a queue or stream after a SUBSCRIBE to it. If the client already reads this
/// stream, it keeps its position unless the SUBSCRIBE requests a different starting point, because many clients repeat
/// their subscriptions on each connection.
pub(super) fn start(
    client: &mut Client,
    turn: &mut Turn<'_, '_>,
    subscription: SubscriptionBuf,
    Consumption { address, start }: Consumption,
) {
    let mut inherited = replace_readers(client, turn.worker, &subscription, &address);
    inherited.retain(|_, position| {
        start
            .as_ref()
            .is_none_or(|(text, _)| *text == position.start)
    });
    let (worker, consumers) = (turn.worker, client.consumers.get_or_insert_default());
    consumers.retire(|it| {
        let has_other_start = |(text, _): &(Box<str>, _)| matches!(&it.role, Role::Reader(reader) if reader.position.start != *text);
        it.subscription == subscription && start.as_ref().is_some_and(has_other_start)
    });
    let (text, starts) = start.unwrap_or(("".into(), Start::Latest.into()));
    let now_ms = worker.router.system_ms();
    for address in address.link_targets(&worker.feeds.catalog()) {
        if has_consumer(client, &subscription, &address) {
            continue;
        }
        let mut role = Role::queue_consumer(client.mqtt.window());
        let mut first_cursor = None;
        if address.id.kind() == FeedKind::Stream {
            let partition = address.id.partition_index();
            let inherited = inherited.remove(&partition);
            let requested = starts.cursor(partition, now_ms);
            first_cursor = inherited.is_none().then_some(requested);
            let cursor = if requested == Cursor::LATEST {
                Cursor::Time(now_ms)
            } else {
                requested
            };
            let position = inherited.unwrap_or(StreamPosition {
                start: text.clone(),
                cursor,
            });
            if client.session.is_stored() {
                let change = ProgressChange::Positioned {
                    filter: subscription.as_str().into(),
                    partition,
                    position: position.clone(),
                };
                let session = client.session.id;
                turn.record(Change::Progressed { session, change }, Urgency::Now);
            }
            role = Role::reader(position, Some(turn.now.monotonic + OPEN_TIMEOUT));
        }
        open(
            client,
            worker,
            (subscription.clone(), address),
            role,
            first_cursor,
        );
    }
    update_options(client, worker);
}

/// Returns whether SUBACK may be sent, because the hosts of all streams have reported their start offsets or timed out.
/// Otherwise the connection is polled again.
pub(super) fn are_streams_open(
    client: &mut Client,
    turn: &mut Turn<'_, '_>,
) -> Result<bool, Failure> {
    let (Some(consumers), Worker { feeds, router, .. }) = (&mut client.consumers, turn.worker)
    else {
        return Ok(true);
    };
    for consumer in consumers
        .list
        .iter_mut()
        .filter(|it| it.suback_deadline().is_some())
    {
        consumer.receive(feeds, turn.context, || router.next_unique_id())?;
        if let Role::Reader(reader) = &mut consumer.role
            && reader
                .suback_deadline
                .take_if(|until| *until <= turn.now.monotonic)
                .is_some()
        {
            consumer.reopen(feeds);
        }
    }
    consumers.report_acks_and_store_positions(router, &client.session, Urgency::Now);
    Ok(consumers
        .list
        .iter()
        .all(|it| it.suback_deadline().is_none()))
}

/// Opens and closes the client's consumers so that they match its subscriptions, the declared queues and streams, and
/// the access rules. Stream readers without a stored position begin at `default_start`.
#[cold]
pub(crate) fn sync_consumers_with_subscriptions(
    client: &mut Client,
    worker: &Worker,
    default_start: Start,
) {
    if !worker.feeds.has_definitions() && client.consumers.is_none() {
        return;
    }
    let (router, now) = (&worker.router, worker.now().monotonic);
    let mut kept = BTreeMap::new();
    let mut positions = None;
    for subscription in router.subscriptions_of(&client.session) {
        let Some(address) = declared_address(client, worker, &subscription) else {
            continue;
        };
        // The subscription can be older than the queue or its settings, so SUBSCRIBE may not have checked it.
        if let Some(state) = router.subscription_state(&client.session, &subscription)
            && let Some(cause) = loss_by(client, worker, &address, state.flags.qos())
        {
            client.report_consumer_refused(&worker.counters, subscription.as_str(), cause);
            continue;
        }
        let decision = client.permissions.may_consume(&address.id, now);
        if decision == Decision::Unavailable {
            client.consumers.get_or_insert_default().retry_at = Some(now + ACCESS_RETRY_INTERVAL);
        } else if decision != Decision::Allow || kept.len() == MAX_CONSUMERS {
            client.report_undelivered(&worker.counters, &address.id.topic());
            continue;
        }
        let targets = address.link_targets(&worker.feeds.catalog());
        kept.insert(subscription.clone(), targets.clone());
        for address in targets {
            if decision != Decision::Allow || has_consumer(client, &subscription, &address) {
                continue;
            }
            let role = match address.id.kind() {
                FeedKind::Queue => Role::queue_consumer(client.mqtt.window()),
                FeedKind::Stream => {
                    let positions = positions
                        .get_or_insert_with(|| router.stored_read_state(&client.session).positions);
                    let start = address.start.as_deref().unwrap_or_default();
                    let partition = address.id.partition_index();
                    let starts = start.parse().unwrap_or(Starts::from(default_start));
                    let cursor = starts.cursor(partition, router.system_ms());
                    let position = positions.remove(&(subscription.as_str().into(), partition));
                    Role::reader(
                        position.unwrap_or(StreamPosition {
                            start: start.into(),
                            cursor,
                        }),
                        None,
                    )
                }
            };
            open(client, worker, (subscription.clone(), address), role, None);
        }
    }
    update_options(client, worker);
    if let Some(consumers) = &mut client.consumers {
        consumers.retire(|consumer| {
            kept.get(&consumer.subscription)
                .is_none_or(|targets| !targets.contains(&consumer.address))
        });
        consumers
            .list
            .iter()
            .for_each(|it| it.answer(Answer::Permitted));
    }
}

/// Removes the client's subscriptions that read the same topics of a stream as the new `subscription`, but request a
/// different starting point. Returns the last position in each partition, so that the new subscription can
/// continue there.
fn replace_readers(
    client: &mut Client,
    worker: &Worker,
    subscription: &SubscriptionBuf,
    address: &Address,
) -> BTreeMap<Option<u16>, StreamPosition> {
    let is_replaced = |old: &Consumer| {
        old.subscription != *subscription && old.address.reads_same_topics(address)
    };
    let mut positions = BTreeMap::new();
    let Some(consumers) = &mut client.consumers else {
        return positions;
    };
    for old in consumers.list.iter().filter(|old| is_replaced(old)) {
        worker
            .router
            .unsubscribe(&client.session, &old.subscription, &worker.counters);
        if let Role::Reader(reader) = &old.role {
            positions.insert(old.address.id.partition_index(), reader.position.clone());
        }
    }
    consumers.retire(is_replaced);
    positions
}

/// Returns the address of the declared feed that a subscription names. Returns `None` for an ordinary subscription, and logs
/// it if it looks like the address of an undeclared feed, or has a special meaning in EMQX.
fn declared_address(
    client: &Client,
    worker: &Worker,
    subscription: &SubscriptionBuf,
) -> Option<Address> {
    let counters = &worker.counters;
    match Address::parse(subscription, &client.mqtt.options().mount_point) {
        Some(address) if address.is_declared(&worker.feeds.catalog()) => return Some(address),
        Some(address) if !address.is_shared => {
            client.report_undeclared(counters, subscription.as_str(), &address.id);
        }
        _ => client.report_emqx_subscription(counters, subscription.as_subscription().filter),
    }
    None
}

fn has_consumer(client: &Client, subscription: &SubscriptionBuf, address: &Address) -> bool {
    let mut consumers = client.consumers.iter().flat_map(|it| &it.list);
    consumers.any(|consumer| {
        consumer.subscription == *subscription
            && consumer.address.id == address.id
            && !consumer.is_retired()
    })
}

fn open(
    client: &mut Client,
    worker: &Worker,
    target: (SubscriptionBuf, Address),
    role: Role,
    first_cursor: Option<Cursor>,
) {
    let identity = (worker.router.next_unique_id(), &*client.session.client_id);
    let now_us = worker.counters.turn_start_us();
    let consumer = Consumer::open(&worker.feeds, identity, target, role, first_cursor, now_us);
    client.consumers.get_or_insert_default().list.push(consumer);
}

/// Copies the QoS and Subscription Identifier of each subscription to its consumer.
fn update_options(client: &mut Client, worker: &Worker) {
    for consumer in client.consumers.iter_mut().flat_map(|it| &mut it.list) {
        if let Some(state) = worker
            .router
            .subscription_state(&client.session, &consumer.subscription)
        {
            consumer.qos = state.flags.qos().min(Qos::AtLeastOnce);
            consumer.identifiers = state.identifier.map_or(Identifiers::None, Identifiers::One);
        }
    }
}
