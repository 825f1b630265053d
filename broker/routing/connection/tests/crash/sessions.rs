//! Model of a client's session, as far as it is known from the client's point of view.

use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_time::WallTime;
use dunlin_topic::SubscriptionBuf;
use dunlin_topic::{Subscription, TopicName};

use crate::messages::Tick;

/// Maximum time after its deadline at which the broker runs a timer.
pub const MAX_TIMER_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub struct Session {
    /// Seconds that the session outlives a connection.
    expiry: u32,
    /// Whether the broker must have the session, unless the session has expired.
    certain: bool,
    /// Whether the broker may have the session.
    possible: bool,
    /// Whether the current CONNECT may resume an existing session.
    may_be_found: bool,
    /// Earliest and latest possible end of the last connection; `None` while connected.
    disconnected_at: Option<(WallTime, WallTime)>,
    /// Whether the broker knows the end of the last connection even after a crash.
    is_disconnect_durable: bool,
    /// Whether the client has abandoned a connection that the broker still considers alive.
    is_half_open: bool,
    /// Start and end of the last period in which the client was offline. Messages that were published and expired in
    /// this period must not be delivered.
    offline_period: Option<(Tick, WallTime)>,
    /// Logical time at which the last connection ended.
    last_end: Option<Tick>,
    subscriptions: Vec<TrackedSubscription>,
}

/// Subscription with the period in which it was active.
#[derive(Debug)]
struct TrackedSubscription {
    filter: &'static str,
    qos: Qos,
    requested_at: Tick,
    acknowledged: Option<Tick>,
    /// Whether a packet was sent that ends the subscription.
    ending: bool,
    ended: Option<Tick>,
}

impl TrackedSubscription {
    fn is_certain_since(&self, tick: Tick) -> bool {
        self.acknowledged.is_some_and(|since| since <= tick) && !self.ending && self.ended.is_none()
    }
}

pub fn is_shared(filter: &str) -> bool {
    filter.starts_with("$share/")
}

pub fn matches(filter: &str, topic: &str) -> bool {
    let subscription = Subscription::new(filter).expect("valid topic");
    let topic = TopicName::new(topic).expect("valid topic");
    subscription.filter.matches(topic)
}

impl Session {
    pub fn new(expiry: u32) -> Self {
        Session {
            expiry,
            certain: false,
            possible: false,
            may_be_found: false,
            disconnected_at: None,
            is_disconnect_durable: false,
            is_half_open: false,
            offline_period: None,
            last_end: None,
            subscriptions: Vec::new(),
        }
    }

    pub fn is_persistent(&self) -> bool {
        self.expiry > 0
    }

    /// Records a CONNECT. `ends` is set if it may end the existing session.
    pub fn connecting(&mut self, ends: bool, now: WallTime) {
        let is_in_time =
            |disconnected_at: WallTime| now <= disconnected_at + self.lifetime() + MAX_TIMER_DELAY;
        let may_live = self.expiry == u32::MAX
            || self
                .disconnected_at
                .is_none_or(|(_, last)| is_in_time(last));
        self.may_be_found = self.possible && may_live;
        self.possible = true;
        self.offline_period = self.last_end.take().map(|end| (end, now));
        if let Some((_, last)) = &mut self.disconnected_at {
            // The broker may accept this connection even if the client gets no CONNACK. Then the session expires later.
            *last = WallTime(u64::MAX);
            self.is_disconnect_durable = false;
        }
        if ends {
            self.certain = false;
            for subscribed in &mut self.subscriptions {
                subscribed.ending = true;
            }
        }
    }

    /// Checks the Session Present flag of a CONNACK.
    pub fn check_present(&self, clean: bool, present: bool, now: WallTime) -> Result<(), String> {
        let must = !clean && !self.may_be_over(now);
        let may = !clean && self.may_be_found;
        match present {
            true if !may => Err("an ended session was resumed".to_owned()),
            false if must => Err("a session is lost".to_owned()),
            _ => Ok(()),
        }
    }

    /// Returns whether the session may have ended, so that CONNECT would create a new one.
    pub fn may_be_over(&self, now: WallTime) -> bool {
        !self.certain || self.may_have_expired(now)
    }

    fn may_have_expired(&self, now: WallTime) -> bool {
        let disconnected_at = self.disconnected_at.map(|(first, _)| first);
        self.expiry != u32::MAX
            && disconnected_at
                .is_some_and(|disconnected_at| now > disconnected_at + self.lifetime())
    }

    fn lifetime(&self) -> Duration {
        Duration::from_secs(self.expiry.into())
    }

    pub fn connected(&mut self) {
        self.certain = self.is_persistent();
        self.possible = true;
        self.disconnected_at = None;
        self.is_disconnect_durable = false;
        self.is_half_open = false;
    }

    /// Records the end of a connection. `ends` is set if the session may end with it.
    pub fn disconnected(&mut self, now: WallTime, ends: bool, tick: Tick) {
        let first = self.disconnected_at.map_or(now, |(earlier, _)| earlier);
        let last = if self.is_half_open {
            WallTime(u64::MAX)
        } else {
            now
        };
        self.disconnected_at = Some((first, last));
        self.last_end = (!self.is_half_open).then_some(tick);
        if ends {
            self.certain = false;
        }
    }

    /// Records that the client has abandoned its connection and opens another one.
    pub fn abandoned(&mut self, now: WallTime) {
        self.is_half_open = true;
        self.disconnected(now, false, 0);
    }

    /// Returns whether a message may be delivered after its expiry: not if it was published and expired while the
    /// client was offline.
    pub fn may_come_late(&self, sent: Tick, expired: WallTime) -> bool {
        self.offline_period
            .is_none_or(|(end, begin)| sent <= end || expired >= begin)
    }

    /// Records that the broker has committed all changes.
    pub fn settled(&mut self) {
        self.is_disconnect_durable = self.disconnected_at.is_some() && !self.is_half_open;
    }

    /// Records a restart of the broker. If the broker may have lost the end of the last connection, the session's
    /// expiry starts now.
    pub fn restarted(&mut self, crash: WallTime, now: WallTime, tick: Tick) {
        self.is_half_open = false;
        self.last_end.get_or_insert(tick);
        match &mut self.disconnected_at {
            Some((_, last)) if !self.is_disconnect_durable => *last = now,
            Some(_) => {}
            None => self.disconnected_at = Some((crash, now)),
        }
    }

    /// Records the end of the session and its subscriptions.
    pub fn ended(&mut self, tick: Tick) {
        self.certain = false;
        self.possible = false;
        for subscribed in &mut self.subscriptions {
            subscribed.ended.get_or_insert(tick);
        }
    }

    pub fn subscribing(&mut self, filter: &'static str, qos: Qos, tick: Tick) {
        self.ending(filter);
        self.subscriptions.push(TrackedSubscription {
            filter,
            qos,
            requested_at: tick,
            acknowledged: None,
            ending: false,
            ended: None,
        });
    }

    /// Records a SUBACK for the newest SUBSCRIBE with this filter. Earlier subscriptions with this filter are replaced.
    pub fn subscribed(&mut self, filter: &str, tick: Tick) {
        let mut subscriptions_to = self.subscriptions_to(filter);
        if let Some(newest) = subscriptions_to.next_back() {
            newest.acknowledged = Some(tick);
        }
        subscriptions_to.for_each(|earlier| earlier.ended = Some(tick));
    }

    pub fn unsubscribing(&mut self, filter: &str) {
        self.ending(filter);
    }

    pub fn unsubscribed(&mut self, filter: &str, tick: Tick) {
        self.subscriptions_to(filter)
            .filter(|subscribed| subscribed.ending)
            .for_each(|session| session.ended = Some(tick));
    }

    fn ending(&mut self, filter: &str) {
        self.subscriptions_to(filter)
            .for_each(|earlier| earlier.ending = true);
    }

    fn subscriptions_to(
        &mut self,
        filter: &str,
    ) -> impl DoubleEndedIterator<Item = &mut TrackedSubscription> {
        self.subscriptions
            .iter_mut()
            .filter(move |subscribed| subscribed.filter == filter && subscribed.ended.is_none())
    }

    /// Returns the subscriptions above QoS 0 that have certainly matched this topic since `since`.
    pub fn certain(&self, topic: &str, since: Tick) -> impl Iterator<Item = &'static str> {
        self.subscriptions
            .iter()
            .filter(move |one| one.is_certain_since(since) && one.qos > Qos::AtMostOnce)
            .filter(move |one| matches(one.filter, topic))
            .map(|one| one.filter)
    }

    /// Returns whether a message may be delivered to this session. Messages of shared subscriptions may arrive much
    /// later, from the session of another member.
    pub fn may_get(&self, topic: &str, sent: Tick, accepted: Option<Tick>) -> bool {
        self.subscriptions.iter().any(|one| {
            let after = one.ended.is_some_and(|ended| ended < sent);
            let before = accepted.is_some_and(|accepted| accepted < one.requested_at);
            matches(one.filter, topic) && !after && (!before || is_shared(one.filter))
        })
    }

    /// Returns whether this session may receive a retained message on this topic. Ended subscriptions count, too,
    /// because the message may still be queued after the client has unsubscribed.
    pub fn may_get_retained(&self, topic: &str) -> bool {
        let mut all = self.subscriptions.iter();
        all.any(|one| !is_shared(one.filter) && matches(one.filter, topic))
    }

    /// Checks that the broker has all subscriptions that this session must have, and no others than it may have.
    pub fn check_filters(&self, filters: &[SubscriptionBuf], now: WallTime) -> Result<(), String> {
        let certain = !self.may_be_over(now);
        let open = || self.subscriptions.iter().filter(|one| one.ended.is_none());
        let has = |filter: &str| filters.iter().any(|other| other.as_str() == filter);
        for one in open().filter(|one| one.is_certain_since(Tick::MAX)) {
            if certain && !has(one.filter) {
                return Err(format!("the subscription {} is lost", one.filter));
            }
        }
        match filters
            .iter()
            .find(|filter| !open().any(|one| *one.filter == *filter.as_str()))
        {
            Some(filter) => Err(format!("the deleted subscription {filter} still exists")),
            None => Ok(()),
        }
    }
}
