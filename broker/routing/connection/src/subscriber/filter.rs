//! Handling of one topic filter of a SUBSCRIBE or UNSUBSCRIBE.

use std::num::NonZeroU32;

use dunlin_auth::{Coverage, RequestedSubscription};
use dunlin_codec::{Qos, ReasonCode, RetainHandling, SubscriptionOptions};
use dunlin_metrics::Counter;
use dunlin_router::{SubscribeOutcome, SubscribeRequest};
use dunlin_session::Failure;
use dunlin_topic::{Subscription, SubscriptionBuf, TopicFilter};

use crate::client::Client;
use crate::client::filter_changes::{PendingSubscribe, RequestedFilter};
use crate::client::permissions::Permissions;
use crate::client::subscribe_check::{LONG_FILTER_REFUSAL, SubscribeCheck, SubscribeRefusal};
use crate::control_topic::CONTROL_TOPIC_REFUSAL;
use crate::subscriber::feeds::{self, Consumption};
use crate::worker::turn::Turn;

/// Handles one topic filter of an UNSUBSCRIBE. Returns the reason code for UNSUBACK.
pub(super) fn remove_filter(
    client: &mut Client,
    turn: &Turn<'_, '_>,
    subscription: Option<SubscriptionBuf>,
) -> ReasonCode {
    let (router, counters) = (&turn.worker.router, &turn.worker.counters);
    if let Some(consumers) = &mut client.consumers {
        consumers.retire(|it| Some(&it.subscription) == subscription.as_ref());
    }
    if subscription.is_some_and(|it| router.unsubscribe(&client.session, &it, counters)) {
        ReasonCode::Success
    } else {
        ReasonCode::NoSubscriptionExisted
    }
}

/// Handles the next topic filter of a SUBSCRIBE. Returns the reason code for SUBACK, or `None` if the filter must be
/// handled again after [`PendingSubscribe::fetch`].
pub(super) fn add_next_filter(
    client: &mut Client,
    turn: &mut Turn<'_, '_>,
    subscribe: &mut PendingSubscribe,
) -> Result<Option<ReasonCode>, Failure> {
    let Some(filter) = subscribe.filters.as_slice().first().cloned() else {
        return Ok(None);
    };
    let reason = add_filter(client, turn, subscribe, filter)?;
    if reason.is_some() {
        subscribe.filters.next();
        subscribe.fetch = None;
    }
    Ok(reason)
}

fn add_filter(
    client: &mut Client,
    turn: &mut Turn<'_, '_>,
    subscribe: &mut PendingSubscribe,
    filter: RequestedFilter,
) -> Result<Option<ReasonCode>, Failure> {
    let counters = &turn.worker.counters;
    let reason = match filter.subscription {
        // This topic filter is refused anyway, so it needs no permission check.
        Some(_) if filter.is_over_limit => {
            counters.add(Counter::SubscriptionsOverLimit, 1);
            ReasonCode::QuotaExceeded
        }
        Some(subscription) => {
            match feeds::check(
                client,
                turn,
                &subscription,
                filter.options.qos,
                subscribe.properties.as_properties(),
            ) {
                Ok(consumption) => {
                    let target = (subscription, consumption);
                    match subscribe_to(client, turn, subscribe, target, filter.options)? {
                        Some(reason) => reason,
                        None => return Ok(None),
                    }
                }
                Err((reason, cause)) => {
                    counters.add(Counter::SubscribesDenied, 1);
                    subscribe.first_limit.get_or_insert(cause);
                    client.report_subscription_refused(turn, &subscribe.texts[filter.text], cause);
                    return Ok(Some(reason));
                }
            }
        }
        None => {
            counters.add(Counter::FiltersRefused, 1);
            ReasonCode::TopicFilterInvalid
        }
    };
    let cause = match reason {
        ReasonCode::TopicFilterInvalid => LONG_FILTER_REFUSAL,
        ReasonCode::QuotaExceeded => {
            "limits.subscriptions is reached, or topic filters exceed their share of limits.memory"
        }
        _ => return Ok(Some(reason)),
    };
    subscribe.first_limit.get_or_insert(cause);
    client.report_subscription_refused(turn, &subscribe.texts[filter.text], cause);
    Ok(Some(reason))
}

/// Adds a subscription if the access rules permit it. Returns the reason code for SUBACK, or `None` if it has started a
/// fetch of retained messages instead.
fn subscribe_to(
    client: &mut Client,
    turn: &mut Turn<'_, '_>,
    subscribe: &mut PendingSubscribe,
    (subscription, consumption): (SubscriptionBuf, Option<Consumption>),
    mut options: SubscriptionOptions,
) -> Result<Option<ReasonCode>, Failure> {
    let properties = subscribe.properties.as_properties();
    let identifier = properties
        .subscription_identifier()
        .and_then(NonZeroU32::new);
    let counters = &turn.worker.counters;
    let Subscription { share, filter } = subscription.as_subscription();
    if share.is_some() && options.no_local {
        return Err(Failure::protocol(
            "No Local on a shared subscription [MQTT-3.8.3-4]",
        ));
    }
    if client.mqtt.is_bridge() {
        options.no_local = share.is_none();
        options.retain_as_published = true;
    }
    let Permissions {
        access, principal, ..
    } = &client.permissions;
    // A shared subscription also gets topics that its queue doesn't take, so the queue's rule can't stand for its filter.
    let feed = consumption
        .as_ref()
        .filter(|_| share.is_none())
        .map(|consumption| consumption.address.id.topic());
    let check = SubscribeCheck {
        options: client.mqtt.options(),
        kind: client.kind,
        access,
        principal,
        requested: RequestedSubscription {
            filter,
            share,
            qos: options.qos,
            properties,
        },
        feed: feed
            .as_deref()
            .and_then(|topic| TopicFilter::new(topic).ok()),
    };
    if let Some(refusal) = check.refusal() {
        let cause = || check.explain(refusal).to_string();
        match refusal {
            SubscribeRefusal::Shared => {
                client.report_subscription_refused(turn, subscription.as_str(), &cause());
            }
            SubscribeRefusal::ControlTopic => {
                counters.add(Counter::SubscribesDenied, 1);
                subscribe.first_limit.get_or_insert(CONTROL_TOPIC_REFUSAL);
                client.report_subscription_refused(turn, subscription.as_str(), &cause());
            }
            SubscribeRefusal::Rules(..) => {
                counters.add(Counter::SubscribesDenied, 1);
                client.report_subscription_denied(turn, filter.as_str(), cause);
            }
        }
        return Ok(Some(refusal.reason()));
    }
    options.qos = options.qos.min(client.mqtt.options().maximum_qos);
    let topic_filter_coverage = access.topic_filter_coverage(principal, filter);
    if consumption.as_ref().is_some_and(|it| !it.address.is_shared) {
        // A message may go to another consumer after a failure, which QoS 2 forbids.
        options.qos = options.qos.min(Qos::AtLeastOnce);
    } else if topic_filter_coverage == Coverage::None {
        client.report_unreadable_subscription(turn, filter.as_str());
        if share.is_some() {
            // Refused, because the client may not receive any of these messages. As a member of the shared
            // subscription, it would only cause permission checks and attract messages from other nodes.
            counters.add(Counter::SubscribesDenied, 1);
            return Ok(Some(ReasonCode::NotAuthorized));
        }
    }
    // The fetch follows the permission check, so that a client can't make this node load messages that it may not read. It
    // precedes the subscription, so that the retained messages are queued with SUBACK and before newer ones.
    let gets_retained = share.is_none()
        && options.retain_handling != RetainHandling::DoNotSend
        && topic_filter_coverage != Coverage::None;
    if gets_retained && subscribe.fetch.is_none() && !subscribe.defers_fetches {
        subscribe.fetch = turn.worker.router.fetch_retained(filter);
        if subscribe.fetch.is_some() {
            return Ok(None);
        }
    }
    let consumption = consumption.map(|it| (subscription.clone(), it));
    let request = SubscribeRequest {
        subscription,
        options,
        identifier,
        unchecked: topic_filter_coverage != Coverage::All,
    };
    let router = &turn.worker.router;
    let outcome = if gets_retained && subscribe.defers_fetches {
        router.subscribe_before_fetch(&client.session, request, counters)
    } else {
        router.subscribe(&client.session, request, counters)
    };
    match outcome {
        SubscribeOutcome::LimitReached => {
            counters.add(Counter::SubscriptionsOverLimit, 1);
            return Ok(Some(ReasonCode::QuotaExceeded));
        }
        SubscribeOutcome::Done(barrier) => subscribe.barrier = subscribe.barrier.max(barrier),
    }
    if let Some((subscription, consumption)) = consumption {
        feeds::start(client, turn, subscription, consumption);
    }
    Ok(Some(ReasonCode::granted(options.qos)))
}
