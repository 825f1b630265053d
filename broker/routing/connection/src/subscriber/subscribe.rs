//! Handling of SUBSCRIBE and UNSUBSCRIBE.

use dunlin_codec::{Packet, Subscribe, Unsubscribe};
use dunlin_router::ports::Barrier;

use crate::client::Client;
use crate::client::filter_changes::{
    FilterChanges, PendingSubscribe, RemainingFilters, RequestedFilter,
};
use crate::client::subscribe_check::parse_subscription;
use crate::close_reason::CloseReason;
use crate::publisher::back_pressure::BackPressure;
use crate::subscriber::filter::{add_next_filter, remove_filter};
use crate::subscriber::{Subscriber, feeds};
use crate::worker::turn::Turn;

/// Minimum units of [work](crate::worker::budget) for adding or removing one subscription.
const BUDGET_COST_PER_TOPIC_FILTER: usize = 2;

impl Subscriber {
    /// Adds the requested subscriptions and sends SUBACK, in later turns if the worker's budget is spent.
    pub fn subscribe(
        &mut self,
        client: &mut Client,
        back_pressure: &mut BackPressure,
        turn: &mut Turn<'_, '_>,
        subscribe: Subscribe<'_>,
    ) -> Result<(), CloseReason> {
        let limit = turn.worker.router.settings().maximum_subscriptions;
        // All topic filters are parsed before the first subscription is made, so that a packet with a malformed filter
        // has no effect.
        let (mut filters, mut texts) = (Vec::new(), String::new());
        for (text, options) in subscribe.filters.iter() {
            texts.push_str(text);
            filters.push(RequestedFilter {
                text: texts.len() - text.len()..texts.len(),
                subscription: parse_subscription(client.mqtt.options(), text)?,
                options,
                is_over_limit: filters.len() >= limit,
            });
        }
        let remaining = RemainingFilters::Subscribe(PendingSubscribe {
            filters: filters.into_iter(),
            texts,
            properties: subscribe.properties.into(),
            barrier: Barrier::default(),
            first_limit: None,
            fetch: None,
            defers_fetches: back_pressure.is_disabled(),
        });
        let changes = FilterChanges::new(subscribe.packet_id, remaining);
        self.start_filter_changes(client, back_pressure, turn, changes)
    }

    /// Removes the named subscriptions and sends UNSUBACK, in later turns if the worker's budget is spent.
    pub fn unsubscribe(
        &mut self,
        client: &mut Client,
        back_pressure: &mut BackPressure,
        turn: &mut Turn<'_, '_>,
        unsubscribe: Unsubscribe<'_>,
    ) -> Result<(), CloseReason> {
        let parse = |text| parse_subscription(client.mqtt.options(), text);
        let filters = unsubscribe.filters.iter().map(parse);
        let filters = filters.collect::<Result<Vec<_>, _>>()?;
        let remaining = RemainingFilters::Unsubscribe(filters.into_iter());
        let changes = FilterChanges::new(unsubscribe.packet_id, remaining);
        self.start_filter_changes(client, back_pressure, turn, changes)
    }

    /// Continues a SUBSCRIBE or UNSUBSCRIBE that an earlier turn hasn't completed.
    pub fn continue_filter_changes(
        &mut self,
        client: &mut Client,
        back_pressure: &mut BackPressure,
        turn: &mut Turn<'_, '_>,
    ) -> Result<(), CloseReason> {
        if let Some(changes) = back_pressure.pending_subscription_changes()
            && apply(client, turn, changes)?
            && let Some(changes) = back_pressure.take_finished_subscription_changes()
        {
            self.acknowledge(client, back_pressure, turn, &changes);
        }
        Ok(())
    }

    fn start_filter_changes(
        &mut self,
        client: &mut Client,
        back_pressure: &mut BackPressure,
        turn: &mut Turn<'_, '_>,
        mut changes: FilterChanges,
    ) -> Result<(), CloseReason> {
        if apply(client, turn, &mut changes)? {
            self.acknowledge(client, back_pressure, turn, &changes);
        } else {
            back_pressure.wait_for_filter_changes(changes);
        }
        Ok(())
    }

    /// Sends SUBACK or UNSUBACK for a packet whose topic filters are all handled.
    fn acknowledge(
        &mut self,
        client: &Client,
        back_pressure: &mut BackPressure,
        turn: &mut Turn<'_, '_>,
        changes: &FilterChanges,
    ) {
        let (mqtt, packet_id, reasons) = (&client.mqtt, changes.packet_id, &changes.reasons);
        let RemainingFilters::Subscribe(subscribe) = &changes.remaining else {
            withhold_output_until_subscriptions_are_durable(client, turn);
            return mqtt.send_unsuback(packet_id, reasons, turn.out);
        };
        turn.conditions.hold_for_barrier(subscribe.barrier);
        self.may_have_retained = true;
        self.may_hold_old_retained = true;
        self.queue_retained(client, back_pressure, turn);
        if turn.worker.dispatch.borrow().should_yield() {
            back_pressure.yield_to_others();
        }
        withhold_output_until_subscriptions_are_durable(client, turn);
        match subscribe.first_limit {
            Some(cause) => mqtt.refuse_subscriptions(packet_id, reasons, cause, turn.out),
            None => mqtt.send_suback(packet_id, reasons, turn.out),
        }
    }
}

/// Handles topic filters as long as the worker's budget permits. Returns whether all of them are handled.
fn apply(
    client: &mut Client,
    turn: &mut Turn<'_, '_>,
    changes: &mut FilterChanges,
) -> Result<bool, CloseReason> {
    // The cost of a permission check can't be estimated: it depends on the number and shape of the rules, and on plugins.
    let has_rules = client.permissions.is_restricted();
    let clock = turn.worker.clock;
    while !changes.is_complete()
        && !changes.waits_for_fetch(turn.context)
        && turn.may_work(BUDGET_COST_PER_TOPIC_FILTER)
    {
        let started_us = has_rules.then(|| clock.now_and_uptime_us().1);
        let reason = match &mut changes.remaining {
            RemainingFilters::Subscribe(subscribe) => add_next_filter(client, turn, subscribe)?,
            RemainingFilters::Unsubscribe(filters) => filters
                .next()
                .map(|subscription| remove_filter(client, turn, subscription)),
        };
        let measured_us = started_us.map_or(0, |started| {
            clock.now_and_uptime_us().1.saturating_sub(started)
        });
        turn.spend(BUDGET_COST_PER_TOPIC_FILTER.max(measured_us as usize));
        if let Some(reason) = reason {
            changes.reasons.push(reason);
        }
    }
    Ok(changes.is_complete() && feeds::are_streams_open(client, turn)?)
}

/// Returns the estimated cost, in units of the worker's budget, of adding or removing the topic filters in a SUBSCRIBE
/// or UNSUBSCRIBE. The cost of looking up retained messages isn't included.
pub(crate) fn budget_cost_of_topic_filters(packet: &Packet<'_>) -> usize {
    let filters = match packet {
        Packet::Subscribe(subscribe) => subscribe.filters.iter().count(),
        Packet::Unsubscribe(unsubscribe) => unsubscribe.filters.iter().count(),
        _ => 0,
    };
    filters * BUDGET_COST_PER_TOPIC_FILTER
}

/// Withholds the turn's output until the client's subscriptions are durable, if its session is stored.
fn withhold_output_until_subscriptions_are_durable(client: &Client, turn: &mut Turn<'_, '_>) {
    if client.session.is_stored() {
        let recorded = turn.worker.router.last_recorded_log_position();
        turn.conditions.hold_for_commit(recorded);
    }
}
