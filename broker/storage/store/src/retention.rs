//! Drops the oldest messages of streams that have expired, or exceed their age or size.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dunlin_journal::{AgeLimit, Backlog, Page, PageEntry, StoreState};
use dunlin_router::{Paging, Partition, Retention, Router, Session};
use dunlin_session::SessionId;
use dunlin_time::{Monotonic, WallTime};

use crate::DiskStore;
use crate::discard::BacklogEnd;
use crate::page_reader::PageReader;

/// Interval at which the retention limits of all streams are applied.
const INTERVAL: Duration = Duration::from_millis(100);

/// Interval at which the first page of a stream is read to check its age, if it probably isn't outdated yet.
const READ_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum number of pages that are dropped from a stream in each interval.
const MAX_PAGES_DROPPED_PER_INTERVAL: usize = 256;

#[derive(Default)]
pub(crate) struct Trimmer {
    next_at: Monotonic,
    next_read_at: Monotonic,
    /// Partitions whose deletions far below the size of their stream were logged.
    reported: BTreeSet<SessionId>,
}

/// Result of checking whether the oldest messages in a stream's backlog have exceeded the stream's retention limits.
enum RetentionVerdict {
    Current,
    /// The first page must be dropped. If there are no pages, this many bytes of the tail must be dropped.
    Outdated(usize),
    /// The oldest message of the first page is older than the stream's maximum age. The page may only be dropped if all
    /// its messages are, which only reading it can show: messages from other nodes can arrive late, so pages aren't
    /// strictly ordered by time.
    Page {
        page: Page,
        is_probable: bool,
    },
}

impl Trimmer {
    /// Applies the retention of all streams, if the interval since the last time has passed.
    pub fn trim(&mut self, store: &DiskStore, router: &Router, paging: &Paging) {
        let now = router.now().monotonic;
        if now < self.next_at {
            return;
        }
        let may_read = now >= self.next_read_at;
        self.next_at = now + INTERVAL;
        if may_read {
            self.next_read_at = now + READ_INTERVAL;
        }
        let streams = paging.retentions();
        if may_read {
            self.reported
                .retain(|id| streams.iter().any(|(session, _)| session.id == *id));
        }
        for (session, retention) in &streams {
            let messages = session.queue_usage().0;
            let is_full = session.queued_bytes() > retention.max_bytes;
            paging.trim_in_memory(session, *retention);
            trim_backlog(store, router, paging, session, *retention, may_read);
            if is_full
                && session.queue_usage().0 < messages
                && !self.reported.contains(&session.id)
                && !are_siblings_filled(session, &streams)
            {
                self.reported.insert(session.id);
                paging.report_partition_at_share(session, retention.max_bytes);
            }
        }
    }
}

/// Returns `false` for a partition, unless the others of its stream on this node have used half of their shares.
fn are_siblings_filled(session: &Session, streams: &[(Arc<Session>, Retention)]) -> bool {
    let stream = Partition::strip_from(&session.client_id);
    if stream == &*session.client_id {
        return true;
    }
    let mut used = 0;
    let mut shares: usize = 0;
    for (other, retention) in streams {
        if other.id != session.id && Partition::strip_from(&other.client_id) == stream {
            used += other.queued_bytes();
            shares = shares.saturating_add(retention.max_bytes);
        }
    }
    used > shares / 2
}

fn trim_backlog(
    store: &DiskStore,
    router: &Router,
    paging: &Paging,
    session: &Session,
    retention: Retention,
    may_read: bool,
) {
    for _ in 0..MAX_PAGES_DROPPED_PER_INTERVAL {
        let excess = session.queued_bytes().saturating_sub(retention.max_bytes);
        let journal = store.journal.lock();
        let state = &journal.state;
        // Messages are only removed from the front of a stream. Otherwise, the offsets of the remaining ones would
        // change.
        let record = state
            .sessions
            .get(&session.id)
            .filter(|record| record.queue.is_empty());
        let Some(arrivals) = record.and_then(|record| record.arrivals()) else {
            return;
        };
        let limit = arrivals
            .clone()
            .into_age_limit(retention.max_age, router.read_clock());
        let Some(backlog) = record.and_then(|record| record.backlog.as_deref()) else {
            return;
        };
        let oldest = match droppable_bytes(state, backlog, excess) {
            0 => oldest(state, backlog, &limit, router.now().wall),
            bytes => RetentionVerdict::Outdated(bytes),
        };
        drop(journal);
        let tail_bytes = match oldest {
            RetentionVerdict::Outdated(bytes) => bytes,
            RetentionVerdict::Page { page, is_probable }
                if (is_probable || may_read) && is_outdated(store, &page, &limit) =>
            {
                0
            }
            RetentionVerdict::Page { .. } | RetentionVerdict::Current => return,
        };
        match store.discard(session.id, BacklogEnd::Oldest, tail_bytes) {
            Some(dropped) => paging.load(session, dropped, Vec::new()),
            None => return,
        }
    }
}

/// Returns how much of `excess` a backlog can drop while it keeps its newest message, or the page with that message.
fn droppable_bytes(state: &StoreState, backlog: &Backlog, excess: usize) -> usize {
    match (backlog.pages.len(), backlog.tail.len()) {
        _ if excess == 0 => 0,
        (1, 0) => 0,
        (0, tail) => {
            let older = state.tail(backlog).take(tail.saturating_sub(1));
            excess.min(older.map(|entry| entry.memory_bytes()).sum())
        }
        _ => excess,
    }
}

fn oldest(
    state: &StoreState,
    backlog: &Backlog,
    limit: &AgeLimit,
    now: WallTime,
) -> RetentionVerdict {
    let mut tail = state.tail(backlog);
    let Some(page) = backlog.pages.front() else {
        let outdated = tail.take_while(|PageEntry { message, .. }| {
            limit.is_too_old(message) || message.expires().is_some_and(|at| at <= now)
        });
        return match outdated.map(|entry| entry.memory_bytes()).sum() {
            0 => RetentionVerdict::Current,
            bytes => RetentionVerdict::Outdated(bytes),
        };
    };
    if page.expires <= now {
        return RetentionVerdict::Outdated(0);
    }
    if !limit.is_acceptance_time_too_old(page.accepted_ms) {
        return RetentionVerdict::Current;
    }
    let is_probable = match backlog.pages.get(1) {
        Some(next) => limit.is_acceptance_time_too_old(next.accepted_ms),
        None => tail
            .next()
            .is_some_and(|next| limit.is_too_old(&next.message)),
    };
    RetentionVerdict::Page {
        page: page.clone(),
        is_probable,
    }
}

fn is_outdated(store: &DiskStore, page: &Page, limit: &AgeLimit) -> bool {
    let Ok(Some(entries)) = PageReader::default().read_or_repair(&store.damage, page, || true)
    else {
        return false;
    };
    let mut intact = entries.iter().flatten();
    intact.all(|entry| limit.is_too_old(&entry.message))
}
