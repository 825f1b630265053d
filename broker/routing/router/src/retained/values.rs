//! Storage of retained messages (MQTT 5, section 3.3.1.3).
//!
//! In a cluster, every node gets all retained messages. Each one has a stamp, which is based on the time and greater
//! than all stamps that its node has seen. Of two messages of a topic, the one with the greater stamp wins. A message
//! without payload clears its topic. It is kept as a tombstone until all nodes have it: otherwise, a node that was
//! offline would bring the old message back.

mod admission;
mod remote;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use dunlin_journal::RetainedChange;
use dunlin_session::{Message, MessageParts, SessionId};
use dunlin_time::{Clock, WallTime};
use dunlin_topic::{Cursor, NameTree, ScanPage, TopicFilter, TopicName};

use super::client_states::ClientStates;
use super::storage::Storage;
use super::withholding::{RetainedEntry, RetainedVisibilityFilter, Verdict, WithholdCheck};
use crate::presence::topics;
use crate::settings::RetainedLimits;
use crate::tenants::Tenants;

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
    /// Part of `bytes` that the tombstones use.
    tombstone_bytes: usize,
    /// Greatest stamp of a retained message that this node has seen. A stamp is a time-based version number, by which
    /// nodes decide which of two retained messages is newer.
    newest: u64,
    /// Stamp that all new messages exceed, because a store that is missing since the start may have stamps up to it.
    pub(super) stamp_floor: u64,
    /// Value of `stamp_floor` for the next start, as recorded in the store.
    pub(super) recorded_floor: u64,
    /// All nodes have the same retained messages up to this stamp. `None` outside a cluster.
    synchronized_until: Option<u64>,
    /// Number of synchronization rounds, in each of which all nodes were up to date for a minute. Wraps around.
    round: u8,
    /// Other session stores that this node relies on to keep their retained messages.
    remote_stores: Vec<NonZeroU16>,
    /// Whether a Sparkplug birth certificate was retained below a mount point, so that its topic doesn't start with `$`.
    has_mounted_births: bool,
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

/// Result of [`RetainedMessages::sweep`].
pub(crate) struct Swept {
    /// Start of the next sweep, or `None` after the last topic.
    pub next: Option<Cursor>,
    /// Whether this node has left a topic to another store.
    pub has_released: bool,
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
            tombstone_bytes: 0,
            newest: 0,
            stamp_floor: 0,
            recorded_floor: 0,
            synchronized_until: None,
            round: 0,
            remote_stores: Vec::new(),
            has_mounted_births: false,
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
        let values = self.values.after(None).map(|entry| &entry.message);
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
        let known = self.newest.max(self.stamp_floor);
        self.stamp_of_clock().max(known + 1)
    }

    /// Returns the stamp of the current time.
    pub(super) fn stamp_of_clock(&self) -> u64 {
        // Uses the system clock, because [`Clock`] lags behind it if the system time was corrected after the start.
        self.clock.system_ms() * RETAINED_VERSION_STAMPS_PER_MILLISECOND
    }

    /// Sets the retained message of a topic. In a cluster, an existing message that is newer is kept. An empty payload
    /// clears the topic [MQTT-3.3.1-6]. Call [`RetainedMessages::check`] first, unless another node has accepted the
    /// message.
    ///
    /// `stored_in` is the session store that keeps the message, if that is another one. Returns the change that this node
    /// must record, or `None` if the existing message is kept.
    pub fn set(
        &mut self,
        topic: TopicName<'_>,
        message: &Message,
        stored_in: Option<NonZeroU16>,
    ) -> Option<RetainedChange> {
        self.set_with_verdict(topic, message, stored_in, self.withholding.visible())
    }

    fn set_with_verdict(
        &mut self,
        topic: TopicName<'_>,
        message: &Message,
        stored_in: Option<NonZeroU16>,
        verdict: Verdict,
    ) -> Option<RetainedChange> {
        let is_clustered = self.synchronized_until.is_some();
        if is_clustered && message.stamp() == 0 {
            message.set_stamp(self.next_stamp());
        }
        let message = &*kept_part(message);
        let stored_in = self.usable_store(message, stored_in);
        let mut storage = None;
        let earlier = self.values.update(topic, |earlier| {
            if is_clustered
                && earlier.is_some_and(|earlier| order_key(&earlier.message) >= order_key(message))
            {
                return None;
            }
            let next = Storage::next(
                earlier.map(|earlier| earlier.storage),
                stored_in,
                self.round,
            );
            storage = Some(next);
            Some(RetainedEntry {
                message: message.clone(),
                storage: next,
                verdict: verdict.into(),
            })
        });
        let storage = storage?;
        if let Some(earlier) = earlier {
            self.subtract(topic, &earlier.message);
        }
        self.newest = self.newest.max(message.stamp());
        let is_tombstone = message.payload().is_empty();
        if is_tombstone && message.stamp() == 0 {
            self.values.remove(topic);
            return Some(RetainedChange::Cleared);
        }
        if is_tombstone {
            self.tombstones.insert(tombstone_entry(message));
            self.tombstone_bytes += message.memory_bytes();
            if let Some(account) = self.tenants.owner_of(topic.as_str()) {
                account.tombstones.add(1);
                account.tombstone_bytes.add(message.memory_bytes() as u64);
            }
        } else if topic.as_str().starts_with('$') {
            self.system_count += 1;
            self.own_count += usize::from(is_local_sys_message(&message.parts()));
            if topics::is_state(topic.as_str()) {
                self.states.add(message, &self.tenants);
            } else if let Some(account) = self.tenants.owner_of(topic.as_str()) {
                account.retained_messages.add(1);
                account.retained_bytes.add(message.memory_bytes() as u64);
            }
        } else if topic.as_str().contains("$sparkplug/certificates/") {
            self.has_mounted_births = true;
        }
        self.bytes += message.memory_bytes();
        if storage.is_recorded() {
            Some(RetainedChange::Set)
        } else {
            Some(RetainedChange::Untouched)
        }
    }

    /// Sets the retained message of a topic like [`set`](Self::set). Use this method for a message that the subscribers
    /// on this node don't receive, so that [`Self::subscribers_saw_client_online`] still reflects what they have seen.
    pub fn set_without_delivery(
        &mut self,
        topic: TopicName<'_>,
        message: &Message,
        stored_in: Option<NonZeroU16>,
    ) -> Option<RetainedChange> {
        let was_online =
            topics::is_state(topic.as_str()) && self.subscribers_saw_client_online(topic);
        // The message may be older than the current access rules.
        let verdict = self.withholding.unchecked();
        let change = self.set_with_verdict(topic, message, stored_in, verdict);
        if was_online
            && change == Some(RetainedChange::Set)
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

    /// Removes a retained message or tombstone. Returns whether the store has a record of it.
    pub(super) fn remove(&mut self, topic: TopicName<'_>) -> bool {
        let Some(removed) = self.values.remove(topic) else {
            return false;
        };
        self.subtract(topic, &removed.message);
        removed.storage.is_recorded()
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
            self.tombstone_bytes -= message.memory_bytes();
            if let Some(account) = self.tenants.owner_of(topic.as_str()) {
                account.tombstones.subtract(1);
                account
                    .tombstone_bytes
                    .subtract(message.memory_bytes() as u64);
            }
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

    /// Makes [`Self::sweep`] count `downtime` towards the age of the messages with IDs up to `last_message`. It is the
    /// time for which the broker was not running, and which the broker's clock doesn't include.
    pub fn add_downtime(&mut self, last_message: u64, downtime: Duration) {
        self.downtime = (last_message, downtime);
    }

    /// Removes expired retained messages, in a cluster only those that all nodes have, and passes the topics whose
    /// records must be deleted to `removed`. These include topics that another store has taken over. Visits only some
    /// topics, starting at `from`.
    pub fn sweep(
        &mut self,
        wall: WallTime,
        from: Option<&Cursor>,
        mut removed: impl FnMut(&str),
    ) -> Swept {
        let mut has_released = false;
        let step = self.values.list(from, MAX_TOPICS_PER_LOCK);
        for (
            name,
            RetainedEntry {
                message, storage, ..
            },
        ) in step.matches
        {
            if self.release(&message, storage) {
                has_released = true;
                removed(&name);
            }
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
        Swept {
            next: step.next,
            has_released,
        }
    }

    /// Removes some tombstones with stamps up to `until`, which all nodes have received, and passes the topics of
    /// recorded ones to `removed`. Returns whether there are more to remove. Otherwise, a synchronization round has ended.
    pub fn purge_tombstones(&mut self, until: u64, mut removed: impl FnMut(&str)) -> bool {
        self.synchronized_until = Some(until);
        for _ in 0..MAX_TOPICS_PER_LOCK {
            let first = self.tombstones.first();
            let Some((_, topic)) = first.filter(|(stamp, _)| *stamp <= until).cloned() else {
                self.round = self.round.wrapping_add(1);
                return false;
            };
            if let Ok(name) = TopicName::new_bounded(&topic, usize::MAX) {
                let was_recorded = self.remove(name);
                if was_recorded {
                    removed(&topic);
                }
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

/// Returns what is retained of a message. A tombstone needs only its topic and stamp, so that clearing never takes space.
pub(crate) fn kept_part(message: &Message) -> Cow<'_, Message> {
    if !message.payload().is_empty() || message.stamp() == 0 {
        return Cow::Borrowed(message);
    }
    let parts = MessageParts {
        forwarded: &[],
        provenance: &[],
        ..message.parts()
    };
    let tombstone = Message::new(parts, &mut Vec::new());
    tombstone.set_stamp(message.stamp());
    Cow::Owned(tombstone)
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
pub(crate) fn order_key(message: &Message) -> (u64, &[u8], Cow<'_, [u8]>) {
    // A tombstone from an old store can still have its properties.
    let properties = if message.payload().is_empty() {
        Cow::default()
    } else {
        message.expanded_properties()
    };
    (message.stamp(), message.payload(), properties)
}
