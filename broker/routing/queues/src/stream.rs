//! Host of a stream: reads its stored messages for each reader, and then follows the new ones.
//!
//! Stored and new messages are read by the same code, so there is no switch between them that could skip or repeat a
//! message. Readers only get committed messages, whose offsets stay the same through a crash.
//!
//! Internally, the host uses the store's consecutive message numbers. It converts them to and from the readers' offsets with
//! the [`Gaps`].

mod batches;
mod last_values;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use dunlin_journal::{Cursor, Gaps, Offsets};
use dunlin_router::admission::large_packets::MAX_UNRESERVED_BYTES;
use dunlin_router::{CLOCK_CHECK_INTERVAL, FeedSession, QueueLimits, Retention, WhenFull};
use dunlin_session::Message;
use tokio::sync::{Mutex, Notify};
use tokio::time::{sleep, timeout};

pub use self::batches::MAX_PREFETCHED_BATCHES;
use self::batches::{Batches, Event};
use self::last_values::LastValues;
use crate::annotation::accepted_ms;
use crate::excerpt::Reader;
use crate::freshness::Freshness;
use crate::link::{Consumer, FrameToConsumer, Item, Opened, Peer, TopicMatcher};
use crate::management::{ConsumerStatus, FeedStatus, Totals};
use crate::memory::Reservation;

/// Number of non-matching messages after which a reader with a filter is sent its new position.
const MAX_UNREPORTED_MESSAGES: u64 = 4096;

/// Time for which the index of last values is kept without readers that need it.
const INDEX_LIFETIME: Duration = Duration::from_secs(10);

/// Interval at which a large message that waits for its turn checks whether it has room without one.
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Multiple of the batch size that is read from the newest messages to fill one batch, because a filter may match only a few
/// of them.
const BYTES_SCANNED_PER_BATCH_BYTE: usize = 8;

pub(crate) struct Stream {
    reader: Reader,
    /// Mapping between the store's consecutive message numbers and the offsets that clients see, which skip values
    /// after data was lost. The mapping only changes while the stream is closed, so this copy stays valid.
    gaps: Gaps,
    retention: Cell<Option<Retention>>,
    /// Message number up to which the stream is durable. Only updated while there are readers.
    committed: Cell<u64>,
    /// Signals that `committed` has grown. A `watch` channel would wake the readers in a random order, which a simulation
    /// can't repeat.
    has_grown: Notify,
    reader_added: Notify,
    /// Current readers, each with the number of the next message that it gets. The map key is a reader ID that is
    /// unique in this process.
    readers: RefCell<BTreeMap<u64, (Consumer, u64)>>,
    totals: RefCell<Totals>,
    index: RefCell<Option<Rc<RefCell<LastValues>>>>,
    /// Held by the reader that extends `index`.
    indexing: Mutex<()>,
    index_created: Notify,
    /// Whether a reader has asked for `index` since the last check.
    is_index_used: Cell<bool>,
}

/// Messages for a reader.
struct Batch {
    items: Vec<Item>,
    bytes: usize,
    /// Number at which the next batch begins.
    next: u64,
    /// Size of the message at `next`, if it didn't fit.
    needed: Option<usize>,
}

/// Lookup table of each topic's last message, for a reader that asked for only these messages. `end` is the message
/// number at which the stream ended when the reader subscribed.
struct LastValuesSnapshot {
    index: Rc<RefCell<LastValues>>,
    end: u64,
}

impl Stream {
    pub fn new(reader: Reader) -> Self {
        let session = &reader.session;
        Stream {
            gaps: session.router().stored_read_state(session.session()).gaps,
            committed: Cell::new(session.offsets().first),
            has_grown: Notify::new(),
            reader,
            retention: Cell::new(None),
            reader_added: Notify::new(),
            readers: RefCell::default(),
            totals: RefCell::default(),
            index: RefCell::default(),
            indexing: Mutex::default(),
            index_created: Notify::new(),
            is_index_used: Cell::new(false),
        }
    }

    fn session(&self) -> &FeedSession {
        &self.reader.session
    }

    /// Applies the retention. With `None`, all messages stay. Only a stream with `max_bytes` makes room in the disk
    /// budget, and the others refuse messages.
    pub fn configure(&self, retention: Option<Retention>) {
        self.retention.set(retention);
        self.session().set_retention(retention);
        let sized = retention.filter(|retention| retention.max_bytes < usize::MAX);
        self.session().set_limits(sized.map(|_| QueueLimits {
            when_full: WhenFull::DropOldest,
            ..QueueLimits::FEED
        }));
    }

    /// Tells the readers about new messages.
    pub async fn run(&self) -> Infallible {
        tokio::select! {
            biased;
            never = self.commit_new_messages_for_readers() => never,
            never = self.release_index() => never,
        }
    }

    async fn commit_new_messages_for_readers(&self) -> Infallible {
        loop {
            if self.readers.borrow().is_empty() {
                self.reader_added.notified().await;
            }
            let has_grown = |context: &mut Context<'_>| {
                self.session().wake_at_next_message(context.waker());
                if self.session().offsets().end > self.committed.get() {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            };
            poll_fn(has_grown).await;
            self.commit_stored_messages().await;
        }
    }

    /// Drops the index of last values when no reader has needed it for a while.
    async fn release_index(&self) -> Infallible {
        loop {
            if self.index.borrow().is_none() {
                self.index_created.notified().await;
            }
            self.is_index_used.set(false);
            sleep(INDEX_LIFETIME).await;
            let is_unused =
                |index: &mut Rc<_>| Rc::strong_count(index) == 1 && !self.is_index_used.get();
            self.index.borrow_mut().take_if(is_unused);
        }
    }

    /// Commits the current messages, and returns their offsets.
    async fn commit_stored_messages(&self) -> Offsets {
        let offsets = self.session().offsets();
        let router = self.session().router();
        router.commit_now(router.last_recorded_log_position()).await;
        if offsets.end > self.committed.get() {
            self.committed.set(offsets.end);
            self.has_grown.notify_waiters();
        }
        offsets
    }

    pub fn describe(&self, status: &mut FeedStatus) {
        let offsets = self.session().offsets();
        status.next_offset = self.gaps.reader_offset_for_range_end(offsets.end);
        status.first_offset = self
            .gaps
            .reader_offset_of_message(offsets.first)
            .min(status.next_offset);
        // No reader can be past the end of the stream. The exception is a stream whose session has ended: its offsets
        // are gone, but `self.readers` may still have entries.
        debug_assert!(
            self.session().has_ended()
                || self
                    .readers
                    .borrow()
                    .values()
                    .all(|(_, next)| *next <= offsets.end),
            "a reader is beyond the end of its stream"
        );
        let describe = |(consumer, next): &(Consumer, u64)| ConsumerStatus {
            client_id: consumer.client_id.clone(),
            filter: consumer.filter.clone(),
            lag: offsets.end.saturating_sub(offsets.first.max(*next)),
            ..ConsumerStatus::default()
        };
        status.consumers = self.readers.borrow().values().map(describe).collect();
        status.totals = *self.totals.borrow();
    }

    /// Serves a reader until it leaves.
    pub async fn serve(&self, mut peer: Peer, consumer: Consumer, cursor: Cursor) {
        let number = self.session().router().next_unique_id();
        let offers = peer.offers.clone();
        let matcher = TopicMatcher::new(&consumer);
        let wants_expired = consumer.wants_expired;
        self.readers.borrow_mut().insert(number, (consumer, 0));
        tokio::select! {
            biased;
            () = offers.closed() => {}
            Err(error) = self.replay(&mut peer, number, &matcher, wants_expired, cursor) => {
                let client_id = &*self.session().session().client_id;
                if !self.session().has_ended() {
                    tracing::error!(client_id, %error, "cannot read a stream, retrying: check the disk");
                }
                // Pause, because the reader opens a new link as soon as this one ends.
                sleep(Duration::from_secs(5)).await;
            }
        }
        self.readers.borrow_mut().remove(&number);
    }

    async fn replay(
        &self,
        peer: &mut Peer,
        number: u64,
        matcher: &TopicMatcher,
        wants_expired: bool,
        cursor: Cursor,
    ) -> io::Result<()> {
        self.reader_added.notify_one();
        let memory = &self.reader.memory;
        let _counted = memory.readers.charge(1);
        // The boxes keep the state of an idle reader small.
        let opened = Box::pin(self.open(cursor)).await?;
        peer.offer(FrameToConsumer::Opened(Opened {
            from: self.gaps.reader_offset_of_message(opened.from),
            end: self.gaps.reader_offset_of_message(opened.end),
            has_expired: wants_expired,
            ..opened
        }));
        let mut selection = None;
        if opened.has_last_values {
            selection = Some(Box::pin(self.index_last_values(opened.end)).await?);
        }
        let mut batches = Batches::new();
        let mut next = opened.from;
        let mut reported = next;
        // Size of the next message, if it needs memory from the pool.
        let mut needed = None;
        loop {
            if let Some((_, position)) = self.readers.borrow_mut().get_mut(&number) {
                *position = next;
            }
            selection
                .take_if(|selection| next >= selection.end && batches.are_all_sent_to_client());
            // If the next message needs memory from the pool for large messages, wait until the reader has passed all
            // earlier batches to its client. These batches may hold pool memory, so the reader could otherwise
            // deadlock.
            let is_ready =
                batches.has_credit() && (needed.is_none() || batches.are_all_sent_to_client());
            let has_grown = self.has_grown.notified();
            if !is_ready || self.committed.get() <= next || !peer.answers.is_empty() {
                let event = tokio::select! {
                    biased;
                    event = batches.wait(peer, memory) => event,
                    () = has_grown, if is_ready => Event::Progress,
                };
                match event {
                    Event::Progress => {}
                    Event::Rewound(offset) => {
                        next = self.gaps.message_number_at_reader_offset(offset).min(next);
                        reported = next;
                        needed = None;
                    }
                    Event::Closed => return Ok(()),
                }
                continue;
            }

            let mut reservation = None;
            if let Some(bytes) = needed {
                reservation = Some(Box::pin(self.reserve_memory(bytes)).await);
            }
            let selection = selection.as_ref().filter(|selection| next < selection.end);
            let batch = self
                .read(next, matcher, wants_expired, selection, needed)
                .await?;
            debug_assert!(
                batch.next <= self.committed.get() && (next < batch.next || batch.needed.is_some()),
                "a reader must advance within the committed messages"
            );
            next = batch.next;
            needed = batch
                .needed
                .filter(|bytes| *bytes > memory.next_batch_bytes());
            let has_caught_up = reported < opened.end && next >= opened.end;
            if !batch.items.is_empty()
                || has_caught_up
                || next - reported >= MAX_UNREPORTED_MESSAGES
            {
                let charged = if reservation.is_some() {
                    0
                } else {
                    batch.bytes
                };
                batches.add(memory.batch_bytes.charge(charged), reservation);
                self.deliver(peer, batch.items, next);
                reported = next;
            }
        }
    }

    /// Reserves memory for a message that exceeds a reader's share.
    async fn reserve_memory(&self, bytes: usize) -> Reservation {
        let memory = &self.reader.memory;
        if bytes <= MAX_UNRESERVED_BYTES {
            return memory.large_batches.reserve(bytes).await;
        }
        // The pool doesn't cover the time that a slow client needs to receive the message, so the process must have room
        // too. That can take long, so the pool stays free for smaller messages meanwhile.
        let router = self.session().router();
        let packets = router.large_packets();
        let now = || router.now().monotonic;
        let mut turn = Box::pin(memory.large_reads.acquire());
        let _reserved = loop {
            // A message that fits doesn't wait for the turns of those that don't.
            if let Some(room) = packets.try_reserve_stored(bytes as u64) {
                break (room, None);
            }
            if let Ok(permit) = timeout(ROOM_CHECK_INTERVAL, &mut turn).await {
                let mut room = packets.reserve_stored(bytes as u64, now());
                room.wait_accepted(now).await;
                break (room, permit.ok());
            }
        };
        // Leaves the queue for the turn.
        drop(turn);
        memory.large_batches.reserve(bytes).await
    }

    fn deliver(&self, peer: &Peer, mut items: Vec<Item>, next: u64) {
        debug_assert!(
            items
                .iter()
                .map(|item| item.number)
                .chain([next])
                .is_sorted_by(|one, other| one < other),
            "a reader gets each message once, in order"
        );
        let delivered = items.iter().filter(|item| !item.is_expired);
        self.totals.borrow_mut().delivered += delivered.count() as u64;
        for item in &mut items {
            item.number = self.gaps.reader_offset_of_message(item.number);
        }
        let next = self.gaps.reader_offset_of_message(next);
        peer.offer(FrameToConsumer::Messages { items, next });
    }

    async fn open(&self, cursor: Cursor) -> io::Result<Opened> {
        let stored = self.commit_stored_messages().await;
        let Offsets { epoch, first, end } = stored;
        let from = match cursor {
            Cursor::LATEST => end,
            Cursor::Time(time_ms) => self.find_time(time_ms, end).await?,
            Cursor::Offset { epoch, offset } | Cursor::LastValues { epoch, offset } => {
                self.find_offset(epoch, offset, stored)
            }
        };
        debug_assert!(first <= end && from <= end, "{from} is beyond {stored:?}");
        let has_last_values = matches!(cursor, Cursor::LastValues { .. });
        Ok(Opened {
            epoch,
            from: from.max(first),
            // A reader that wants each topic's last message uses an index that all readers share. Another reader may
            // have extended that index beyond `end` during the commit, and the index can't go back, so use the newest
            // committed end.
            end: if has_last_values {
                self.committed.get().max(end)
            } else {
                end
            },
            has_last_values,
            has_expired: false,
        })
    }

    /// Returns the number of the first message that a reader at an offset needs.
    fn find_offset(&self, epoch: u64, offset: u64, stored: Offsets) -> u64 {
        let number = self.gaps.message_number_at_reader_offset(offset);
        let is_same_epoch = epoch == 0 || epoch == stored.epoch;
        if !is_same_epoch || number > stored.end {
            // The offset is from another stream with this name, so all messages may be new to the reader.
            return stored.first;
        }
        if epoch != 0 {
            self.totals.borrow_mut().skipped += stored.first.saturating_sub(number);
        }
        number
    }

    /// Returns the number of the first message that was accepted at a time or later.
    async fn find_time(&self, time_ms: u64, end: u64) -> io::Result<u64> {
        let mut range = self.session().stream_offset_before_time(time_ms)..end;
        while !range.is_empty() {
            let messages = self.reader.next(&mut range).await?;
            if let Some((offset, _)) = messages
                .iter()
                .find(|(_, message)| accepted_ms(message) >= time_ms)
            {
                return Ok(*offset);
            }
        }
        Ok(end)
    }

    /// Extends the index of each topic's last message, so that it covers all messages with a number below `end`.
    async fn index_last_values(&self, end: u64) -> io::Result<LastValuesSnapshot> {
        // The index can only grow. Readers arrive here in ascending order of `end`, because the stream only grows, and
        // the first-come, first-served lock keeps that order.
        let _turn = self.indexing.lock().await;
        let create = || Rc::new(RefCell::new(LastValues::new(self.reader.memory.clone())));
        let index = self.index.borrow_mut().get_or_insert_with(create).clone();
        self.index_created.notify_one();
        self.is_index_used.set(true);
        // The index of each topic's last message also keeps superseded messages for readers that subscribed earlier. If
        // only the stream and this reader refer to the index, there are no such readers.
        if Rc::strong_count(&index) == 2 {
            index.borrow_mut().forget_superseded_messages();
        }
        let mut next = index.borrow().end;
        while next < end {
            self.wait_for_withheld_messages(next..end).await?;
            let part = self
                .reader
                .read_messages_for_last_value_index(next..end)
                .await?;
            let freshness = self.freshness();
            let mut index = index.borrow_mut();
            for (number, message) in part
                .messages()
                .filter(|(_, message)| !freshness.is_outdated(message))
            {
                index.add(number, message.topic());
            }
            next = part.range.end;
            index.end = next;
        }
        index.borrow_mut().make_indexed_messages_readable();
        Ok(LastValuesSnapshot { index, end })
    }

    /// Returns the next messages that a reader wants, as far as they fit into a batch or into `reserved` bytes.
    async fn read(
        &self,
        next: u64,
        matcher: &TopicMatcher,
        wants_expired: bool,
        selection: Option<&LastValuesSnapshot>,
        reserved: Option<usize>,
    ) -> io::Result<Batch> {
        let memory = &self.reader.memory;
        let range = match selection {
            Some(selection) => selection
                .index
                .borrow()
                .skip_to_first_last_value(next..selection.end),
            None => next..self.committed.get(),
        };
        let mut batch = Batch {
            items: Vec::new(),
            bytes: 0,
            next: range.end,
            needed: None,
        };
        if range.is_empty() {
            return Ok(batch);
        }
        self.wait_for_withheld_messages(range.clone()).await?;
        let part = self
            .reader
            .read_consecutive_messages(
                range,
                BYTES_SCANNED_PER_BATCH_BYTE * memory.next_batch_bytes(),
            )
            .await?;
        // Other readers may have taken memory during the read.
        let max_bytes = reserved.unwrap_or_else(|| memory.next_batch_bytes());
        let freshness = self.freshness();
        let index = selection.map(|selection| (selection.index.borrow(), selection.end));
        let is_selected = |number, message: &Message| {
            index
                .as_ref()
                .is_none_or(|(index, end)| index.is_last_of_topic(number, message.topic(), *end))
        };
        batch.next = part.range.end;
        let mut found = 0;
        for (number, message) in part.messages() {
            if matcher.matches(message)
                && (wants_expired || !freshness.is_outdated(message))
                && is_selected(number, message)
            {
                let bytes = message.memory_bytes() + size_of::<Item>();
                if batch.bytes + bytes > max_bytes {
                    batch.next = number;
                    batch.needed = Some(bytes);
                    break;
                }
                batch.bytes += bytes;
                let is_expired = wants_expired && freshness.is_outdated(message);
                let mut message = message.clone();
                let feed = self.session();
                feed.router()
                    .subtract_downtime(&mut message, Some(feed.session().id));
                batch.items.push(Item {
                    message,
                    number,
                    deliveries: 1,
                    is_expired,
                });
            }
            found += 1;
        }
        self.totals.borrow_mut().skipped += batch.next - part.range.start - found;
        Ok(batch)
    }

    /// Waits for a correction of the system clock if the first part of `range` has a withheld message, which the reader
    /// would skip.
    async fn wait_for_withheld_messages(&self, range: Range<u64>) -> io::Result<()> {
        while self.session().router().is_waiting_for_clock() {
            let messages = self.reader.next(&mut range.clone()).await?;
            let is_withheld = {
                let freshness = self.freshness();
                let mut messages = messages.into_iter();
                messages.any(|(_, message)| freshness.is_withheld(&message))
            };
            if !is_withheld {
                break;
            }
            sleep(CLOCK_CHECK_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the check for outdated messages. The store only drops whole pages, so it still has some of them.
    fn freshness(&self) -> Freshness<'_> {
        let max_age = self.retention.get().map(|retention| retention.max_age);
        Freshness::new(self.session(), max_age)
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        // Stop the retention. If messages were dropped during a move to another node, the offsets there would be wrong.
        self.configure(None);
    }
}
