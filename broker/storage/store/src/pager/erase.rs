//! Removes the messages of some tenants from a declared queue or stream that also has those of others.
//!
//! In a stream, each removed message is replaced with an expired placeholder without content, so that the other messages
//! keep their offsets.

use dunlin_journal::{Amount, MessageSource, Page, PageEntry};
use dunlin_router::Session;
use dunlin_session::{Message, MessageParts, Provenance, SessionId};
use dunlin_time::WallTime;
use dunlin_topic::tenant;

use super::erase_progress::RunningErasure;
use super::new_file::NewFile;
use super::{NextStep, Pager, amount_of, is_stream_with_offsets};

/// Maximum number of pages that one step reads or drops. `MAX_SKIPPED_PAGES_PER_SEARCH` limits the pages that a search
/// skips without reading them.
const MAX_READS: usize = 64;
const MAX_SKIPPED_PAGES_PER_SEARCH: usize = 4096;

/// Topic of the empty placeholders that replace erased messages in a stream. It has only one character, so that a
/// placeholder is never larger than the message that it replaces.
const PLACEHOLDER_TOPIC: &str = "$";

/// Tenants whose messages are removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TenantFilter {
    Tenant(Box<str>),
    /// All messages that don't belong to one of these tenants, which are sorted.
    AllBut(Vec<Box<str>>),
}

/// Result of one step of removing messages from a backlog.
pub(super) struct EraseOutcome {
    /// Number of removed messages, and the bytes by which the backlog has shrunk.
    pub amount: Amount,
    /// Position at which the next step continues, or `None` after the last page.
    pub next: Option<u64>,
}

impl TenantFilter {
    fn includes(&self, message: &Message) -> bool {
        let owner = tenant::of(message.topic());
        match self {
            TenantFilter::Tenant(name) => owner == Some(name),
            TenantFilter::AllBut(_) if is_placeholder_for_erased_message(message) => false,
            TenantFilter::AllBut(spared) => owner.is_none_or(|owner| !is_listed(spared, owner)),
        }
    }

    /// Returns whether a page is known to have no message that matches this filter.
    fn matches_no_message_in(&self, page: &Page) -> bool {
        let mut tenants = page.tenants().iter();
        match self {
            TenantFilter::Tenant(name) => {
                !page.tenants().is_empty() && tenants.all(|(other, _)| other != name)
            }
            TenantFilter::AllBut(spared) => {
                let spared = tenants.filter(|(name, _)| is_listed(spared, name));
                spared.map(|(_, bytes)| *bytes).sum::<u32>() == page.memory_bytes
            }
        }
    }
}

impl Pager {
    /// Continues the oldest request to delete the messages of a tenant.
    pub(super) fn run_tenant_erasure_step(&mut self) -> NextStep {
        let start = |request| RunningErasure {
            request,
            position: 0,
            end: None,
            erased: 0,
        };
        let next = self
            .erasure
            .take()
            .or_else(|| self.paging.next_erasure().map(start));
        let Some(mut running) = next.filter(|running| !running.request.reply.is_closed()) else {
            return NextStep::WhenWoken;
        };
        let session = running.request.session.clone();
        if self.session(session.id).is_none() {
            return NextStep::Now;
        }
        if self.must_delay_rewrite() {
            self.erasure = Some(running);
            return NextStep::Soon;
        }
        let before = running.position;
        if let Some(end) = running.end {
            let filter = TenantFilter::Tenant(running.request.tenant.clone());
            let step = self.erase(&session, &filter, running.position, usize::MAX);
            running.erased += step.amount.messages as u64;
            let Some(next) = step.next.filter(|next| *next < end) else {
                let _ = running.request.reply.send(running.erased);
                return NextStep::Now;
            };
            running.position = next;
        } else {
            running.end = self.flush_to_pages_and_get_end_position(&session);
        }
        let has_advanced = running.position > before;
        self.erasure = Some(running);
        if has_advanced {
            NextStep::Now
        } else {
            NextStep::Soon
        }
    }

    /// Removes the oldest messages that match `filter` from the pages that end after `position`, until `wanted_bytes`
    /// are freed or one file is written. The caller counts the removed messages.
    pub(super) fn erase(
        &mut self,
        session: &Session,
        filter: &TenantFilter,
        mut position: u64,
        wanted_bytes: usize,
    ) -> EraseOutcome {
        let mut file = NewFile::default();
        let mut erased = Amount::default();
        let mut removed = Amount::default();
        let mut is_complete = false;
        for _ in 0..MAX_READS {
            if erased.bytes >= wanted_bytes
                || self.is_full(&file)
                || self.paging.is_purging(session)
            {
                break;
            }
            let Some(candidate) = self.next_candidate(session.id, filter, position) else {
                is_complete = true;
                break;
            };
            if !filter.matches_no_message_in(&candidate.page) {
                let max_bytes = wanted_bytes - erased.bytes;
                let Some(result) =
                    self.erase_in_page(&mut file, session.id, filter, &candidate, max_bytes)
                else {
                    break;
                };
                erased.messages += result.messages;
                erased.bytes += result.shrinkage.bytes;
                removed = removed + result.shrinkage;
                if result.has_more {
                    break;
                }
            }
            position = candidate.end;
        }
        self.write_rewritten_file(file);
        self.paging.load(session, removed, Vec::new());
        EraseOutcome {
            amount: erased,
            next: (!is_complete).then_some(position),
        }
    }

    /// Writes the in-memory messages of a declared queue or stream to backlog files, because a tenant's messages can
    /// only be erased from pages in such files. Returns the position after the last message, or `None` if the call must
    /// be repeated. Messages that a declared queue has loaded for delivery stay in memory, where the task that serves
    /// the queue erases them.
    fn flush_to_pages_and_get_end_position(&mut self, session: &Session) -> Option<u64> {
        let journal = self.store.journal.lock();
        let has_offsets = is_stream_with_offsets(&journal.state, session.id);
        drop(journal);
        if has_offsets {
            let is_unloaded = self.unload(session);
            if !is_unloaded {
                return None;
            }
        }
        let journal = self.store.journal.lock();
        let end = journal.state.feeds.get(session.id)?.end();
        let backlog = journal.state.backlog(session.id);
        let tail = Vec::from_iter(
            backlog
                .into_iter()
                .flat_map(|backlog| journal.state.tail(backlog)),
        );
        drop(journal);
        let mut file = NewFile::default();
        self.add_tail(&mut file, session.id, &[], &tail);
        self.write_file(file);
        Some(end)
    }

    /// Returns the next backlog page from `position` on that may have messages matching `filter`. If the search finds
    /// none within `MAX_SKIPPED_PAGES_PER_SEARCH` pages, returns the last page examined, so that the caller can
    /// continue after it. The caller tells the two cases apart by testing the page against `filter`.
    fn next_candidate(
        &self,
        session: SessionId,
        filter: &TenantFilter,
        position: u64,
    ) -> Option<Candidate> {
        let state = &self.store.journal.lock().state;
        let index = state.feeds.get(session)?;
        let pages = &state.backlog(session)?.pages;
        let mut indices = (index.page_at(position)..pages.len()).take(MAX_SKIPPED_PAGES_PER_SEARCH);
        let last = indices.clone().next_back()?;
        let at = indices
            .find(|at| !filter.matches_no_message_in(&pages[*at]))
            .unwrap_or(last);
        Some(Candidate {
            page: pages[at].clone(),
            at,
            end: index.page_end(at),
            has_offsets: is_stream_with_offsets(state, session),
        })
    }

    /// Removes the oldest messages that match `filter` from a page, until `max_bytes` are removed. Returns `None` if
    /// the page can't be read now.
    fn erase_in_page(
        &mut self,
        file: &mut NewFile,
        session: SessionId,
        filter: &TenantFilter,
        Candidate {
            page,
            at,
            has_offsets,
            ..
        }: &Candidate,
        max_bytes: usize,
    ) -> Option<ErasedInPage> {
        let content = self.read(page)?;
        let mut result = ErasedInPage::default();
        let mut bytes = 0;
        let mut is_removed = Vec::with_capacity(content.len());
        for entry in &content {
            match entry {
                Some(entry) if filter.includes(&entry.message) => {
                    let is_taken = bytes < max_bytes;
                    if is_taken {
                        bytes += entry.memory_bytes();
                        result.messages += 1;
                    } else {
                        result.has_more = true;
                    }
                    is_removed.push(is_taken);
                }
                _ => is_removed.push(false),
            }
        }
        if result.messages == 0 {
            return Some(result);
        }
        // Damaged messages are always removed, because they can't be copied into the new page.
        let damaged = content.iter().filter(|entry| entry.is_none()).count();
        self.store.damage.report_lost(session, page, damaged);
        let template = content.iter().flatten().next()?.clone();
        let mut kept = Vec::new();
        for (index, entry) in (0u32..).zip(content) {
            match entry {
                Some(entry) if !is_removed[index as usize] => kept.push(entry),
                Some(entry) if *has_offsets => kept.push(placeholder(&entry)),
                None if *has_offsets => kept.push(placeholder_for_damage(&template, page, index)),
                _ => {}
            }
        }
        if *at == 0
            && kept
                .iter()
                .all(|entry| is_placeholder_for_erased_message(&entry.message))
        {
            kept.clear();
        }
        if kept.is_empty() {
            self.replace_pages(session, *at, std::slice::from_ref(page), Vec::new(), None);
        } else {
            file.add_replacement_page(session, *at, page.clone(), &kept);
        }
        result.shrinkage = Amount::from(page).without(amount_of(&kept));
        Some(result)
    }
}

#[derive(Default)]
struct ErasedInPage {
    messages: usize,
    /// Amount by which the backlog shrinks.
    shrinkage: Amount,
    /// Whether the page still has messages that match the filter.
    has_more: bool,
}

struct Candidate {
    page: Page,
    /// Index of the page in its backlog.
    at: usize,
    /// Position of the first message after this page, in the message sequence of the declared queue or stream.
    end: u64,
    has_offsets: bool,
}

fn is_listed(sorted: &[Box<str>], name: &str) -> bool {
    sorted.binary_search_by(|other| (**other).cmp(name)).is_ok()
}

fn is_placeholder_for_erased_message(message: &Message) -> bool {
    message.expires() == Some(WallTime(0)) && message.topic() == PLACEHOLDER_TOPIC
}

/// Returns an expired message without content that keeps the time and the serial number of `original`, and is never
/// larger.
fn placeholder(original: &PageEntry) -> PageEntry {
    let mut provenance = Vec::new();
    if let Some(known) = Provenance::decode(original.message.provenance()) {
        let anonymous = Provenance {
            client_id: "",
            user_name: "",
            ..known
        };
        anonymous.encode(&mut provenance);
    }
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: original.message.qos(),
        retain: false,
        expires: Some(WallTime(0)),
        topic: PLACEHOLDER_TOPIC,
        forwarded: &[],
        provenance: &provenance,
        payload: &[],
    };
    PageEntry {
        message: Message::new(parts, &mut Vec::new()),
        ..original.clone()
    }
}

fn placeholder_for_damage(neighbour: &PageEntry, page: &Page, index: u32) -> PageEntry {
    // Messages with the same source (file and offset) are written to a file only once, so each placeholder needs a
    // source of its own. These offsets point into the list of entries at the start of the page, where no message
    // begins.
    let source = MessageSource::File {
        file: page.file,
        offset: page.offset + index,
    };
    PageEntry {
        source,
        ..placeholder(neighbour)
    }
}
