//! Conditions that a change must meet in the state to which it is applied.

use std::collections::HashSet;

use dunlin_session::{MessageId, SessionId};

use crate::{Change, ProgressChange, RecordError, SessionRecord};

/// Limit for message IDs and offsets. No store reaches it, and counting on from it cannot overflow.
const MAX_NUMBER: u64 = u64::MAX / 2;

/// Checks that a change can be applied. `find` returns a session, or `None` if the session has ended or is only
/// recorded later in the log.
pub(crate) fn check<'s>(
    change: &Change<'_>,
    find: impl Fn(&SessionId) -> Option<&'s SessionRecord>,
) -> Result<(), RecordError> {
    match change {
        Change::PageStored {
            session, replaced, ..
        } => check_pages(find(session), replaced.end),
        Change::PageLoaded {
            session, loaded, ..
        } => {
            check_number(loaded.first.get())?;
            check_pages(find(session), 1)
        }
        Change::Published { message, .. } | Change::MessageSnapshot { message, .. } => {
            check_number(message.id().map_or(0, MessageId::get))
        }
        Change::Progressed {
            change: ProgressChange::Numbered { first, .. },
            ..
        } => check_number(*first),
        _ => Ok(()),
    }
}

/// Asserts that a change made by this process fits the state of its session. In particular, messages that the change
/// writes to a page or loads into the queue must be in the session's backlog.
pub(crate) fn assert_consistent<'s>(
    change: &Change<'_>,
    find: impl Fn(&SessionId) -> Option<&'s SessionRecord>,
) {
    assert_eq!(check(change, &find), Ok(()));
    match change {
        Change::PageStored {
            session,
            from_tail,
            page,
            ..
        } => {
            assert!(
                page.as_ref().is_none_or(|page| page.messages > 0),
                "an empty page"
            );
            assert_in_tail(find(session), from_tail);
        }
        Change::PageLoaded {
            session,
            loaded,
            entries,
            messages,
        } => {
            assert_eq!(entries.len(), messages.len(), "an entry lacks its message");
            if let Some(backlog) = find(session).and_then(|record| record.backlog.as_ref()) {
                assert_eq!(backlog.pages[0], loaded.page, "a page overtakes another");
            }
        }
        Change::TailLoaded { session, messages } => {
            // A session must normally load its pages before the newer messages in the backlog's tail. Declared queues
            // are exempt, because they pass over messages that their consumers can't receive yet. Only declared queues
            // and streams record `arrivals`.
            let in_order = find(session).filter(|record| record.arrivals().is_none());
            let pages = in_order.map_or(0, page_count);
            assert_eq!(pages, 0, "the tail overtakes a page");
            assert_in_tail(find(session), messages);
        }
        _ => {}
    }
}

fn check_pages(record: Option<&SessionRecord>, needed: usize) -> Result<(), RecordError> {
    if record.is_some_and(|record| page_count(record) < needed) {
        return Err(RecordError("a backlog lacks the page that a change names"));
    }
    Ok(())
}

fn check_number(number: u64) -> Result<(), RecordError> {
    if number > MAX_NUMBER {
        return Err(RecordError("a message ID or offset is too large"));
    }
    Ok(())
}

fn page_count(record: &SessionRecord) -> usize {
    let backlog = record.backlog.as_ref();
    backlog.map_or(0, |backlog| backlog.pages.len())
}

fn assert_in_tail(record: Option<&SessionRecord>, messages: &[MessageId]) {
    let Some(record) = record else {
        return;
    };
    let mut wanted: HashSet<_> = messages.iter().copied().collect();
    let tail = record.backlog.iter().flat_map(|backlog| &backlog.tail);
    for id in tail.filter_map(|entry| entry.message) {
        if wanted.is_empty() {
            break;
        }
        wanted.remove(&id);
    }
    assert!(wanted.is_empty(), "the tail lacks {wanted:?}");
}
