//! Test server with an established session, and macros for tables of packets.

use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{Decoded, Packet, Qos, ReasonCode, Version, decode};
use dunlin_session::{
    AcceptOptions, ClientDisconnect, ClientRequest, Delivery, Failure, Handshake, Identifiers,
    Message, MessageParts, Negotiated, SendOutcome, Server, ServerOptions, SessionId, SessionState,
};
use dunlin_time::Now;

/// MQTT 5 CONNECT with client ID `c`, clean start and a Keep Alive of ten seconds.
pub const CONNECT_5: &[u8] = b"\x10\x0E\x00\x04MQTT\x05\x02\x00\x0A\x00\x00\x01c";
/// MQTT 3.1.1 CONNECT with client ID `c`, Clean Session and a Keep Alive of ten seconds.
pub const CONNECT_311: &[u8] = b"\x10\x0D\x00\x04MQTT\x04\x02\x00\x0A\x00\x01c";
/// CONNACK with default options: Receive Maximum 1,024, Maximum Packet Size 1 MiB, 32 topic aliases.
pub const CONNACK_5: &[u8] = b"\x20\x0E\x00\x00\x0B\x21\x04\x00\x27\x00\x10\x00\x00\x22\x00\x20";

/// Returns [`CONNECT_5`] with these properties.
pub fn connect_5(properties: &[u8]) -> Vec<u8> {
    let mut connect = vec![0x10, 14 + properties.len() as u8];
    connect.extend(b"\x00\x04MQTT\x05\x02\x00\x0A");
    connect.push(properties.len() as u8);
    connect.extend(properties);
    connect.extend(b"\x00\x01c");
    connect
}

pub struct TestServer {
    pub session: Server,
    pub now: Now,
}

/// Result of a packet sent to the server.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Sent(Vec<u8>),
    Disconnected(ClientDisconnect),
    Failed(ReasonCode),
}

/// Returns a server with default options that has accepted this CONNECT.
pub fn server(connect: &[u8]) -> TestServer {
    server_with(ServerOptions::default(), connect)
}

pub fn server_with(server_options: ServerOptions, connect: &[u8]) -> TestServer {
    accept(server_options, connect, None).0
}

pub fn v5() -> TestServer {
    server(CONNECT_5)
}

pub fn v311() -> TestServer {
    server(CONNECT_311)
}

/// Lets a server with these options check a CONNECT. The client isn't authenticated or accepted yet.
pub fn negotiate(server_options: ServerOptions, connect: &[u8]) -> Result<Negotiated, Failure> {
    let Decoded::Packet { packet, .. } = decode(connect, Version::Mqtt311, u32::MAX)? else {
        panic!("the packet is not complete");
    };
    Handshake::new(Arc::new(server_options)).connect(&packet)
}

/// Lets a server accept this CONNECT. `state` is the session state left by an earlier connection. Returns the server
/// and the packets that it has sent.
pub fn accept(
    server_options: ServerOptions,
    connect: &[u8],
    state: Option<SessionState>,
) -> (TestServer, Vec<u8>) {
    let (now, mut out) = (Now::default(), Vec::new());
    let mut negotiated = negotiate(server_options, connect).expect("accepted");
    if negotiated.client_id.is_empty() {
        negotiated.assign_client_id("assigned");
    }
    let accepted = AcceptOptions {
        state,
        authentication_data: None,
    };
    let mut session = negotiated.accept(now, accepted, &mut out);
    session.resume(now.wall, &mut out);
    (TestServer { session, now }, out)
}

/// Returns the CONNACK that refuses this CONNECT. Empty if the server sends none.
#[track_caller]
pub fn refused(server_options: ServerOptions, connect: &[u8]) -> Vec<u8> {
    let (version, failure) = match decode(connect, Version::Mqtt311, u32::MAX) {
        Ok(Decoded::Packet {
            packet: Packet::Connect(connect),
            ..
        }) => {
            let packet = Packet::Connect(connect);
            let refused = Handshake::new(Arc::new(server_options)).connect(&packet);
            (connect.version, refused.expect_err("refused"))
        }
        Err(error) => (error.connect_version.expect("a version"), error.into()),
        other => panic!("{other:?}"),
    };
    let mut out = Vec::new();
    Handshake::refuse_with_limit(30, version, &failure, &mut out);
    out
}

impl TestServer {
    /// Lets the server process a packet from the client. The application accepts messages and subscriptions
    /// immediately, and finds no subscription to remove.
    pub fn outcome(&mut self, bytes: &[u8]) -> Outcome {
        match self.handle(bytes) {
            Ok(outcome) => outcome,
            Err(failure) => Outcome::Failed(failure.reason),
        }
    }

    fn handle(&mut self, bytes: &[u8]) -> Result<Outcome, Failure> {
        let (version, mut out) = (self.session.version(), Vec::new());
        let maximum = self.session.options().maximum_packet_size;
        let Decoded::Packet { packet, length } = decode(bytes, version, maximum)? else {
            panic!("the packet is not complete");
        };
        assert_eq!(length, bytes.len(), "one packet");
        let session = &mut self.session;
        match session.receive(self.now, packet, &mut out)? {
            ClientRequest::Publish(incoming) => {
                if let Some(ack) = incoming.acknowledgement {
                    session.acknowledge(ack, ReasonCode::Success, &mut out);
                }
            }
            ClientRequest::Subscribe(subscribe) => {
                let grant = |(_, options): (_, dunlin_codec::SubscriptionOptions)| {
                    ReasonCode::granted(options.qos)
                };
                let reasons = subscribe.filters.iter().map(grant).collect();
                session.send_suback(subscribe.packet_id, &reasons, &mut out);
            }
            ClientRequest::Unsubscribe(unsubscribe) => {
                let none = |_| ReasonCode::NoSubscriptionExisted;
                let reasons = unsubscribe.filters.iter().map(none).collect();
                session.send_unsuback(unsubscribe.packet_id, &reasons, &mut out);
            }
            ClientRequest::Reauthenticate(data) => {
                session.accept_reauthentication(data, &mut out)?
            }
            ClientRequest::Disconnect(disconnect) => return Ok(Outcome::Disconnected(disconnect)),
            ClientRequest::Nothing | ClientRequest::Acknowledged(_) => {}
        }
        Ok(Outcome::Sent(out))
    }

    #[track_caller]
    pub fn sends(&mut self, input: &[u8], output: &[u8]) {
        assert_eq!(self.outcome(input), Outcome::Sent(output.to_vec()));
    }

    #[track_caller]
    pub fn fails(&mut self, input: &[u8], reason: ReasonCode) {
        assert_eq!(self.outcome(input), Outcome::Failed(reason));
    }

    /// Delivers a message to the client, and returns the packet that the server has sent.
    pub fn delivers(&mut self, delivery: Delivery) -> (SendOutcome, Vec<u8>) {
        let mut out = Vec::new();
        let sent = self.session.deliver(self.now.wall, delivery, &mut out);
        (sent, out)
    }

    pub fn wait(&mut self, milliseconds: u64) -> Result<(), Failure> {
        self.now = self.now + Duration::from_millis(milliseconds);
        self.session.check_keep_alive(self.now)
    }

    /// Simulates a lost connection, and a new one with this CONNECT. Returns the packets that the server sends on the
    /// new one.
    pub fn reconnects(self, connect: &[u8]) -> (TestServer, Vec<u8>) {
        let state = self.session.into_state();
        accept(ServerOptions::default(), connect, Some(state))
    }
}

/// Returns a delivery of message `m` on topic `t`.
pub fn delivery(qos: Qos) -> Delivery {
    delivery_of(MessageParts {
        publisher: SessionId::SERVER,
        qos,
        retain: false,
        expires: None,
        topic: "t",
        forwarded: &[],
        provenance: &[],
        payload: b"m",
    })
}

pub fn delivery_of(parts: MessageParts<'_>) -> Delivery {
    Delivery {
        message: Message::new(parts, &mut Vec::new()),
        identifiers: Identifiers::None,
        group: None,
        qos: parts.qos,
        retain: parts.retain,
        unchecked: false,
        stored: false,
    }
}

/// Defines tests of a server's responses, as rows of `name: server, input => output, ..;`.
macro_rules! sends {
    ($($name:ident: $server:expr, $($input:expr => $output:expr),+;)*) => {$(
        #[test]
        fn $name() {
            let mut server = $server;
            $(server.sends($input, $output);)+
        }
    )*};
}
pub(crate) use sends;

/// Defines tests of packets that a server refuses with an error, as rows of `name: server, input => reason;`.
macro_rules! fails {
    ($($name:ident: $server:expr, $input:expr => $reason:ident;)*) => {$(
        #[test]
        fn $name() {
            $server.fails($input, dunlin_codec::ReasonCode::$reason);
        }
    )*};
}
pub(crate) use fails;
