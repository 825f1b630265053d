//! Drops the oldest messages of streams that have expired, or exceed their age or size.

use std::time::Duration;

use dunlin_journal::{AgeLimit, Backlog, Page, PageEntry, StoreState};
use dunlin_router::{Paging, Retention, Router, Session};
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
        for (session, retention) in paging.retentions() {
            paging.trim_in_memory(&session, retention);
            trim_backlog(store, router, paging, &session, retention, may_read);
        }
    }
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
        let oldest = match record.and_then(|record| record.backlog.as_deref()) {
            Some(_) if excess > 0 => RetentionVerdict::Outdated(excess),
            Some(backlog) => oldest(state, backlog, &limit, router.now().wall),
            None => return,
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
