//! Tracing of a client's or a topic's packets, for operators.
//!
//! Without an active trace, tracing costs only a few relaxed atomic loads per poll of a connection. With a trace,
//! packets are decoded a second time, so that their normal processing doesn't change.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use dunlin_codec::{Decoded, Packet, PacketId, Publish, decode};
use dunlin_queues::FailedDelivery;
use dunlin_session::Server;
use dunlin_time::WallTime;
use dunlin_topic::{TopicFilter, TopicName, tenant};
use parking_lot::RwLock;
use tokio::sync::mpsc;

use crate::control_topic::is_control_topic;
use crate::worker::trace_notes::TraceNotes;

/// Maximum number of packets buffered per trace.
const MAX_BUFFERED_PACKETS: usize = 1024;
/// Maximum number of payload bytes in a traced packet.
const MAX_PAYLOAD_BYTES: usize = 4096;

/// Selection of packets to trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TraceFilter {
    /// Packets from and to the client with this client ID, except while it connects.
    Client(Box<str>),
    /// PUBLISH packets from and to all clients except cluster nodes, if their topic matches this filter.
    Topic(Box<str>),
    /// PUBLISH packets from and to the clients of one tenant. The filter has the prefix of this tenant.
    TenantTopic(Box<str>),
}

/// Decoded packet for display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracedPacket {
    pub at: WallTime,
    pub client_id: Arc<str>,
    /// Whether the client sent the packet.
    pub is_incoming: bool,
    /// Name of the packet type in the MQTT specification, or `RETRY` or `DEAD LETTER` after a failed delivery from a queue.
    pub packet: &'static str,
    pub packet_id: Option<PacketId>,
    /// Topic name, or the topic filters of SUBSCRIBE and UNSUBSCRIBE.
    pub topic: Option<String>,
    pub qos: Option<u8>,
    /// Length of the whole packet in bytes, or of the payload after a failed delivery.
    pub bytes: usize,
    /// First part of the payload, if the trace includes payloads.
    pub payload: Option<Vec<u8>>,
    /// Reason why the broker refused or dropped this packet, or the packet that this one acknowledges, such as `denied:
    /// acl:11`. For a message, the note can also name the queues and streams that it enters or leaves.
    pub note: Option<String>,
}

/// All active traces.
#[derive(Debug, Default)]
pub struct Traces {
    /// Whether there are active traces.
    is_active: AtomicBool,
    // Read-locked whenever bytes are received or sent while there are active traces.
    watchers: RwLock<Vec<Arc<Watcher>>>,
}

#[derive(Debug)]
struct Watcher {
    filter: TraceFilter,
    payloads: bool,
    packets: mpsc::Sender<TracedPacket>,
    skipped: AtomicU64,
}

/// Active trace. The trace ends when this value is dropped.
#[derive(Debug)]
pub struct Trace {
    traces: Arc<Traces>,
    watcher: Arc<Watcher>,
    packets: mpsc::Receiver<TracedPacket>,
}

impl Traces {
    /// Starts a trace. Payloads are included only on request, because they may be confidential.
    pub fn watch(self: &Arc<Self>, filter: TraceFilter, payloads: bool) -> Trace {
        let (sender, packets) = mpsc::channel(MAX_BUFFERED_PACKETS);
        let watcher = Arc::new(Watcher {
            filter,
            payloads,
            packets: sender,
            skipped: AtomicU64::new(0),
        });
        let mut watchers = self.watchers.write();
        watchers.push(watcher.clone());
        self.is_active.store(true, Relaxed);
        drop(watchers);
        Trace {
            traces: self.clone(),
            watcher,
            packets,
        }
    }

    /// Passes a failed delivery from a queue to the active traces of its consumer and its topic.
    pub fn trace_failure(&self, at: WallTime, failure: FailedDelivery<'_>) {
        let FailedDelivery {
            queue,
            message,
            consumer,
            delivery,
            reason,
            is_last,
        } = failure;
        let (watchers, topic) = (self.watchers.read(), message.topic());
        let matches = |one: &&Arc<Watcher>| one.may_match(consumer) && one.matches(Some(topic));
        for watcher in watchers.iter().filter(matches) {
            let packet = TracedPacket {
                at,
                client_id: consumer.into(),
                is_incoming: true,
                packet: if is_last { "DEAD LETTER" } else { "RETRY" },
                packet_id: None,
                topic: Some(topic.into()),
                qos: None,
                bytes: message.payload().len(),
                payload: None,
                note: Some(format!(
                    "queue {queue}, delivery {delivery} failed: {reason}"
                )),
            };
            watcher.send(
                packet,
                (!is_control_topic(topic)).then(|| message.payload()),
            );
        }
    }

    /// Returns whether there are active traces.
    #[inline]
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Relaxed)
    }

    /// Returns whether an active trace may match packets of this client.
    #[cold]
    pub(crate) fn may_match(&self, client_id: &str) -> bool {
        let watchers = self.watchers.read();
        watchers.iter().any(|watcher| watcher.may_match(client_id))
    }

    /// Passes the complete packets in `bytes`, which were received from or are sent to a client, to the active traces
    /// that match them. `mqtt` is the client's protocol state.
    #[cold]
    pub(crate) fn send_packets_to_matching_traces(
        &self,
        at: WallTime,
        is_incoming: bool,
        client_id: &Arc<str>,
        mqtt: &Server,
        mut bytes: &[u8],
        notes: &mut TraceNotes,
    ) {
        let watchers = self.watchers.read();
        while let Ok(Decoded::Packet { packet, length }) = decode(bytes, mqtt.version(), u32::MAX) {
            bytes = &bytes[length..];
            let topic = topic_of(mqtt, &packet, is_incoming);
            let matching = watchers.iter().filter(|one| {
                one.may_match(client_id) && one.matches(as_publish(&packet).and(topic.as_deref()))
            });
            let note = if is_incoming {
                notes.take_note_for_received_packet(packet_id(&packet))
            } else {
                notes.for_output(&packet, topic.as_deref())
            };
            let traced_packet = || TracedPacket {
                at,
                client_id: client_id.clone(),
                is_incoming,
                packet: packet_name(&packet),
                packet_id: packet_id(&packet),
                topic: topic.clone(),
                qos: as_publish(&packet).map(|publish| publish.qos as u8),
                bytes: length,
                payload: None,
                note: note.clone(),
            };
            let is_secret = topic.as_deref().is_none_or(is_control_topic);
            let shown = as_publish(&packet).filter(|_| !is_secret);
            for watcher in matching {
                watcher.send(traced_packet(), shown.map(|publish| publish.payload));
            }
        }
    }
}

impl Trace {
    /// Waits for the next packet that matches the trace, and returns it.
    pub async fn next(&mut self) -> Option<TracedPacket> {
        self.packets.recv().await
    }

    /// Returns the number of packets since the last call that were skipped because the buffer was full.
    pub fn skipped(&self) -> u64 {
        self.watcher.skipped.swap(0, Relaxed)
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        let mut watchers = self.traces.watchers.write();
        watchers.retain(|watcher| !Arc::ptr_eq(watcher, &self.watcher));
        self.traces.is_active.store(!watchers.is_empty(), Relaxed);
    }
}

impl Watcher {
    /// Returns whether packets of this client may match the trace.
    fn may_match(&self, client_id: &str) -> bool {
        match &self.filter {
            TraceFilter::Client(traced) => **traced == *client_id,
            TraceFilter::Topic(_) => true,
            TraceFilter::TenantTopic(filter) => tenant::of(filter) == tenant::of(client_id),
        }
    }

    /// Returns whether the trace shows a message with this topic. `None` stands for a packet other than PUBLISH.
    fn matches(&self, topic: Option<&str>) -> bool {
        let (filter, topic) = match &self.filter {
            TraceFilter::Client(_) => return true,
            TraceFilter::Topic(filter) => (&**filter, topic),
            // Topics lack the prefix in packets, but have it in failed deliveries.
            TraceFilter::TenantTopic(filter) => (tenant::local(filter), topic.map(tenant::local)),
        };
        let topic = topic.and_then(|topic| TopicName::new_bounded(topic, usize::MAX).ok());
        let filter = TopicFilter::new(filter).ok();
        filter
            .zip(topic)
            .is_some_and(|(filter, topic)| filter.matches(topic))
    }

    fn send(&self, mut packet: TracedPacket, payload: Option<&[u8]>) {
        let payload = payload.filter(|_| self.payloads);
        packet.payload =
            payload.map(|payload| payload[..payload.len().min(MAX_PAYLOAD_BYTES)].into());
        if self.packets.try_send(packet).is_err() {
            self.skipped.fetch_add(1, Relaxed);
        }
    }
}

/// Returns the topic of a PUBLISH, or the topic filters of a SUBSCRIBE or UNSUBSCRIBE.
fn topic_of(mqtt: &Server, packet: &Packet<'_>, is_incoming: bool) -> Option<String> {
    match packet {
        Packet::Publish(publish) if publish.topic.is_empty() => {
            let alias = publish.properties.topic_alias()?;
            mqtt.topic_of_alias(alias, is_incoming).map(str::to_owned)
        }
        Packet::Publish(publish) => Some(publish.topic.to_owned()),
        Packet::Subscribe(subscribe) => {
            let filters = subscribe.filters.iter().map(|(filter, _)| filter);
            Some(filters.collect::<Vec<_>>().join(", "))
        }
        Packet::Unsubscribe(unsubscribe) => {
            Some(unsubscribe.filters.iter().collect::<Vec<_>>().join(", "))
        }
        _ => None,
    }
}

fn as_publish<'p, 'b>(packet: &'p Packet<'b>) -> Option<&'p Publish<'b>> {
    match packet {
        Packet::Publish(publish) => Some(publish),
        _ => None,
    }
}

fn packet_id(packet: &Packet<'_>) -> Option<PacketId> {
    match packet {
        Packet::Publish(publish) => publish.packet_id,
        Packet::Puback(ack) | Packet::Pubrec(ack) | Packet::Pubrel(ack) | Packet::Pubcomp(ack) => {
            Some(ack.packet_id)
        }
        Packet::Subscribe(subscribe) => Some(subscribe.packet_id),
        Packet::Unsubscribe(unsubscribe) => Some(unsubscribe.packet_id),
        Packet::Suback(suback) | Packet::Unsuback(suback) => Some(suback.packet_id),
        _ => None,
    }
}

fn packet_name(packet: &Packet<'_>) -> &'static str {
    match packet {
        Packet::Connect(_) => "CONNECT",
        Packet::Connack(_) => "CONNACK",
        Packet::Publish(_) => "PUBLISH",
        Packet::Puback(_) => "PUBACK",
        Packet::Pubrec(_) => "PUBREC",
        Packet::Pubrel(_) => "PUBREL",
        Packet::Pubcomp(_) => "PUBCOMP",
        Packet::Subscribe(_) => "SUBSCRIBE",
        Packet::Suback(_) => "SUBACK",
        Packet::Unsubscribe(_) => "UNSUBSCRIBE",
        Packet::Unsuback(_) => "UNSUBACK",
        Packet::Pingreq => "PINGREQ",
        Packet::Pingresp => "PINGRESP",
        Packet::Disconnect(_) => "DISCONNECT",
        Packet::Auth(_) => "AUTH",
    }
}
