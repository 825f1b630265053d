//! Changes and lookups of subscriptions, including shared ones and observers.

use std::sync::Arc;

use dunlin_journal::{SubscriptionFlags, SubscriptionState};
use dunlin_metrics::{Counter, WorkerCounters};
use dunlin_session::Message;
use dunlin_topic::SubscriptionBuf;

use super::Router;
use crate::sessions::session::{QueueOwner, Session};
use crate::subscriptions::observe::ObserverHandle;
use crate::subscriptions::replaced::QueueFilters;
use crate::subscriptions::subscribe::{SubscribeOutcome, SubscribeRequest};

impl Router {
    /// Adds a subscription, or replaces the session's earlier one with the same filter [MQTT-3.8.4-3]. Matching
    /// messages are queued from now on.
    pub fn subscribe(
        &self,
        session: &Arc<Session>,
        request: SubscribeRequest,
        counters: &WorkerCounters,
    ) -> SubscribeOutcome {
        let period = self.retained.fetches.period();
        self.subscribe_in_period(session, request, period, counters)
    }

    /// Like [`subscribe`](Self::subscribe), for a caller that hasn't [fetched](Self::fetch_retained) the retained
    /// messages. They are fetched before they are queued.
    pub fn subscribe_before_fetch(
        &self,
        session: &Arc<Session>,
        request: SubscribeRequest,
        counters: &WorkerCounters,
    ) -> SubscribeOutcome {
        let past_period = self.retained.fetches.period().wrapping_sub(1);
        self.subscribe_in_period(session, request, past_period, counters)
    }

    fn subscribe_in_period(
        &self,
        session: &Arc<Session>,
        request: SubscribeRequest,
        fetch_period: u32,
        counters: &WorkerCounters,
    ) -> SubscribeOutcome {
        let own_limits = || self.queues.capacity.own_limits.get(&session.client_id);
        // QoS 0 messages for a bridge, webhook or connector may be upgraded, because only deliveries above QoS 0 stay
        // in the queue until the destination has accepted them.
        let upgrades_qos = self.settings.upgrade_qos
            || session.owner().is_feed()
            || session.owner() == QueueOwner::Bridge
                && own_limits().is_some_and(|limits| limits.upgrades_qos_0);
        self.subscriptions
            .subscribe(session, request, upgrades_qos, fetch_period, counters)
    }

    /// Removes a subscription. Returns whether it existed.
    pub fn unsubscribe(
        &self,
        session: &Arc<Session>,
        subscription: &SubscriptionBuf,
        counters: &WorkerCounters,
    ) -> bool {
        self.subscriptions
            .unsubscribe(session, subscription, counters)
    }

    /// Returns the number of subscriptions of a session.
    pub fn subscription_count(&self, session: &Session) -> usize {
        session.subscriptions.lock().filters.len()
    }

    /// Returns the topic filters of a session, as subscribed.
    pub fn subscriptions_of(&self, session: &Session) -> Vec<SubscriptionBuf> {
        session.subscriptions.lock().filters.to_vec()
    }

    /// Returns the options of a subscription, or `None` if it doesn't exist.
    pub fn subscription_flags(
        &self,
        session: &Session,
        subscription: &SubscriptionBuf,
    ) -> Option<SubscriptionFlags> {
        Some(self.subscription_state(session, subscription)?.flags)
    }

    /// Returns the options and the identifier of a subscription, or `None` if it doesn't exist.
    pub fn subscription_state(
        &self,
        session: &Session,
        subscription: &SubscriptionBuf,
    ) -> Option<SubscriptionState> {
        self.subscriptions.state_of(session, subscription)
    }

    /// Returns the number of subscriptions. A shared subscription counts once per member.
    pub fn total_subscriptions(&self) -> u64 {
        let total = |counter| self.metrics.total(counter);
        let all = total(Counter::SubscriptionsAdded) + total(Counter::SubscriptionsLoaded);
        all.wrapping_sub(total(Counter::SubscriptionsRemoved))
    }

    /// Returns whether any shared subscription has members on this node.
    pub fn has_groups(&self) -> bool {
        !self.subscriptions.groups.all().is_empty()
    }

    /// Returns whether a member of the shared subscription `$share/name/filter` is connected to this node.
    pub fn has_connected_member(&self, subscription: &str) -> bool {
        let group = self.subscriptions.groups.find(subscription);
        group.is_some_and(|group| group.counts().connected > 0)
    }

    /// Sets the filters of the declared queues. A shared subscription no longer gets a message from this node if a
    /// declared queue of the same name takes that message.
    pub fn set_declared_queue_filters(&self, queues: QueueFilters) {
        self.subscriptions.replaced.set(queues);
    }

    /// Tells a session's shared subscriptions that its client has run out of send quota, or has caught up.
    pub fn note_stall_change(&self, session: &Session) {
        let groups = self.subscriptions.groups_of(session);
        for group in &groups {
            group.request_rebalancing();
        }
    }

    /// Observes all messages that match a filter, including messages published on other nodes. Shared subscriptions
    /// aren't supported.
    pub fn observe(&self, subscription: SubscriptionBuf) -> ObserverHandle {
        ObserverHandle::new(
            self.subscriptions.clone(),
            subscription,
            self.next_unique_id(),
            None,
        )
    }

    /// Like [`observe`](Self::observe), but passes each message to `receive`, which returns whether it counts as a
    /// recipient. It runs on the publisher's thread, so it must be quick and must not use the router.
    pub fn receive(
        &self,
        subscription: SubscriptionBuf,
        receive: impl Fn(&Message) -> bool + Send + Sync + 'static,
    ) -> ObserverHandle {
        ObserverHandle::new(
            self.subscriptions.clone(),
            subscription,
            self.next_unique_id(),
            Some(Box::new(receive)),
        )
    }
}
