//! Reads the log of a store that is merged.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::error::Error;
use std::time::Duration;

use dunlin_journal::{
    Change, IdMap, LoadedPage, PageEntry, QueueEntry, QueuedDelivery, RecordReader, SessionRecord,
    StoreState,
};
use dunlin_log::LogCursor;
use dunlin_router::NODE_CLIENT_ID_PREFIX;
use dunlin_session::{Message, MessageId, MessageParts, SessionId};
use dunlin_time::{ClockReading, MAX_TRUSTED_PAUSE};

use super::backlogs::PageFiles;
use crate::error::MergeError;
use crate::source::Source;

/// First ID that is assigned to the messages in the pages of queues between nodes, which are stored without IDs. It is
/// above all IDs in a log.
const FIRST_PAGED_ID: u64 = 1 << 62;

/// Content of a store, without payloads.
pub(super) struct Scan {
    /// ID of the store in its cluster.
    pub store: u16,
    /// State at the end of the log. It also has the messages that are no longer needed.
    pub state: StoreState,
    /// Backlog pages whose messages the broker had loaded into session queues. The log only refers to these messages,
    /// so their content must be read from the page files.
    pub loaded_pages: Vec<LoadedPage>,
    /// Number of damaged messages that were found in pages.
    pub damaged: usize,
    /// Last state of the sessions that have ended after the backup began, possibly because they have moved.
    pub ended: IdMap<SessionId, Box<SessionRecord>>,
    /// Messages that were queued for other nodes when the backup began or later, in the order of their queues.
    pub in_transit: Vec<InTransit>,
    /// Segment of the last change.
    segment: u64,
    /// Pages that sessions have loaded after the backup began.
    late_pages: Vec<LoadedPage>,
    /// Maps each queue for another node to the ID of that node's store. `None` until the scan reaches the start of the
    /// backup.
    node_queues: Option<HashMap<SessionId, u16>>,
}

/// A message in the queue for another node.
pub(super) struct InTransit {
    /// ID of the other node's store.
    pub target: u16,
    pub message: MessageId,
    /// The queue entry as it was when the backup began, or when it was added later.
    pub entry: QueueEntry,
}

impl Scan {
    pub fn read(source: &Source, progress: &mut dyn FnMut(u64)) -> Result<Self, MergeError> {
        let mut scan = Scan {
            store: source.store,
            state: StoreState::recovering(),
            loaded_pages: Vec::new(),
            damaged: 0,
            ended: IdMap::default(),
            in_transit: Vec::new(),
            segment: 0,
            late_pages: Vec::new(),
            node_queues: None,
        };
        let (mut cursor, mut scratch) = (LogCursor::default(), Vec::new());
        let mut files = PageFiles::new(source);
        let at_begin = source.log_at_begin.as_ref().unwrap_or(&source.log);
        for log in [at_begin, &source.log] {
            let read = cursor.advance(&**log, &mut |segment, record| {
                progress(record.len() as u64);
                let mut reader = RecordReader(record);
                while !reader.0.is_empty() {
                    let change = Change::read(&mut reader, &mut scratch)?;
                    scan.state.check(&change)?;
                    scan.apply(change, segment);
                }
                Ok(())
            });
            read.map_err(|error| MergeError::Read(source.name.clone(), error))?;
            if scan.node_queues.is_none() {
                scan.record_queued_messages_at_backup_start(&mut files)?;
            }
        }
        let filled = files.fill(&mut scan.state, strip_content)?;
        scan.loaded_pages.extend(filled);
        scan.read_late_pages(&mut files)?;
        scan.damaged = files.damaged;
        Ok(scan)
    }

    /// Returns the milliseconds to add to a time of this store to convert it to another store's clock, whose last
    /// reading is `target`.
    pub fn shift_ms(&self, target: Option<ClockReading>) -> i64 {
        let (Some(own), Some(target)) = (self.state.clock(), target) else {
            return 0;
        };
        let distance = Duration::from_millis(own.system_ms.abs_diff(target.system_ms));
        if distance <= MAX_TRUSTED_PAUSE {
            own.clock_change_since(target)
        } else {
            // The last system times of this store and the target store are so far apart that one of them may be wrong.
            // Ignore their difference, and assume that both stores stopped at the same moment.
            target.wall.ms_since(own.wall)
        }
    }

    fn record_queued_messages_at_backup_start(
        &mut self,
        files: &mut PageFiles<'_>,
    ) -> Result<(), MergeError> {
        // Read the queued messages whose content is only in page files now, without payloads. At the end of the log,
        // they may have left their queues, and their pages could no longer be found.
        self.loaded_pages = files.fill(&mut self.state, strip_content)?;
        let sessions = self.state.sessions.iter();
        let queues = sessions.filter_map(|(id, it)| {
            Some((*id, target_store_of_node_queue(&it.client_id)?, it.clone()))
        });
        let (mut node_queues, mut next_id) = (HashMap::new(), FIRST_PAGED_ID);
        for (id, target, mut queue) in Vec::from_iter(queues) {
            node_queues.insert(id, target);
            let mut entries = Vec::from(queue.queue.take());
            let backlog = queue.backlog.unwrap_or_default();
            for page in backlog.pages.iter() {
                let first = MessageId::from_u64(next_id).expect("the IDs are above 0");
                next_id += u64::from(page.messages);
                let intact = self.add_page(
                    LoadedPage {
                        page: page.clone(),
                        first,
                    },
                    files,
                )?;
                files.damaged += page.messages as usize - intact.len();
                entries.extend(intact);
            }
            let in_transit = entries.into_iter().chain(backlog.tail).filter_map(|entry| {
                let message = entry.message?;
                Some(InTransit {
                    target,
                    message,
                    entry,
                })
            });
            self.in_transit.extend(in_transit);
        }
        self.node_queues = Some(node_queues);
        Ok(())
    }

    /// Reads the pages that were loaded during the backup and have messages that are only needed for ended sessions or
    /// as messages in transit. Leaves out such messages if they are damaged.
    fn read_late_pages(&mut self, files: &mut PageFiles<'_>) -> Result<(), MergeError> {
        // Any session may have loaded such a message, because a member of a shared subscription can hand it over to
        // another queue.
        let in_ended = self.ended.values().flat_map(|record| record.entries());
        let in_transit = self.in_transit.iter().map(|transit| transit.message);
        let unread: HashSet<MessageId> = in_ended
            .filter_map(|entry| entry.message)
            .chain(in_transit)
            .filter(|id| self.state.message(*id).is_none())
            .collect();
        let mut pages = std::mem::take(&mut self.late_pages);
        // A message that was found damaged when the backup began can still be handed over later.
        pages.extend_from_slice(&self.loaded_pages);
        let mut damaged = BTreeSet::new();
        for loaded in pages {
            let mut wanted = BTreeSet::from_iter(loaded.ids().filter(|id| unread.contains(id)));
            if wanted.is_empty() {
                continue;
            }
            let intact = self.add_page(loaded, files)?;
            for id in intact.iter().filter_map(|entry| entry.message) {
                wanted.remove(&id);
            }
            damaged.append(&mut wanted);
        }
        files.damaged += damaged.len();
        self.remove_damaged_messages(&Vec::from_iter(damaged));
        Ok(())
    }

    /// Removes the messages with the `sorted` IDs from ended sessions, and from the messages in transit.
    fn remove_damaged_messages(&mut self, sorted: &[MessageId]) {
        if sorted.is_empty() {
            return;
        }
        self.in_transit
            .retain(|transit| sorted.binary_search(&transit.message).is_err());
        for session in Vec::from_iter(self.ended.keys().copied()) {
            if let Some(record) = self.ended.get_mut(&session) {
                record.remove_damaged_messages(sorted);
            }
        }
    }

    /// Adds the messages of a page to the state as if they were in the log, and returns their entries.
    fn add_page(
        &mut self,
        loaded: LoadedPage,
        files: &mut PageFiles<'_>,
    ) -> Result<Vec<QueueEntry>, MergeError> {
        let mut entries = Vec::new();
        for (id, content) in loaded.ids().zip(files.read(&loaded.page)?) {
            if let Some(PageEntry { message, entry, .. }) = content {
                message.set_id(id);
                let (message, retained) = (Cow::Owned(strip_content(&message)), false);
                (self.state).apply(
                    [Change::MessageSnapshot { message, retained }],
                    self.segment,
                );
                entries.push(QueueEntry {
                    message: Some(id),
                    ..entry
                });
            }
        }
        self.loaded_pages.push(loaded);
        Ok(entries)
    }

    fn apply(&mut self, mut change: Change<'_>, segment: u64) {
        if let Change::Published { message, .. } | Change::MessageSnapshot { message, .. } =
            &mut change
        {
            *message = Cow::Owned(strip_content(message));
        }
        if let Some(node_queues) = &mut self.node_queues {
            match &change {
                Change::SessionCreated {
                    session, client_id, ..
                } => node_queues
                    .extend(target_store_of_node_queue(client_id).map(|target| (*session, target))),
                Change::PageLoaded { loaded, .. } => self.late_pages.push(loaded.clone()),
                Change::SessionEnded { session } => {
                    if let Some(record) = self.state.sessions.get(session).cloned() {
                        // The backup still has the backlog files of the ended session, because they were pinned when
                        // the backup began.
                        self.ended.insert(*session, record);
                    }
                }
                _ => {}
            }
            if let Some((message, queued)) = queued(&change) {
                let in_transit = queued.iter().filter_map(|queued| {
                    Some(InTransit {
                        target: *node_queues.get(&queued.session)?,
                        message,
                        entry: queued.entry.clone(),
                    })
                });
                self.in_transit.extend(in_transit);
            }
        }
        self.segment = segment;
        self.state.apply([change], segment);
    }
}

/// Passes all changes in a log to `visit`, and checks the log like a starting broker does.
pub(super) fn replay(
    source: &Source,
    progress: &mut dyn FnMut(u64),
    visit: &mut dyn FnMut(Change<'_>) -> Result<(), MergeError>,
) -> Result<(), MergeError> {
    let (mut scratch, mut failure) = (Vec::new(), None);
    let mut read_record = |_, record: &[u8]| -> Result<(), Box<dyn Error + Send + Sync>> {
        progress(record.len() as u64);
        let mut reader = RecordReader(record);
        while !reader.0.is_empty() {
            if let Err(error) = visit(Change::read(&mut reader, &mut scratch)?) {
                return Err(failure.insert(error).to_string().into());
            }
        }
        Ok(())
    };
    let read = dunlin_log::inspect(&*source.log, &mut read_record, &mut |_| ());
    let unreadable = |error| MergeError::Read(source.name.clone(), error);
    read.map(drop)
        .map_err(|error| failure.unwrap_or_else(|| unreadable(error)))
}

/// Returns the message that a change adds to queues, and its entries in them.
pub(super) fn queued<'c>(change: &'c Change<'_>) -> Option<(MessageId, &'c [QueuedDelivery])> {
    match change {
        Change::Published {
            message, queued, ..
        } => Some((message.id()?, queued)),
        Change::Enqueued { message, queued } => Some((*message, queued)),
        _ => None,
    }
}

/// Returns the ID of the store for which a session queues messages, or `None` if it is the session of a client.
pub(super) fn target_store_of_node_queue(client_id: &str) -> Option<u16> {
    client_id.strip_prefix(NODE_CLIENT_ID_PREFIX)?.parse().ok()
}

/// Returns a message without its properties and with only the first byte of its payload. That byte remains because an
/// empty payload clears a retained message.
fn strip_content(message: &Message) -> Message {
    let parts = MessageParts {
        forwarded: &[],
        provenance: message.provenance(),
        payload: message.payload().get(..1).unwrap_or_default(),
        ..message.parts()
    };
    let outline = Message::new(parts, &mut Vec::new());
    outline.set_stamp(message.stamp());
    if let Some(id) = message.id() {
        outline.set_id(id);
    }
    outline
}
