//! Writes the readable data as a new log. Pages in intact files stay where they are.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::io;

use dunlin_journal::{
    Change, DeliveryState, MessageSource, Page, PageEntry, QueueEntry, SessionRecord, StoreState,
};
use dunlin_log::{Disk, LogSalvage};
use dunlin_router::QUEUE_CLIENT_ID_PREFIX;
use dunlin_session::SessionId;

use super::numbering::Numbering;
use super::pages::{Output, PageSource};
use super::part::Part;
use super::replay::{Replayed, ReplayedSession};
use super::report::{SalvageReport, SessionLoss};

/// Size from which a new page is complete.
const PAGE_BYTES: usize = 256 << 10;

/// Writes the store to `output`, and returns what it contains and lacks.
pub(super) fn rebuild(
    disk: &dyn Disk,
    log: &LogSalvage<'_>,
    replayed: &Replayed,
    now_ms: u64,
    output: &mut Output<'_, '_>,
) -> io::Result<SalvageReport> {
    let mut report = SalvageReport {
        has_lost_records: replayed.has_gaps,
        messages_in_lost_records: replayed.skipped_ids,
        retained: replayed.state.retained.len(),
        ..SalvageReport::default()
    };
    let mut source = PageSource::new(disk);
    let mut sessions = Vec::new();
    for (&id, session) in &replayed.sessions {
        let mut new = NewSession::new(id, session, now_ms);
        for part in &session.parts {
            match part {
                Part::Entry(entry) => new.add_entry(part, entry, &replayed.state),
                Part::Page(page) => match log.attachment_segment_damage(page.file) {
                    None => new.add_page(part, page.clone(), output)?,
                    Some(damage) => {
                        report.damaged_files.insert(page.file, damage);
                        let content = read_damaged(page, &mut source, replayed)?;
                        new.add_content(part, content, output)?;
                    }
                },
            }
        }
        if new.is_renamed && new.kept == 0 {
            report.lost_sessions += 1;
            continue;
        }
        report.losses.extend(new.loss());
        report.queued += new.kept;
        sessions.push((id, new));
    }
    output.finish_file()?;
    report.sessions = sessions.len();
    let sessions = sessions
        .into_iter()
        .map(|(id, new)| (id, new.finish(&output.pages)));
    let sessions = Vec::from_iter(sessions);
    write_records(&replayed.state, sessions, output)?;
    report.new_bytes = output.bytes;
    Ok(report)
}

/// Reads a page of a damaged file. Restores damaged messages from the log's records, unless compaction has removed
/// these.
fn read_damaged(
    page: &Page,
    source: &mut PageSource<'_>,
    replayed: &Replayed,
) -> io::Result<Vec<Option<PageEntry>>> {
    let mut content = source.read(page)?;
    let listed = replayed.page_entries.get(&(page.file, page.offset));
    let listed = listed.into_iter().flatten().enumerate();
    let entries = listed.filter(|(index, _)| page.has_entry(*index));
    for (slot, (_, entry)) in content.iter_mut().zip(entries) {
        if slot.is_none() {
            *slot = entry
                .as_ref()
                .and_then(|entry| with_message(entry, &replayed.state));
        }
    }
    Ok(content)
}

fn with_message(entry: &QueueEntry, state: &StoreState) -> Option<PageEntry> {
    let id = entry.message?;
    Some(PageEntry {
        message: state.message(id)?.clone(),
        entry: entry.clone(),
        source: MessageSource::Log(id),
    })
}

fn write_records(
    state: &StoreState,
    sessions: Vec<(SessionId, SessionRecord)>,
    output: &mut Output<'_, '_>,
) -> io::Result<()> {
    let mut bytes = Vec::new();
    let mut write = |change: Change<'_>| {
        bytes.clear();
        change.write(&mut bytes);
        output.append(&bytes)
    };
    if let Some(reading) = state.clock() {
        write(Change::Clock(reading))?;
    }
    for &name in state.stream_names.keys() {
        write(Change::StreamNamed(name))?;
    }
    let entries = sessions.iter().flat_map(|(_, record)| record.entries());
    let mut ids = BTreeSet::from_iter(entries.filter_map(|entry| entry.message));
    ids.extend(state.retained.ids());
    for message in ids.into_iter().filter_map(|id| state.message(id)) {
        let retained = state.retained.get(message.topic()) == message.id();
        let message = Cow::Borrowed(message);
        write(Change::MessageSnapshot { message, retained })?;
    }
    for (session, record) in sessions {
        let record = Cow::Owned(record);
        write(Change::SessionSnapshot { session, record })?;
    }
    Ok(())
}

/// A session whose messages are being sorted into queue, pages and tail.
struct NewSession {
    record: SessionRecord,
    pages: Vec<NewPage>,
    /// The session's backlog messages that come after the last page (a block of messages in a file) added so far. They
    /// are written to pages of their own before another page is added, to keep the order.
    tail: Vec<PageEntry>,
    numbering: Option<Numbering>,
    now_ms: u64,
    is_renamed: bool,
    kept: usize,
    lost: usize,
}

enum NewPage {
    Kept(Page),
    /// Index in [`Output::pages`].
    Written(usize),
}

impl NewSession {
    fn new(id: SessionId, session: &ReplayedSession, now_ms: u64) -> Self {
        let is_renamed = session.record.client_id.is_empty();
        let record = if is_renamed {
            // The client ID is lost, and a guess could deliver the messages to the wrong client. The session becomes an
            // undeclared queue, which only an operator can open.
            let client_id = format!("{QUEUE_CLIENT_ID_PREFIX}lost-{id}");
            SessionRecord::new(client_id.into(), u32::MAX, None)
        } else {
            session.record.clone()
        };
        NewSession {
            record,
            pages: Vec::new(),
            tail: Vec::new(),
            numbering: session.numbering.clone().filter(|_| !is_renamed),
            now_ms,
            is_renamed,
            kept: 0,
            lost: 0,
        }
    }

    fn add_entry(&mut self, part: &Part, entry: &QueueEntry, state: &StoreState) {
        if entry.message.is_none() {
            // This entry only reserves the packet ID of a QoS 2 message that the client has received. Drop it if the
            // client ID was lost and the session was given a new name, because the client can't return to that session.
            if !self.is_renamed {
                self.record.queue.push_back(entry.clone());
            }
            return;
        }
        let is_sent = matches!(entry.state, DeliveryState::Sent(_)) && !self.is_renamed;
        let Some(mut content) = with_message(entry, state) else {
            if is_sent {
                self.record.has_lost_packet_ids = true;
            }
            self.lost += 1;
            return;
        };
        self.record_surviving_messages(part, 0, 1);
        let has_backlog = !self.pages.is_empty() || !self.tail.is_empty();
        if is_sent {
            self.record.queue.push_back(content.entry);
        } else if has_backlog || entry.state == DeliveryState::Deferred {
            content.entry.state = DeliveryState::Deferred;
            self.tail.push(content);
        } else {
            content.entry.state = DeliveryState::Pending;
            self.record.queue.push_back(content.entry);
        }
    }

    fn add_page(&mut self, part: &Part, page: Page, output: &mut Output<'_, '_>) -> io::Result<()> {
        self.write_tail(output)?;
        self.record_surviving_messages(part, 0, part.messages());
        self.pages.push(NewPage::Kept(page));
        Ok(())
    }

    fn add_content(
        &mut self,
        part: &Part,
        content: Vec<Option<PageEntry>>,
        output: &mut Output<'_, '_>,
    ) -> io::Result<()> {
        for (index, entry) in (0..).zip(content) {
            match entry {
                Some(entry) => {
                    self.record_surviving_messages(part, index, 1);
                    self.tail.push(entry);
                }
                None => self.lost += 1,
            }
        }
        self.write_tail(output)
    }

    fn record_surviving_messages(&mut self, part: &Part, index: u64, count: u64) {
        self.kept += count as usize;
        if let Some(numbering) = &mut self.numbering {
            numbering.assign_offsets_to_surviving_messages(part, index, count, self.now_ms);
        }
    }

    fn write_tail(&mut self, output: &mut Output<'_, '_>) -> io::Result<()> {
        let tail = std::mem::take(&mut self.tail);
        let mut start = 0;
        let mut bytes = 0;
        for (index, entry) in tail.iter().enumerate() {
            bytes += entry.memory_bytes();
            if bytes >= PAGE_BYTES || index + 1 == tail.len() {
                let written = output.add_page(&tail[start..=index])?;
                self.pages.push(NewPage::Written(written));
                start = index + 1;
                bytes = 0;
            }
        }
        Ok(())
    }

    fn loss(&self) -> Option<SessionLoss> {
        (self.lost > 0 || self.is_renamed).then(|| SessionLoss {
            client_id: (*self.record.client_id).into(),
            lost_messages: self.lost,
            kept_messages: self.kept,
            is_renamed: self.is_renamed,
        })
    }

    fn finish(self, written: &[Page]) -> SessionRecord {
        let mut record = self.record;
        for page in self.pages {
            let page = match page {
                NewPage::Kept(page) => page,
                NewPage::Written(index) => written[index].clone(),
            };
            record.backlog.get_or_insert_default().pages.push_back(page);
        }
        for content in self.tail {
            record
                .backlog
                .get_or_insert_default()
                .tail
                .push_back(content.entry);
        }
        if let Some(numbering) = self.numbering {
            numbering.finish(record.progress.get_or_insert_default(), self.now_ms);
        }
        let ids = BTreeSet::from_iter(record.entries().filter_map(|entry| entry.message));
        if let Some(progress) = &mut record.progress {
            progress.failures.retain(|id, _| ids.contains(id));
        }
        record
    }
}
