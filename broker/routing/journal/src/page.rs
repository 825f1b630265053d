//! Reference to messages of a backlog in a file.
//!
//! Each page of a queue or stream records its bytes per tenant, so that a start needs no reads. Pages of release 0.3.0
//! count towards no quota.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use dunlin_session::{MessageId, Provenance};
use dunlin_time::WallTime;
use dunlin_topic::tenant;

use crate::PageEntry;

/// Successive messages of one backlog in a file. The list of pages is the sparse index of a backlog.
///
/// Pages are equal if they name the same messages in the same file.
#[derive(Clone, Debug)]
pub struct Page {
    /// Number of the file, which is an attachment of the log.
    pub file: u64,
    /// Position and length of the page's list of messages in the file.
    pub offset: u32,
    pub length: u32,
    /// Number of messages.
    pub messages: u32,
    /// Memory that the deliveries of these messages need, which counts towards the limit of the queue.
    pub memory_bytes: u32,
    /// The page's share of the file, in bytes. The size of a message that several pages contain is divided equally
    /// among them.
    pub file_bytes: u32,
    /// Time at which the first message was accepted, in milliseconds since 1970, or 0 if it is unknown.
    pub accepted_ms: u64,
    /// Time at which the last message expires, or [`Page::NEVER`].
    pub expires: WallTime,
    pub details: Option<Arc<PageDetails>>,
}

/// Properties that only some pages of declared queues and streams have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageDetails {
    /// One bit for each entry of the list in the file, set if the page has this message. Empty if it has all.
    pub selection: Vec<u8>,
    /// Part of [`Page::memory_bytes`] that belongs to each tenant. Release 0.3.0 didn't record it.
    pub tenants: Vec<(Box<str>, u32)>,
}

/// A page that was loaded into a queue. Its file has the content of the messages until compaction writes them to the
/// log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedPage {
    pub page: Page,
    /// ID that the first message of the page has got. The others have the following IDs.
    pub first: MessageId,
}

impl Page {
    /// Value of [`Page::expires`] if some message doesn't expire.
    pub const NEVER: WallTime = WallTime(u64::MAX);
    /// Maximum size of a page's encoded list of messages ([`Page::length`]), far above that of any written page. It
    /// keeps a corrupt length in a log record from causing a huge read or loop.
    pub(crate) const MAX_LIST_BYTES: u32 = 64 << 20;
    /// Approximate size of the reference to a page in the log.
    pub(crate) const RECORD_BYTES: u64 = 32;

    /// Creates the page for messages that are not in a file yet. Its location and size in the file are 0.
    pub(crate) fn of<'e>(entries: impl IntoIterator<Item = &'e PageEntry>) -> Page {
        let mut page = Page {
            file: 0,
            offset: 0,
            length: 0,
            messages: 0,
            memory_bytes: 0,
            file_bytes: 0,
            accepted_ms: 0,
            expires: WallTime(0),
            details: None,
        };
        let mut details = PageDetails::default();
        for entry in entries {
            let message = &entry.message;
            let bytes = entry.memory_bytes() as u32;
            if page.messages == 0 {
                let provenance = Provenance::decode(message.provenance());
                page.accepted_ms = provenance.map_or(0, |first| first.accepted_ms);
            }
            page.messages += 1;
            page.memory_bytes += bytes;
            page.expires = page.expires.max(message.expires().unwrap_or(Page::NEVER));
            if message.topic_bytes().starts_with(b"$")
                && let Some(name) = tenant::of(message.topic())
            {
                details.add(name, bytes);
            }
        }
        page.details = details.into_arc_unless_empty();
        page
    }

    /// Returns the part of [`Page::memory_bytes`] that is known to belong to each tenant.
    pub fn tenants(&self) -> &[(Box<str>, u32)] {
        self.details
            .as_ref()
            .map_or(&[], |details| &details.tenants)
    }

    /// Divides the page into two pages that refer to the same unchanged file. The first has the messages that the
    /// caller selects in `is_taken`, plus the damaged ones, so that they leave the backlog when the caller loads or
    /// drops that page. The second has the remaining messages, if there are any. `content` is the result of
    /// [`Page::read`].
    pub fn split(&self, content: &[Option<PageEntry>], is_taken: &[bool]) -> (Page, Option<Page>) {
        debug_assert!(content.len() == self.messages as usize && is_taken.len() == content.len());
        let stays = |at: usize| !is_taken[at] && content[at].is_some();
        if !(0..content.len()).any(stays) {
            return (self.clone(), None);
        }
        let mut rest = self.with_subset_of_messages(content, stays);
        let mut taken = self.with_subset_of_messages(content, |at| !stays(at));
        debug_assert!(taken.messages > 0, "a page needs a message");
        // The size of damaged messages is unknown, so the size of this part is derived from that of the whole page.
        taken.memory_bytes = self.memory_bytes.saturating_sub(rest.memory_bytes);
        let share = u64::from(self.file_bytes) * u64::from(rest.memory_bytes);
        rest.file_bytes = (share / u64::from(self.memory_bytes.max(rest.memory_bytes))) as u32;
        taken.file_bytes = self.file_bytes - rest.file_bytes;
        (taken, Some(rest))
    }

    /// Returns whether the page has the message with this index in its list.
    pub fn has_entry(&self, index: usize) -> bool {
        let selection = self.included_messages_bitmap();
        let is_set = |byte: &u8| (byte >> (index % 8)) & 1 == 1;
        selection.is_empty() || selection.get(index / 8).is_some_and(is_set)
    }

    pub(crate) fn included_messages_bitmap(&self) -> &[u8] {
        self.details
            .as_ref()
            .map_or(&[], |details| &details.selection)
    }

    fn with_subset_of_messages(
        &self,
        content: &[Option<PageEntry>],
        is_included: impl Fn(usize) -> bool,
    ) -> Page {
        let included = (0..content.len()).filter(|at| is_included(*at));
        let described = Page::of(included.clone().filter_map(|at| content[at].as_ref()));
        let mut selection = Vec::new();
        let indices = (0..self.length as usize).filter(|index| self.has_entry(*index));
        for (at, index) in (0..content.len()).zip(indices) {
            if is_included(at) {
                selection.resize(index / 8 + 1, 0);
                selection[index / 8] |= 1 << (index % 8);
            }
        }
        let tenants = described.tenants().to_vec();
        Page {
            file: self.file,
            offset: self.offset,
            length: self.length,
            messages: included.count() as u32,
            details: PageDetails { selection, tenants }.into_arc_unless_empty(),
            ..described
        }
    }

    fn identity(&self) -> (u64, u32, &[u8]) {
        (self.file, self.offset, self.included_messages_bitmap())
    }
}

impl PartialEq for Page {
    fn eq(&self, other: &Page) -> bool {
        self.identity() == other.identity()
    }
}

impl Eq for Page {}

impl Hash for Page {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.identity().hash(state);
    }
}

impl PageDetails {
    pub(crate) fn into_arc_unless_empty(mut self) -> Option<Arc<Self>> {
        self.tenants.shrink_to_fit();
        (self != PageDetails::default()).then(|| Arc::new(self))
    }

    fn add(&mut self, tenant: &str, bytes: u32) {
        match self
            .tenants
            .binary_search_by(|(name, _)| (**name).cmp(tenant))
        {
            Ok(at) => self.tenants[at].1 += bytes,
            Err(at) => self.tenants.insert(at, (tenant.into(), bytes)),
        }
    }
}

impl LoadedPage {
    /// Returns the IDs of the page's messages, in their order.
    pub fn ids(&self) -> impl Iterator<Item = MessageId> + use<> {
        let first = self.first.get();
        (first..first.saturating_add(self.page.messages.into())).filter_map(MessageId::from_u64)
    }
}
