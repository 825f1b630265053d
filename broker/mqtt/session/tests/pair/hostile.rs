//! Peer that sends arbitrary packets to an established session.

use std::sync::Arc;

use dunlin_codec::{Decoded, Packet, PacketId, Qos, ReasonCode, Version, decode};
use dunlin_session::client::{ConnectResponse, Event, Options};
use dunlin_session::{
    AcceptOptions, Client, ClientRequest, DeferredAck, Delivery, Handshake, Identifiers, Message,
    MessageParts, Server, ServerOptions, SessionId,
};
use dunlin_time::Now;

const RECEIVE_MAXIMUM: u16 = 8;
const NOW: Now = Now {
    monotonic: dunlin_time::Monotonic(0),
    wall: dunlin_time::WallTime(0),
};

/// Sends arbitrary packets to a client or server session and checks its behaviour. The first byte selects the protocol
/// version, the role of the session, and whether the session acknowledges messages immediately. The rest is sent to the
/// session.
///
/// # Panics
/// The session panics, exceeds its limit of unacknowledged messages, or sends malformed packets.
pub fn receive(input: &[u8]) {
    let Some((selector, mut bytes)) = input.split_first() else {
        return;
    };
    let version = [Version::Mqtt31, Version::Mqtt311, Version::Mqtt5][usize::from(selector % 3)];
    let mut target = Target::new(version, selector & 0x40 != 0, selector & 0x80 != 0);
    while let Ok(Decoded::Packet { packet, length }) = decode(bytes, version, 1 << 16) {
        if !target.receive(packet) {
            return;
        }
        bytes = &bytes[length..];
    }
}

struct Target {
    version: Version,
    end: End,
    defers: bool,
    waiting: Vec<DeferredAck>,
}

enum End {
    Server(Box<Server>),
    Client(Box<Client>),
}

impl Target {
    fn new(version: Version, is_client: bool, defers: bool) -> Self {
        let end = if is_client {
            End::Client(client(version))
        } else {
            End::Server(session(version))
        };
        Target {
            version,
            end,
            defers,
            waiting: Vec::new(),
        }
    }

    /// Lets the tested session process a packet. Returns whether the connection stays open.
    fn receive(&mut self, packet: Packet<'_>) -> bool {
        let mut out = Vec::new();
        let goes_on = match &mut self.end {
            End::Server(session) => match session.receive(NOW, packet, &mut out) {
                Ok(ClientRequest::Publish(incoming)) => {
                    match incoming.acknowledgement {
                        Some(ack) if self.defers => self.waiting.push(session.defer(ack)),
                        Some(ack) => session.acknowledge(ack, ReasonCode::Success, &mut out),
                        None => {}
                    }
                    true
                }
                Ok(_) => true,
                Err(failure) => {
                    session.disconnect(failure.reason, &failure.message, &mut out);
                    false
                }
            },
            End::Client(client) => match client.receive(NOW, packet, &mut out) {
                Ok(Event::Message(incoming)) => {
                    match incoming.acknowledgement {
                        Some(ack) if self.defers => self.waiting.push(client.defer(ack)),
                        Some(ack) => client.acknowledge(ack, ReasonCode::Success, &mut out),
                        None => {}
                    }
                    true
                }
                Ok(_) => true,
                Err(_) => false,
            },
        };
        self.check(&out);
        goes_on
    }

    fn check(&mut self, out: &[u8]) {
        let mut rest = out;
        while let Ok(Decoded::Packet { length, .. }) = decode(rest, self.version, u32::MAX) {
            rest = &rest[length..];
        }
        assert!(rest.is_empty(), "not packets: {rest:?}");
        if let End::Server(session) = &self.end {
            // Receive Maximum doesn't apply to MQTT 3.
            let open = if self.version.has_properties() {
                RECEIVE_MAXIMUM
            } else {
                u16::MAX
            };
            assert!(session.deferred_len() <= open.into());
            assert!(session.unacknowledged() <= 2);
        }
        if self.waiting.len() >= 5 {
            let (handle, mut out) = (self.waiting.remove(2), Vec::new());
            match &mut self.end {
                End::Server(session) => {
                    session.acknowledge_deferred(handle, ReasonCode::Success, &mut out)
                }
                End::Client(client) => {
                    client.acknowledge_deferred(handle, ReasonCode::Success, &mut out)
                }
            }
        }
    }
}

/// Returns a server session with two unacknowledged messages to its client, one of QoS 1 and one of QoS 2.
fn session(version: Version) -> Box<Server> {
    let server_options = ServerOptions {
        receive_maximum: RECEIVE_MAXIMUM,
        ..ServerOptions::default()
    };
    let (mut bytes, mut out) = (Vec::new(), Vec::new());
    options(version)
        .connect(NOW, None, &mut bytes)
        .expect("a short CONNECT");
    let Ok(Decoded::Packet { packet, .. }) = decode(&bytes, version, u32::MAX) else {
        panic!("valid CONNECT");
    };
    let negotiated = Handshake::new(Arc::new(server_options))
        .connect(&packet)
        .expect("accepted");
    let mut session = negotiated.accept(NOW, AcceptOptions::default(), &mut out);
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        session.deliver(NOW.wall, delivery(qos), &mut out);
    }
    Box::new(session)
}

fn client(version: Version) -> Box<Client> {
    let mut out = Vec::new();
    let mut connecting = options(version)
        .connect(NOW, None, &mut out)
        .expect("a short CONNECT");
    let connack = dunlin_codec::Connack::default();
    let response = connecting.receive(NOW, Packet::Connack(connack), &mut out);
    let Ok(ConnectResponse::Connected(mut connected)) = response else {
        panic!("not accepted: {response:?}");
    };
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        let id = connected
            .client
            .publish(NOW, delivery(qos).message, &mut out);
        assert_eq!(id, Ok(PacketId::new(qos as u16)));
    }
    Box::new(connected.client)
}

fn options(version: Version) -> Options {
    Options {
        version,
        client_id: "hostile".to_owned(),
        topic_alias_maximum: 4,
        ..Options::default()
    }
}

fn delivery(qos: Qos) -> Delivery {
    let parts = MessageParts {
        publisher: SessionId::new(0, 1),
        qos,
        retain: false,
        expires: None,
        topic: "t",
        forwarded: &[],
        provenance: &[],
        payload: b"",
    };
    Delivery {
        message: Message::new(parts, &mut Vec::new()),
        identifiers: Identifiers::None,
        group: None,
        qos,
        retain: false,
        unchecked: false,
        stored: false,
    }
}
