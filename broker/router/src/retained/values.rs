//! Storage of retained messages (MQTT 5, section 3.3.1.3).
//!
//! In a cluster, every node has all retained messages. Each one has a stamp, which is based on the time and greater
//! than all stamps that its node has seen. Of two messages of a topic, the one with the greater stamp wins. A message
//! without payload clears its topic. It is kept as a tombstone until all nodes have it: otherwise, a node that was
//! offline would bring the old message back.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dunlin_journal::RetainedChange;
use dunlin_session::{Message, MessageParts, SessionId};
use dunlin_time::{Clock, WallTime};
use dunlin_topic::{Cursor, NameTree, ScanPage, TopicFilter, TopicName};

use super::client_states::ClientStates;
use super::limits::RetainedLimit;
use super::withholding::{RetainedEntry, RetainedVisibilityFilter, WithholdCheck};
use crate::presence::topics;
use crate::settings::RetainedLimits;
use crate::tenants::{TenantAccount, Tenants};

/// Maximum number of retained topics that are visited before the lock is released.
pub(crate) const MAX_TOPICS_PER_LOCK: usize = 1000;

/// Number of different stamps that retained messages can get within a millisecond.
pub(super) const RETAINED_VERSION_STAMPS_PER_MILLISECOND: u64 = 1 << 10;

pub(crate) struct RetainedMessages {
    limits: RetainedLimits,
    pub(super) clock: Clock,
    /// Retained messages, and in a cluster also tombstones.
    values: NameTree<RetainedEntry>,
    /// Memory use of `values` in bytes.
    bytes: usize,
    /// Number of the broker's own retained messages below `$SYS/`, which don't count towards the maximum number.
    own_count: usize,
    /// Number of retained messages whose topics start with `$`.
    system_count: usize,
    /// Topics whose retained message was cleared but may still exist on other nodes. Sorted by stamp.
    tombstones: BTreeSet<(u64, Box<str>)>,
    /// Greatest stamp of a retained message that this node has seen. A stamp is a time-based version number, by which
    /// nodes decide which of two retained messages is newer.
    newest: u64,
    /// All nodes have the same retained messages up to this stamp. `None` outside a cluster.
    synchronized_until: Option<u64>,
    withholding: RetainedVisibilityFilter,
    pub(super) states: ClientStates,
    /// Topics of tenants' expired retained messages, which no longer count towards a quota. A subset of `values`. An
    /// expired message is only removed once it is replicated to all nodes, because a node with an older message for the
    /// topic would otherwise bring that one back.
    uncharged: BTreeSet<Box<str>>,
    /// ID of the last message from before the broker was down, and the length of that downtime. The broker's clock
    /// doesn't include the downtime, so it is added when the expiry of messages up to this ID is checked.
    downtime: (u64, Duration),
    tenants: Arc<Tenants>,
}

impl RetainedMessages {
    pub fn new(limits: RetainedLimits, clock: Clock, tenants: Arc<Tenants>) -> Self {
        RetainedMessages {
            limits,
            clock,
            values: NameTree::new(),
            bytes: 0,
            own_count: 0,
            system_count: 0,
            tombstones: BTreeSet::new(),
            newest: 0,
            synchronized_until: None,
            withholding: RetainedVisibilityFilter::default(),
            states: ClientStates::default(),
            uncharged: BTreeSet::new(),
            downtime: (0, Duration::ZERO),
            tenants,
        }
    }

    /// Enables stamps, by which nodes decide which of two retained messages is newer. Existing messages without a stamp
    /// get the lowest one.
    pub fn join_cluster(&mut self) {
        self.synchronized_until = Some(0);
        self.newest = self.newest.max(1);
        let values = self.between(None, None);
        let unstamped = values.filter(|message| message.stamp() == 0);
        for message in unstamped {
            message.set_stamp(1);
        }
    }

    pub fn len(&self) -> usize {
        self.values.len() - self.tombstones.len()
    }

    /// Returns the number of retained messages whose topics start with `$`.
    pub fn dollar_topic_count(&self) -> usize {
        self.system_count
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the greatest stamp of a retained message that this node has seen. A stamp is a time-based version
    /// number, by which nodes decide which of two retained messages is newer.
    pub fn newest_stamp(&self) -> u64 {
        self.newest
    }

    /// Returns a stamp for a retained message published on this node. The stamp is greater than all that this node has
    /// seen, and usually greater than those of other nodes' messages that haven't arrived yet.
    fn next_stamp(&self) -> u64 {
        // Uses the system clock, because [`Clock`] lags behind it if the system time was corrected after the start.
        let time = self.clock.read().system_ms * RETAINED_VERSION_STAMPS_PER_MILLISECOND;
        time.max(self.newest + 1)
    }

    /// Checks the limits for a retained message published on this node. The retained message of a topic may always be
    /// replaced by one that isn't larger.
    pub fn check(
        &self,
        message: &MessageParts<'_>,
        accepts_new_topics: bool,
    ) -> Result<(), RetainedLimit> {
        if message.payload.is_empty() || is_local_sys_message(message) {
            return Ok(());
        }
        let count = self.states.count;
        let used_bytes = self.states.bytes;
        if topics::is_state(message.topic) {
            // Retained presence messages (a client is online or offline) are counted separately. Only "offline"
            // messages, which have an expiry, can be refused: the number of "online" messages is already bounded by the
            // number of connections.
            let limits = self.limits_for(message.topic, (count, used_bytes), |account| {
                (account.states.get(), account.state_bytes.get())
            });
            return match message.expires {
                Some(_) if count > limits.messages => Err(RetainedLimit::Messages),
                Some(_) if used_bytes > limits.bytes => Err(RetainedLimit::Bytes),
                _ => Ok(()),
            };
        }
        let count = self.len() - self.own_count - count;
        let used_bytes = self.bytes - used_bytes;
        let totals = (count, used_bytes + message.memory_bytes());
        let limits = self.limits_for(message.topic, totals, |account| {
            (
                account.retained_messages.get() + account.expired_messages.get(),
                account.retained_bytes.get() + account.expired_bytes.get(),
            )
        });
        // Below the limits, the message fits even if it replaces nothing, so the lookup of the old message is skipped.
        if accepts_new_topics
            && count < limits.messages
            && used_bytes + message.memory_bytes() <= limits.bytes
        {
            return Ok(());
        }
        let topic = TopicName::new_bounded(message.topic, usize::MAX).ok();
        let earlier = topic.and_then(|topic| self.find(topic));
        let is_new = earlier.is_none_or(|earlier| earlier.payload().is_empty());
        if is_new && count >= limits.messages {
            return Err(RetainedLimit::Messages);
        }
        let replaced_bytes = earlier.map_or(0, Message::memory_bytes);
        let bytes = used_bytes - replaced_bytes + message.memory_bytes();
        if bytes > limits.bytes && bytes > used_bytes {
            return Err(RetainedLimit::Bytes);
        }
        if is_new && !accepts_new_topics {
            return Err(RetainedLimit::Memory);
        }
        Ok(())
    }

    /// Returns the limits for retained messages that apply to a new message on `topic`. `count` and `bytes` are the
    /// node's totals, and `usage` returns those of one tenant. If the topic's tenant uses more than a limit divided by
    /// the number of tenants plus one, that limit is lowered by a tenth, which leaves room for the others.
    fn limits_for(
        &self,
        topic: &str,
        (count, bytes): (usize, usize),
        usage: impl Fn(&TenantAccount) -> (u64, u64),
    ) -> RetainedLimits {
        let lowered = |limit: usize| limit - limit / 10;
        let is_near = count >= lowered(self.limits.messages) || bytes >= lowered(self.limits.bytes);
        if !is_near {
            return self.limits;
        }
        let Some(account) = self.tenants.owner_of(topic) else {
            return self.limits;
        };
        // One share is added for the clients that belong to no tenant.
        let owners = self.tenants.configured_count() + 1;
        let limit_with = |own: u64, limit: usize| {
            if own > (limit / owners) as u64 {
                lowered(limit)
            } else {
                limit
            }
        };
        let (own_count, own_bytes) = usage(&account);
        RetainedLimits {
            messages: limit_with(own_count, self.limits.messages),
            bytes: limit_with(own_bytes, self.limits.bytes),
        }
    }

    /// Sets the retained message of a topic. In a cluster, an existing message that is newer is kept. An empty payload
    /// clears the topic [MQTT-3.3.1-6]. Call [`RetainedMessages::check`] first, unless another node has accepted the
    /// message.
    pub fn set(&mut self, topic: TopicName<'_>, message: &Message) -> RetainedChange {
        if self.synchronized_until.is_some() {
            if message.stamp() == 0 {
                message.set_stamp(self.next_stamp());
            }
            if message.stamp() <= self.newest
                && self
                    .find(topic)
                    .is_some_and(|earlier| order_key(earlier) >= order_key(message))
            {
                return RetainedChange::Untouched;
            }
        }
        self.newest = self.newest.max(message.stamp());
        let is_tombstone = message.payload().is_empty();
        if is_tombstone {
            self.remove(topic);
        }
        if is_tombstone && (message.stamp() == 0 || self.tombstones.len() >= self.limits.messages) {
            return RetainedChange::Cleared;
        }
        let entry = self.withholding.new_visible_entry(message.clone());
        if let Some(earlier) = self.values.insert(topic, entry) {
            self.subtract(topic, &earlier.message);
        }
        if is_tombstone {
            self.tombstones.insert(tombstone_entry(message));
        } else if topic.as_str().starts_with('$') {
            self.system_count += 1;
            self.own_count += usize::from(is_local_sys_message(&message.parts()));
            if topics::is_state(topic.as_str()) {
                self.states.add(message, &self.tenants);
            } else if let Some(account) = self.tenants.owner_of(topic.as_str()) {
                account.retained_messages.add(1);
                account.retained_bytes.add(message.memory_bytes() as u64);
            }
        }
        self.bytes += message.memory_bytes();
        RetainedChange::Set
    }

    /// Sets the retained message of a topic like [`set`](Self::set). Use this method for a message that the subscribers
    /// on this node don't receive, so that [`Self::subscribers_saw_client_online`] still reflects what they have seen.
    pub fn set_without_delivery(
        &mut self,
        topic: TopicName<'_>,
        message: &Message,
    ) -> RetainedChange {
        let was_online =
            topics::is_state(topic.as_str()) && self.subscribers_saw_client_online(topic);
        let change = self.set(topic, message);
        if was_online
            && change == RetainedChange::Set
            && message.expires().is_some()
            && !message.payload().is_empty()
        {
            self.states.unannounced.insert(topic.as_str().into());
        }
        change
    }

    /// Returns whether the subscribers on this node last saw a client as online. `topic` is the topic of the retained
    /// presence message with that client's online or offline state.
    pub fn subscribers_saw_client_online(&self, topic: TopicName<'_>) -> bool {
        self.get(topic)
            .is_some_and(|state| state.expires().is_none())
            || self.states.unannounced.contains(topic.as_str())
    }

    pub(super) fn remove(&mut self, topic: TopicName<'_>) -> bool {
        let Some(removed) = self.values.remove(topic) else {
            return false;
        };
        self.subtract(topic, &removed.message);
        true
    }

    /// Updates the totals for a message that has left `values`.
    fn subtract(&mut self, topic: TopicName<'_>, message: &Message) {
        debug_assert!(
            self.bytes >= message.memory_bytes(),
            "the bytes of retained messages never underflow"
        );
        self.bytes -= message.memory_bytes();
        if message.payload().is_empty() {
            self.tombstones.remove(&tombstone_entry(message));
        } else if topic.as_str().starts_with('$') {
            self.system_count -= 1;
            self.own_count -= usize::from(is_local_sys_message(&message.parts()));
            if topics::is_state(topic.as_str()) {
                self.states.remove(message, &self.tenants);
            } else if let Some(account) = self.tenants.owner_of(topic.as_str()) {
                let (count, bytes) = if self.uncharged.remove(topic.as_str()) {
                    (&account.expired_messages, &account.expired_bytes)
                } else {
                    (&account.retained_messages, &account.retained_bytes)
                };
                count.subtract(1);
                bytes.subtract(message.memory_bytes() as u64);
            }
        }
    }

    /// Stops counting an expired message towards its tenant's quota, unless the tenant's expired messages are already
    /// as large as the quota. Returns whether the message no longer counts.
    fn uncharge(&self, topic: &str, message: &Message) -> bool {
        let Some(account) = self.tenants.owner_of(topic) else {
            return false;
        };
        if account.expired_bytes.get() >= account.quota().unwrap_or(u64::MAX) {
            return false;
        }
        let bytes = message.memory_bytes() as u64;
        account.retained_messages.subtract(1);
        account.retained_bytes.subtract(bytes);
        account.expired_messages.add(1);
        account.expired_bytes.add(bytes);
        true
    }

    /// Returns the retained message or tombstone of a topic.
    pub(super) fn find(&self, topic: TopicName<'_>) -> Option<&Message> {
        self.values.get(topic).map(|entry| &entry.message)
    }

    /// Replaces the check that hides retained messages from new subscribers. Returns the previous check.
    pub fn replace_visibility_check(
        &mut self,
        check: Option<WithholdCheck>,
    ) -> Option<WithholdCheck> {
        self.withholding.replace(check)
    }

    /// Returns the retained message of a topic.
    pub fn get(&self, topic: TopicName<'_>) -> Option<Message> {
        let message = self.find(topic)?;
        (!message.payload().is_empty()).then(|| message.clone())
    }

    /// Returns retained messages that match `filter`. Starts at `from` and visits at most `limit` topics.
    pub fn scan(
        &self,
        filter: TopicFilter<'_>,
        from: Option<&Cursor>,
        limit: usize,
    ) -> ScanPage<Message> {
        messages_of(self.values.scan(filter, from, limit), |_| true)
    }

    /// Like [`scan`](Self::scan), but without the messages that are hidden from new subscribers.
    pub fn scan_for_subscriber(
        &self,
        filter: TopicFilter<'_>,
        from: Option<&Cursor>,
        limit: usize,
    ) -> ScanPage<Message> {
        messages_of(self.values.scan(filter, from, limit), |copy| {
            !topics::is_late_disconnect(copy.message.topic())
                && !self
                    .withholding
                    .is_hidden_from_new_subscribers(copy, |verdict| {
                        let topic = TopicName::new_bounded(copy.message.topic(), usize::MAX);
                        if let Some(entry) = topic.ok().and_then(|topic| self.values.get(topic)) {
                            entry.verdict.set(verdict);
                        }
                    })
        })
    }

    /// Returns all retained messages and tombstones with topics after `after` up to `last`, sorted by topic level.
    pub fn between(
        &self,
        after: Option<TopicName<'_>>,
        last: Option<TopicName<'_>>,
    ) -> impl Iterator<Item = &Message> {
        let entries = self.values.between(after, last);
        entries.map(|entry| &entry.message)
    }

    /// Makes [`Self::sweep`] count `downtime` towards the age of the messages with IDs up to `last_message`. It is the
    /// time for which the broker was not running, and which the broker's clock doesn't include.
    pub fn add_downtime(&mut self, last_message: u64, downtime: Duration) {
        self.downtime = (last_message, downtime);
    }

    /// Removes expired retained messages, in a cluster only those that all nodes have, and passes their topics to
    /// `removed`. Visits only some topics, starting at `from`. Returns the `from` of the next call, or `None` after the
    /// last topic.
    pub fn sweep(
        &mut self,
        wall: WallTime,
        from: Option<&Cursor>,
        mut removed: impl FnMut(&str),
    ) -> Option<Cursor> {
        let step = self.values.list(from, MAX_TOPICS_PER_LOCK);
        for (name, RetainedEntry { message, .. }) in step.matches {
            let is_synchronized = self
                .synchronized_until
                .is_none_or(|synchronized_until| message.stamp() <= synchronized_until);
            let (last_message, downtime) = self.downtime;
            let precedes_downtime = message.id().is_some_and(|id| id.get() <= last_message);
            let now = if precedes_downtime {
                wall + downtime
            } else {
                wall
            };
            if message.expires().is_none_or(|at| at > now) {
                continue;
            }
            if is_synchronized {
                let Ok(topic) = TopicName::new_bounded(&name, usize::MAX) else {
                    continue;
                };
                if self.remove(topic) {
                    removed(&name);
                }
            } else if !message.payload().is_empty()
                && !topics::is_state(&name)
                && !self.uncharged.contains(&*name)
            {
                let is_uncharged = self.uncharge(&name, &message);
                if is_uncharged {
                    self.uncharged.insert((*name).into());
                }
            }
        }
        step.next
    }

    /// Removes some tombstones with stamps up to `until`, which all nodes have received, and passes their topics to
    /// `removed`. Returns whether there are more to remove.
    pub fn purge_tombstones(&mut self, until: u64, mut removed: impl FnMut(&str)) -> bool {
        self.synchronized_until = Some(until);
        for _ in 0..MAX_TOPICS_PER_LOCK {
            let first = self.tombstones.first();
            let Some((_, topic)) = first.filter(|(stamp, _)| *stamp <= until).cloned() else {
                return false;
            };
            if let Ok(name) = TopicName::new_bounded(&topic, usize::MAX) {
                self.remove(name);
                removed(&topic);
            }
        }
        true
    }
}

/// Returns whether the message is one of the server's own `$SYS` messages. These describe the running process, so they
/// stay on this node and aren't retained after a restart.
pub(crate) fn is_local_sys_message(message: &MessageParts<'_>) -> bool {
    message.publisher == SessionId::SERVER
        && message.topic.starts_with("$SYS/")
        && !topics::is_presence(message.topic)
}

/// Returns whether a message has the RETAIN flag and stays retained after a restart.
pub(crate) fn is_retained_durably(message: &Message) -> bool {
    message.retain() && !is_local_sys_message(&message.parts())
}

/// Returns the messages in a page of scan results for which `is_wanted` returns `true`, without tombstones.
fn messages_of(
    page: ScanPage<RetainedEntry>,
    is_wanted: impl Fn(&RetainedEntry) -> bool,
) -> ScanPage<Message> {
    let entries = page.matches.into_iter();
    let entries =
        entries.filter(|(_, entry)| !entry.message.payload().is_empty() && is_wanted(entry));
    ScanPage {
        matches: entries.map(|(name, entry)| (name, entry.message)).collect(),
        next: page.next,
    }
}

/// Returns the entry in `RetainedMessages::tombstones` for a message that cleared its topic.
fn tombstone_entry(message: &Message) -> (u64, Box<str>) {
    (message.stamp(), message.topic().into())
}

/// Returns the key by which retained messages of a topic are compared: the greatest one is the newest. Payload and
/// properties decide between equal stamps of two nodes, so that all nodes choose the same message.
pub(crate) fn order_key(message: &Message) -> (u64, &[u8], &[u8]) {
    (
        message.stamp(),
        message.payload(),
        message.encoded_forwarded_properties(),
    )
}
