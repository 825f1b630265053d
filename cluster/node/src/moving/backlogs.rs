//! Transfer of a backlog by pages. The target fetches it in parts, after the messages that the source has in memory.
//!
//! Marks in files can't be cleared, so the messages of shared subscriptions stay behind, and the original passes them
//! on when it is deleted. They wait while any queue for another node has a backlog. They don't count towards a used-up
//! `limits.disk`, so that other sessions lose nothing, and the disk use can exceed that limit by their size.

use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::DecodeError;
use dunlin_router::{
    BacklogExport, BacklogImport, BacklogPart, MovedEntry, PrecopyWriter, Router, Session,
};
use tokio::time::{Instant, sleep, timeout};

use super::flush::commit_recorded;
use super::stream::{MoveError, MoveStream};
use crate::frames::moves::{MoveFrame, put_entry, read_entries};

/// Maximum time to read or to write one part. It is generous, because a failure repeats the whole transfer.
pub(super) const PART_TIMEOUT: Duration = Duration::from_secs(8);

/// Limit for received offsets. No stream reaches it, and counting on from it cannot overflow.
const MAX_OFFSET: u64 = u64::MAX / 2;

/// Answers a [`MoveFrame::Fetch`], except for its `Done`.
pub(super) async fn send_part(
    router: &Router,
    export: &mut BacklogExport,
    stream: &mut MoveStream,
) -> Result<(), MoveError> {
    let Some(part) = timeout(PART_TIMEOUT, export.previous()).await?? else {
        return Ok(());
    };
    let (mut entries, now, first_offset) = (Vec::new(), router.now().wall, part.first_offset);
    for delivery in part.deliveries {
        put_entry(&MovedEntry::Pending(delivery), now, &mut entries);
    }
    if !part.damaged.is_empty() {
        let numbers = part.damaged;
        stream.send(MoveFrame::Damaged { numbers }).await?;
    }
    if !part.precopied.is_empty() {
        let numbers = part.precopied;
        stream.send(MoveFrame::Precopied { numbers }).await?;
    }
    let frame = MoveFrame::Part {
        entries,
        first_offset,
    };
    stream.send(frame).await
}

/// Fetches a moving session's backlog from the source node, part by part, and writes it to `copy`, the session's copy
/// on this node. `position` is the session's index in the move. Fails if `has_room` keeps returning `false`.
pub(super) async fn fetch(
    router: &Arc<Router>,
    (position, copy): (u64, &Arc<Session>),
    mut precopy: Option<PrecopyWriter>,
    source: &mut MoveStream,
    has_room: impl Fn() -> bool,
) -> Result<(), MoveError> {
    let import = timeout(PART_TIMEOUT, BacklogImport::new(router, copy)).await??;
    while wait_for_room(&has_room).await {
        source.send(MoveFrame::Fetch { session: position }).await?;
        let mut frame = source.receive(PART_TIMEOUT).await?;
        let mut damaged = Vec::new();
        if let MoveFrame::Damaged { numbers } = frame {
            damaged = numbers;
            frame = source.receive(PART_TIMEOUT).await?;
        }
        let mut precopied = Vec::new();
        if let MoveFrame::Precopied { numbers } = frame {
            let writer = precopy.as_mut().ok_or(MoveError::UnexpectedFrame)?;
            writer.prepend(copy, &numbers)?;
            precopied = numbers;
            frame = source.receive(PART_TIMEOUT).await?;
        }
        let (entries, first_offset) = match frame {
            MoveFrame::Part {
                entries,
                first_offset,
            } => (read_entries(&entries, router.now().wall)?, first_offset),
            MoveFrame::Done {} => return Ok(()),
            _ => return Err(MoveError::UnexpectedFrame),
        };
        check_offsets(first_offset, &damaged)?;
        source.expect(MoveFrame::Done {}, PART_TIMEOUT).await?;
        let deliveries = entries.iter().filter_map(MovedEntry::delivery).cloned();
        import.prepend_to_local_backlog(BacklogPart {
            deliveries: deliveries.collect(),
            first_offset,
            damaged,
            precopied,
        })?;
        commit_recorded(router, PART_TIMEOUT).await?;
    }
    Err(MoveError::NoRoom)
}

/// Waits until `has_room` returns `true`, because a brief shortage of memory shouldn't repeat the whole transfer. Returns
/// `false` before the source would stop waiting.
pub(super) async fn wait_for_room(has_room: impl Fn() -> bool) -> bool {
    const TIMEOUT: Duration = Duration::from_secs(2);
    const INTERVAL: Duration = Duration::from_millis(50);
    let deadline = Instant::now() + TIMEOUT;
    while !has_room() {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(INTERVAL).await;
    }
    true
}

fn check_offsets(first: u64, damaged: &[u64]) -> Result<(), DecodeError> {
    let is_in_range = damaged
        .iter()
        .all(|number| (first..MAX_OFFSET).contains(number));
    if first >= MAX_OFFSET || !is_in_range || !damaged.is_sorted_by(|newer, older| newer > older) {
        return Err(DecodeError("invalid offsets in a part of a stream"));
    }
    Ok(())
}
