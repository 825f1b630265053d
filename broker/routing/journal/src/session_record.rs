//! Persistent state of a session.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use dunlin_codec::PacketId;
use dunlin_session::{Delivery, MessageId, Outbound, SessionState, Will};
use dunlin_time::WallTime;

use crate::arrivals::Arrivals;
use crate::backlog::Backlog;
use crate::entry_queue::EntryQueue;
use crate::packet_id_set::PacketIdSet;
use crate::page::Page;
use crate::progress::{Offsets, Progress, ProgressChange};
use crate::queue_entry::{DeliveryState, EntryKey, QueueEntry, identifier_bytes};
use crate::subscription::SubscriptionState;
use crate::subscription_list::SubscriptionList;

/// Persistent state of a session.
#[derive(Clone, Debug)]
pub struct SessionRecord {
    pub client_id: Arc<str>,
    /// Encoded [`ClientIdentity`](crate::ClientIdentity) of the client's last connection, if it was recorded.
    pub identity: Option<Arc<str>>,
    /// Session Expiry Interval in seconds. `u32::MAX` means that the session never expires.
    pub expiry: u32,
    /// Time at which the client's last connection ended, if `is_offline`. An `Option` would take 8 more bytes.
    offline_since: WallTime,
    is_offline: bool,
    pub will: Option<Box<Will>>,
    /// Topic filters of the subscriptions with their options, sorted by filter.
    pub subscriptions: SubscriptionList,
    /// Packet IDs of incoming QoS 2 messages that the client has not released with PUBREL yet.
    pub received: PacketIdSet,
    /// Whether the client may hold packet IDs of outgoing QoS 2 messages that aren't in `queue`.
    pub has_lost_packet_ids: bool,
    /// Messages to deliver to the client, from oldest to newest.
    pub queue: EntryQueue,
    /// Number of entries at the front of `queue` that are known to have been sent already. The search for the next
    /// unsent entry starts here. More entries than this may have been sent.
    pub(crate) sent: u16,
    /// Messages that follow those in `queue`. Never empty.
    pub backlog: Option<Box<Backlog>>,
    /// State of a declared queue, a stream or a reader of streams.
    pub progress: Option<Box<Progress>>,
    /// The log segment that contains the last complete copy of the session. Later changes are in the same segment or
    /// newer ones.
    pub(crate) segment: u64,
    /// Approximate size of the session in the log, in bytes.
    pub(crate) bytes: u64,
}

/// Approximate size of a session in the log, without client ID, will, subscriptions and queue.
const SESSION_BYTES: u64 = 24;
/// Maximum number of entries for which an empty queue keeps its memory.
const MAX_IDLE_CAPACITY: usize = 16;
/// Approximate size of a packet ID in the log.
const ID_BYTES: u64 = 3;

fn will_bytes(will: Option<&Will>) -> u64 {
    will.map_or(0, |will| {
        (will.topic.len() + will.forwarded.len() + will.payload.len()) as u64 + 16
    })
}

fn filter_bytes(filter: &str) -> u64 {
    filter.len() as u64 + 8
}

impl SessionRecord {
    /// Creates the state of a new, connected session.
    pub fn new(client_id: Arc<str>, expiry: u32, will: Option<Will>) -> Self {
        SessionRecord {
            client_id,
            identity: None,
            expiry,
            offline_since: WallTime::default(),
            is_offline: false,
            will: will.map(Box::new),
            subscriptions: SubscriptionList::default(),
            received: PacketIdSet::default(),
            has_lost_packet_ids: false,
            queue: EntryQueue::default(),
            sent: 0,
            backlog: None,
            progress: None,
            segment: 0,
            bytes: 0,
        }
    }

    /// Returns the time at which the client's last connection ended, or `None` while the client is connected.
    pub fn disconnected_at(&self) -> Option<WallTime> {
        self.is_offline.then_some(self.offline_since)
    }

    /// Sets the time at which the client's last connection ended. `None` marks the client as connected.
    pub fn set_disconnected_at(&mut self, at: Option<WallTime>) {
        self.offline_since = at.unwrap_or_default();
        self.is_offline = at.is_some();
    }

    /// Returns the protocol state of the session. `inflight` is the argument of [`Outbound::restore`].
    pub fn state(&self, inflight: Vec<(PacketId, Option<Delivery>)>) -> SessionState {
        let mut outbound = Outbound::restore(inflight);
        if self.has_lost_packet_ids {
            outbound.assume_peer_holds_stale_packet_ids();
        }
        let received = BTreeSet::clone(&self.received);
        SessionState {
            outbound,
            received,
            is_recovered: true,
        }
    }

    pub(crate) fn compute_size(&self) -> u64 {
        let subscriptions = self.subscriptions.iter();
        SESSION_BYTES
            + self.client_id.len() as u64
            + self.identity.as_deref().map_or(0, filter_bytes)
            + will_bytes(self.will.as_deref())
            + subscriptions
                .map(|(filter, _)| filter_bytes(filter))
                .sum::<u64>()
            + self.received.len() as u64 * ID_BYTES
            + self.queue.iter().map(QueueEntry::bytes).sum::<u64>()
            + self.backlog.as_deref().map_or(0, Backlog::bytes)
            + self.progress.as_deref().map_or(0, Progress::bytes)
    }

    /// Returns the entries that are in memory: those of the queue, and those in the tail of the backlog.
    pub fn entries(&self) -> impl Iterator<Item = &QueueEntry> {
        let tail = self.backlog.iter().flat_map(|backlog| &backlog.tail);
        self.queue.iter().chain(tail)
    }

    /// Adds pending entries behind all others, to a record that is not part of a [`StoreState`](crate::StoreState).
    pub fn append(&mut self, entries: impl IntoIterator<Item = QueueEntry>) {
        for entry in entries {
            match &mut self.backlog {
                Some(backlog) => backlog.tail.push_back(QueueEntry {
                    state: DeliveryState::Deferred,
                    ..entry
                }),
                None => self.queue.push_back(entry),
            }
        }
    }

    /// Removes the messages with the `sorted` IDs from the queue of a record that is not part of a
    /// [`StoreState`](crate::StoreState).
    pub fn remove_damaged_messages(&mut self, sorted: &[MessageId]) {
        // The client may have a QoS 2 message that was sent, so its packet ID must still be released.
        let sent = self.queue.iter().filter_map(|entry| {
            let DeliveryState::Sent(packet_id) = entry.state else {
                return None;
            };
            let is_damaged = sorted.binary_search(&entry.message?).is_ok();
            (is_damaged && entry.awaits_pubrec()).then_some(packet_id)
        });
        for packet_id in Vec::from_iter(sent) {
            self.confirm(packet_id);
        }
        // A message can have several entries, and a pass ends after as many entries as there are IDs.
        while !self.remove_consumed_messages(sorted).is_empty() {}
    }

    /// Returns the pages of the backlog, oldest first.
    pub fn pages(&self) -> impl Iterator<Item = &Page> {
        self.backlog.iter().flat_map(|backlog| backlog.pages.iter())
    }

    /// Returns the offsets of the messages, if the session belongs to a stream that has numbered them.
    pub fn offsets(&self) -> Option<Offsets> {
        self.progress.as_ref()?.offsets
    }

    /// Returns the arrival times of the messages, if the session belongs to a declared queue or stream.
    pub fn arrivals(&self) -> Option<&Arrivals> {
        self.progress.as_ref()?.arrivals.as_ref()
    }

    /// Returns a mutable reference to the [arrivals](Self::arrivals).
    pub fn arrivals_mut(&mut self) -> Option<&mut Arrivals> {
        self.progress.as_mut()?.arrivals.as_mut()
    }

    /// Returns the number of messages in the queue and the backlog.
    pub fn queued_messages(&self) -> usize {
        self.queue.len() + self.backlog.as_deref().map_or(0, Backlog::len)
    }

    pub(crate) fn push(&mut self, message: MessageId, entry: QueueEntry) {
        self.bytes += entry.bytes();
        self.adjust_stream_offset_range(1, 0);
        let entries = match entry.state {
            DeliveryState::Deferred => &mut self.backlog.get_or_insert_default().tail,
            _ => &mut self.queue,
        };
        entries.push_back(QueueEntry {
            message: Some(message),
            ..entry
        });
    }

    /// Adds a subscription, or replaces the one with the same filter.
    pub(crate) fn subscribe(&mut self, filter: Arc<str>, subscription: SubscriptionState) {
        match self.find_filter(&filter) {
            Ok(at) => self.subscriptions[at].1 = subscription,
            Err(at) => {
                self.bytes += filter_bytes(&filter);
                self.subscriptions.insert(at, (filter, subscription));
            }
        }
    }

    pub(crate) fn unsubscribe(&mut self, filter: &str) {
        if let Ok(at) = self.find_filter(filter) {
            self.bytes -= filter_bytes(filter);
            self.subscriptions.remove(at);
            if self.progress.is_some() {
                self.change_progress(|progress| {
                    progress
                        .positions
                        .retain(|(other, _), _| **other != *filter)
                });
            }
        }
    }

    /// Marks the packet ID of an incoming QoS 2 message as in use.
    pub(crate) fn mark_incoming_qos_2_id_in_use(&mut self, packet_id: PacketId) {
        if self.received.insert(packet_id) {
            self.bytes += ID_BYTES;
        }
    }

    /// Marks the packet ID of an incoming QoS 2 message as free, after PUBREL.
    pub(crate) fn release(&mut self, packet_id: PacketId) {
        if self.received.remove(&packet_id) {
            self.bytes -= ID_BYTES;
        }
    }

    /// Records that a pending message is sent with this packet ID.
    pub(crate) fn send(&mut self, entry: EntryKey, packet_id: PacketId) {
        let is_pending = |state| state == DeliveryState::Pending;
        while self.sent < u16::MAX
            && self
                .queue
                .get(self.sent as usize)
                .is_some_and(|queued| !is_pending(queued.state))
        {
            self.sent += 1;
        }
        if let Some(at) = self.find(self.sent as usize, entry, is_pending) {
            self.queue[at].state = DeliveryState::Sent(packet_id);
        }
    }

    /// Records that the client has confirmed a QoS 2 message with PUBREC. Returns the ID of the message, which the
    /// queue no longer needs.
    pub(crate) fn confirm(&mut self, packet_id: PacketId) -> Option<MessageId> {
        let mut queue = self.queue.iter_mut();
        let entry = queue.find(|entry| entry.has_id(packet_id))?;
        entry.state = DeliveryState::PubrecReceived(packet_id);
        // After PUBREC, the queue entry only needs its packet ID, not the message.
        let identifiers = std::mem::take(&mut entry.identifiers);
        self.bytes -= identifier_bytes(&identifiers);
        entry.message.take()
    }

    /// Removes the message with this packet ID from the queue, after PUBCOMP. Returns the ID of the message if the
    /// queue needed it until now.
    pub(crate) fn complete(&mut self, packet_id: PacketId) -> Option<MessageId> {
        let mut queue = self.queue.iter();
        let at = queue.position(|entry| entry.has_id(packet_id))?;
        self.remove(at)
    }

    /// Removes a message from the queue, and returns its ID.
    pub(crate) fn dequeue(&mut self, entry: EntryKey) -> Option<MessageId> {
        let first = self.find(0, entry, |state| {
            !matches!(state, DeliveryState::PubrecReceived(_))
        })?;
        // A copy that is in flight with QoS 2 leaves by its packet ID, so the change means a later copy, if there is one.
        let mut copies = (first..self.queue.len()).take_while(|at| self.queue[*at].has_key(entry));
        let at = copies.find(|at| !self.queue[*at].awaits_pubrec());
        self.remove(at.unwrap_or(first))
    }

    /// Applies a change to the session's progress. Returns the IDs of the messages that have left the queue.
    pub fn advance(&mut self, change: ProgressChange) -> Vec<MessageId> {
        match change {
            ProgressChange::Numbered { epoch, first } => {
                let end = first.saturating_add(self.queued_messages() as u64);
                self.change_progress(|progress| {
                    progress.offsets = Some(Offsets { epoch, first, end })
                });
            }
            ProgressChange::GapsSet(gaps) => self.change_progress(|progress| progress.gaps = gaps),
            ProgressChange::ArrivalsSet(arrivals) => {
                self.change_progress(|progress| progress.arrivals = Some(*arrivals));
            }
            ProgressChange::Positioned {
                filter,
                partition,
                position,
            } => {
                if self.find_filter(&filter).is_ok() {
                    self.change_progress(|progress| {
                        progress.positions.insert((filter, partition), position)
                    });
                }
            }
            ProgressChange::Failed { message, failures } => {
                self.change_progress(|progress| progress.failures.insert(message, failures));
            }
            ProgressChange::Consumed(sorted) => return self.remove_consumed_messages(&sorted),
        }
        Vec::new()
    }

    /// Removes the messages with the `sorted` IDs from the queue, and returns the IDs that were found. Searches inwards
    /// from both ends: consumed messages are usually at the front, but are at the back if they have overtaken older
    /// messages that wait for an earlier message with the same ordering key.
    fn remove_consumed_messages(&mut self, sorted: &[MessageId]) -> Vec<MessageId> {
        self.sent = 0;
        let is_wanted = |id| sorted.binary_search(&id).is_ok();
        let mut removed = Vec::with_capacity(sorted.len());
        let mut kept_in_front = Vec::new();
        let mut kept_at_back = Vec::new();
        let mut is_front = true;
        while removed.len() < sorted.len() {
            let (entry, kept) = if is_front {
                (self.queue.pop_front(), &mut kept_in_front)
            } else {
                (self.queue.pop_back(), &mut kept_at_back)
            };
            match entry {
                Some(entry) if entry.message.is_some_and(is_wanted) => {
                    removed.extend(self.note_entry_removed(entry));
                }
                Some(entry) => {
                    kept.push(entry);
                    is_front = !is_front;
                }
                None => break,
            }
        }
        for entry in kept_in_front.into_iter().rev() {
            self.queue.push_front(entry);
        }
        self.queue.extend(kept_at_back.into_iter().rev());
        removed
    }

    /// Updates a stream's range of offsets by the net change in its number of messages: growth extends the end, and
    /// shrinkage advances the start. This is correct because a stream loses messages only at the front. Even damaged
    /// messages in the middle keep their place.
    #[inline]
    pub(crate) fn adjust_stream_offset_range(&mut self, added: u64, removed: u64) {
        if let Some(offsets) = self
            .progress
            .as_mut()
            .and_then(|progress| progress.offsets.as_mut())
        {
            offsets.end = offsets.end.saturating_add(added.saturating_sub(removed));
            offsets.first = offsets.first.saturating_add(removed.saturating_sub(added));
        }
    }

    fn change_progress<T>(&mut self, change: impl FnOnce(&mut Progress) -> T) {
        let bytes_before = self.progress.as_deref().map_or(0, Progress::bytes);
        self.bytes = self.bytes.saturating_sub(bytes_before);
        let progress = self.progress.get_or_insert_default();
        change(progress);
        self.bytes += progress.bytes();
    }

    /// Whether `bytes` is the size of the current content. Returns `true` without a check if the queue is long.
    pub(crate) fn has_correct_size(&self) -> bool {
        const MAX_CHECKED_ENTRIES: usize = 64;
        let backlog = self.backlog.as_ref();
        let in_backlog = backlog.map_or(0, |backlog| backlog.pages.len() + backlog.tail.len());
        self.queue.len() + in_backlog > MAX_CHECKED_ENTRIES || self.bytes == self.compute_size()
    }

    /// Frees the memory that an empty queue and an empty set of packet IDs keep for the next messages.
    pub(crate) fn free_empty_buffers(&mut self) {
        if self.queue.is_empty() {
            self.queue = EntryQueue::default();
        }
        if self.received.is_empty() {
            self.received.clear();
        }
    }

    pub(crate) fn set_identity(&mut self, identity: Arc<str>) {
        self.bytes -= self.identity.as_deref().map_or(0, filter_bytes);
        self.bytes += filter_bytes(&identity);
        self.identity = Some(identity);
    }

    pub(crate) fn set_will(&mut self, will: Option<Box<Will>>) {
        self.bytes -= will_bytes(self.will.as_deref());
        self.bytes += will_bytes(will.as_deref());
        self.will = will;
    }

    fn find_filter(&self, filter: &str) -> Result<usize, usize> {
        self.subscriptions
            .binary_search_by(|(other, _)| (**other).cmp(filter))
    }

    /// Returns the index of a message in the queue. A linear search is fast enough, because the message is usually near
    /// `from`.
    fn find(
        &self,
        from: usize,
        key: EntryKey,
        is_in_state: impl Fn(DeliveryState) -> bool,
    ) -> Option<usize> {
        // A key without a message matches no entry.
        key.message?;
        (from..self.queue.len()).find(|at| {
            let entry = &self.queue[*at];
            entry.has_key(key) && is_in_state(entry.state)
        })
    }

    fn remove(&mut self, at: usize) -> Option<MessageId> {
        let entry = self.queue.remove(at)?;
        if at < self.sent as usize {
            self.sent -= 1;
        }
        self.note_entry_removed(entry)
    }

    /// Updates the session for an entry that has left the queue, and returns the ID of its message.
    fn note_entry_removed(&mut self, entry: QueueEntry) -> Option<MessageId> {
        self.adjust_stream_offset_range(0, 1);
        if let (Some(progress), Some(message)) = (&self.progress, entry.message)
            && progress.failures.contains_key(&message)
        {
            self.change_progress(|progress| progress.failures.remove(&message));
        }
        // An empty queue frees its buffer. Otherwise, each session that once had a long queue would keep that memory.
        if self.queue.is_empty() && self.queue.capacity() > MAX_IDLE_CAPACITY {
            *self.queue = VecDeque::new();
        }
        self.bytes -= entry.bytes();
        entry.message
    }
}
