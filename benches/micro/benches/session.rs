//! Benchmark of a message passing through the sessions of its publisher and its subscriber, from the received bytes to
//! the output, including all acknowledgements: `cargo bench -p dunlin-micro --bench session`. Prints nanoseconds per
//! message.

use std::hint::black_box;
use std::sync::Arc;

use dunlin_codec::{
    AckKind, Connect, Decoded, Packet, PacketId, Publish, Qos, ReasonCode, Version, decode,
    decode_publish, encode, encode_ack,
};
use dunlin_micro::measure;
use dunlin_session::{
    AcceptOptions, Delivery, Handshake, Identifiers, Message, MessageParts, Server, ServerOptions,
    SessionId,
};
use dunlin_time::{Monotonic, Now, WallTime};

const NOW: Now = Now {
    monotonic: Monotonic(1),
    wall: WallTime(1),
};
const MAXIMUM: u32 = 1 << 20;

fn main() {
    for version in [Version::Mqtt311, Version::Mqtt5] {
        for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
            let mut pair = Pair::new(version, qos);
            measure(&format!("{version:?} PUBLISH {qos:?}, both ends"), || {
                pair.publish();
            });
        }
    }
}

struct Pair {
    version: Version,
    publisher: Server,
    subscriber: Server,
    packet: Vec<u8>,
    out: Vec<u8>,
    scratch: Vec<u8>,
    /// Next packet ID for deliveries to the subscriber.
    next: u16,
}

impl Pair {
    fn new(version: Version, qos: Qos) -> Self {
        let publish = Publish {
            qos,
            topic: "site/7/device/42/temp",
            packet_id: (qos != Qos::AtMostOnce).then_some(PacketId::MIN),
            payload: &[b'x'; 64],
            ..Publish::default()
        };
        let mut packet = Vec::new();
        encode(&Packet::Publish(publish), version, &mut packet).expect("a valid packet");
        Pair {
            version,
            publisher: session(version),
            subscriber: session(version),
            packet,
            out: Vec::new(),
            scratch: Vec::new(),
            next: 1,
        }
    }

    fn publish(&mut self) {
        self.out.clear();
        let decoded = decode_publish(black_box(&self.packet), self.version, MAXIMUM, "");
        let (publish, _) = decoded.expect("valid").expect("complete");
        let incoming = self
            .publisher
            .receive_publish(NOW, publish, None, &mut self.out)
            .expect("within the negotiated limits")
            .expect("new");
        let parts = MessageParts {
            publisher: SessionId::new(0, 1),
            qos: publish.qos,
            retain: false,
            expires: None,
            topic: incoming.topic.as_str(),
            forwarded: &[],
            provenance: &[],
            payload: publish.payload,
        };
        let delivery = Delivery {
            message: Message::new(parts, &mut self.scratch),
            identifiers: Identifiers::None,
            group: None,
            qos: publish.qos,
            retain: false,
            unchecked: false,
            stored: false,
        };
        if let Some(acknowledgement) = incoming.acknowledgement {
            let reason = ReasonCode::Success;
            self.publisher
                .acknowledge(acknowledgement, reason, &mut self.out);
        }
        self.subscriber.deliver(NOW.wall, delivery, &mut self.out);
        self.acknowledge(publish.qos);
        black_box(&self.out);
    }

    /// Passes the acknowledgements of both clients to their sessions.
    fn acknowledge(&mut self, qos: Qos) {
        let id = PacketId::new(self.next).expect("never 0");
        let (version, out) = (self.version, &mut self.out);
        match qos {
            Qos::AtMostOnce => return,
            Qos::AtLeastOnce => receive(&mut self.subscriber, AckKind::Puback, id, version, out),
            Qos::ExactlyOnce => {
                let released = PacketId::MIN;
                receive(&mut self.publisher, AckKind::Pubrel, released, version, out);
                receive(&mut self.subscriber, AckKind::Pubrec, id, version, out);
                receive(&mut self.subscriber, AckKind::Pubcomp, id, version, out);
            }
        }
        self.next = self.next.checked_add(1).unwrap_or(1);
    }
}

fn receive(session: &mut Server, kind: AckKind, id: PacketId, version: Version, out: &mut Vec<u8>) {
    let mut bytes = Vec::with_capacity(8);
    encode_ack(kind, id, ReasonCode::Success, version, &mut bytes);
    let Ok(Decoded::Packet { packet, .. }) = decode(&bytes, version, MAXIMUM) else {
        panic!("a valid packet");
    };
    let request = session.receive(NOW, packet, out);
    black_box(request.expect("the packet id is in use"));
}

fn session(version: Version) -> Server {
    let connect = Connect {
        version,
        client_id: "client",
        clean_start: true,
        ..Connect::default()
    };
    let terms = Arc::new(ServerOptions::default());
    let negotiated = Handshake::new(terms).connect(&Packet::Connect(connect));
    let negotiated = negotiated.expect("within the negotiated limits");
    negotiated.accept(NOW, AcceptOptions::default(), &mut Vec::new())
}
