//! Handling of SUBSCRIBE and UNSUBSCRIBE.

use std::num::NonZeroU32;

use dunlin_auth::{Coverage, Decision, RequestedSubscription};
use dunlin_codec::{
    Properties, ReasonCode, ReasonCodesBuf, Subscribe, SubscriptionOptions, Unsubscribe,
};
use dunlin_metrics::Counter;
use dunlin_router::{SubscribeOutcome, SubscribeRequest};
use dunlin_session::{Failure, ServerOptions};
use dunlin_topic::{Subscription, SubscriptionBuf, TopicError};

use crate::client::Client;
use crate::client::permissions::Permissions;
use crate::close_reason::CloseReason;
use crate::publisher::back_pressure::BackPressure;
use crate::subscriber::Subscriber;
use crate::worker::turn::Turn;

impl Subscriber {
    /// Adds the requested subscriptions and sends SUBACK.
    pub fn subscribe(
        &mut self,
        client: &mut Client,
        back_pressure: &mut BackPressure,
        turn: &mut Turn<'_, '_>,
        subscribe: Subscribe<'_>,
    ) -> Result<(), CloseReason> {
        let worker = turn.worker;
        let counters = &worker.counters;
        let identifier = subscribe
            .properties
            .subscription_identifier()
            .and_then(NonZeroU32::new);
        // All topic filters are parsed before the first subscription is made, so that a packet with a malformed filter
        // has no effect.
        let mut filters = Vec::new();
        for (text, options) in subscribe.filters.iter() {
            filters.push((parse_subscription(client.mqtt.options(), text)?, options));
        }
        let mut reasons = ReasonCodesBuf::new();
        let mut first_limit = None;
        let limit = worker.router.settings().maximum_subscriptions;
        let filters = filters.into_iter().enumerate();
        for ((text, _), (index, (subscription, options))) in subscribe.filters.iter().zip(filters) {
            let reason = match subscription {
                // The packet has more topic filters than a client may have subscriptions, so this one needs no
                // permission check.
                Some(_) if index >= limit => {
                    counters.add(Counter::SubscriptionsOverLimit, 1);
                    ReasonCode::QuotaExceeded
                }
                Some(subscription) => {
                    let properties = subscribe.properties;
                    self.subscribe_to(client, turn, subscription, options, identifier, properties)?
                }
                None => {
                    counters.add(Counter::FiltersRefused, 1);
                    ReasonCode::TopicFilterInvalid
                }
            };
            client.check_plugin_time(turn)?;
            reasons.push(reason);
            let cause = match reason {
                ReasonCode::TopicFilterInvalid => {
                    "the filter exceeds limits.topic_levels or limits.topic_length"
                }
                ReasonCode::QuotaExceeded => {
                    "limits.subscriptions is reached, or topic filters exceed their share of limits.memory"
                }
                _ => continue,
            };
            first_limit.get_or_insert(cause);
            client.report_subscription_refused(turn, text, cause);
        }
        self.queue_retained(client, back_pressure, turn);
        if worker.dispatch.borrow().should_yield() {
            back_pressure.yield_to_others();
        }
        hold_for_stored_subscriptions(client, turn);
        let (mqtt, packet_id) = (&client.mqtt, subscribe.packet_id);
        match first_limit {
            Some(cause) => mqtt.refuse_subscriptions(packet_id, &reasons, cause, turn.out),
            None => mqtt.send_suback(packet_id, &reasons, turn.out),
        }
        Ok(())
    }

    /// Adds a subscription if the access rules permit it. Returns the reason code for SUBACK.
    fn subscribe_to(
        &mut self,
        client: &Client,
        turn: &mut Turn<'_, '_>,
        subscription: SubscriptionBuf,
        mut options: SubscriptionOptions,
        identifier: Option<NonZeroU32>,
        properties: Properties<'_>,
    ) -> Result<ReasonCode, Failure> {
        let counters = &turn.worker.counters;
        let Subscription { share, filter } = subscription.as_subscription();
        if share.is_some() && options.no_local {
            return Err(Failure::protocol(
                "No Local on a shared subscription [MQTT-3.8.3-4]",
            ));
        }
        if share.is_some() && !client.mqtt.options().shared_subscriptions {
            let cause = "shared subscriptions are disabled";
            client.report_subscription_refused(turn, subscription.as_str(), cause);
            return Ok(ReasonCode::SharedSubscriptionsNotSupported);
        }
        if client.mqtt.is_bridge() {
            options.no_local = share.is_none();
            options.retain_as_published = true;
        }
        let subscribing = RequestedSubscription {
            filter,
            qos: options.qos,
            properties,
        };
        let Permissions {
            access, principal, ..
        } = &client.permissions;
        let (decision, plugin) = access.decide_subscription(principal, &subscribing);
        let refusal = match decision {
            Decision::Allow => None,
            Decision::Unavailable => Some(ReasonCode::ImplementationSpecificError),
            Decision::Deny | Decision::Next => Some(ReasonCode::NotAuthorized),
        };
        if let Some(reason) = refusal {
            counters.add(Counter::SubscribesDenied, 1);
            client.report_subscription_denied(turn, filter.as_str(), decision, plugin);
            return Ok(reason);
        }
        options.qos = options.qos.min(client.mqtt.options().maximum_qos);
        let coverage = access.coverage(principal, filter);
        if coverage == Coverage::None {
            client.report_unreadable_subscription(turn, filter.as_str());
            if share.is_some() {
                // Refused, because the client may not receive any of these messages. As a member of the shared
                // subscription, it would only cause permission checks and attract messages from other nodes.
                counters.add(Counter::SubscribesDenied, 1);
                return Ok(ReasonCode::NotAuthorized);
            }
        }
        let request = SubscribeRequest {
            subscription,
            options,
            identifier,
            unchecked: coverage != Coverage::All,
        };
        let router = &turn.worker.router;
        match router.subscribe(&client.session, request, counters) {
            SubscribeOutcome::LimitReached => {
                counters.add(Counter::SubscriptionsOverLimit, 1);
                return Ok(ReasonCode::QuotaExceeded);
            }
            SubscribeOutcome::Done(barrier) => {
                turn.conditions.hold_for_barrier(barrier);
                self.may_have_retained = true;
            }
        }
        Ok(ReasonCode::granted(options.qos))
    }
}

/// Removes the named subscriptions and sends UNSUBACK.
pub(crate) fn unsubscribe(
    client: &mut Client,
    turn: &mut Turn<'_, '_>,
    unsubscribe: Unsubscribe<'_>,
) -> Result<(), CloseReason> {
    let mut filters = Vec::new();
    for text in unsubscribe.filters.iter() {
        filters.push(parse_subscription(client.mqtt.options(), text)?);
    }
    let (router, counters) = (&turn.worker.router, &turn.worker.counters);
    let mut reasons = ReasonCodesBuf::new();
    for subscription in filters {
        let existed = subscription.is_some_and(|subscription| {
            router.unsubscribe(&client.session, &subscription, counters)
        });
        reasons.push(if existed {
            ReasonCode::Success
        } else {
            ReasonCode::NoSubscriptionExisted
        });
    }
    hold_for_stored_subscriptions(client, turn);
    client
        .mqtt
        .send_unsuback(unsubscribe.packet_id, &reasons, turn.out);
    Ok(())
}

/// Withholds the turn's output until the client's subscriptions are durable, if its session is stored.
fn hold_for_stored_subscriptions(client: &Client, turn: &mut Turn<'_, '_>) {
    if client.session.is_stored() {
        let recorded = turn.worker.router.last_recorded();
        turn.conditions.hold_for_commit(recorded);
    }
}

/// Parses a subscription and adds the mount point. Returns `None` if the topic filter is too long or has too many
/// levels.
///
/// # Errors
/// The topic filter or the shared subscription is malformed.
fn parse_subscription(
    options: &ServerOptions,
    text: &str,
) -> Result<Option<SubscriptionBuf>, Failure> {
    if text.len() > options.maximum_topic_bytes {
        return Ok(None);
    }
    let subscription = Subscription::new_bounded(text, options.maximum_topic_levels);
    match subscription
        .and_then(|subscription| options.mount_point.add_prefix_to_subscription(subscription))
    {
        Ok(subscription) => Ok(Some(subscription)),
        Err(TopicError::TooDeep | TopicError::TooLong) => Ok(None),
        Err(error) => Err(Failure::new(ReasonCode::MalformedPacket, error.to_string())),
    }
}
