//! Steps before the move of a queue, stream or partition: reserves it, copies most of its backlog, and stops its host.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_queues::MAX_DRAIN_TIME;
use dunlin_router::{
    DEAD_LETTERS_CLIENT_ID_PREFIX, MovedEntry, PrecopyReader, PrecopyWriter, Router,
};
use tokio::time::{sleep, timeout};

use super::backlogs::{PART_TIMEOUT, wait_for_room};
use super::flush::commit_recorded;
use super::stream::{MoveError, MoveStream, STEP_TIMEOUT};
use super::transfer::queued_bytes;
use crate::clients::spread::{Departure, Overlap, is_spread};
use crate::frames::moves::{MoveFrame, put_entry, read_entries};
use crate::node::Node;

/// Maximum time for a host to stop, which includes the time for the answers of its consumers.
const STOP_TIMEOUT: Duration = MAX_DRAIN_TIME.saturating_add(PART_TIMEOUT);

/// Interval between checks whether a host has stopped.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Maximum size of the messages in a move that overlaps with others. The time of such a move consists of round trips. A
/// larger copy could fill the source's link, and make the steps of other moves time out.
const MAX_OVERLAPPING_BYTES: u64 = 1 << 20;

/// Pages that the target has received before a move, by client ID.
pub(super) type Precopies = BTreeMap<String, PrecopyWriter>;

/// Sessions that the source has reserved for a move.
pub(super) struct Reserved<'n> {
    node: &'n Node,
    departure: Departure<'n>,
    /// Whether the move only evens out the load.
    is_optional: bool,
    pub client_ids: Vec<String>,
    /// Readers by client ID. A session that was claimed, but never created, has none.
    pub readers: BTreeMap<String, PrecopyReader>,
}

impl<'n> Reserved<'n> {
    /// Handles [`MoveFrame::Reserve`]. The error is the frame that refuses it.
    pub fn new(
        node: &'n Node,
        router: &Arc<Router>,
        client_ids: Vec<String>,
        free_bytes: u64,
    ) -> Result<Self, MoveFrame> {
        let is_movable = |client_id: &String| {
            is_spread(client_id) && node.is_session_local(client_id) == Some(true)
        };
        if !client_ids.iter().all(is_movable) {
            return Err(MoveFrame::Busy {});
        }
        // Dead letters alone move because their queue needs them.
        let is_optional = !node.is_store_abandoned()
            && !client_ids
                .iter()
                .all(|client_id| client_id.starts_with(DEAD_LETTERS_CLIENT_ID_PREFIX));
        let is_postponed = |client_id: &String| node.moves().spread.is_postponed(client_id);
        let must_wait = node.moves().spread.is_resting() || client_ids.iter().any(is_postponed);
        if is_optional && must_wait {
            return Err(MoveFrame::Busy {});
        }
        let sessions = client_ids
            .iter()
            .filter_map(|client_id| router.session(client_id));
        let backlog_bytes: u64 = sessions
            .clone()
            .map(|session| session.backlog_bytes())
            .sum();
        // A move that only evens out the load must not cause a shortage.
        if is_optional && backlog_bytes > free_bytes / 2 {
            return Err(MoveFrame::TooLarge {});
        }
        if backlog_bytes > free_bytes {
            if node.moves().start_backlog_warning() {
                tracing::warn!(
                    ?client_ids,
                    backlog_bytes,
                    free_bytes,
                    "cannot move a queue, stream or partition that must leave this store, retrying later: another node \
                     needs room for it on its disk and in limits.disk"
                );
            }
            return Err(MoveFrame::TooLarge {});
        }
        // A member gives away one at a time, so that nodes don't take more than their share by acting on the same numbers.
        // The store of a removed node must give away everything.
        let total_bytes: u64 = sessions.map(|session| queued_bytes(&session)).sum();
        let overlap = if node.is_store_abandoned() && total_bytes <= MAX_OVERLAPPING_BYTES {
            Overlap::Allowed
        } else {
            Overlap::Forbidden
        };
        let open = |client_id: &String| {
            let reader = PrecopyReader::new(router.clone(), router.session(client_id)?);
            Some((client_id.clone(), reader))
        };
        Ok(Reserved {
            node,
            departure: node
                .moves()
                .spread
                .begin_departure(&client_ids, overlap)
                .ok_or(MoveFrame::Busy {})?,
            is_optional,
            readers: client_ids.iter().filter_map(open).collect(),
            client_ids,
        })
    }

    /// Answers [`MoveFrame::Precopy`], except for its `Done`.
    pub async fn send_pages(
        &mut self,
        session: u64,
        router: &Router,
        stream: &mut MoveStream,
    ) -> Result<(), MoveError> {
        let client_id = self
            .client_ids
            .get(session as usize)
            .ok_or(MoveError::UnexpectedFrame)?;
        let Some(reader) = self.readers.get_mut(client_id) else {
            return Ok(());
        };
        for page in timeout(PART_TIMEOUT, reader.read()).await?? {
            let now = router.now().wall;
            let mut entries = Vec::new();
            for delivery in page {
                put_entry(&MovedEntry::Pending(delivery), now, &mut entries);
            }
            stream.send(MoveFrame::Page { entries }).await?;
        }
        Ok(())
    }

    /// Answers [`MoveFrame::Stop`], except for its `Done`.
    pub async fn stop(&self, router: &Router) -> Result<(), MoveError> {
        self.departure.set_stopping();
        let stopped = async {
            for client_id in &self.client_ids {
                // The broker notices the end of a connector's connection a little later than the connector.
                let is_connected = || {
                    router
                        .session(client_id)
                        .is_some_and(|session| session.is_connected())
                };
                while self.node.moves().stop_bridge(client_id) || is_connected() {
                    if self.is_optional && self.node.moves().spread.is_postponed(client_id) {
                        return Err(MoveError::NotStopped);
                    }
                    sleep(STOP_CHECK_INTERVAL).await;
                }
            }
            Ok(())
        };
        timeout(STOP_TIMEOUT, stopped).await?
    }
}

/// Reserves sessions on the source. Fails if the source is busy, or if `free_bytes` is too little for them.
pub(super) async fn reserve(
    client_ids: &[String],
    free_bytes: u64,
    source: &mut MoveStream,
) -> Result<(), MoveError> {
    source
        .send(MoveFrame::Reserve {
            client_ids: client_ids.to_vec(),
            free_bytes,
        })
        .await?;
    match source.receive(STEP_TIMEOUT).await? {
        MoveFrame::Done {} => Ok(()),
        MoveFrame::Busy {} => Err(MoveError::Busy),
        MoveFrame::TooLarge {} => Err(MoveError::TooLarge),
        _ => Err(MoveError::UnexpectedFrame),
    }
}

/// Copies the pages of the reserved sessions. Fails if `has_room` keeps returning `false`.
pub(super) async fn fetch(
    router: &Arc<Router>,
    client_ids: &[String],
    source: &mut MoveStream,
    has_room: impl Fn() -> bool,
) -> Result<Precopies, MoveError> {
    let mut precopies = Precopies::new();
    for (client_id, session) in client_ids.iter().zip(0..) {
        let mut writer = PrecopyWriter::new(router.clone());
        while fetch_pages(router, session, source, &mut writer).await? {
            if !wait_for_room(&has_room).await {
                return Err(MoveError::NoRoom);
            }
        }
        precopies.insert(client_id.clone(), writer);
    }
    Ok(precopies)
}

/// Makes the source stop serving the reserved sessions.
pub(super) async fn stop(source: &mut MoveStream) -> Result<(), MoveError> {
    source.send(MoveFrame::Stop {}).await?;
    match source.expect(MoveFrame::Done {}, STOP_TIMEOUT).await {
        Err(MoveError::Cancelled | MoveError::Timeout(_)) => Err(MoveError::NotStopped),
        result => result,
    }
}

/// Copies the next pages of a session, and returns whether there were any.
async fn fetch_pages(
    router: &Router,
    session: u64,
    source: &mut MoveStream,
    writer: &mut PrecopyWriter,
) -> Result<bool, MoveError> {
    source.send(MoveFrame::Precopy { session }).await?;
    let mut pages = Vec::new();
    loop {
        let entries = match source.receive(PART_TIMEOUT).await? {
            MoveFrame::Page { entries } => read_entries(&entries, router.now().wall)?,
            MoveFrame::Done {} if pages.is_empty() => return Ok(false),
            MoveFrame::Done {} => break,
            _ => return Err(MoveError::UnexpectedFrame),
        };
        pages.push(
            entries
                .iter()
                .filter_map(MovedEntry::delivery)
                .cloned()
                .collect(),
        );
    }
    writer.write(pages)?;
    commit_recorded(router, PART_TIMEOUT).await?;
    Ok(true)
}
