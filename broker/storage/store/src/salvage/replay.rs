//! Applies the records of a log with gaps.
//!
//! The state of a session is known for certain from its creation or snapshot up to the next gap in the log. After a gap,
//! the changes of its backlog are applied to an [`UncertainBacklog`]. All other changes identify their target by ID
//! instead of by index, so the state can apply them as usual.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::io;

use dunlin_journal::{
    Change, DeliveryState, IdMap, Page, ProgressChange, QueueEntry, QueuedDelivery, RecordError,
    RecordReader, SessionRecord, StoreState,
};
use dunlin_log::{DamagedPart, Disk, LogSalvage, Salvaged};
use dunlin_router::STREAM_CLIENT_ID_PREFIX;
use dunlin_session::{Delivery, Message, MessageId, SessionId};

use super::numbering::Numbering;
use super::pages::PageSource;
use super::part::Part;
use super::session_copy::SessionCopy;
use super::uncertain::UncertainBacklog;

/// Segment to which all records are attributed. The state is never compacted.
const PLACEHOLDER_SEGMENT: u64 = 1;

/// Result of replaying all readable records.
#[derive(Default)]
pub(super) struct Replayed {
    /// Messages, retained messages and the clock.
    pub state: StoreState,
    pub sessions: BTreeMap<SessionId, ReplayedSession>,
    /// The entries of the pages in damaged files, by file and offset. The log may still have their messages.
    pub page_entries: HashMap<(u64, u32), Vec<Option<QueueEntry>>>,
    pub has_gaps: bool,
    /// Number of message IDs that were assigned in lost records.
    pub skipped_ids: u64,
}

pub(super) struct ReplayedSession {
    /// State without messages. The client ID is empty if it is lost.
    pub record: SessionRecord,
    pub parts: Vec<Part>,
    pub numbering: Option<Numbering>,
}

pub(super) struct Replay<'a> {
    log: &'a LogSalvage<'a>,
    result: Replayed,
    copy: IdMap<SessionId, Box<SessionRecord>>,
    uncertain: BTreeMap<SessionId, UncertainBacklog>,
    ended: HashSet<SessionId>,
    /// Whether no message was published since the last gap.
    is_after_gap: bool,
    scratch: Vec<u8>,
}

impl<'a> Replay<'a> {
    pub fn new(log: &'a LogSalvage<'a>, copy: SessionCopy) -> Self {
        let state = StoreState::recovering();
        Replay {
            log,
            result: Replayed {
                state,
                ..Replayed::default()
            },
            copy: copy.0.sessions,
            uncertain: BTreeMap::new(),
            ended: HashSet::new(),
            is_after_gap: false,
            scratch: Vec::new(),
        }
    }

    pub fn read(&mut self, part: Salvaged<'_>) -> io::Result<()> {
        let Salvaged::Record(record) = part else {
            self.result.has_gaps = true;
            self.is_after_gap = true;
            for (id, record) in &self.result.state.sessions {
                self.uncertain
                    .entry(*id)
                    .or_insert_with(|| UncertainBacklog::from_session_before_damage(record));
            }
            return Ok(());
        };
        let mut reader = RecordReader(record);
        while !reader.is_empty() {
            let change = Change::read(&mut reader, &mut self.scratch).map_err(decode_error)?;
            self.observe(&change);
            if !self.try_apply_to_backlog_with_lost_records(&change) {
                let state = &mut self.result.state;
                state.check(&change).map_err(decode_error)?;
                state.apply([change], PLACEHOLDER_SEGMENT);
            }
        }
        Ok(())
    }

    /// Notes what a change shows about sessions and lost records.
    fn observe(&mut self, change: &Change<'_>) {
        match change {
            Change::SessionCreated { session, .. } | Change::SessionSnapshot { session, .. } => {
                self.uncertain.remove(session);
                self.ended.remove(session);
            }
            Change::SessionEnded { session } => {
                self.uncertain.remove(session);
                self.ended.insert(*session);
            }
            Change::Published {
                message, queued, ..
            } => {
                self.count_skipped(message.id());
                self.observe_queued(message.id(), queued);
            }
            Change::Enqueued { message, queued } => self.observe_queued(Some(*message), queued),
            Change::PageStored {
                session,
                from_tail,
                page,
                ..
            } => {
                self.create_session_if_unknown(*session);
                if let Some(page) = page
                    && self.log.attachment_segment_damage(page.file).is_some()
                {
                    self.remember_entries(*session, page.clone(), from_tail);
                }
            }
            Change::Unsubscribed { session, filter } => {
                if let Some(copy) = self.copy.get_mut(session) {
                    copy.subscriptions.retain(|(other, _)| **other != **filter);
                }
            }
            Change::PageLoaded { session, .. }
            | Change::SessionResumed { session, .. }
            | Change::SessionDisconnected { session, .. }
            | Change::Identified { session, .. }
            | Change::Subscribed { session, .. }
            | Change::Progressed { session, .. } => self.create_session_if_unknown(*session),
            _ => {}
        }
    }

    fn count_skipped(&mut self, id: Option<MessageId>) {
        let last = self.result.state.highest_message_id();
        let is_after_gap = std::mem::take(&mut self.is_after_gap);
        if is_after_gap && last > 0 {
            self.result.skipped_ids += id.map_or(0, MessageId::get).saturating_sub(last + 1);
        }
    }

    fn observe_queued(&mut self, message: Option<MessageId>, queued: &[QueuedDelivery]) {
        for delivery in queued {
            self.create_session_if_unknown(delivery.session);
            let Some(backlog) = self.uncertain.get_mut(&delivery.session) else {
                continue;
            };
            if delivery.goes_to_backlog() {
                backlog.tail.push_back(QueueEntry {
                    message,
                    ..delivery.entry.clone()
                });
            } else if delivery.entry.qos as u8 > 0 {
                backlog.note_message_queued_directly(message);
            }
        }
    }

    /// Creates a placeholder for a session that a record refers to, but whose creation record was lost or removed by
    /// compaction. After a compaction, a later record either has a snapshot of the session or ends the session.
    fn create_session_if_unknown(&mut self, session: SessionId) {
        if self.result.state.sessions.contains_key(&session) || self.ended.contains(&session) {
            return;
        }
        let mut record = match self.copy.get(&session) {
            Some(copy) => SessionRecord::clone(copy),
            None => SessionRecord::new("".into(), u32::MAX, None),
        };
        record.backlog = None;
        let record = Cow::Owned(record);
        self.result.state.apply(
            [Change::SessionSnapshot { session, record }],
            PLACEHOLDER_SEGMENT,
        );
        self.uncertain.insert(session, UncertainBacklog::default());
    }

    fn remember_entries(&mut self, session: SessionId, page: Page, from_tail: &[MessageId]) {
        let tail = match (
            self.uncertain.get(&session),
            self.result.state.backlog(session),
        ) {
            (Some(backlog), _) => &backlog.tail,
            (None, Some(backlog)) => &backlog.tail,
            (None, None) => return,
        };
        // Each entry is used once, because a message can be queued for several subscriptions.
        let mut unused = VecDeque::from_iter(tail);
        let find = |id: &MessageId| {
            let at = unused.iter().position(|entry| entry.message == Some(*id))?;
            unused.remove(at).cloned()
        };
        let from_pages = (page.messages as usize).saturating_sub(from_tail.len());
        if !from_tail.is_empty() {
            let entries = std::iter::repeat_n(None, from_pages).chain(from_tail.iter().map(find));
            self.result
                .page_entries
                .insert((page.file, page.offset), entries.collect());
        }
    }

    /// Applies a change to the session's [`UncertainBacklog`], which replaces the normal backlog once log records of
    /// the session may have been lost. Returns `true` if the change is fully handled, so that the caller must not apply
    /// it to the store's state as well.
    fn try_apply_to_backlog_with_lost_records(&mut self, change: &Change<'_>) -> bool {
        let (Change::PageStored { session, .. }
        | Change::PageLoaded { session, .. }
        | Change::TailLoaded { session, .. }
        | Change::Dequeued { session, .. }
        | Change::Progressed { session, .. }) = *change
        else {
            return false;
        };
        let Some(backlog) = self.uncertain.get_mut(&session) else {
            return false;
        };
        match change {
            Change::PageStored {
                replaced,
                from_tail,
                page,
                ..
            } => match page {
                Some(page) => backlog.store_page(replaced.clone(), from_tail, page.clone()),
                None => backlog.drop_pages_and_tail_messages(replaced.clone(), from_tail),
            },
            Change::TailLoaded { messages, .. } => {
                let enqueue = |mut entry: QueueEntry| {
                    entry.state = DeliveryState::Pending;
                    let message = entry.message?;
                    let queued = Cow::Owned(vec![QueuedDelivery { session, entry }]);
                    Some(Change::Enqueued { message, queued })
                };
                // The change moves messages into the queue from the backlog's tail (its newest messages, not yet in
                // pages). A declared queue can pick any messages of the tail, while other sessions always take the
                // oldest ones.
                let record = self.result.state.sessions.get(&session);
                let entries = if record.is_some_and(|record| {
                    record
                        .client_id
                        .starts_with(dunlin_router::QUEUE_CLIENT_ID_PREFIX)
                }) {
                    backlog.take(messages)
                } else {
                    backlog.take_tail_entries_loaded_into_queue(messages)
                };
                let changes = entries.into_iter().filter_map(enqueue);
                self.result.state.apply(changes, PLACEHOLDER_SEGMENT);
            }
            Change::PageLoaded { loaded, .. } => {
                backlog.load_page(&loaded.page, loaded.first);
                // This session's pages are tracked in `backlog`, not in the store's state. The caller applies
                // `PageLoaded` to the state next, which requires the page to be in the session's backlog there, so
                // insert it first.
                let stored = Change::page_inserted(session, 0, &loaded.page);
                self.result.state.apply([stored], PLACEHOLDER_SEGMENT);
            }
            Change::Dequeued { entry, .. } => {
                backlog.delivered.insert((entry.message, entry.group));
                // The entry's shared subscription may have been unknown when it was stored.
                let unknown = entry.group.and(Some(Delivery::UNKNOWN_GROUP));
                backlog.delivered.insert((entry.message, unknown));
            }
            Change::Progressed {
                change: ProgressChange::Consumed(messages),
                ..
            } => {
                backlog
                    .delivered
                    .extend(messages.iter().map(|id| (Some(*id), None)));
            }
            _ => {}
        }
        matches!(
            change,
            Change::PageStored { .. } | Change::TailLoaded { .. }
        )
    }

    /// Completes the sessions with the data in the `SessionCopy`. `recorded` has the pages that readable records refer
    /// to.
    pub fn finish(mut self, disk: &dyn Disk, recorded: &HashSet<Page>) -> io::Result<Replayed> {
        let mut source = PageSource::new(disk);
        self.read_loaded_pages(&mut source)?;
        if self.result.has_gaps {
            for session in Vec::from_iter(self.copy.keys().copied()) {
                self.create_session_if_unknown(session);
            }
        }
        for (id, record) in std::mem::take(&mut self.result.state.sessions) {
            let mut session = ReplayedSession {
                parts: Part::all_of(&record).collect(),
                numbering: Numbering::of(&record),
                record: *record,
            };
            match self.uncertain.remove(&id) {
                // If the log has no gap, the session is unknown only because it has ended and late changes refer to it.
                Some(_) if !self.result.has_gaps => continue,
                Some(backlog) => self.reconstruct_session_after_lost_records(
                    id,
                    &mut session,
                    backlog,
                    recorded,
                    &mut source,
                )?,
                None => {}
            }
            session.record.queue.clear();
            session.record.backlog = None;
            self.result.sessions.insert(id, session);
        }
        Ok(self.result)
    }

    fn read_loaded_pages(&mut self, source: &mut PageSource<'_>) -> io::Result<()> {
        let state = &mut self.result.state;
        for loaded in state.pages_to_read_for_recovery() {
            for (id, content) in loaded.ids().zip(source.read(&loaded.page)?) {
                if let (Some(stored), Some(content)) = (state.messages.get_mut(&id), content) {
                    content.message.set_id(id);
                    stored.message = Some(content.message);
                }
            }
        }
        Ok(())
    }

    fn reconstruct_session_after_lost_records(
        &self,
        id: SessionId,
        session: &mut ReplayedSession,
        mut backlog: UncertainBacklog,
        recorded: &HashSet<Page>,
        source: &mut PageSource<'_>,
    ) -> io::Result<()> {
        let record = &mut session.record;
        // The lost records may include a reconnect of the client, so the expiry interval starts again.
        record.set_disconnected_at(None);
        forget_reused_packet_ids(record);
        // Messages whose arrival time was in the lost records count as having just arrived.
        if let (Some(arrivals), Some(clock)) = (record.arrivals_mut(), self.result.state.clock()) {
            arrivals.move_to(clock.wall, 0);
        }
        if let Some(copy) = self
            .copy
            .get(&id)
            .filter(|copy| copy.client_id == record.client_id)
        {
            add_copied_state(record, copy);
            let pages = copy.pages();
            let exists = |page: &Page| {
                self.log.attachment_segment_damage(page.file) != Some(DamagedPart::Missing)
            };
            backlog.add_pages(&Vec::from_iter(pages.cloned()), |page| {
                !recorded.contains(page) && exists(page)
            });
        }
        if session.numbering.is_some() || record.client_id.starts_with(STREAM_CLIENT_ID_PREFIX) {
            session.numbering = Some(backlog.numbering.take().unwrap_or_default());
        }
        session.parts = backlog.into_parts(record.queue.take());
        self.remove_paged_entries(&mut session.parts, recorded, source)
    }

    /// Removes duplicates from a session's messages. A page that is known only from the [`SessionCopy`], the spare copy
    /// of the session data outside the log, may contain messages that the log still lists as single queue entries.
    /// Those entries are removed from `parts`.
    fn remove_paged_entries(
        &self,
        parts: &mut Vec<Part>,
        recorded: &HashSet<Page>,
        source: &mut PageSource<'_>,
    ) -> io::Result<()> {
        let mut deferred = HashMap::<_, Vec<usize>>::new();
        for (index, part) in parts.iter().enumerate().rev() {
            if let Part::Entry(entry) = part
                && entry.state == DeliveryState::Deferred
                && let Some(message) = entry.message.and_then(|id| self.result.state.message(id))
            {
                deferred.entry(content_of(message)).or_default().push(index);
            }
        }
        let mut paged = HashSet::new();
        for page in parts.iter().filter_map(Part::page) {
            if !deferred.is_empty() && !recorded.contains(page) {
                for content in source.read(page)?.iter().flatten() {
                    if let Some(indices) = deferred.get_mut(&content_of(&content.message)) {
                        paged.extend(indices.pop());
                    }
                }
            }
        }
        let numbered = std::mem::take(parts).into_iter().enumerate();
        parts.extend(
            numbered
                .filter(|(index, _)| !paged.contains(index))
                .map(|(_, part)| part),
        );
        Ok(())
    }
}

/// Returns the error for a record that has a valid checksum, but cannot be decoded.
pub(super) fn decode_error(error: RecordError) -> io::Error {
    io::Error::other(format!(
        "cannot read a record: {error}. Its checksum is valid, so use the newer version that wrote it"
    ))
}

/// Returns what identifies a message without its ID.
fn content_of(message: &Message) -> [Vec<u8>; 3] {
    [
        message.provenance(),
        message.topic_bytes(),
        message.payload(),
    ]
    .map(<[u8]>::to_vec)
}

fn add_copied_state(record: &mut SessionRecord, copy: &SessionRecord) {
    if record.identity.is_none() {
        record.identity.clone_from(&copy.identity);
    }
    for (filter, subscription) in &copy.subscriptions {
        if let Err(index) = record
            .subscriptions
            .binary_search_by(|(other, _)| other.cmp(filter))
        {
            record
                .subscriptions
                .insert(index, (filter.clone(), *subscription));
        }
    }
    for (reader, position) in copy
        .progress
        .iter()
        .flat_map(|progress| &progress.positions)
    {
        let positions = &mut record.progress.get_or_insert_default().positions;
        positions
            .entry(reader.clone())
            .or_insert_with(|| position.clone());
    }
}

/// If several entries have the same packet ID, only the last one keeps it. The earlier entries were acknowledged in
/// records that are lost.
fn forget_reused_packet_ids(record: &mut SessionRecord) {
    let mut used = HashSet::new();
    for entry in record.queue.iter_mut().rev() {
        if let DeliveryState::Sent(id) | DeliveryState::PubrecReceived(id) = entry.state {
            let is_last_use = used.insert(id);
            if !is_last_use {
                entry.state = DeliveryState::Pending;
            }
        }
    }
    record
        .queue
        .retain(|entry| entry.message.is_some() || entry.state != DeliveryState::Pending);
}
