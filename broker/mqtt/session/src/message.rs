//! Application messages, shared by all their deliveries.

mod burst;
mod expanded;
mod header;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::fmt;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use dunlin_codec::{PacketType, Properties, PropertyContext, Qos};
use dunlin_time::WallTime;
use triomphe::ThinArc;

use self::header::Header;
use crate::provenance::split_mark;
use crate::{MessageId, MessageNumber, Provenance, SessionId, packed_source};

/// Application message with topic, forwarded properties and payload, in one allocation unless the payload is
/// large. All queues share it: cloning only increments a reference count.
///
/// Between a publisher and the connections of its subscribers, one value can stand for a [burst](Message::burst) of
/// messages. Bursts are never stored, retained or sent to other nodes.
#[derive(Clone)]
pub struct Message(ThinArc<Header, u8>);

/// Memory use of a message in addition to its topic, properties and payload, in bytes: its header, reference count and
/// length, and 8 bytes for the allocator's rounding. It must not change, because stored references to pages include it.
const HEADER_BYTES: usize = 48 + 2 * size_of::<usize>();

/// Size above which a payload gets its own allocation. It would otherwise be copied twice, and leave a scratch buffer
/// of its size.
const MAX_INLINE_PAYLOAD_BYTES: usize = 64 * 1024;

/// Bits of the flags that contain the QoS.
const QOS_MASK: u8 = 3;
const RETAIN: u8 = 4;
const HELD_UNTIL_DURABLE: u8 = 8;
/// Flag for a [`Message`] that contains a burst of several messages. In place of the payload, it has the number of
/// messages (two bytes), the total length of their payloads (two bytes), whether they have properties (one byte), and
/// their packets.
const BURST: u8 = 16;
/// Flag for a message whose time of expiry follows its properties. The time isn't in the header, because most messages
/// have none.
const EXPIRES: u8 = 32;
/// Flag for a message whose properties follow its topic, preceded by their length in four bytes.
const HAS_PROPERTIES: u8 = 64;
/// Flag for a message whose provenance is followed by the mark of a [`packed_source`].
const HAS_SOURCE_MARK: u8 = 128;

/// Time and source of a message's arrival in this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// Time in microseconds of the process clock.
    pub at_us: u64,
    /// Whether another cluster node sent the message.
    pub from_node: bool,
}

/// Parts from which a [`Message`] is created. By default, the publisher is [`SessionId::SERVER`], the QoS is 0, and all
/// other parts are empty.
#[derive(Clone, Copy, Debug, Default)]
pub struct MessageParts<'a> {
    /// Session of the publisher, for No Local; [`SessionId::SERVER`] for messages of the server itself.
    pub publisher: SessionId,
    /// QoS of the publication.
    pub qos: Qos,
    /// RETAIN flag of the publication.
    pub retain: bool,
    /// Time of expiry: after that, the message is no longer sent, except as a retransmission [MQTT-3.3.2-5].
    pub expires: Option<WallTime>,
    /// Valid topic name, at most 65,535 bytes.
    pub topic: &'a str,
    /// Encoded properties that are forwarded to subscribers unchanged (`Properties::copy_forwarded`).
    pub forwarded: &'a [u8],
    /// Result of [`Provenance::encode`], or empty if the provenance is unknown. In the result of [`Message::parts`], it
    /// may also stand for the source properties, which `forwarded` then lacks. Use [`MessageParts::expanded`] to encode
    /// these two fields, or to replace only one of them.
    pub provenance: &'a [u8],
    /// Application payload.
    pub payload: &'a [u8],
}

impl MessageParts<'_> {
    /// Returns the expiry time of a message published at `now` with a Message Expiry Interval in seconds (3.3.2.3.3).
    /// An interval of 0 counts as one second, so that connected clients still get the message.
    pub fn expires_at(interval: u32, now: WallTime) -> WallTime {
        now + Duration::from_secs(interval.max(1).into())
    }

    /// Returns the memory use of a [`Message`] with these parts, in bytes, like [`Message::memory_bytes`].
    pub fn memory_bytes(&self) -> usize {
        HEADER_BYTES
            + self.topic.len()
            + self.forwarded.len()
            + packed_source::expanded_bytes(self.provenance)
            + self.payload.len()
    }

    /// Replaces `content` by the bytes of a [`Message`] that precede its payload. Returns the flags for its header.
    #[inline(always)]
    fn write_without_payload(&self, content: &mut Vec<u8>) -> u8 {
        content.clear();
        content.extend_from_slice(self.topic.as_bytes());
        let mut flags = if self.retain { RETAIN } else { 0 };
        let mut mark = None;
        if !self.forwarded.is_empty() {
            let packed = packed_source::pack(self.forwarded, self.provenance);
            let properties = packed.map_or(self.forwarded, |(others, _)| others);
            mark = packed.map(|(_, mark)| mark);
            if !properties.is_empty() {
                content.extend_from_slice(&(properties.len() as u32).to_le_bytes());
                content.extend_from_slice(properties);
                flags |= HAS_PROPERTIES;
            }
        }
        if let Some(WallTime(at)) = self.expires.filter(|at| at.0 != u64::MAX) {
            content.extend_from_slice(&at.to_le_bytes());
            flags |= EXPIRES;
        }
        if !self.provenance.is_empty() {
            content.extend_from_slice(self.provenance);
            if mark.is_some() || Provenance::has_source_mark(self.provenance) {
                content.extend(mark);
                flags |= HAS_SOURCE_MARK;
            }
        }
        flags
    }
}

impl Message {
    /// Creates a message. `scratch` is a temporary buffer that the caller can reuse.
    pub fn new(parts: MessageParts<'_>, scratch: &mut Vec<u8>) -> Self {
        if parts.payload.len() > MAX_INLINE_PAYLOAD_BYTES {
            return Message::with_payload(parts, Bytes::copy_from_slice(parts.payload), scratch);
        }
        let flags = parts.write_without_payload(scratch);
        let payload_start = scratch.len();
        scratch.extend_from_slice(parts.payload);
        Message::with_content(parts, flags, scratch, payload_start, None)
    }

    /// Creates the copy of a message that waits in the queue for another node, and keeps its number there.
    pub fn with_number(parts: MessageParts<'_>, number: MessageNumber) -> Self {
        let (properties, provenance) = parts.expanded();
        let provenance = Provenance::decode(provenance);
        let numbered = provenance.map(|provenance| provenance.encode_with_number(number));
        let parts = MessageParts {
            forwarded: &properties,
            provenance: numbered.as_deref().unwrap_or_default(),
            ..parts
        };
        Message::new(parts, &mut Vec::new())
    }

    /// Creates a message from a large packet. If the payload is a part of `packet` and takes most of it, the message
    /// keeps `packet` instead of a copy.
    #[cold]
    pub fn from_packet(parts: MessageParts<'_>, packet: &Bytes, scratch: &mut Vec<u8>) -> Self {
        let is_inside = packet.as_ptr_range().contains(&parts.payload.as_ptr());
        if !is_inside || parts.payload.len() < packet.len() - packet.len() / 8 {
            return Message::new(parts, scratch);
        }
        Message::with_payload(parts, packet.slice_ref(parts.payload), scratch)
    }

    #[cold]
    fn with_payload(parts: MessageParts<'_>, payload: Bytes, scratch: &mut Vec<u8>) -> Self {
        let flags = parts.write_without_payload(scratch);
        Message::with_content(parts, flags, scratch, scratch.len(), Some(payload))
    }

    #[inline(always)]
    fn with_content(
        parts: MessageParts<'_>,
        flags: u8,
        content: &[u8],
        payload_start: usize,
        shared_payload: Option<Bytes>,
    ) -> Self {
        let head = Header::new(
            parts.publisher,
            flags | parts.qos as u8,
            parts.topic.len() as u16,
            payload_start as u32,
            shared_payload,
        );
        Message(ThinArc::from_header_and_slice(head, content))
    }

    /// Returns the parts from which an equal message can be created.
    pub fn parts(&self) -> MessageParts<'_> {
        MessageParts {
            publisher: self.publisher(),
            qos: self.qos(),
            retain: self.retain(),
            expires: self.expires(),
            topic: self.topic(),
            forwarded: self.encoded_forwarded_properties(),
            provenance: self.provenance_and_mark(),
            payload: self.payload(),
        }
    }

    /// Returns whether no queue or connection has a clone of this message any more.
    pub fn is_last_reference(&self) -> bool {
        ThinArc::strong_count(&self.0) == 1
    }

    /// Returns the ID of the message in the store, or `None` if it isn't stored.
    pub fn id(&self) -> Option<MessageId> {
        MessageId::from_u64(self.0.header.header.id.load(Ordering::Relaxed))
    }

    /// Sets the ID of the message. Called by the store before persistent sessions get the message.
    pub fn set_id(&self, id: MessageId) {
        let stored = &self.0.header.header.id;
        stored.store(id.get(), Ordering::Relaxed);
    }

    /// Returns the stamp that orders retained messages of a topic: the greater one is newer, even if it was published
    /// on another node. 0 outside a cluster.
    pub fn stamp(&self) -> u64 {
        self.0.header.header.stamp.load(Ordering::Relaxed)
    }

    /// Sets the stamp of a retained message: the number by which the nodes of a cluster decide which retained message
    /// of a topic is the newest. Call it at most once, before the message is shared.
    pub fn set_stamp(&self, stamp: u64) {
        let stored = &self.0.header.header.stamp;
        stored.store(stamp, Ordering::Relaxed);
    }

    /// Returns the arrival time, if it was recorded for latency metrics.
    #[inline]
    pub fn arrival(&self) -> Option<Arrival> {
        let arrival = self.0.header.header.arrival.load(Ordering::Relaxed);
        (arrival != 0).then_some(Arrival {
            at_us: arrival >> 1,
            from_node: arrival & 1 != 0,
        })
    }

    /// Records when the message arrived, for latency metrics. Call it before the message is shared.
    #[inline]
    pub fn set_arrival(&self, arrival: Arrival) {
        let stored = &self.0.header.header.arrival;
        let from_node = u64::from(arrival.from_node);
        stored.store(arrival.at_us << 1 | from_node, Ordering::Relaxed);
    }

    /// Returns the session of the publisher; [`SessionId::SERVER`] for messages of the server itself.
    #[inline]
    pub fn publisher(&self) -> SessionId {
        self.0.header.header.publisher()
    }

    /// Returns the QoS of the publication.
    #[inline]
    pub fn qos(&self) -> Qos {
        match self.0.header.header.flags().load(Ordering::Relaxed) & QOS_MASK {
            0 => Qos::AtMostOnce,
            1 => Qos::AtLeastOnce,
            _ => Qos::ExactlyOnce,
        }
    }

    /// Returns the RETAIN flag of the publication.
    pub fn retain(&self) -> bool {
        self.has_any_flag(RETAIN)
    }

    /// Returns whether no subscriber may see the message before its publication is committed to the store.
    pub fn is_held_until_durable(&self) -> bool {
        self.has_any_flag(HELD_UNTIL_DURABLE)
    }

    /// Withholds the message from subscribers until its publication is committed. Call it before the message is queued.
    pub fn hold_until_durable(&self) {
        let flags = self.0.header.header.flags();
        flags.fetch_or(HELD_UNTIL_DURABLE, Ordering::Relaxed);
    }

    /// Returns whether any of these flags is set.
    #[inline]
    fn has_any_flag(&self, flags: u8) -> bool {
        self.0.header.header.flags().load(Ordering::Relaxed) & flags != 0
    }

    /// Returns the time after which the message is no longer delivered, or `None` if it doesn't expire.
    #[inline]
    pub fn expires(&self) -> Option<WallTime> {
        if !self.has_any_flag(EXPIRES) {
            return None;
        }
        let bytes = self.0.slice[self.properties_end_offset()..].first_chunk()?;
        Some(WallTime(u64::from_le_bytes(*bytes)))
    }

    /// Returns the topic name.
    pub fn topic(&self) -> &str {
        // Always valid UTF-8, because the constructors copy the bytes from a `&str`.
        std::str::from_utf8(&self.0.slice[..self.topic_length()]).unwrap_or_default()
    }

    /// Returns the bytes of the topic name without UTF-8 validation.
    pub fn topic_bytes(&self) -> &[u8] {
        &self.0.slice[..self.topic_length()]
    }

    /// Returns the encoded properties that are forwarded to subscribers unchanged. The source properties may be
    /// missing: see [`Message::expanded_properties`].
    pub fn encoded_forwarded_properties(&self) -> &[u8] {
        if !self.has_any_flag(HAS_PROPERTIES) {
            return &[];
        }
        let parts = self.0.slice[self.topic_length()..].split_first_chunk();
        parts.map_or(&[], |(length, rest)| {
            &rest[..u32::from_le_bytes(*length) as usize]
        })
    }

    /// Returns all encoded properties, as they are stored and sent to other nodes. Allocates only if the message keeps
    /// its source properties in their short form.
    #[inline]
    pub fn expanded_properties(&self) -> Cow<'_, [u8]> {
        let properties = self.encoded_forwarded_properties();
        if !self.has_any_flag(HAS_SOURCE_MARK) {
            return Cow::Borrowed(properties);
        }
        packed_source::expand(properties, self.provenance_and_mark())
    }

    /// Returns the values of the source properties, if the message keeps them in their short form.
    pub(crate) fn packed_source_values(&self) -> Option<[&str; 3]> {
        packed_source::values(self.provenance_and_mark())
    }

    /// Returns the encoded [`Provenance`], which is empty if it is unknown. It never has a source mark.
    pub fn provenance(&self) -> &[u8] {
        split_mark(self.provenance_and_mark()).0
    }

    /// Returns [`Provenance::accepted_ms`] without decoding the rest, or `None` if the time is unknown.
    #[inline]
    pub fn accepted_ms(&self) -> Option<u64> {
        let time = self.provenance_and_mark().first_chunk()?;
        Some(u64::from_be_bytes(*time)).filter(|time| *time > 0)
    }

    fn provenance_and_mark(&self) -> &[u8] {
        &self.0.slice[self.properties_end_offset() + self.expiry_length()..self.payload_start()]
    }

    /// Returns the properties that are forwarded to subscribers. Empty if they are malformed, which callers of
    /// [`Message::new`] must rule out.
    pub fn properties(&self) -> Properties<'_> {
        Properties::parse(
            self.encoded_forwarded_properties(),
            PropertyContext::Packet(PacketType::Publish),
        )
        .unwrap_or(Properties::EMPTY)
    }

    /// Returns the application payload.
    #[inline]
    pub fn payload(&self) -> &[u8] {
        debug_assert!(!self.has_any_flag(BURST), "a burst has no single payload");
        match self.0.header.header.shared_payload() {
            None => &self.0.slice[self.payload_start()..],
            Some(payload) => payload,
        }
    }

    /// Returns topic name and payload if the message has nothing else: no properties and no time of expiry. Faster than
    /// the separate methods.
    #[inline(always)]
    pub(crate) fn topic_and_payload_if_no_properties(&self) -> Option<(&[u8], &[u8])> {
        let header = &self.0.header.header;
        if header.shared_payload().is_some() || self.has_any_flag(HAS_PROPERTIES | EXPIRES | BURST)
        {
            return None;
        }
        let (head, payload) = self.0.slice.split_at_checked(self.payload_start())?;
        Some((head.get(..self.topic_length())?, payload))
    }

    /// Returns the total bytes of topic name, properties and payload.
    #[inline]
    pub fn content_bytes(&self) -> usize {
        let shared_payload = self.0.header.header.shared_payload();
        let payload = shared_payload.map_or(self.0.slice.len() - self.payload_start(), Bytes::len);
        self.topic_length() + self.encoded_forwarded_properties().len() + payload
    }

    /// Returns the memory use of the message, in bytes. A burst counts like its separate messages.
    ///
    /// Source properties count in full even in their short form, because the result is stored in references to pages,
    /// and estimates the size of records and frames.
    #[inline(always)]
    pub fn memory_bytes(&self) -> usize {
        if self.has_any_flag(HAS_PROPERTIES | HAS_SOURCE_MARK | EXPIRES | BURST)
            || self.0.header.header.shared_payload().is_some()
        {
            return self.memory_bytes_slow_path();
        }
        HEADER_BYTES + self.0.slice.len()
    }

    /// Returns the memory use in bytes in the uncommon cases: a message with properties, an expiry or a separately
    /// allocated payload, or a burst (several PUBLISH packets packed into one `Message`).
    #[inline(never)]
    fn memory_bytes_slow_path(&self) -> usize {
        self.memory_bytes_of_burst().unwrap_or_else(|| {
            HEADER_BYTES
                + self.content_bytes()
                + packed_source::expanded_bytes(self.provenance_and_mark())
        })
    }

    #[inline]
    fn topic_length(&self) -> usize {
        self.0.header.header.topic_length()
    }

    fn expiry_length(&self) -> usize {
        if self.has_any_flag(EXPIRES) {
            size_of::<u64>()
        } else {
            0
        }
    }

    fn properties_end_offset(&self) -> usize {
        match self.encoded_forwarded_properties().len() {
            0 => self.topic_length(),
            length => self.topic_length() + size_of::<u32>() + length,
        }
    }

    #[inline]
    fn payload_start(&self) -> usize {
        self.0.header.header.payload_start()
    }
}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Message")
            .field("topic", &self.topic())
            .field("qos", &self.qos())
            .field("retain", &self.retain())
            .field("count", &self.count())
            .field("content_bytes", &self.content_bytes())
            .finish()
    }
}
