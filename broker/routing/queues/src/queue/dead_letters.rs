//! Dead letters of a queue or remote system: operators list them, send them again or delete them.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use dunlin_metrics::Counter;
use dunlin_router::ports::Urgency;
use dunlin_router::{FeedSession, Session, WhenFull};
use dunlin_session::Message;
use tokio::sync::Mutex;
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::dead_letter;
use crate::excerpt::Reader;
use crate::link::{FrameToConsumer, Item, Peer};
use crate::management::{ManageError, Selection};

/// Timeout for each read while dead letters are listed. A read waits if its file is being repaired.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum number of dead letters in one list, and in one step of a command.
const MAX_LETTERS: usize = 1000;

/// Maximum bytes of dead letters in one listing, and in one step of a command that retries or deletes them.
const MAX_BYTES: usize = 1 << 20;

/// Interval at which a command checks whether the dead letters that it waits for still exist.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct DeadLetters {
    reader: Reader,
    /// Held by the command that goes through the dead letters.
    turn: Mutex<()>,
}

/// Place to which removed dead letters go.
#[derive(Clone, Copy)]
pub(crate) enum Destination<'a> {
    Nowhere,
    Queue(&'a FeedSession),
    /// The queue of a bridge, webhook or connector.
    RemoteSystem(&'a Arc<Session>),
}

/// Progress of a command that retries or deletes dead letters.
#[derive(Default)]
struct RemovalProgress {
    /// IDs that were not found yet. `None` selects all.
    wanted: Option<BTreeSet<String>>,
    /// Tenant to which the selection is restricted.
    tenant: Option<String>,
    remaining: usize,
    removed: u64,
    /// Whether the command has skipped a dead letter by moving it from the front to the back of the dead-letter list.
    /// All dead letters that the command hasn't visited must then be moved to the back too, to restore the original
    /// order.
    has_rotated: bool,
    error: Option<ManageError>,
}

impl RemovalProgress {
    /// Returns whether the command applies to a dead letter. Each wanted ID matches only once.
    fn command_applies_to(&mut self, letter: &Message) -> bool {
        if self.error.is_some() {
            return false;
        }
        let owner = dunlin_topic::tenant::of(letter.topic());
        if self
            .tenant
            .as_deref()
            .is_some_and(|name| owner != Some(name))
        {
            return false;
        }
        match &mut self.wanted {
            Some(ids) => ids.remove(&dead_letter::id(letter)),
            None => true,
        }
    }

    fn is_done(&self) -> bool {
        let wants_more =
            self.error.is_none() && self.wanted.as_ref().is_none_or(|ids| !ids.is_empty());
        self.remaining == 0 || !wants_more && !self.has_rotated
    }
}

impl DeadLetters {
    pub fn new(reader: Reader) -> Self {
        // The first call of `offsets` makes the session number its messages.
        reader.session.offsets();
        let turn = Mutex::new(());
        DeadLetters { reader, turn }
    }

    pub fn session(&self) -> &FeedSession {
        &self.reader.session
    }

    /// Sends dead letters from an offset on to `peer`, and returns their number.
    pub async fn list(&self, from: u64, limit: usize, peer: &Peer) -> Result<u64, ManageError> {
        let mut range = from..self.session().offsets().end;
        let limit = limit.min(MAX_LETTERS);
        let mut items = Vec::new();
        let mut bytes = 0;
        while !range.is_empty() && items.len() < limit && bytes < MAX_BYTES {
            let Ok(Ok(letters)) = timeout(LIST_TIMEOUT, self.reader.next(&mut range)).await else {
                return Err(ManageError::Disk);
            };
            for (number, message) in letters.into_iter().take(limit - items.len()) {
                bytes += message.memory_bytes();
                items.push(Item {
                    message,
                    number,
                    deliveries: 0,
                    is_expired: false,
                });
            }
        }
        let count = items.len() as u64;
        peer.offer(FrameToConsumer::Messages { items, next: 0 });
        Ok(count)
    }

    /// Moves the selected dead letters to `destination`, and returns their number. The store can only remove the
    /// oldest dead letter, so the unselected ones are moved to the end of the list, in their order.
    pub async fn remove(
        &self,
        selection: Selection,
        destination: Destination<'_>,
    ) -> Result<u64, ManageError> {
        let _turn = self.turn.lock().await;
        let own = self.session();
        let router = self.session().router();
        let mut removal = RemovalProgress {
            remaining: own.session().queue_len(),
            ..RemovalProgress::default()
        };
        match selection {
            Selection::All => {}
            Selection::Ids(ids) => removal.wanted = Some(BTreeSet::from_iter(ids)),
            Selection::Tenant(name) => removal.tenant = Some(name),
        }
        own.set_loads_backlog_without_client(true);
        while !removal.is_done() {
            let mut letters = self.take(removal.remaining.min(MAX_LETTERS)).await;
            while !removal.is_done()
                && let Some(oldest) = letters.last()
            {
                let has_left = self.remove_or_move_to_back(oldest, &mut removal, destination);
                if !has_left {
                    break;
                }
                letters.pop();
            }
            own.put_back(letters.into_iter().rev());
            removal.remaining = removal.remaining.min(own.session().queue_len());
            router.commit_now(router.last_recorded_log_position()).await;
            yield_now().await;
        }
        own.set_loads_backlog_without_client(false);
        removal.error.map_or(Ok(removal.removed), Err)
    }

    /// Removes the oldest dead letter if the command selects it. Otherwise, moves it to the back of the dead-letter
    /// list, so that the next one can be reached. Returns `false` if the dead letter stays at the front.
    fn remove_or_move_to_back(
        &self,
        letter: &Message,
        removal: &mut RemovalProgress,
        destination: Destination<'_>,
    ) -> bool {
        // A message that has come from a remote system must not be sent back to it.
        let stays =
            matches!(destination, Destination::RemoteSystem(_)) && dead_letter::is_incoming(letter);
        if !stays && removal.command_applies_to(letter) {
            if self.remove_one(letter, destination).is_some() {
                removal.removed += 1;
                removal.remaining -= 1;
                return true;
            }
            removal.error = Some(match destination {
                Destination::RemoteSystem(queue) if queue.is_moving_or_ended() => {
                    ManageError::Unavailable
                }
                _ => ManageError::Full(removal.removed),
            });
        }
        if removal.is_done() {
            return false;
        }
        let copy = Message::new(letter.parts(), &mut Vec::new());
        let commit = self.session().transfer(letter, self.session(), &copy);
        if commit.is_none() {
            removal.error = Some(ManageError::Disk);
            removal.remaining = 0;
            return false;
        }
        removal.has_rotated = true;
        removal.remaining -= 1;
        true
    }

    /// Takes up to `limit` dead letters from the front of the list. The caller must remove each one or put it back. The
    /// result is in reverse order, so that `pop` returns the oldest.
    async fn take(&self, limit: usize) -> Vec<Message> {
        let taken =
            poll_fn(
                |context| match self.session().take(limit, MAX_BYTES, context.waker()) {
                    taken if taken.is_empty() => Poll::Pending,
                    taken => Poll::Ready(taken),
                },
            );
        let taken = timeout(CHECK_INTERVAL, taken).await.unwrap_or_default();
        taken
            .into_iter()
            .rev()
            .map(|delivery| delivery.message)
            .collect()
    }

    /// Moves a dead letter to `destination`. Returns `None` if that doesn't take it.
    fn remove_one(&self, letter: &Message, destination: Destination<'_>) -> Option<()> {
        let own = self.session();
        match destination {
            Destination::Nowhere => own.counters().add(Counter::DroppedPurged, 1),
            Destination::Queue(queue) => return self.move_to_queue(letter, queue),
            Destination::RemoteSystem(queue) => {
                let router = own.router();
                let mut limits = router.queue_limits(queue);
                // A retry needs no more of the disk budget. It must work without room there, because the dead letters
                // themselves may keep the queue closed.
                if limits.when_full == WhenFull::Refuse {
                    limits.backlog_bytes = usize::MAX;
                }
                if limits.are_reached(queue.usage()) || queue.is_moving_or_ended() {
                    return None;
                }
                let is_queued = own.append_to(queue, &dead_letter::original(letter));
                // A move that has begun in between may lack the message.
                if !is_queued || queue.is_moving_or_ended() {
                    return None;
                }
            }
        }
        own.delete_consumed_messages(letter.id().into_iter().collect(), Urgency::Later);
        Some(())
    }

    fn move_to_queue(&self, letter: &Message, queue: &FeedSession) -> Option<()> {
        let own = self.session();
        let router = self.session().router();
        // Check that the queue has room, except with `when_full = "refuse"`. In that mode, dead letters already count
        // towards the queue's limit, so moving one back needs no additional room.
        let limits = router.queue_limits(queue.session());
        if limits.when_full != WhenFull::Refuse && limits.are_reached(queue.session().usage()) {
            return None;
        }
        let message = dead_letter::for_retry(letter, router.system_ms());
        own.transfer(letter, queue, &message)?;
        Some(())
    }
}
