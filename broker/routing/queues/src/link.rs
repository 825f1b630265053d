//! Conversation between the host of a feed and one consumer or operator.
//!
//! | [`Request`] | Offers of the host | Answers |
//! |---|---|---|
//! | `Watch` | `Filters`, now and after each change | |
//! | `Consume` | `Messages`, as long as the consumer's window has room; `Evicted` | `Settled`, `Renew`, `Permitted`, `Stop`, `Leave` |
//! | `Consume` of a partition | Also `Suspect`, and `Pulled` for each `Pull` | Also `Pause`, `Pull`, `Reached` |
//! | `Read` | `Opened`, then two batches of `Messages` ahead; `Recall` | `Next` for each batch; `Rewind` |
//! | `Manage` | `Messages` for a list, then `Reply` | |
//!
//! These rules bound both channels. A link ends when either side drops it, for example because a node has failed.

use std::task::{Context, Poll, ready};

use dunlin_codec::PacketId;
use dunlin_journal::Cursor;
use dunlin_session::Message;
use dunlin_topic::{TopicFilterBuf, TopicName, tenant};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::management::{Command, Reply};

/// Service that a client's connection or an operator requests when it opens a [`Link`] to a queue or stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Asks the queue or stream to report the topic filters to which it is subscribed on all nodes, now and after each
    /// change.
    Watch,
    /// Takes messages from a queue, with at most this number unacknowledged.
    Consume(Consumer, u16),
    /// Reads a stream.
    Read(Consumer, Cursor),
    Manage(Command),
}

/// Client that consumes a queue or reads a stream, and the topics that it wants.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consumer {
    pub client_id: String,
    /// Topic filter that restricts the messages.
    pub filter: Option<String>,
    /// [Tenant](crate::Address::tenant) whose messages the client gets, on all topics. Takes precedence over `filter`.
    pub tenant: Option<String>,
    /// Whether the reader of a stream also gets [expired](Item::is_expired) messages, in order to count them.
    pub wants_expired: bool,
}

/// Parsed filter of a [`Consumer`].
#[derive(Debug, Default)]
pub(crate) enum TopicMatcher {
    #[default]
    All,
    Filter(TopicFilterBuf),
    Tenant(String),
    /// Matches no message. Used for a consumer whose topic filter is invalid.
    Nothing,
}

impl TopicMatcher {
    pub fn new(consumer: &Consumer) -> Self {
        if let Some(name) = &consumer.tenant {
            return Self::Tenant(name.clone());
        }
        let parse =
            |text: &str| TopicFilterBuf::new(text.into()).map_or(Self::Nothing, Self::Filter);
        consumer.filter.as_deref().map_or(Self::All, parse)
    }

    /// Returns the tenant that all matching messages belong to, if there is one.
    pub fn tenant(&self) -> Option<&str> {
        match self {
            TopicMatcher::Tenant(name) => Some(name),
            TopicMatcher::Filter(filter) => tenant::of(filter.as_filter().as_str()),
            TopicMatcher::All | TopicMatcher::Nothing => None,
        }
    }

    pub fn matches(&self, message: &Message) -> bool {
        self.matches_topic(|| message.topic())
    }

    /// Returns whether a topic matches. Calls `topic` only if the result depends on it.
    #[inline]
    pub fn matches_topic<'t>(&self, topic: impl FnOnce() -> &'t str) -> bool {
        match self {
            TopicMatcher::All => true,
            TopicMatcher::Filter(filter) => TopicName::new_bounded(topic(), usize::MAX)
                .is_ok_and(|topic| filter.as_filter().matches(topic)),
            TopicMatcher::Tenant(name) => tenant::of(topic()) == Some(name.as_str()),
            TopicMatcher::Nothing => false,
        }
    }
}

/// Frame that the host task of a queue or stream sends over a link, for example to a consumer.
#[derive(Clone, Debug)]
pub enum FrameToConsumer {
    Filters(Vec<String>),
    Opened(Opened),
    Messages {
        items: Vec<Item>,
        /// Offset at which a stream continues.
        next: u64,
    },
    /// The consumer can't get more messages, because it has acknowledged none of those that fill its window.
    Evicted,
    /// The reader must drop its unsent batches, because others need the memory.
    Recall,
    Reply(Reply),
    /// The next message may make consumers crash or hang, so it is only for a client that has no other one.
    Suspect,
    /// These deliveries must not be sent any more, because their partition has restarted or moved. The numbers ascend.
    Withdrawn(Vec<u64>),
    /// Ends the messages for an [`Answer::Pull`].
    Pulled {
        /// Whether the partition expects to have messages for another pull, and stays paused. Otherwise, it again sends
        /// messages as they arrive.
        has_more: bool,
        /// Whether the partition is on another node, and a consumer there keeps up with it.
        has_nearer_consumer: bool,
    },
}

/// Response of a stream to a new reader: the offset at which reading starts, and the stream's end at that moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Opened {
    pub epoch: u64,
    pub from: u64,
    /// End of the stream at the moment when the reader opened it: the offset after the newest stored message.
    pub end: u64,
    /// Whether the reader gets only the last message of each topic up to `end`.
    pub has_last_values: bool,
    /// Whether the host follows [`Consumer::wants_expired`], which release 0.5.0 ignores.
    pub has_expired: bool,
}

impl Opened {
    /// Returns the cursor with which the reader can continue at an offset later.
    pub fn cursor_at(self, offset: u64) -> Cursor {
        let epoch = self.epoch;
        if self.has_last_values && offset < self.end {
            Cursor::LastValues { epoch, offset }
        } else {
            Cursor::Offset { epoch, offset }
        }
    }
}

/// Message for a consumer.
#[derive(Clone, Debug)]
pub struct Item {
    pub message: Message,
    /// Offset in a stream, or the number with which a consumer settles the message.
    pub number: u64,
    /// Number of times that the queue has delivered this message, including this delivery. 1 for the first attempt.
    pub deliveries: u32,
    /// Whether the message has expired, and is only sent because of [`Consumer::wants_expired`].
    pub is_expired: bool,
}

/// Returns the MQTT packet ID for a delivery from a queue. `number` is the [`Item::number`] that identifies the
/// delivery.
pub fn packet_id_of_delivery(number: u64) -> PacketId {
    PacketId::MIN.saturating_add((number % u64::from(u16::MAX)) as u16)
}

/// Frame that a consumer or reader sends to the host task of its queue or stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Settled(Vec<(u64, Outcome)>),
    /// The client has acknowledged a message of another subscription. The messages from this number on were waiting behind
    /// that message, so their timeouts restart.
    Renew(u64),
    /// The access rules have changed. The queue should again offer this consumer the messages that the consumer was not
    /// allowed to read before.
    Permitted,
    /// The consumer wants no more messages, but will settle those that it has.
    Stop,
    /// The consumer leaves in an orderly way. Its unacknowledged messages return to the queue, normally without
    /// counting as failed deliveries.
    Leave,
    /// The reader has sent a batch to its client.
    Next,
    /// Confirms that the stream reader has dropped its prefetched message batches, as [`FrameToConsumer::Recall`] demanded. The
    /// value is the offset at which the stream must resume. The stream stays paused until the reader has requested
    /// [`MAX_PREFETCHED_BATCHES`](crate::MAX_PREFETCHED_BATCHES) new batches, each with one [`Answer::Next`].
    Rewind(u64),
    /// Other partitions have filled the client's window, so this one must wait for [`Answer::Pull`].
    Pause,
    /// Asks a paused partition for up to this number of messages.
    Pull(u16),
    Reached(ClientProgress),
}

/// How far a client is with the messages of one partition. The partition can't infer this, because it doesn't see the
/// messages of the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientProgress {
    /// The client has answered a message that is newer than those below this number. 0 before its first answer.
    pub skipped_below: u64,
    /// Number of the message that the client is processing, or 0 if that is from another partition.
    pub current: u64,
}

/// Result of passing a message to a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Accepted,
    /// The client has sent a PUBACK with this error.
    Rejected(u8),
    /// The client has sent a PUBACK with this error, and the message must not go to another consumer [MQTT-4.8.2-6].
    Discarded(u8),
    /// The client didn't get the message, because it may not read it.
    Unreadable,
    /// The client didn't get the message, because it exceeds the Maximum Packet Size.
    TooLarge,
    /// The client didn't get the message, because it is leaving.
    Returned,
    /// The connection has broken before the client acknowledged the message. The link ends next.
    Lost,
}

impl Outcome {
    /// Returns whether this outcome comes from a PUBACK that the client has sent, with a success or an error code.
    pub(crate) fn is_from_client(self) -> bool {
        matches!(
            self,
            Outcome::Accepted | Outcome::Rejected(_) | Outcome::Discarded(_)
        )
    }
}

/// Sending end of one direction of a link. A channel allocates slots in blocks of 32, so the boxes save several KiB per link.
pub(crate) type Sender<T> = UnboundedSender<Box<T>>;

/// Receiving end of one direction of a link.
pub(crate) type Receiver<T> = UnboundedReceiver<Box<T>>;

/// Two-way channel from a consumer or operator to the task that serves a queue or stream, on this node or another one.
pub struct Link {
    offers: Receiver<FrameToConsumer>,
    answers: Sender<Answer>,
}

/// Host's end of a link.
pub(crate) struct Peer {
    pub request: Request,
    /// Whether the other end is on this node.
    pub is_local: bool,
    pub offers: Sender<FrameToConsumer>,
    pub answers: Receiver<Answer>,
}

impl Link {
    pub(crate) fn new(request: Request) -> (Link, Peer) {
        let (offering, offers) = unbounded_channel();
        let (answers, answered) = unbounded_channel();
        let peer = Peer {
            request,
            is_local: true,
            offers: offering,
            answers: answered,
        };
        (Link { offers, answers }, peer)
    }

    /// Polls for the next frame from the host of the queue or stream. Returns `None` if the link has ended.
    pub fn poll_next_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<FrameToConsumer>> {
        let offer = ready!(self.offers.poll_recv(context));
        Poll::Ready(offer.map(|offer| *offer))
    }

    /// Receives the next frame from the task that serves the queue or stream. Returns `None` if the link is closed.
    pub async fn receive_frame(&mut self) -> Option<FrameToConsumer> {
        self.offers.recv().await.map(|offer| *offer)
    }

    /// Sends a frame to the host of the queue or stream. The frame is lost if the link has ended.
    pub fn answer(&self, answer: Answer) {
        let _ = self.answers.send(Box::new(answer));
    }

    pub(crate) fn into_parts(self) -> (Receiver<FrameToConsumer>, Sender<Answer>) {
        (self.offers, self.answers)
    }
}

impl Peer {
    /// Sends a frame to the consumer's end of the link. The frame is lost if the link has ended.
    pub fn offer(&self, offer: FrameToConsumer) {
        let _ = self.offers.send(Box::new(offer));
    }

    /// Waits for the next frame from the consumer. Returns `None` if the link has ended.
    pub async fn receive_answer(&mut self) -> Option<Answer> {
        self.answers.recv().await.map(|answer| *answer)
    }
}
