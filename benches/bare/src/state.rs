//! Connections and subscriptions, and the handling of packets that are acknowledged at once.
//!
//! Functions on the path of a message are always inlined, so that their callers in `node` don't slow down a single
//! router.

use crate::routes::{Routes, Target};
use crate::wire::{self, Frame, Malformed, Publish};
use dunlin_load::stream::Stream;
use std::io;

/// Connections and subscriptions, which received packets can change.
#[derive(Debug, Default)]
pub struct RouterState {
    pub connections: Vec<Option<Connection>>,
    pub routes: Routes,
    /// Indexes of the connections with output that has not been sent.
    pub unflushed: Vec<usize>,
    /// The PUBLISH that is being forwarded, encoded for QoS 0, without a packet ID.
    qos0_publish: Vec<u8>,
}

#[derive(Debug)]
pub struct Connection {
    pub stream: Stream,
    /// Last packet ID used for a delivery.
    pub packet_id: u16,
    pub filters: Vec<Box<[u8]>>,
    /// Whether the client connected without clean start. Only tracked with a peer or a log.
    pub is_persistent: bool,
    /// Number of acknowledgements that wait for the peer or the log.
    pub held_acks: u32,
}

impl RouterState {
    #[inline(always)]
    pub fn handle(&mut self, from: usize, frame: Frame<'_>) -> io::Result<()> {
        match frame {
            Frame::Publish(publish) => self.publish(from, publish),
            Frame::Ack { kind, packet_id } => self.acknowledge(from, kind, packet_id),
            Frame::Connect => self.send(from, &[0x20, 2, 0, 0]),
            Frame::Ping => self.send(from, &[0xd0, 0]),
            Frame::Disconnect => return Err(io::ErrorKind::ConnectionAborted.into()),
            Frame::Subscribe { packet_id, filters } => {
                let (header, granted) = self.subscribe(from, packet_id, filters, |_, _| {})?;
                self.send(from, &header);
                self.send(from, &granted);
            }
        }
        Ok(())
    }

    #[inline(always)]
    fn publish(&mut self, from: usize, publish: Publish<'_>) {
        self.deliver(&publish, |_| {});
        if publish.qos > 0 {
            self.send(from, &wire::acknowledgement(&publish));
        }
    }

    /// Sends a message to its subscribers on this node, and calls `on_delivery` for each of them.
    #[inline(always)]
    pub fn deliver(&mut self, publish: &Publish<'_>, mut on_delivery: impl FnMut(Target)) {
        let RouterState {
            connections,
            routes,
            unflushed,
            qos0_publish,
        } = self;
        qos0_publish.clear();
        routes.matching(publish.topic, |target| {
            on_delivery(target);
            let Target {
                connection, qos, ..
            } = target;
            let index = connection as usize;
            let Some(connection) = &mut connections[index] else {
                return;
            };
            if qos == 0 && publish.qos > 0 && qos0_publish.is_empty() {
                wire::without_packet_id(publish, qos0_publish);
            }
            connection.deliver(publish, qos.min(publish.qos), qos0_publish);
            if connection.stream.mark_for_flush() {
                unflushed.push(index);
            }
        });
    }

    /// Responds to PUBREC with PUBREL and to PUBREL with PUBCOMP. PUBACK and PUBCOMP need no response.
    #[inline(always)]
    fn acknowledge(&mut self, from: usize, kind: u8, [high, low]: [u8; 2]) {
        match kind {
            5 => self.send(from, &[0x62, 2, high, low]),
            6 => self.send(from, &[0x70, 2, high, low]),
            _ => {}
        }
    }

    /// Adds subscriptions and calls `on_added` for each. Returns the header and the return codes of the SUBACK.
    pub fn subscribe(
        &mut self,
        from: usize,
        packet_id: [u8; 2],
        filters: &[u8],
        mut on_added: impl FnMut(&[u8], Target),
    ) -> io::Result<([u8; 4], Vec<u8>)> {
        let mut granted = Vec::new();
        for filter in wire::filters(filters) {
            let (filter, qos) = filter?;
            if let Some(connection) = &mut self.connections[from] {
                let target = Target {
                    connection: from as u32,
                    qos,
                    is_persistent: connection.is_persistent,
                };
                self.routes.insert(filter, target);
                connection.filters.push(filter.into());
                on_added(filter, target);
            }
            granted.push(qos);
        }
        let remaining = u8::try_from(granted.len() + 2).ok().filter(|n| *n < 128);
        let remaining = remaining.ok_or(Malformed)?;
        Ok(([0x90, remaining, packet_id[0], packet_id[1]], granted))
    }

    /// Appends `bytes` to the output of a connection.
    #[inline]
    pub fn send(&mut self, to: usize, bytes: &[u8]) {
        if let Some(connection) = &mut self.connections[to] {
            connection.stream.outgoing().extend_from_slice(bytes);
            if connection.stream.mark_for_flush() {
                self.unflushed.push(to);
            }
        }
    }
}

impl Connection {
    /// Appends the received PUBLISH to the subscriber's output, with new flags and a new packet ID. Appends
    /// `qos0_publish` instead if the subscription has QoS 0 and the message a higher one.
    #[inline(always)]
    fn deliver(&mut self, publish: &Publish<'_>, qos: u8, qos0_publish: &[u8]) {
        let out = self.stream.outgoing();
        if qos == 0 && publish.qos > 0 {
            out.extend_from_slice(qos0_publish);
            return;
        }
        let start = out.len();
        out.extend_from_slice(publish.bytes);
        out[start] = 0x30 | qos << 1;
        if qos > 0 {
            self.packet_id = self.packet_id.checked_add(1).unwrap_or(1);
            let id_at = start + publish.after_topic;
            out[id_at..id_at + 2].copy_from_slice(&self.packet_id.to_be_bytes());
        }
    }
}

impl From<Malformed> for io::Error {
    fn from(_: Malformed) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, "not a packet from a client")
    }
}
