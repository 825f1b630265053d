//! Reliable transfer of retained messages to nodes that lack them, one page at a time.
//!
//! A node that adopts the messages of a lost store offers them to the regular nodes, and the tombstones also to
//! instances. An unacknowledged message may have reached only this node, and no longer names the store whose instance
//! would spread it.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use dunlin_meta::{Epoch, NodeId};
use dunlin_router::RetainedCopy;
use dunlin_router::ports::Commit;

use super::pages::{PAGE_BYTES, PageChannel};
use crate::frames::control::BulkFrame;

/// Time after which an unconfirmed page is sent again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Offers {
    outgoing: BTreeMap<NodeId, Outgoing>,
    last_number: u64,
    /// Number of the last page from each node, with the commit after which it is confirmed.
    unconfirmed: BTreeMap<NodeId, (u64, Commit)>,
}

/// Messages for one node. A pass over the retained messages adds each at most once, without copying its content.
#[derive(Default)]
struct Outgoing {
    messages: VecDeque<RetainedCopy>,
    sent: Option<SentPage>,
}

struct SentPage {
    number: u64,
    count: usize,
    retry_at: Instant,
}

impl Offers {
    /// The numbers of pages depend on this node's epoch, so that a late confirmation for an earlier one matches none.
    pub fn new(epoch: Epoch) -> Self {
        Offers {
            last_number: epoch.0 << 24,
            ..Offers::default()
        }
    }

    pub fn add(&mut self, node: NodeId, messages: &[RetainedCopy]) {
        if !messages.is_empty() {
            self.outgoing
                .entry(node)
                .or_default()
                .messages
                .extend(messages.iter().cloned());
        }
    }

    /// Returns whether the other nodes have all messages that were added.
    pub fn is_empty(&self) -> bool {
        self.outgoing.is_empty()
    }

    /// Sends the pages and confirmations that are due. A node that is down needs neither, because it copies all messages
    /// when it returns.
    pub fn poll(&mut self, channel: &PageChannel, is_up: impl Fn(&NodeId) -> bool, now: Instant) {
        self.unconfirmed.retain(|node, &mut (number, commit)| {
            let is_committed = commit <= channel.router.last_committed();
            if is_committed {
                channel.send(*node, &BulkFrame::ConfirmRetained { number });
            }
            !is_committed
        });
        self.outgoing.retain(|node, outgoing| {
            if !is_up(node) {
                return false;
            }
            outgoing.send_page(*node, channel, &mut self.last_number, now);
            !outgoing.messages.is_empty()
        });
    }

    /// Confirms a page of another node once this node's store has reached `commit`.
    pub fn confirm_after(&mut self, node: NodeId, number: u64, commit: Commit) {
        // A repeated page doesn't postpone its confirmation.
        if self
            .unconfirmed
            .get(&node)
            .is_none_or(|(known, _)| *known != number)
        {
            self.unconfirmed.insert(node, (number, commit));
        }
    }

    pub fn handle_confirmation(&mut self, node: NodeId, number: u64) {
        if let Some(outgoing) = self.outgoing.get_mut(&node)
            && let Some(page) = outgoing.sent.take_if(|page| page.number == number)
        {
            outgoing.messages.drain(..page.count);
        }
    }
}

impl Outgoing {
    fn send_page(
        &mut self,
        node: NodeId,
        channel: &PageChannel,
        last_number: &mut u64,
        now: Instant,
    ) {
        let (number, max_count) = match &self.sent {
            Some(page) if now < page.retry_at => return,
            Some(page) => (page.number, page.count),
            None if self.messages.is_empty() => return,
            None => {
                *last_number += 1;
                (*last_number, usize::MAX)
            }
        };
        let (messages, count) = self.encode_page(channel, max_count);
        let is_last = count == self.messages.len();
        channel.send(
            node,
            &BulkFrame::PushRetained {
                number,
                messages,
                is_last,
            },
        );
        self.sent = Some(SentPage {
            number,
            count,
            retry_at: now + RETRY_INTERVAL,
        });
    }

    /// Returns the first messages in encoded form, and their number.
    fn encode_page(&self, channel: &PageChannel, max_count: usize) -> (Vec<u8>, usize) {
        let mut page = Vec::new();
        let mut count = 0;
        while count < max_count.min(self.messages.len()) && page.len() < PAGE_BYTES {
            channel.put(&self.messages[count], &mut page);
            count += 1;
        }
        (page, count)
    }
}
