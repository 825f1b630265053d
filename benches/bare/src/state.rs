//! Connections and subscriptions, and the handling of packets that are acknowledged at once.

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
}

impl RouterState {
    #[inline]
    pub fn handle(&mut self, from: usize, frame: Frame<'_>) -> io::Result<()> {
        match frame {
            Frame::Publish(publish) => self.publish(from, publish),
            Frame::Ack { kind, packet_id } => self.acknowledge(from, kind, packet_id),
            Frame::Connect => self.send(from, &[0x20, 2, 0, 0]),
            Frame::Ping => self.send(from, &[0xd0, 0]),
            Frame::Disconnect => return Err(io::ErrorKind::ConnectionAborted.into()),
            Frame::Subscribe { packet_id, filters } => self.subscribe(from, packet_id, filters)?,
        }
        Ok(())
    }

    #[inline]
    fn publish(&mut self, from: usize, publish: Publish<'_>) {
        let RouterState {
            connections,
            routes,
            unflushed,
            qos0_publish,
        } = self;
        qos0_publish.clear();
        routes.matching(publish.topic, |Target { connection, qos }| {
            let index = connection as usize;
            let Some(connection) = &mut connections[index] else {
                return;
            };
            if qos == 0 && publish.qos > 0 && qos0_publish.is_empty() {
                wire::without_packet_id(&publish, qos0_publish);
            }
            connection.deliver(&publish, qos.min(publish.qos), qos0_publish);
            if connection.stream.mark_for_flush() {
                unflushed.push(index);
            }
        });
        if publish.qos > 0 {
            let kind = if publish.qos == 1 { 0x40 } else { 0x50 };
            let id = &publish.bytes[publish.after_topic..];
            self.send(from, &[kind, 2, id[0], id[1]]);
        }
    }

    /// Responds to PUBREC with PUBREL and to PUBREL with PUBCOMP. PUBACK and PUBCOMP need no response.
    fn acknowledge(&mut self, from: usize, kind: u8, [high, low]: [u8; 2]) {
        match kind {
            5 => self.send(from, &[0x62, 2, high, low]),
            6 => self.send(from, &[0x70, 2, high, low]),
            _ => {}
        }
    }

    fn subscribe(&mut self, from: usize, packet_id: [u8; 2], filters: &[u8]) -> io::Result<()> {
        let mut granted = Vec::new();
        for filter in wire::filters(filters) {
            let (filter, qos) = filter?;
            let connection = from as u32;
            self.routes.insert(filter, Target { connection, qos });
            if let Some(connection) = &mut self.connections[from] {
                connection.filters.push(filter.into());
            }
            granted.push(qos);
        }
        let remaining = u8::try_from(granted.len() + 2).ok().filter(|n| *n < 128);
        let remaining = remaining.ok_or(Malformed)?;
        self.send(from, &[0x90, remaining, packet_id[0], packet_id[1]]);
        self.send(from, &granted);
        Ok(())
    }

    #[inline]
    fn send(&mut self, to: usize, bytes: &[u8]) {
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
    #[inline]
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
