//! The sessions and messages that result from all recorded changes.

mod backlogs;
mod feeds;
mod messages;
mod node_queues;
mod preparation;
mod received;
mod retained;
mod routine;
mod session;
mod stored_message;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU64;

use dunlin_session::{Message, MessageId, SessionId};
use dunlin_time::ClockReading;

pub use self::feeds::FeedIndexes;
pub use self::node_queues::{NODE_CLIENT_ID_PREFIX, NodeQueues};
pub use self::retained::RetainedIndex;
pub use self::stored_message::StoredMessage;
use crate::arrivals::accepted_ms;
use crate::{
    BacklogFiles, Change, DeliveryState, IdMap, LoadedPage, QueueEntry, QueuedDelivery,
    ReceivedRange, RecentTexts, RetainedChange, SessionRecord, StreamName, invariants,
};

/// Persistent sessions, their queues and retained messages, with the log segments that contain them.
#[derive(Debug, Default)]
pub struct StoreState {
    // The records are boxed, so that few bytes are searched and moved in the map.
    pub sessions: IdMap<SessionId, Box<SessionRecord>>,
    pub messages: IdMap<MessageId, StoredMessage>,
    pub retained: RetainedIndex,
    /// Sessions whose backlog has a tail: messages that are still in memory and wait to be written to a page file.
    pub with_tail: BTreeSet<SessionId>,
    /// Sessions that record the arrival times of their messages ([`Arrivals`](crate::Arrivals)), which declared queues
    /// and streams do.
    pub with_arrivals: BTreeSet<SessionId>,
    /// Names of current and earlier streams, each with the log segment that contains it.
    pub stream_names: BTreeMap<StreamName, u64>,
    /// Received messages of each sequence of other nodes, and the log segment with the sequence's last record.
    pub(crate) received: BTreeMap<NonZeroU64, (ReceivedRange, u64)>,
    pub files: BacklogFiles,
    pub feeds: FeedIndexes,
    pub node_queues: NodeQueues,
    /// Number of entries that were added to tails so far.
    pub deferred_total: u64,
    /// Approximate memory in bytes of all backlog messages that are not written to page files yet (the tails of the
    /// backlogs).
    tail_bytes: u64,
    /// Sum of the references to all messages.
    references: u64,
    /// The highest session ID used so far.
    pub last_session: SessionId,
    /// The highest message ID used so far.
    last_message: u64,
    /// The last recorded time, and the log segment that contains it.
    pub(crate) clock: Option<(ClockReading, u64)>,
    /// Approximate size of all live data in the log.
    pub live_bytes: u64,
    /// Sessions and messages written to each log segment. May still list some that were deleted or written to another
    /// segment since.
    pub(crate) segments: BTreeMap<u64, SegmentContents>,
    /// Set while the log is read at startup. Messages that no queue refers to are kept then, because a later record may
    /// refer to them.
    pub(crate) recovering: bool,
    /// Messages affected by the record that is being applied. They are removed afterwards if they are neither in a
    /// queue nor retained.
    touched: Vec<MessageId>,
    /// Message whose queue entries are in the log, but only partly in `sessions`. See [`StoreState::apply_without_recipients`].
    queueing: Option<MessageId>,
    /// Encoded identities of recent clients. Clients with the same listener and user usually have the same one.
    identities: RecentTexts,
}

/// Messages and sessions written to a log segment. Some may be obsolete.
#[derive(Debug, Default)]
pub(crate) struct SegmentContents {
    pub messages: Vec<MessageId>,
    pub sessions: Vec<SessionId>,
    pub loaded_pages: Vec<LoadedPage>,
    pub stream_names: Vec<StreamName>,
    pub sequences: Vec<NonZeroU64>,
}

impl StoreState {
    /// Creates an empty state, into which the records of an existing log are read. Call [`StoreState::finish_recovery`]
    /// at the end.
    pub fn recovering() -> Self {
        StoreState {
            recovering: true,
            ..StoreState::default()
        }
    }

    /// Returns the record of a session, unless the session has ended.
    pub(crate) fn session(&self, id: SessionId) -> Option<&SessionRecord> {
        self.sessions.get(&id).map(Box::as_ref)
    }

    /// Applies the changes of a record that was written to the log segment `segment`. Ignores changes to sessions that
    /// have ended. A change from a file must pass [`StoreState::check`] first.
    pub fn apply<'a>(&mut self, changes: impl IntoIterator<Item = Change<'a>>, segment: u64) {
        for change in changes {
            if cfg!(debug_assertions) {
                self.assert_applicable(&change, segment);
            }
            self.apply_one(change, segment);
        }
        // Unreferenced messages are removed last, because a later change of the same record may add them to a queue.
        self.drop_unreferenced_changed_messages();
    }

    /// Like [`StoreState::apply`], for a record whose first change queues a message for very many sessions without
    /// listing them. The caller must then pass these sessions to [`StoreState::apply_queued`].
    pub fn apply_without_recipients(&mut self, changes: Vec<Change<'_>>, segment: u64) {
        debug_assert!(self.queueing.is_none(), "one large record at a time");
        if let Some(id) = changes.first().and_then(Change::queued_message) {
            self.add_references(id, 1);
            self.queueing = Some(id);
        }
        self.apply(changes, segment);
    }

    /// Adds the message from the last [`StoreState::apply_without_recipients`] to the queues of the next group of its recipients.
    /// Set `is_last` for the final group.
    pub fn apply_queued(&mut self, queued: &[QueuedDelivery], is_last: bool) {
        let Some(id) = self.queueing else {
            return;
        };
        self.add_message_to_queues(id, Cow::Borrowed(queued));
        if is_last {
            self.queueing = None;
            self.release(id);
            self.drop_unreferenced_changed_messages();
        }
    }

    /// Returns whether some sessions lack a queue entry that is already in the log. A snapshot of such a session would
    /// delete the entry.
    pub fn is_behind_log(&self) -> bool {
        self.queueing.is_some()
    }

    /// Changes the queue of a session in memory, without a log record. After this call, the caller must write a
    /// snapshot of the session to the log before it writes any other change.
    pub fn change_queue(
        &mut self,
        session: SessionId,
        change: &mut dyn FnMut(&mut VecDeque<QueueEntry>),
    ) {
        let Some(record) = self.sessions.get_mut(&session) else {
            return;
        };
        let ids = |record: &SessionRecord| {
            Vec::from_iter(record.queue.iter().filter_map(|entry| entry.message))
        };
        let before = ids(record);
        change(&mut record.queue);
        let after = ids(record);
        self.live_bytes -= record.bytes;
        record.bytes = record.compute_size();
        record.sent = 0;
        self.live_bytes += record.bytes;
        let feeds = &mut self.feeds;
        feeds.adjust_tenant_bytes(session, after.iter().copied(), &self.messages, 1);
        feeds.adjust_tenant_bytes(session, before.iter().copied(), &self.messages, -1);
        for id in after {
            self.add_references(id, 1);
        }
        for id in before {
            self.release(id);
        }
        self.drop_unreferenced_changed_messages();
    }

    /// Panics if a change from `segment` can't follow the changes that were applied before it.
    fn assert_applicable(&self, change: &Change<'_>, segment: u64) {
        let newest = self.segments.last_key_value();
        assert!(
            newest.is_none_or(|(newest, _)| *newest <= segment),
            "changes are applied in another order than they were written"
        );
        if !self.recovering {
            invariants::assert_consistent(change, |session| self.session(*session));
        }
    }

    pub(crate) fn apply_one(&mut self, change: Change<'_>, segment: u64) {
        match change {
            Change::Published {
                message,
                retained,
                queued,
            } => self.apply_published_message(&message, retained, queued, segment),
            Change::Enqueued { message, queued } => self.add_message_to_queues(message, queued),
            Change::MessageSnapshot { message, retained } => {
                let id = self.store_message(&message, segment, 0);
                if retained && let Some(id) = id {
                    self.set_retained(id, &message);
                }
            }
            Change::RetainedCleared { topic } => self.clear_retained(&topic),
            Change::Clock(reading) => {
                self.clock = Some((reading, segment));
                self.note_clock(reading);
            }
            Change::StreamNamed(name) => {
                self.stream_names.insert(name, segment);
                self.segments
                    .entry(segment)
                    .or_default()
                    .stream_names
                    .push(name);
            }
            Change::NumbersReceived { sequence, range } => {
                self.add_received(sequence, range, segment);
            }
            Change::SessionSnapshot { session, record } => {
                self.insert(session, record.into_owned(), segment)
            }
            Change::SessionCreated {
                session,
                client_id,
                expiry,
                will,
            } => {
                let will = will.map(Cow::into_owned);
                let record = SessionRecord::new(client_id, expiry, will);
                self.insert(session, record, segment);
            }
            Change::SessionEnded { session } => {
                // No session ID that appears in the log may be used again. Otherwise a repair could give the messages
                // of this session to another one.
                self.last_session = self.last_session.max(session);
                self.remove(session);
            }
            Change::PageStored {
                session,
                replaced,
                from_tail,
                page,
            } => self.page_stored(session, replaced, &from_tail, page),
            Change::PageLoaded {
                session,
                loaded,
                entries,
                messages,
            } => self.page_loaded(session, loaded, (entries, messages), segment),
            Change::TailLoaded { session, messages } => self.tail_loaded(session, &messages),
            Change::Progressed { session, change } => {
                if let Some(record) = self.sessions.get_mut(&session) {
                    let before = record.bytes;
                    let removed = record.advance(change);
                    if record.arrivals().is_some() {
                        self.with_arrivals.insert(session);
                        self.feeds.adjust_tenant_bytes(
                            session,
                            removed.iter().copied(),
                            &self.messages,
                            -1,
                        );
                        self.feeds.add(session, record, &self.messages);
                    }
                    self.live_bytes = self.live_bytes - before + record.bytes;
                    for id in removed {
                        self.release(id);
                    }
                }
            }
            Change::SessionResumed { session, .. }
            | Change::SessionDisconnected { session, .. }
            | Change::Identified { session, .. }
            | Change::Subscribed { session, .. }
            | Change::Unsubscribed { session, .. }
            | Change::PublishReceived { session, .. }
            | Change::PubrelReceived { session, .. }
            | Change::Sent { session, .. }
            | Change::PubrecReceived { session, .. }
            | Change::PubcompReceived { session, .. }
            | Change::Dequeued { session, .. }
            | Change::PacketIdsLost { session }
            | Change::WillCleared { session } => {
                self.change_session(session, |record, identities| {
                    session::apply(change, record, identities)
                });
            }
        }
    }

    fn apply_published_message(
        &mut self,
        message: &Message,
        retained: RetainedChange,
        queued: Cow<'_, [QueuedDelivery]>,
        segment: u64,
    ) {
        let Some(id) = message.id() else {
            return;
        };
        let (references, in_tails) = self.push_entries(id, Some(message), queued);
        self.store_message(message, segment, references);
        if in_tails > 0 {
            self.count_tail_entries(id, in_tails);
        }
        match retained {
            RetainedChange::Untouched => {}
            RetainedChange::Set => self.set_retained(id, message),
            RetainedChange::Cleared => self.clear_retained(message.topic()),
        }
        if references == 0 {
            self.touch(id);
        }
    }

    fn add_message_to_queues(&mut self, message: MessageId, queued: Cow<'_, [QueuedDelivery]>) {
        let (references, in_tails) = self.push_entries(message, None, queued);
        if references > 0 {
            self.add_references(message, references);
        }
        if in_tails > 0 {
            self.count_tail_entries(message, in_tails);
        }
    }

    /// Adds a message to queues. Returns the number of new entries, and of those in the tails of backlogs. `new` is
    /// the content of a message that is not stored yet.
    fn push_entries(
        &mut self,
        message: MessageId,
        new: Option<&Message>,
        queued: Cow<'_, [QueuedDelivery]>,
    ) -> (u32, u32) {
        let mut references = 0;
        let mut in_tails = 0;
        let content = || new.or_else(|| self.messages.get(&message)?.message.as_ref());
        let mut push = |session: SessionId, entry: QueueEntry| {
            if let Some(record) = self.sessions.get_mut(&session) {
                references += 1;
                self.live_bytes += entry.bytes();
                if entry.state == DeliveryState::Deferred {
                    in_tails += 1;
                    self.deferred_total += 1;
                    if record
                        .backlog
                        .as_ref()
                        .is_none_or(|backlog| backlog.tail.is_empty())
                    {
                        self.with_tail.insert(session);
                    }
                    if let Some(content) = content() {
                        self.node_queues.count_message(session, content, 1);
                    }
                }
                if let Some(arrivals) = record.arrivals_mut()
                    && let Some(content) = content()
                {
                    arrivals.note_message(accepted_ms(content));
                    if let Some(index) = self.feeds.get_mut(session) {
                        index.count_message(content, 1);
                        if entry.state == DeliveryState::Deferred {
                            index.assign_position_to_new_tail_entry();
                        }
                    }
                }
                record.push(message, entry);
            }
        };
        match queued {
            Cow::Borrowed(queued) => {
                for delivery in queued {
                    push(delivery.session, delivery.entry.clone());
                }
            }
            Cow::Owned(queued) => {
                for delivery in queued {
                    push(delivery.session, delivery.entry);
                }
            }
        }
        (references, in_tails)
    }

    fn insert(&mut self, id: SessionId, mut record: SessionRecord, segment: u64) {
        for message in record.queue.iter().filter_map(|entry| entry.message) {
            self.add_references(message, 1);
        }
        self.remove(id);
        if let Some(backlog) = &record.backlog {
            self.add_backlog(id, backlog);
        }
        if record.arrivals().is_some() {
            self.with_arrivals.insert(id);
            self.feeds.add(id, &record, &self.messages);
        }
        if self.feeds.is_enabled {
            self.node_queues.add(id, &record, &self.messages);
        }
        self.last_session = self.last_session.max(id);
        record.segment = segment;
        record.sent = 0;
        if let Some(identity) = &mut record.identity {
            *identity = self.identities.share(identity);
        }
        self.segments.entry(segment).or_default().sessions.push(id);
        record.bytes = record.compute_size();
        self.live_bytes += record.bytes;
        self.sessions.insert(id, Box::new(record));
    }

    fn remove(&mut self, id: SessionId) {
        if let Some(record) = self.sessions.remove(&id) {
            self.with_arrivals.remove(&id);
            self.feeds.remove(id);
            self.node_queues.remove(id);
            self.live_bytes -= record.bytes;
            if let Some(backlog) = &record.backlog {
                self.remove_backlog(id, backlog);
            }
            for message in record.queue.iter().filter_map(|entry| entry.message) {
                self.release(message);
            }
        }
    }

    /// Changes a session, unless it has ended. `change` returns the message that the queue no longer needs, if any.
    fn change_session(
        &mut self,
        id: SessionId,
        change: impl FnOnce(&mut SessionRecord, &mut RecentTexts) -> Option<MessageId>,
    ) {
        let Some(record) = self.sessions.get_mut(&id) else {
            return;
        };
        let before = record.bytes;
        let removed = change(record, &mut self.identities);
        debug_assert!(
            record.has_correct_size(),
            "the size of a session differs from its content"
        );
        self.live_bytes = self.live_bytes - before + record.bytes;
        if let Some(message) = removed {
            if record.progress.is_some() {
                self.feeds
                    .adjust_tenant_bytes(id, [message], &self.messages, -1);
            }
            self.release(message);
        }
    }

    /// Builds and from now on maintains [`StoreState::feeds`] and [`StoreState::node_queues`]. Call it after
    /// [`StoreState::finish_recovery`].
    pub fn index_feeds(&mut self) {
        debug_assert!(!self.recovering, "the content of messages may be missing");
        self.feeds.is_enabled = true;
        for id in &self.with_arrivals {
            self.feeds.add(*id, &self.sessions[id], &self.messages);
        }
        for (id, record) in &self.sessions {
            self.node_queues.add(*id, record, &self.messages);
        }
    }

    /// Assigns arrival times to the messages that declared queues and streams have received since the last reading of
    /// the clock.
    pub fn note_clock(&mut self, reading: ClockReading) {
        for id in &self.with_arrivals {
            let arrivals = self
                .sessions
                .get_mut(id)
                .and_then(|record| record.arrivals_mut());
            // Ignores a clock reading that is older than the session's last one. This happens because compaction writes
            // an old reading to the log again, after later messages.
            if let Some(arrivals) = arrivals.filter(|arrivals| arrivals.read_at < reading.wall) {
                arrivals.note_clock(reading);
            }
        }
    }

    /// Returns the time that was last recorded in the log.
    pub fn clock(&self) -> Option<ClockReading> {
        self.clock.map(|(reading, _)| reading)
    }
}

/// Approximate size of a message in the log, in bytes.
pub(crate) fn message_bytes(message: &Message) -> u64 {
    message.memory_bytes() as u64
}
