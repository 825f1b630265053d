//! Simulation of a client and a server whose connection can break after any byte.

use std::collections::VecDeque;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{Decoded, Packet, Qos, ReasonCode, Version, decode};
use dunlin_session::client::{ConnectResponse, Connecting, Event, Options};
use dunlin_session::{
    AcceptOptions, Client, ClientRequest, DeferredAck, Delivery, Handshake, Identifiers,
    IncomingPublish, Message, MessageParts, SendOutcome, Server, ServerOptions, SessionId,
    SessionState,
};
use dunlin_time::Now;

use crate::ledger::{Ledger, Number, topic_of};
use crate::scenario::{Endpoint, Scenario, Step};

const KEEP_ALIVE: u16 = 10;

/// Runs a scenario, then delivers all remaining messages and checks the result.
///
/// # Panics
/// A message above QoS 0 was lost, a QoS 2 message was duplicated, messages changed their order, a Receive Maximum was
/// exceeded, or one side refused a packet of the other.
pub fn play(scenario: &Scenario) {
    let mut world = World::new(scenario);
    for step in &scenario.steps {
        world.step(step);
    }
    world.finish();
}

struct World {
    now: Now,
    version: Version,
    server_options: ServerOptions,
    options: Options,
    /// Maximum inflight messages on the current connection, by sender.
    windows: [usize; 2],
    client: ClientEnd,
    server: ServerEnd,
    /// State of the server's session while the client is offline.
    stored: Option<SessionState>,
    /// Whether it is unknown if the server has the client's session or a new one. True from a CONNECT that starts clean
    /// or without session state until CONNACK.
    is_session_unknown: bool,
    sides: [Side; 2],
    /// Reference models of the messages that each side sends, by sender.
    ledgers: [Ledger; 2],
    next_unique_id: Number,
}

enum ClientEnd {
    Offline(Option<SessionState>),
    Connecting(Connecting),
    Online(Box<Client>),
}

enum ServerEnd {
    Offline,
    Handshake,
    Online(Box<Server>),
}

/// State of the application on one side, and of the data in transit to this side.
#[derive(Default)]
struct Side {
    /// Published messages that can't be sent yet, because this side is offline or its send quota is used up.
    backlog: VecDeque<(Number, Qos)>,
    /// Bytes that the other side has sent and this side hasn't received yet.
    pipe: VecDeque<u8>,
    /// Received bytes of an incomplete packet.
    partial: Vec<u8>,
    defers: bool,
    waiting: Vec<(DeferredAck, Number, Qos)>,
}

impl World {
    fn new(scenario: &Scenario) -> Self {
        let version = if scenario.mqtt5 {
            Version::Mqtt5
        } else {
            Version::Mqtt311
        };
        let server_options = ServerOptions {
            topic_alias_maximum: u16::from(scenario.aliases % 4),
            ..ServerOptions::default()
        };
        let options = Options {
            version,
            client_id: "pair".to_owned(),
            session_expiry: u32::MAX,
            keep_alive: KEEP_ALIVE,
            topic_alias_maximum: u16::from(scenario.aliases % 4),
            ..Options::default()
        };
        World {
            now: Now::default(),
            version,
            server_options,
            options,
            windows: [1, 1],
            client: ClientEnd::Offline(None),
            server: ServerEnd::Offline,
            stored: None,
            is_session_unknown: false,
            sides: Default::default(),
            ledgers: Default::default(),
            next_unique_id: 0,
        }
    }

    fn step(&mut self, step: &Step) {
        match *step {
            Step::Publish { from, qos } => {
                let qos = Qos::from_u8(qos % 3).expect("below 3");
                let message = (self.next_unique_id, qos);
                self.next_unique_id += 1;
                self.sides[from as usize].backlog.push_back(message);
                self.publish_waiting(from);
            }
            Step::Deliver { to, bytes } => self.deliver_bytes(to, bytes.into()),
            Step::Defer { at, yes } => self.sides[at as usize].defers = yes,
            Step::Acknowledge { at, which, refuse } => self.acknowledge(at, which.into(), refuse),
            Step::Break => self.break_connection(),
            Step::Connect { clean, windows } => self.connect(clean, windows),
            Step::Wait { seconds } => self.wait(Duration::from_secs(seconds.into())),
        }
    }

    /// Delivers all remaining messages, reconnects if necessary, and checks that no message was lost.
    fn finish(&mut self) {
        self.sides.iter_mut().for_each(|side| side.defers = false);
        for _round in 0..10_000 {
            if matches!(self.client, ClientEnd::Offline(_)) {
                self.connect(false, [2, 2]);
            }
            for end in [Endpoint::Client, Endpoint::Server] {
                self.deliver_bytes(end, usize::MAX);
                while !self.sides[end as usize].waiting.is_empty() {
                    self.acknowledge(end, 0, false);
                }
                self.publish_waiting(end);
            }
            if self.is_at_rest() {
                self.ledgers.iter().for_each(Ledger::check_nothing_lost);
                return self.check_nothing_kept();
            }
        }
        panic!("the flows never complete");
    }

    fn is_at_rest(&self) -> bool {
        let quiet = |side: &Side| side.pipe.is_empty() && side.backlog.is_empty();
        matches!(self.client, ClientEnd::Online(_)) && self.sides.iter().all(quiet)
    }

    fn check_nothing_kept(&mut self) {
        let offline = ClientEnd::Offline(None);
        let (ClientEnd::Online(client), ServerEnd::Online(session)) = (
            std::mem::replace(&mut self.client, offline),
            std::mem::replace(&mut self.server, ServerEnd::Offline),
        ) else {
            panic!("not connected");
        };
        for state in [client.into_state(), session.into_state()] {
            assert_eq!(state.outbound.inflight_len(), 0);
            assert!(state.received.is_empty());
        }
    }

    fn connect(&mut self, clean: bool, windows: [u8; 2]) {
        self.break_connection();
        self.set_windows(windows.map(|window| u16::from(window % 4) + 1));
        let state = match &mut self.client {
            ClientEnd::Offline(state) => state.take(),
            _ => None,
        };
        let clean = clean || self.is_session_unknown;
        self.is_session_unknown = clean || state.is_none();
        if clean {
            self.ledgers[Endpoint::Client as usize].discard_session();
        }
        self.options.clean_start = clean;
        let mut out = Vec::new();
        let connecting = self.options.connect(self.now, state, &mut out);
        self.client = ClientEnd::Connecting(connecting.expect("a short CONNECT"));
        self.server = ServerEnd::Handshake;
        self.send(Endpoint::Client, &out);
    }

    fn set_windows(&mut self, [client, server]: [u16; 2]) {
        // Each side of an MQTT 3 connection must limit its own inflight messages, because MQTT 3 has no Receive
        // Maximum. In MQTT 5, its own limit is higher, so that the Receive Maximum of the other side applies.
        let spare = u16::from(self.version.has_properties());
        self.server_options.receive_maximum = client;
        self.server_options.maximum_inflight = server + spare;
        self.options.receive_maximum = NonZeroU16::new(server).expect("not zero");
        self.options.maximum_inflight = client + spare;
        self.windows = [client.into(), server.into()];
    }

    fn break_connection(&mut self) {
        for side in &mut self.sides {
            side.pipe.clear();
            side.partial.clear();
            side.waiting.clear();
        }
        let offline = ClientEnd::Offline(None);
        self.client = ClientEnd::Offline(match std::mem::replace(&mut self.client, offline) {
            ClientEnd::Offline(state) => state,
            ClientEnd::Connecting(connecting) => connecting.into_state(),
            ClientEnd::Online(client) if client.session_expiry() == 0 => {
                self.ledgers[Endpoint::Client as usize].discard_session();
                None
            }
            ClientEnd::Online(client) => Some(client.into_state()),
        });
        if let ServerEnd::Online(session) = std::mem::replace(&mut self.server, ServerEnd::Offline)
        {
            let persists = session.session_expiry() > 0;
            self.stored = persists.then(|| session.into_state());
            if !persists {
                self.ledgers[Endpoint::Server as usize].discard_session();
            }
        }
    }

    fn wait(&mut self, duration: Duration) {
        self.now = self.now + duration;
        let mut out = Vec::new();
        let client = match &mut self.client {
            ClientEnd::Online(client) => client.handle_keep_alive_timer(self.now, &mut out),
            _ => Ok(()),
        };
        self.send(Endpoint::Client, &out);
        let server = match &self.server {
            ServerEnd::Online(session) => session.check_keep_alive(self.now),
            _ => Ok(()),
        };
        if client.and(server).is_err() {
            self.break_connection();
        }
    }

    /// Sends the messages in this side's backlog as far as its send quota permits.
    fn publish_waiting(&mut self, end: Endpoint) {
        while let Some((number, qos)) = self.sides[end as usize].backlog.front().copied() {
            let mut out = Vec::new();
            let sent = match (end, &mut self.client, &mut self.server) {
                (Endpoint::Client, ClientEnd::Online(client), _) => {
                    let ready = qos == Qos::AtMostOnce || client.send_quota() > 0;
                    ready
                        && client
                            .publish(self.now, message(number, qos), &mut out)
                            .is_ok()
                }
                (Endpoint::Server, _, ServerEnd::Online(session)) => {
                    let ready = qos == Qos::AtMostOnce || session.send_quota() > 0;
                    let delivery = delivery(number, qos);
                    ready && session.deliver(self.now.wall, delivery, &mut out) == SendOutcome::Sent
                }
                _ => false,
            };
            if !sent {
                return;
            }
            self.sides[end as usize].backlog.pop_front();
            self.ledgers[end as usize].submitted(number, qos);
            self.send(end, &out);
        }
    }

    fn acknowledge(&mut self, at: Endpoint, which: usize, refuse: bool) {
        let waiting = &mut self.sides[at as usize].waiting;
        if waiting.is_empty() {
            return;
        }
        let (handle, number, qos) = waiting.swap_remove(which % waiting.len());
        let ledger = &mut self.ledgers[at.other() as usize];
        let reason = if refuse {
            ledger.refused(number);
            ReasonCode::QuotaExceeded
        } else {
            ledger.taken(number, qos);
            ReasonCode::Success
        };
        let mut out = Vec::new();
        match (at, &mut self.client, &mut self.server) {
            (Endpoint::Client, ClientEnd::Online(client), _) => {
                client.acknowledge_deferred(handle, reason, &mut out)
            }
            (Endpoint::Server, _, ServerEnd::Online(session)) => {
                session.acknowledge_deferred(handle, reason, &mut out);
            }
            _ => panic!("a deferred message has no connection"),
        }
        self.send(at, &out);
    }

    /// Sends packets to the other side, after the sender's reference model has checked them.
    fn send(&mut self, from: Endpoint, bytes: &[u8]) {
        let mut rest = bytes;
        while let Ok(Decoded::Packet { packet, length }) = decode(rest, self.version, u32::MAX) {
            self.ledgers[from as usize].sent(&packet);
            rest = &rest[length..];
        }
        assert!(rest.is_empty(), "not packets: {rest:?}");
        self.sides[from.other() as usize].pipe.extend(bytes);
    }

    fn deliver_bytes(&mut self, to: Endpoint, bytes: usize) {
        let side = &mut self.sides[to as usize];
        let count = bytes.min(side.pipe.len());
        side.partial.extend(side.pipe.drain(..count));
        let partial = std::mem::take(&mut side.partial);
        let mut rest = &partial[..];
        while let Decoded::Packet { packet, length } =
            decode(rest, self.version, u32::MAX).expect("well-formed packets")
        {
            self.ledgers[to as usize].answered(&packet);
            match to {
                Endpoint::Client => self.client_receives(packet),
                Endpoint::Server => self.server_receives(packet),
            }
            rest = &rest[length..];
        }
        self.sides[to as usize].partial = rest.to_vec();
        self.publish_waiting(to);
    }

    fn client_receives(&mut self, packet: Packet<'_>) {
        let mut out = Vec::new();
        match &mut self.client {
            ClientEnd::Connecting(connecting) => {
                let response = connecting.receive(self.now, packet, &mut out);
                let ConnectResponse::Connected(connected) = response.expect("an accepted CONNECT")
                else {
                    panic!("a challenge without an authentication method");
                };
                self.client = ClientEnd::Online(Box::new(connected.client));
                self.is_session_unknown = false;
                let window = self.windows[Endpoint::Client as usize];
                self.ledgers[Endpoint::Client as usize].connected(window);
            }
            ClientEnd::Online(client) => {
                let event = client
                    .receive(self.now, packet, &mut out)
                    .expect("conforms");
                if let Event::Message(incoming) = event {
                    let respond = self.respond(Endpoint::Client, &incoming);
                    if let (Some(ack), ClientEnd::Online(client)) =
                        (incoming.acknowledgement, &mut self.client)
                    {
                        match respond {
                            Response::Now => client.acknowledge(ack, ReasonCode::Success, &mut out),
                            Response::Later(number) => {
                                let handle = client.defer(ack);
                                let waits = (handle, number, incoming.publish.qos);
                                self.sides[Endpoint::Client as usize].waiting.push(waits);
                            }
                        }
                    }
                }
            }
            ClientEnd::Offline(_) => panic!("bytes were sent to an offline client"),
        }
        self.send(Endpoint::Client, &out);
    }

    fn server_receives(&mut self, packet: Packet<'_>) {
        let mut out = Vec::new();
        match &mut self.server {
            ServerEnd::Handshake => self.server_connects(&packet, &mut out),
            ServerEnd::Online(session) => {
                let request = session
                    .receive(self.now, packet, &mut out)
                    .expect("conforms");
                if let ClientRequest::Publish(incoming) = request {
                    let respond = self.respond(Endpoint::Server, &incoming);
                    if let (Some(ack), ServerEnd::Online(session)) =
                        (incoming.acknowledgement, &mut self.server)
                    {
                        match respond {
                            Response::Now => {
                                session.acknowledge(ack, ReasonCode::Success, &mut out)
                            }
                            Response::Later(number) => {
                                let handle = session.defer(ack);
                                let waits = (handle, number, incoming.publish.qos);
                                self.sides[Endpoint::Server as usize].waiting.push(waits);
                            }
                        }
                    }
                }
            }
            ServerEnd::Offline => panic!("bytes were sent to an offline server"),
        }
        self.send(Endpoint::Server, &out);
    }

    fn server_connects(&mut self, connect: &Packet<'_>, out: &mut Vec<u8>) {
        let negotiated = Handshake::new(Arc::new(self.server_options.clone()))
            .connect(connect)
            .expect("conforms");
        let ledger = &mut self.ledgers[Endpoint::Server as usize];
        if negotiated.clean_start {
            self.stored = None;
            ledger.discard_session();
        }
        ledger.connected(self.windows[Endpoint::Server as usize]);
        let accepted = AcceptOptions {
            state: self.stored.take(),
            authentication_data: None,
        };
        let mut session = negotiated.accept(self.now, accepted, out);
        session.resume(self.now.wall, out);
        self.server = ServerEnd::Online(Box::new(session));
    }

    /// Lets the application on this side accept a received message now, or defer its acknowledgement.
    fn respond(&mut self, at: Endpoint, incoming: &IncomingPublish<'_>) -> Response {
        let ledger = &mut self.ledgers[at.other() as usize];
        let number = ledger.arrived(incoming.topic.as_str(), &incoming.publish);
        if self.sides[at as usize].defers && incoming.acknowledgement.is_some() {
            return Response::Later(number);
        }
        ledger.taken(number, incoming.publish.qos);
        Response::Now
    }
}

enum Response {
    Now,
    Later(Number),
}

fn message(number: Number, qos: Qos) -> Message {
    let parts = MessageParts {
        publisher: SessionId::new(0, 1),
        qos,
        retain: false,
        expires: None,
        topic: &topic_of(number),
        forwarded: &[],
        provenance: &[],
        payload: &number.to_be_bytes(),
    };
    Message::new(parts, &mut Vec::new())
}

fn delivery(number: Number, qos: Qos) -> Delivery {
    Delivery {
        message: message(number, qos),
        identifiers: Identifiers::None,
        group: None,
        qos,
        retain: false,
        unchecked: false,
        stored: false,
    }
}
