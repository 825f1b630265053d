//! Input and result of publishing a message.

use std::future::poll_fn;
use std::num::NonZeroU16;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use dunlin_codec::{PacketId, Qos, ReasonCode};
use dunlin_journal::Change;
use dunlin_session::{MessageNumber, MessageParts, SessionId};
use dunlin_time::WallTime;
use dunlin_topic::TopicName;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::ports::Commit;
use crate::ports::recipients::Recipients;
use crate::queues::overflow::QueueFillLevel;
use crate::sessions::session::Session;

/// Message to publish, borrowed from its packet.
#[derive(Clone, Copy, Debug)]
pub struct Publication<'a> {
    pub topic: TopicName<'a>,
    /// Session of the publisher; [`SessionId::SERVER`] for the server itself.
    pub publisher: SessionId,
    pub qos: Qos,
    /// Whether the message becomes the retained message of its topic.
    pub retain: bool,
    /// Time at which the message expires.
    pub expires: Option<WallTime>,
    /// Encoded PUBLISH properties for subscribers. May begin with properties of the broker, which ordinary clients
    /// don't get.
    pub forwarded: &'a [u8],
    /// Encoded [`Provenance`](dunlin_session::Provenance) of a message from another node. For other messages, the
    /// router creates the provenance.
    pub provenance: &'a [u8],
    pub payload: &'a [u8],
    pub origin: Origin,
}

impl<'a> Publication<'a> {
    /// Creates a message of the server itself.
    pub fn from_server(topic: TopicName<'a>, qos: Qos, retain: bool, payload: &'a [u8]) -> Self {
        Publication {
            topic,
            publisher: SessionId::SERVER,
            qos,
            retain,
            expires: None,
            forwarded: &[],
            provenance: &[],
            payload,
            origin: Origin::Untracked,
        }
    }

    /// Returns the parts from which a [`Message`](dunlin_session::Message) is made.
    pub fn parts(&self) -> MessageParts<'a> {
        MessageParts {
            publisher: self.publisher,
            qos: self.qos,
            retain: self.retain,
            expires: self.expires,
            topic: self.topic.as_str(),
            forwarded: self.forwarded,
            provenance: self.provenance,
            payload: self.payload,
        }
    }
}

/// Client that publishes a message.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sender<'a> {
    /// Client ID; empty for the server itself.
    pub client_id: &'a str,
    /// User name; empty if there is none.
    pub user_name: &'a str,
    /// Packet that contains the payload, if it is too large to be copied.
    pub large_packet: Option<&'a Bytes>,
    /// How full a subscriber's queue must be before this message waits for space in it. `None` if the publisher can't
    /// be paused, so that the message never waits for a queue.
    pub waits_at: Option<QueueFillLevel>,
    /// Whether the message is from the last input of a closing connection. It needs [credit](crate::Credit) only while
    /// memory is short. The connection can't wait, so it drops a message that gets none.
    pub is_closing: bool,
}

/// Source of a message. Determines which change is recorded together with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// Any source without a packet ID or a stored will to track: only the message itself is recorded.
    #[default]
    Untracked,
    /// Client with a stored session. The packet ID of its message is recorded, so that a retransmission after a restart
    /// is recognized.
    Received {
        /// Packet ID of a QoS 2 message.
        packet_id: PacketId,
        /// Whether to record the packet ID even if the message is refused, because MQTT 3 can't report a refusal.
        even_if_refused: bool,
    },
    /// Will of this stored session. The record also deletes the will from the store.
    Will(SessionId),
    /// Connect or disconnect event that is published a second time, because another node has failed. The non-shared
    /// subscribers on this node already have the event, so only other nodes and shared subscriptions, which may have
    /// missed it, get it now.
    Repeated,
    /// Another node, which has sent the message without queueing it.
    Forwarded {
        /// Sessions on this node that get the message: all with a matching subscription, or none if the sending node
        /// only wants this node to update its retained message.
        recipients: Recipients,
        /// Whether the sending node has stored the message as the retained message of its topic. A limit can prevent
        /// this although the RETAIN flag is set.
        is_retained: bool,
        /// Session store that keeps the retained message on disk, so that this node needn't record it.
        stored_in: Option<NonZeroU16>,
        number: Option<MessageNumber>,
    },
    /// Another node, which had queued the message for sessions on this node.
    Node {
        /// Packet ID of a QoS 2 message.
        packet_id: Option<PacketId>,
        /// Sessions on this node for which the message was queued.
        recipients: Recipients,
        number: Option<MessageNumber>,
    },
}

impl Origin {
    /// Returns the other session store that keeps a retained message on disk, if there is one.
    pub(crate) fn retained_store(self) -> Option<NonZeroU16> {
        match self {
            Origin::Forwarded { stored_in, .. } => stored_in,
            _ => None,
        }
    }

    /// Returns the number that another node has given the message, and this origin without it.
    #[inline]
    pub(crate) fn split_number(mut self) -> Option<(MessageNumber, Origin)> {
        let (Origin::Forwarded { number, .. } | Origin::Node { number, .. }) = &mut self else {
            return None;
        };
        Some((number.take()?, self))
    }

    /// Returns whether the store may have to record another change atomically with the message: the packet ID of the
    /// incoming QoS 2 PUBLISH, or the deletion of the stored will that is being published.
    #[inline]
    pub(crate) fn may_record_packet_id_or_will_deletion(self) -> bool {
        !matches!(
            self,
            Origin::Untracked | Origin::Repeated | Origin::Forwarded { .. }
        )
    }

    /// Returns whether another node has sent the message.
    #[inline]
    pub(crate) fn is_from_other_node(self) -> bool {
        matches!(self, Origin::Node { .. } | Origin::Forwarded { .. })
    }

    /// Returns the sessions on this node that get the message.
    #[inline]
    pub(crate) fn recipients(self) -> Recipients {
        match self {
            Origin::Node { recipients, .. } | Origin::Forwarded { recipients, .. } => recipients,
            Origin::Untracked | Origin::Received { .. } | Origin::Will(_) => Recipients::All,
            Origin::Repeated => Recipients::Shared,
        }
    }

    pub(crate) fn store_change(
        self,
        publisher: SessionId,
        reason: ReasonCode,
    ) -> Option<Change<'static>> {
        match self {
            Origin::Will(session) => Some(Change::WillCleared { session }),
            Origin::Received {
                packet_id,
                even_if_refused: always,
            } if always || !reason.is_error() => {
                let session = publisher;
                Some(Change::PublishReceived { session, packet_id })
            }
            Origin::Node {
                packet_id: Some(packet_id),
                ..
            } if !reason.is_error() => {
                let session = publisher;
                Some(Change::PublishReceived { session, packet_id })
            }
            Origin::Received { .. }
            | Origin::Node { .. }
            | Origin::Forwarded { .. }
            | Origin::Repeated
            | Origin::Untracked => None,
        }
    }
}

/// Result of publishing a message. A message with very many recipients is queued in the background: then the fields are
/// only valid once the result [is complete](Published::is_complete).
#[derive(Default)]
pub struct Published {
    /// Number of recipients: local sessions with a matching subscription, and other nodes with one. A shared
    /// subscription counts once, and a client once for each copy that it gets.
    pub matched: usize,
    /// Number of recipients that don't get the message, because their queue is full or memory is short.
    pub full: usize,
    /// Whether no recipient has got the message, because the queue of one is full and
    /// [refuses](crate::WhenFull::Refuse) it.
    pub is_refused: bool,
    /// Whether the message has set or cleared the retained message of its topic.
    pub is_retained: bool,
    /// Subscriber whose queue is more than half full, preferably one whose queue is full. The publisher should pause;
    /// see [`Session::wait_until_drained`].
    pub slow_consumer: Option<Arc<Session>>,
    /// Position in the store's log that must be committed before the message is acknowledged.
    pub commit: Commit,
    /// Receives the result for the recipients whose deliveries are queued in the background.
    remaining: Option<oneshot::Receiver<Published>>,
}

impl Published {
    pub(crate) fn awaiting_background_fan_out(remaining: oneshot::Receiver<Published>) -> Self {
        Published {
            remaining: Some(remaining),
            ..Published::default()
        }
    }

    /// Returns the result for a repeated message, whose first arrival is durable with `commit`.
    pub(crate) fn repeated(commit: Commit) -> Self {
        Published {
            matched: 1,
            commit,
            ..Published::default()
        }
    }

    pub(crate) fn refused() -> Self {
        Published {
            matched: 1,
            full: 1,
            is_refused: true,
            ..Published::default()
        }
    }

    /// Returns whether the message is in all its queues. If not, it must not be acknowledged yet. Dropping the result
    /// doesn't stop the delivery.
    #[inline]
    pub fn is_complete(&self) -> bool {
        self.remaining.is_none()
    }

    /// Completes the result once the message is in all its queues.
    pub fn poll_complete(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(remaining) = &mut self.remaining else {
            return Poll::Ready(());
        };
        let rest = ready!(Pin::new(remaining).poll(context));
        self.add_background_fan_out_result(rest.ok());
        Poll::Ready(())
    }

    /// Returns whether the message is in the queues of all its recipients, without waiting. If so, adds the counts of
    /// the background fan-out to `self`.
    pub(crate) fn try_complete(&mut self) -> bool {
        match self.remaining.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return false,
            Some(rest) => self.add_background_fan_out_result(rest.ok()),
            None => {}
        }
        true
    }

    fn add_background_fan_out_result(&mut self, rest: Option<Published>) {
        self.remaining = None;
        let Some(rest) = rest else {
            // The router was dropped before the fan-out finished. One recipient with a full queue makes `reason` return
            // Quota Exceeded, so that the publisher sees a refusal.
            self.matched = 1;
            self.full = 1;
            return;
        };
        self.matched += rest.matched;
        self.full += rest.full;
        self.is_retained |= rest.is_retained;
        self.slow_consumer = rest.slow_consumer.or(self.slow_consumer.take());
        self.commit = self.commit.max(rest.commit);
    }

    /// Waits until the message is in all its queues, and returns the complete result.
    pub async fn wait_until_queued_for_all(mut self) -> Self {
        poll_fn(|context| self.poll_complete(context)).await;
        self
    }

    /// Sets [`Published::full`] to 0 if another node had queued the message and has now sent it here, so that this
    /// node's PUBACK or PUBREC reports success. An error would not reach the original publisher, which already has its
    /// acknowledgement, and would only make the sending node report a drop.
    #[inline]
    pub(crate) fn ignore_full_queues_for(&mut self, origin: Origin) {
        if matches!(origin, Origin::Node { .. }) {
            self.full = 0;
        }
    }

    /// Returns the reason code for PUBACK or PUBREC. Send it once [`Published::commit`] is committed.
    pub fn reason(&self) -> ReasonCode {
        match (self.matched, self.full) {
            (0, _) => ReasonCode::NoMatchingSubscribers,
            (matched, full) if full >= matched && !self.is_retained => ReasonCode::QuotaExceeded,
            _ => ReasonCode::Success,
        }
    }
}
