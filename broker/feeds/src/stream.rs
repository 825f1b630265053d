//! Host of a stream: reads its stored messages for each reader, and then follows the new ones.
//!
//! Stored and new messages take the same way, so there is no switch that could skip or repeat one. Readers only get committed
//! messages, whose offsets stay the same through a crash.
//!
//! The host counts with the successive numbers of the store, and applies the [`Gaps`] to all that enters or leaves it.

#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::io;
use std::ops::Range;

use dunlin_journal::{Cursor, Gaps, Offsets};
use dunlin_router::{FeedSession, QueueLimits, Retention, WhenFull};
use dunlin_session::Message;
use foldhash::fast::RandomState;
use hashbrown::HashMap;
use tokio::sync::Notify;

use crate::annotation::accepted_ms;
use crate::excerpt::Reader;
use crate::link::{Answer, Consumer, Item, Offer, Opened, Peer, TopicMatcher};
use crate::management::{ConsumerStatus, FeedStatus, Totals};

/// Number of batches that a reader may have before it has sent one to its client.
const BATCHES_AHEAD: u32 = 2;

/// Number of other messages after which a reader with a filter learns its new position.
const MAX_UNREPORTED: u64 = 4096;

/// Maximum number of topics whose last message is searched. A reader gets all messages of further topics.
const MAX_LAST_VALUES: usize = 500_000;

pub(crate) struct Stream {
    reader: Reader,
    /// Gaps only arise while no host runs.
    gaps: Gaps,
    retention: Cell<Option<Retention>>,
    /// Number up to which the messages are committed. Only kept current while there are readers.
    committed: Cell<u64>,
    /// A `watch` channel would wake the readers in a random order, which a simulation can't repeat.
    has_grown: Notify,
    reader_added: Notify,
    /// Each reader with the number of its next message, by a key that is unique in the process.
    readers: RefCell<BTreeMap<u64, (Consumer, u64)>>,
    totals: RefCell<Totals>,
}

/// Numbers of the last message of each topic.
#[derive(Default)]
struct LastValues {
    sorted: VecDeque<u64>,
    /// Topics in `sorted`, if there are more than [`MAX_LAST_VALUES`].
    covered: Option<HashMap<Box<str>, u64, RandomState>>,
}

impl Stream {
    pub fn new(reader: Reader) -> Self {
        let session = &reader.session;
        Stream {
            gaps: session.router().progress(session.session()).gaps,
            committed: Cell::new(session.offsets().first),
            has_grown: Notify::new(),
            reader,
            retention: Cell::new(None),
            reader_added: Notify::new(),
            readers: RefCell::default(),
            totals: RefCell::default(),
        }
    }

    fn session(&self) -> &FeedSession {
        &self.reader.session
    }

    /// Applies the retention. With `None`, all messages stay.
    pub fn configure(&self, retention: Option<Retention>) {
        self.retention.set(retention);
        self.session().set_retention(retention);
        self.session().set_limits(retention.map(|_| QueueLimits {
            when_full: WhenFull::DropOldest,
            ..QueueLimits::FEED
        }));
    }

    /// Tells the readers about new messages.
    pub async fn run(&self) -> Infallible {
        let router = self.session().router();
        loop {
            if self.readers.borrow().is_empty() {
                self.reader_added.notified().await;
            }
            // A new message can join the batch of the last recorded change, so any write may contain one.
            let next_write = router.next_write();
            if self.session().offsets().end > self.committed.get() {
                self.commit().await;
            } else {
                next_write.await;
            }
        }
    }

    /// Commits the current messages, and returns their offsets.
    async fn commit(&self) -> Offsets {
        let (offsets, router) = (self.session().offsets(), self.session().router());
        router.commit_now(router.last_recorded()).await;
        if offsets.end > self.committed.get() {
            self.committed.set(offsets.end);
            self.has_grown.notify_waiters();
        }
        offsets
    }

    pub fn describe(&self, status: &mut FeedStatus) {
        let offsets = self.session().offsets();
        status.next_offset = self.gaps.end_offset(offsets.end);
        status.first_offset = self.gaps.offset_of(offsets.first).min(status.next_offset);
        // A session that has ended has no offsets, while its readers may still be listed.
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
        let (number, offers) = (self.session().router().next_number(), peer.offers.clone());
        let matcher = TopicMatcher::new(&consumer);
        self.readers.borrow_mut().insert(number, (consumer, 0));
        tokio::select! {
            biased;
            () = offers.closed() => {}
            Err(error) = self.replay(&mut peer, number, &matcher, cursor) => {
                let client_id = &*self.session().session().client_id;
                if !self.session().has_ended() {
                    tracing::error!(client_id, %error, "cannot read a stream, retrying: check the disk");
                }
                // The reader returns as soon as its link ends.
                tokio::time::sleep(std::time::Duration::from_secs(5)).await;
            }
        }
        self.readers.borrow_mut().remove(&number);
    }

    async fn replay(
        &self,
        peer: &mut Peer,
        number: u64,
        matcher: &TopicMatcher,
        cursor: Cursor,
    ) -> io::Result<()> {
        self.reader_added.notify_one();
        let opened = self.open(cursor).await?;
        peer.offer(Offer::Opened(Opened {
            from: self.gaps.offset_of(opened.from),
            end: self.gaps.offset_of(opened.end),
            ..opened
        }));
        let mut last_values = LastValues::default();
        if opened.has_last_values {
            last_values = self
                .find_last_values(opened.from..opened.end, matcher)
                .await?;
        }
        let (mut next, mut reported, mut credit) = (opened.from, opened.from, BATCHES_AHEAD);
        loop {
            (self.readers.borrow_mut().entry(number)).and_modify(|reader| reader.1 = next);
            while credit == 0 || !peer.answers.is_empty() {
                match peer.answers.recv().await {
                    Some(answer) => credit += u32::from(answer == Answer::Next),
                    None => return Ok(()),
                }
            }
            while self.committed.get() <= next {
                self.has_grown.notified().await;
            }
            let end = self.committed.get();
            let is_selective = opened.has_last_values && next < opened.end;
            let mut range = if is_selective {
                last_values.skip(next..opened.end)
            } else {
                next..end
            };
            let mut items = self.read(&mut range, matcher).await?;
            items.retain(|item| !is_selective || last_values.contains(item));
            debug_assert!(
                next < range.start && range.start <= end,
                "a reader must advance within the committed messages"
            );
            next = range.start;
            let has_caught_up = reported < opened.end && next >= opened.end;
            if !items.is_empty() || has_caught_up || next - reported >= MAX_UNREPORTED {
                self.deliver(peer, items, next);
                (reported, credit) = (next, credit - 1);
            }
        }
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
        self.totals.borrow_mut().delivered += items.len() as u64;
        for item in &mut items {
            item.number = self.gaps.offset_of(item.number);
        }
        let next = self.gaps.offset_of(next);
        peer.offer(Offer::Messages { items, next });
    }

    async fn open(&self, cursor: Cursor) -> io::Result<Opened> {
        let stored = self.commit().await;
        let Offsets { epoch, first, end } = stored;
        let from = match cursor {
            Cursor::LATEST => end,
            Cursor::Time(time_ms) => self.find_time(time_ms, end).await?,
            Cursor::Offset { epoch, offset } | Cursor::LastValues { epoch, offset } => {
                self.find_offset(epoch, offset, stored)
            }
        };
        debug_assert!(first <= end && from <= end, "{from} is beyond {stored:?}");
        Ok(Opened {
            epoch,
            from: from.max(first),
            end,
            has_last_values: matches!(cursor, Cursor::LastValues { .. }),
        })
    }

    /// Returns the number of the first message that a reader at an offset needs.
    fn find_offset(&self, epoch: u64, offset: u64, stored: Offsets) -> u64 {
        let number = self.gaps.number_at(offset);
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
        let mut range = self.session().offset_before(time_ms)..end;
        while !range.is_empty() {
            let messages = self.reader.next(&mut range).await?;
            if let Some((offset, _)) = messages.iter().find(|(_, it)| accepted_ms(it) >= time_ms) {
                return Ok(*offset);
            }
        }
        Ok(end)
    }

    async fn find_last_values(
        &self,
        mut range: Range<u64>,
        matcher: &TopicMatcher,
    ) -> io::Result<LastValues> {
        let mut last = HashMap::<Box<str>, u64, RandomState>::default();
        while !range.is_empty() {
            for Item {
                message, number, ..
            } in self.read(&mut range, matcher).await?
            {
                if let Some(offset) = last.get_mut(message.topic()) {
                    *offset = number;
                } else if last.len() < MAX_LAST_VALUES {
                    last.insert(message.topic().into(), number);
                }
            }
        }
        let mut sorted = Vec::from_iter(last.values().copied());
        sorted.sort_unstable();
        Ok(LastValues {
            sorted: sorted.into(),
            covered: (last.len() == MAX_LAST_VALUES).then_some(last),
        })
    }

    /// Returns the next messages in a range that a reader wants, and advances the range.
    async fn read(&self, range: &mut Range<u64>, matcher: &TopicMatcher) -> io::Result<Vec<Item>> {
        let (start, router) = (range.start, self.session().router());
        let messages = self.reader.next(range).await?;
        self.totals.borrow_mut().skipped += range.start - start - messages.len() as u64;
        // The store drops whole pages, so it still has some messages that are too old.
        let max_age = self.retention.get().map(|retention| retention.max_age);
        let limit = router.age_limit(self.session().session(), max_age);
        let now = router.now().wall;
        let is_wanted = |message: &Message| {
            matcher.matches(message)
                && !limit.excludes(message)
                && message.expires().is_none_or(|at| at > now)
        };
        let item = |(number, message)| Item {
            message,
            number,
            deliveries: 1,
        };
        Ok(messages
            .into_iter()
            .filter(|(_, it)| is_wanted(it))
            .map(item)
            .collect())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        // Offsets would be wrong in the copy if messages were dropped during a move to another node.
        self.configure(None);
    }
}

impl LastValues {
    /// Returns the part of a range from its first wanted message on.
    fn skip(&mut self, range: Range<u64>) -> Range<u64> {
        while self.sorted.pop_front_if(|it| *it < range.start).is_some() {}
        match self.covered {
            Some(_) => range,
            None => self.sorted.front().copied().unwrap_or(range.end)..range.end,
        }
    }

    fn contains(&self, item: &Item) -> bool {
        self.sorted.binary_search(&item.number).is_ok()
            || (self.covered.as_ref()).is_some_and(|it| !it.contains_key(item.message.topic()))
    }
}
