//! One subscription to a declared queue or a stream, with its link to the host.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::task::{Context, Poll};

use dunlin_codec::{Qos, ReasonCode};
use dunlin_journal::StreamPosition;
use dunlin_queues::{
    Address, Answer, Cursor, Feeds, FrameToConsumer, Item, Link, MAX_PREFETCHED_BATCHES, Opened,
    Outcome, Request,
};
use dunlin_session::{Failure, Identifiers, Message};
use dunlin_time::Monotonic;
use dunlin_topic::{MountPoint, SubscriptionBuf, tenant};

use crate::node_red;

/// Maximum capacity of `Consumer::pending`, in messages, that an idle consumer keeps allocated.
const MAX_IDLE_CAPACITY: usize = 64;

pub(crate) struct Consumer {
    pub subscription: SubscriptionBuf,
    /// Feed of the subscription. For a stream with partitions, it names the one that this consumer reads.
    pub address: Address,
    /// QoS of the deliveries, which is at most 1.
    pub qos: Qos,
    pub identifiers: Identifiers,
    /// Whether the client drops messages whose topic doesn't match the text of `subscription`, as Node-RED does.
    pub needs_matching_topics: bool,
    /// ID that is stored with each message sent to the client, to find this consumer when the message is acknowledged.
    /// The consumer gets a new ID when it loses its link to the task that serves the queue, because that task then
    /// forgets the unacknowledged deliveries.
    pub number: u64,
    /// Messages that were not sent to the client yet. The flow control of the link limits their number.
    pub pending: VecDeque<Item>,
    pub role: Role,
    /// Time at which the consumer was created, in microseconds of the process clock. A new link doesn't change it.
    pub opened_at_us: u64,
    description: dunlin_queues::Consumer,
    link: Link,
}

pub(crate) enum Role {
    QueueConsumer(QueueConsumerState),
    Reader(ReaderState),
}

#[derive(Default)]
pub(crate) struct QueueConsumerState {
    pub window: u16,
    /// Outcomes of deliveries, each with its message number, that were not reported to the queue's host task yet.
    outcomes: Vec<(u64, Outcome)>,
    /// Request to restart the acknowledgement timeouts of the queue's messages, from this message number on. Cleared
    /// when the request is sent to the queue as [`Answer::Renew`].
    renewal: Option<u64>,
    /// Whether the subscription is gone, and the consumer only waits for acknowledgements.
    pub is_retired: bool,
}

pub(crate) struct ReaderState {
    /// Reader's position in the stream, as recorded in the store if the session is stored. A new link starts reading
    /// here until the stream's host has reported a start offset.
    pub position: StreamPosition,
    /// Range of stream offsets that the task serving the stream (its host) has reported for this reader, and the offset
    /// of the next message that this task will send.
    read: Option<(Opened, u64)>,
    /// For each batch in `Consumer::pending`, the stream offset after its last message.
    batch_ends: VecDeque<u64>,
    /// Whether the reader has dropped its unsent batches because the stream's host needed the memory. The host sends no
    /// more until the reader asks again.
    is_recalled: bool,
    /// Time until which SUBACK waits for the stream's host to report the start offset.
    pub suback_deadline: Option<Monotonic>,
}

impl Role {
    pub fn queue_consumer(window: u16) -> Self {
        Role::QueueConsumer(QueueConsumerState {
            window,
            ..QueueConsumerState::default()
        })
    }

    pub fn reader(position: StreamPosition, suback_deadline: Option<Monotonic>) -> Self {
        Role::Reader(ReaderState {
            position,
            read: None,
            batch_ends: VecDeque::new(),
            is_recalled: false,
            suback_deadline,
        })
    }

    /// Returns the request that opens a new link to the queue or stream. For a stream, it contains the current
    /// position.
    fn build_open_request(&self, description: &dunlin_queues::Consumer) -> Request {
        match self {
            Role::QueueConsumer(state) => Request::Consume(description.clone(), state.window),
            Role::Reader(reader) => {
                let cursor = reader.read.map(|(opened, next)| opened.cursor_at(next));
                Request::Read(
                    description.clone(),
                    cursor.unwrap_or(reader.position.cursor),
                )
            }
        }
    }
}

impl ReaderState {
    /// Drops the stream messages in `pending`, which were not sent to the client yet. Returns the stream offset from
    /// which they must be read again, or `None` if reading hasn't started.
    fn drop_unsent(&mut self, pending: &mut VecDeque<Item>) -> Option<u64> {
        let unsent = std::mem::take(pending).front().map(|item| item.number);
        self.batch_ends.clear();
        let (_, next) = self.read.as_mut()?;
        *next = unsent.unwrap_or(*next);
        Some(*next)
    }
}

impl Consumer {
    /// Creates a consumer and connects it to the task that serves its queue or stream. A stream is read from
    /// `first_cursor`, if given. That cursor isn't kept: if the consumer must reconnect before the task has answered,
    /// it reads from the position in `role`.
    pub fn open(
        feeds: &Feeds,
        (number, client_id): (u64, &str),
        (subscription, address): (SubscriptionBuf, Address),
        role: Role,
        first_cursor: Option<Cursor>,
        opened_at_us: u64,
    ) -> Self {
        let description = address.consumer(client_id);
        let request = first_cursor.map_or_else(
            || role.build_open_request(&description),
            |it| Request::Read(description.clone(), it),
        );
        Consumer {
            link: feeds.link(&address.id, request),
            needs_matching_topics: !address.is_shared
                && node_red::is_client_id(tenant::local(client_id)),
            subscription,
            address,
            qos: Qos::AtMostOnce,
            identifiers: Identifiers::None,
            number,
            pending: VecDeque::new(),
            role,
            opened_at_us,
            description,
        }
    }

    /// Returns the topic with which the client gets a message, without the client's mount point.
    pub fn topic_for_client<'m>(
        &self,
        message: &'m Message,
        mount_point: &MountPoint,
    ) -> Cow<'m, str> {
        let topic = mount_point.strip_prefix(message.topic());
        if !self.needs_matching_topics {
            return topic.into();
        }
        let filter = mount_point.strip_prefix(self.subscription.as_str());
        node_red::matching_topic(filter, topic).into()
    }

    /// Returns the offset at which a stream ended when this reader opened it. `None` before that, and for a queue.
    pub fn end_of_history(&self) -> Option<u64> {
        match &self.role {
            Role::Reader(reader) => reader.read.map(|(opened, _)| opened.end),
            Role::QueueConsumer(_) => None,
        }
    }

    pub fn is_retired(&self) -> bool {
        matches!(&self.role, Role::QueueConsumer(state) if state.is_retired)
    }

    /// Returns the time until which SUBACK is delayed so that this consumer can open its stream first, or `None` if
    /// SUBACK isn't delayed.
    pub fn suback_deadline(&self) -> Option<Monotonic> {
        match &self.role {
            Role::Reader(reader) => reader.suback_deadline,
            Role::QueueConsumer(_) => None,
        }
    }

    /// Handles the frames, such as new messages, from the host of the queue or stream. Opens a new link if the host has
    /// moved or restarted. The consumer of a queue then gets a new number from `new_number`.
    ///
    /// # Errors
    /// The client has stopped acknowledging messages.
    pub fn receive(
        &mut self,
        feeds: &Feeds,
        context: &mut Context<'_>,
        new_number: impl Fn() -> u64,
    ) -> Result<(), Failure> {
        while let Poll::Ready(offer) = self.link.poll_next_frame(context) {
            match (offer, &mut self.role) {
                (Some(FrameToConsumer::Messages { items, .. }), Role::QueueConsumer(_)) => {
                    self.pending.extend(items)
                }
                (Some(FrameToConsumer::Messages { items, next }), Role::Reader(reader)) => {
                    reader.read = reader.read.map(|(opened, _)| (opened, next));
                    reader.batch_ends.push_back(next);
                    self.pending.extend(items);
                }
                (Some(FrameToConsumer::Opened(opened)), Role::Reader(reader)) => {
                    (reader.read, reader.suback_deadline) = (Some((opened, opened.from)), None);
                }
                (Some(FrameToConsumer::Recall), Role::Reader(reader)) => {
                    if let Some(offset) = reader.drop_unsent(&mut self.pending) {
                        reader.is_recalled = true;
                        self.link.answer(Answer::Rewind(offset));
                    }
                }
                (Some(FrameToConsumer::Withdrawn(numbers)), Role::QueueConsumer(state)) => {
                    let is_withdrawn = |item: &Item| numbers.binary_search(&item.number).is_ok();
                    let withdrawn = self.pending.iter().filter(|item| is_withdrawn(item));
                    state
                        .outcomes
                        .extend(withdrawn.map(|item| (item.number, Outcome::Returned)));
                    self.pending.retain(|item| !is_withdrawn(item));
                }
                (Some(FrameToConsumer::Evicted), _) => {
                    let message = format!(
                        "the client acknowledges no messages of the {} (ack_timeout)",
                        self.address.id
                    );
                    return Err(Failure::new(
                        ReasonCode::ImplementationSpecificError,
                        message,
                    ));
                }
                (Some(_), _) => {}
                (None, Role::QueueConsumer(state)) => {
                    self.number = new_number();
                    self.pending.clear();
                    state.outcomes.clear();
                    state.renewal = None;
                    if state.is_retired {
                        break;
                    }
                    self.reopen(feeds);
                }
                (None, Role::Reader(_)) => self.reopen(feeds),
            }
        }
        Ok(())
    }

    /// Opens a new link to the host of the queue or stream. A stream reader drops its unsent messages and fetches them
    /// again.
    pub fn reopen(&mut self, feeds: &Feeds) {
        if let Role::Reader(reader) = &mut self.role {
            reader.drop_unsent(&mut self.pending);
            reader.is_recalled = false;
        }
        self.link = feeds.link(
            &self.address.id,
            self.role.build_open_request(&self.description),
        );
    }

    /// Called when the client could receive messages but none are pending. Frees a large buffer. If unsent batches of
    /// stream messages were dropped earlier to free memory, requests them again from the stream.
    pub fn note_idle(&mut self) {
        // Free the buffer: it may have grown for large batches while the stream had few other readers.
        if self.pending.capacity() > MAX_IDLE_CAPACITY {
            self.pending = VecDeque::new();
        }
        if let Role::Reader(reader) = &mut self.role
            && std::mem::take(&mut reader.is_recalled)
        {
            (0..MAX_PREFETCHED_BATCHES).for_each(|_| self.link.answer(Answer::Next));
        }
    }

    /// Records the outcome of a queue's message, for the next report to the host. Does nothing for the reader of a stream.
    pub fn settle(&mut self, number: u64, outcome: Outcome) {
        if let Role::QueueConsumer(state) = &mut self.role {
            state.outcomes.push((number, outcome));
        }
    }

    /// Restarts the acknowledgement timeouts of this queue consumer's messages that were waiting behind a message of
    /// another subscription, which the client has now acknowledged. `next_sent` returns the number of this consumer's
    /// first message that was sent after the acknowledged one.
    pub fn restart_ack_timeouts(&mut self, next_sent: impl FnOnce() -> Option<u64>) {
        if let Role::QueueConsumer(state) = &mut self.role
            && state.renewal.is_none()
        {
            state.renewal = next_sent().or(self.pending.front().map(|item| item.number));
        }
    }

    pub fn answer(&self, answer: Answer) {
        self.link.answer(answer);
    }

    /// Reports acknowledgements and sent batches to the host of the queue or stream. Returns the position of a stream
    /// reader if it has changed. `unacknowledged` returns the offset of the oldest message that the client still has to
    /// acknowledge.
    pub fn report(
        &mut self,
        unacknowledged: impl FnOnce() -> Option<u64>,
    ) -> Option<StreamPosition> {
        let reader = match &mut self.role {
            Role::Reader(reader) => reader,
            Role::QueueConsumer(state) => {
                if !state.outcomes.is_empty() {
                    self.link
                        .answer(Answer::Settled(std::mem::take(&mut state.outcomes)));
                }
                if let Some(from) = state.renewal.take() {
                    self.link.answer(Answer::Renew(from));
                }
                return None;
            }
        };
        let (opened, next) = reader.read?;
        let unsent = self.pending.front().map_or(next, |it| it.number);
        while reader
            .batch_ends
            .pop_front_if(|end| *end <= unsent)
            .is_some()
        {
            self.link.answer(Answer::Next);
        }
        let cursor = opened.cursor_at(unacknowledged().map_or(unsent, |it| it.min(unsent)));
        (std::mem::replace(&mut reader.position.cursor, cursor) != cursor)
            .then(|| reader.position.clone())
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.report(|| None);
        self.link.answer(Answer::Leave);
    }
}
