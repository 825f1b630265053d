//! Changes to persistent sessions and retained messages.

use std::borrow::Cow;
use std::num::NonZeroU64;
use std::ops::Range;
use std::sync::Arc;

use dunlin_codec::PacketId;
use dunlin_session::{Delivery, Message, MessageId, SessionId, Will};
use dunlin_time::{ClockReading, WallTime};

use crate::{
    DeliveryState, EntryKey, LoadedPage, Page, ProgressChange, QueueEntry, ReceivedRange,
    SessionRecord, StreamName, SubscriptionState,
};

/// A change to a persistent session or a retained message.
///
/// A change borrows its data when it is written to the log, and owns most of it when it is read from the log. Client
/// IDs and new filters are shared instead, so that the router and the [`SessionRecord`] need only one copy.
#[derive(Clone, Debug)]
pub enum Change<'a> {
    /// A session was created.
    SessionCreated {
        session: SessionId,
        client_id: Arc<str>,
        /// Session Expiry Interval in seconds. `u32::MAX` means that the session never expires.
        expiry: u32,
        will: Option<Cow<'a, Will>>,
    },
    /// The client of a session reconnected, possibly with another expiry interval and will.
    SessionResumed {
        session: SessionId,
        expiry: u32,
        will: Option<Cow<'a, Will>>,
    },
    /// The network connection of the session's client ended.
    SessionDisconnected {
        session: SessionId,
        at: WallTime,
        expiry: u32,
        /// Whether the session's will has to be published after the Will Delay Interval.
        will: bool,
    },
    /// A session ended. Its whole state is deleted.
    SessionEnded { session: SessionId },
    /// The client of a session has a new identity, which replaces the previous one.
    Identified {
        session: SessionId,
        /// Result of [`ClientIdentity::encode`](crate::ClientIdentity::encode).
        identity: Cow<'a, str>,
    },
    /// A subscription was added or replaced.
    Subscribed {
        session: SessionId,
        /// The filter as text, including `$share/...` and the prefix of the listener's mount point.
        filter: Arc<str>,
        subscription: SubscriptionState,
    },
    /// A subscription was removed.
    Unsubscribed {
        session: SessionId,
        filter: Cow<'a, str>,
    },
    /// A new message was published. It was added to queues, has changed the retained message of its topic, or both.
    Published {
        message: Cow<'a, Message>,
        retained: RetainedChange,
        /// The sessions to whose queues the message was added.
        queued: Cow<'a, [QueuedDelivery]>,
    },
    /// A message that is already in the log was added to the queues of more sessions.
    Enqueued {
        message: MessageId,
        queued: Cow<'a, [QueuedDelivery]>,
    },
    /// The retained message of a topic was removed.
    RetainedCleared { topic: Cow<'a, str> },
    /// The client sent a QoS 2 PUBLISH. Its packet ID is in use until PUBREL.
    PublishReceived {
        session: SessionId,
        packet_id: PacketId,
    },
    /// The client sent PUBREL. The packet ID of its QoS 2 PUBLISH is free again.
    PubrelReceived {
        session: SessionId,
        packet_id: PacketId,
    },
    /// A queued message is about to be sent to the client with this packet ID.
    Sent {
        session: SessionId,
        entry: EntryKey,
        packet_id: PacketId,
    },
    /// The client sent PUBREC, so it has received the QoS 2 message. The packet ID stays in use until PUBCOMP.
    PubrecReceived {
        session: SessionId,
        packet_id: PacketId,
    },
    /// Removes the outgoing message with this packet ID from the session's queue, and frees the ID. Usually the client
    /// has sent PUBCOMP.
    ///
    /// Also used instead of [`Change::Dequeued`] if a message is in flight for several shared subscriptions, because
    /// entries whose shared subscription is unknown differ only in their packet IDs.
    PubcompReceived {
        session: SessionId,
        packet_id: PacketId,
    },
    /// A message was removed from the queue of a session because it was sent with QoS 0, acknowledged, refused or
    /// dropped.
    Dequeued { session: SessionId, entry: EntryKey },
    /// The list of pages in a [`Backlog`](crate::Backlog) has changed: the pages in `replaced` are removed, and `page`,
    /// which was just written to a file, takes their place. If `page` is `None`, pages are only removed.
    PageStored {
        session: SessionId,
        /// Positions of the pages that the new one replaces. If the range is empty, the page is inserted at its start.
        replaced: Range<usize>,
        /// Messages that have moved from the tail into the page.
        from_tail: Vec<MessageId>,
        page: Option<Page>,
    },
    /// The first page of a backlog has moved to the end of the session's queue.
    PageLoaded {
        session: SessionId,
        loaded: LoadedPage,
        /// The new entries of the queue. Damaged messages have none.
        entries: Vec<QueueEntry>,
        /// The messages of `entries`. They aren't written to the log, so the list is empty when the change is read.
        messages: Vec<Message>,
    },
    /// Messages have moved from a session's [`Backlog`](crate::Backlog) (the overflow of a long queue) to the end of
    /// its queue, directly from the backlog's tail, which holds the newest messages in memory. No file is read.
    TailLoaded {
        session: SessionId,
        messages: Vec<MessageId>,
    },
    /// The consumption state of a declared queue, a stream or a stream reader has changed, such as its offsets, a
    /// reader's position, or the number of failed deliveries of a message.
    Progressed {
        session: SessionId,
        change: ProgressChange,
    },
    /// The store has lost changes to a session, so its client may hold packet IDs that aren't recorded.
    PacketIdsLost { session: SessionId },
    /// The will of a session was published or cancelled.
    WillCleared { session: SessionId },
    /// A message that is still needed, written to the log again so that the old log segment that contains it can be
    /// removed.
    MessageSnapshot {
        message: Cow<'a, Message>,
        retained: bool,
    },
    /// The current time. After a restart, the broker's clock continues from the last recorded time.
    Clock(ClockReading),
    /// Records that a stream with this name has existed, so that a later stream with the same name doesn't reuse its
    /// offsets.
    StreamNamed(StreamName),
    /// Messages of another node have arrived, and this record or earlier ones have all their stored deliveries. Needs
    /// cluster version 7.
    NumbersReceived {
        sequence: NonZeroU64,
        range: ReceivedRange,
    },
    /// The complete state of a session, written to the log again so that the old log segment that contains it can be
    /// removed.
    SessionSnapshot {
        session: SessionId,
        record: Cow<'a, SessionRecord>,
    },
}

impl Change<'_> {
    /// Creates the change that inserts a page into a backlog at the index `at`, and leaves the rest of it as it is.
    pub fn page_inserted(session: SessionId, at: usize, page: &Page) -> Self {
        Change::PageStored {
            session,
            replaced: at..at,
            from_tail: Vec::new(),
            page: Some(page.clone()),
        }
    }

    /// Returns the ID of the message that this change adds to queues.
    pub(crate) fn queued_message(&self) -> Option<MessageId> {
        match self {
            Change::Published { message, .. } => message.id(),
            Change::Enqueued { message, .. } => Some(*message),
            _ => None,
        }
    }
}

/// Effect of a published message on the retained message of its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetainedChange {
    Untouched,
    /// The published message becomes the topic's retained message.
    Set,
    /// The topic's retained message is removed.
    Cleared,
}

/// A message that was added to the queue of a session.
#[derive(Clone, Debug)]
pub struct QueuedDelivery {
    pub session: SessionId,
    pub entry: QueueEntry,
}

impl QueuedDelivery {
    /// Creates the record that `delivery` was added to the queue of `session`.
    pub fn new(session: SessionId, delivery: &Delivery) -> Self {
        QueuedDelivery {
            session,
            entry: QueueEntry::from_delivery(delivery),
        }
    }

    /// Creates the record that `delivery` was added to the [`Backlog`](crate::Backlog) of `session`, which is the part
    /// of a long queue that goes to disk.
    pub fn for_backlog(session: SessionId, delivery: &Delivery) -> Self {
        let mut queued = Self::new(session, delivery);
        queued.entry.state = DeliveryState::Deferred;
        queued
    }

    /// Returns whether the message is added to a backlog.
    pub fn goes_to_backlog(&self) -> bool {
        self.entry.state == DeliveryState::Deferred
    }
}
