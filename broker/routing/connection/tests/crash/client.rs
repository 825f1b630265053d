//! Client that survives crashes of the broker: it keeps its session state and retransmits unacknowledged messages.

use std::collections::HashMap;
use std::num::NonZeroU16;

use dunlin_codec::{
    Ack, Decoded, Packet, PacketId, PropertiesBuf, Qos, ReasonCode, SubscribeFiltersBuf,
    SubscriptionOptions, UnsubscribeFiltersBuf, Version, decode,
};
use dunlin_session::client::{ConnectResponse, Connecting, Event, Options, Will};
use dunlin_session::{Client, Message, Outbound, SessionState};
use dunlin_time::Now;
use tokio::io::DuplexStream;

use crate::messages::MessageNumber;
use crate::wire::Wire;

/// Properties of a test client that stay the same for the whole test run.
#[derive(Clone, Copy, Debug)]
pub struct Profile {
    pub name: &'static str,
    pub version: Version,
    /// Seconds that the session outlives a connection. With 0, each connection starts clean.
    pub expiry: u32,
    pub receive_maximum: u16,
}

/// Event that a client observes.
#[derive(Debug)]
pub enum ClientEvent {
    Connected {
        present: bool,
    },
    /// The connection was closed or refused.
    Closed,
    /// The client has received PUBACK or PUBREC.
    Answered {
        number: MessageNumber,
        taken: bool,
    },
    Subscribed {
        filter: &'static str,
        granted: bool,
    },
    Unsubscribed {
        filter: &'static str,
    },
    Message(ReceivedMessage),
    /// The broker has violated the protocol.
    Broken(String),
}

/// Message that a client has received.
#[derive(Debug)]
pub struct ReceivedMessage {
    pub topic: String,
    pub payload: Vec<u8>,
    pub qos: Qos,
    pub retain: bool,
}

pub struct TestClient {
    pub profile: Profile,
    link: Link,
    /// Session state that the client keeps while it is offline.
    state: Option<SessionState>,
    /// Whether the next connection must start clean. Set if a CONNECT that can create a new session got no response:
    /// the broker may have the old session or a new one.
    must_start_clean: bool,
    /// Messages for which the client has no PUBACK, PUBCOMP or refusal yet.
    open: HashMap<PacketId, MessageNumber>,
    /// Unanswered SUBSCRIBE and UNSUBSCRIBE packets of this connection.
    requests: HashMap<PacketId, &'static str>,
}

enum Link {
    Offline,
    Connecting(Box<Connecting>, Wire),
    Online(Box<Client>, Wire),
}

impl TestClient {
    pub fn new(profile: Profile) -> Self {
        TestClient {
            profile,
            link: Link::Offline,
            state: None,
            must_start_clean: false,
            open: HashMap::new(),
            requests: HashMap::new(),
        }
    }

    pub fn is_persistent(&self) -> bool {
        self.profile.expiry > 0
    }

    pub fn is_offline(&self) -> bool {
        matches!(self.link, Link::Offline)
    }

    pub fn is_online(&self) -> bool {
        matches!(self.link, Link::Online(..))
    }

    /// Returns whether the client is online and all its packets were answered.
    pub fn is_quiet(&self) -> bool {
        self.is_online() && self.open.is_empty() && self.requests.is_empty()
    }

    /// Returns whether the next connection starts with a new session, even if `is_requested` is false.
    pub fn starts_clean(&self, is_requested: bool) -> bool {
        // A persistent MQTT 3 client can't start clean on request, because its new session wouldn't be persistent.
        let can_persist = self.profile.version.has_properties();
        !self.is_persistent() || self.must_start_clean || (is_requested && can_persist)
    }

    /// Connects to the broker. `over` is set if the session may have ended.
    pub fn connect(
        &mut self,
        now: Now,
        stream: DuplexStream,
        (clean, over): (bool, bool),
        will: Option<Will>,
    ) {
        let clean = self.starts_clean(clean);
        let options = Options {
            version: self.profile.version,
            client_id: self.profile.name.to_owned(),
            clean_start: clean,
            session_expiry: self.profile.expiry,
            keep_alive: 0,
            receive_maximum: NonZeroU16::new(self.profile.receive_maximum).expect("not zero"),
            will,
            ..Options::default()
        };
        let state = if clean {
            None
        } else {
            Some(self.state.take().unwrap_or_default())
        };
        if clean {
            self.open.clear();
        }
        self.must_start_clean = clean || (over && self.profile.version.has_properties());
        let mut wire = Wire::new(stream);
        let connecting = options.connect(now, state, &mut wire.output);
        self.link = Link::Connecting(Box::new(connecting.expect("a short CONNECT")), wire);
    }

    /// Publishes a message if the client is online and its send quota permits it. Returns whether the message was sent.
    pub fn publish(&mut self, now: Now, message: Message, number: MessageNumber) -> bool {
        let Link::Online(client, wire) = &mut self.link else {
            return false;
        };
        match client.publish(now, message, &mut wire.output) {
            Ok(packet_id) => {
                self.open.extend(packet_id.map(|id| (id, number)));
                true
            }
            Err(_) => false,
        }
    }

    pub fn subscribe(&mut self, now: Now, filter: &'static str, qos: Qos) {
        let Link::Online(client, wire) = &mut self.link else {
            return;
        };
        let mut filters = SubscribeFiltersBuf::new();
        let options = SubscriptionOptions {
            qos,
            ..SubscriptionOptions::default()
        };
        filters.push(filter, options).expect("a short filter");
        let properties = PropertiesBuf::new();
        let sent = client.subscribe(now, &filters, &properties, &mut wire.output);
        self.requests.insert(sent.expect("few requests"), filter);
    }

    pub fn unsubscribe(&mut self, now: Now, filter: &'static str) {
        let Link::Online(client, wire) = &mut self.link else {
            return;
        };
        let mut filters = UnsubscribeFiltersBuf::new();
        filters.push(filter).expect("a short filter");
        let properties = PropertiesBuf::new();
        let sent = client.unsubscribe(now, &filters, &properties, &mut wire.output);
        self.requests.insert(sent.expect("few requests"), filter);
    }

    /// Sends DISCONNECT. Returns whether the stream accepted all bytes.
    pub fn disconnect(&mut self, end_session: bool) -> bool {
        match std::mem::replace(&mut self.link, Link::Offline) {
            Link::Online(client, mut wire) => {
                let expiry = end_session.then_some(0);
                let state = client.disconnect(ReasonCode::Success, expiry, &mut wire.output);
                self.keep_state(Some(state));
                wire.write();
                wire.output.is_empty()
            }
            link => {
                self.link = link;
                self.drop_connection();
                false
            }
        }
    }

    /// Drops the connection without DISCONNECT. Returns its stream.
    pub fn drop_connection(&mut self) -> Option<Wire> {
        let (state, wire) = match std::mem::replace(&mut self.link, Link::Offline) {
            Link::Offline => return None,
            Link::Connecting(connecting, wire) => (connecting.into_state(), wire),
            Link::Online(client, wire) => (Some(client.into_state()), wire),
        };
        self.keep_state(state);
        Some(wire)
    }

    fn keep_state(&mut self, state: Option<SessionState>) {
        self.state = state.filter(|_| self.is_persistent());
        if let Some(state) = &mut self.state
            && state.outbound.inflight_len() == 0
        {
            // Resets the packet ID counter, because many real clients reuse low packet IDs early, too.
            state.outbound = Outbound::default();
        }
        if self.state.is_none() {
            self.open.clear();
        }
        self.requests.clear();
    }

    /// Reads and handles packets, and adds the observed events to `events`. Returns whether there was any activity.
    pub fn handle_input(&mut self, now: Now, events: &mut Vec<ClientEvent>) -> bool {
        let (Link::Connecting(_, wire) | Link::Online(_, wire)) = &mut self.link else {
            return false;
        };
        let mut had_activity = wire.write();
        let is_open = wire.read();
        let input = std::mem::take(&mut wire.input);
        let mut rest = &input[..];
        loop {
            match decode(rest, self.profile.version, u32::MAX) {
                Ok(Decoded::Packet { packet, length }) => {
                    rest = &rest[length..];
                    had_activity = true;
                    if !self.handle_packet(now, packet, events) {
                        break;
                    }
                }
                Ok(Decoded::Incomplete { .. }) => break,
                Err(error) => {
                    events.push(ClientEvent::Broken(error.to_string()));
                    break;
                }
            }
        }
        if let Link::Connecting(_, wire) | Link::Online(_, wire) = &mut self.link {
            wire.input = rest.to_vec();
            had_activity |= wire.write();
        }
        if !is_open && self.drop_connection().is_some() {
            events.push(ClientEvent::Closed);
        }
        had_activity
    }

    /// Handles a packet. Returns `false` if the connection has ended.
    fn handle_packet(
        &mut self,
        now: Now,
        packet: Packet<'_>,
        events: &mut Vec<ClientEvent>,
    ) -> bool {
        match std::mem::replace(&mut self.link, Link::Offline) {
            Link::Offline => false,
            Link::Connecting(connecting, wire) => {
                self.handle_connack(now, *connecting, wire, packet, events)
            }
            Link::Online(mut client, mut wire) => {
                self.note_ack(&packet, events);
                let event = client.receive(now, packet, &mut wire.output);
                let outcome = self.handle_event(event, &mut client, &mut wire, events);
                self.link = Link::Online(client, wire);
                outcome
            }
        }
    }

    fn handle_connack(
        &mut self,
        now: Now,
        mut connecting: Connecting,
        mut wire: Wire,
        packet: Packet<'_>,
        events: &mut Vec<ClientEvent>,
    ) -> bool {
        match connecting.receive(now, packet, &mut wire.output) {
            Ok(ConnectResponse::Connected(connected)) => {
                let present = connected.connack.session_present;
                if !present {
                    self.open.clear();
                }
                self.must_start_clean = false;
                self.link = Link::Online(Box::new(connected.client), wire);
                events.push(ClientEvent::Connected { present });
                true
            }
            Ok(ConnectResponse::Challenge(_)) => {
                unreachable!("CONNECT had no authentication method")
            }
            Err(failure) => {
                self.keep_state(connecting.into_state());
                // A refused CONNECT creates no session. If the disk is full, the broker refuses clients with 0x88
                // (Server unavailable).
                let refusals = [ReasonCode::ServerBusy, ReasonCode::ServerUnavailable];
                if !refusals.contains(&failure.reason) {
                    events.push(ClientEvent::Broken(failure.to_string()));
                }
                events.push(ClientEvent::Closed);
                false
            }
        }
    }

    fn note_ack(&mut self, packet: &Packet<'_>, events: &mut Vec<ClientEvent>) {
        let (Packet::Puback(ack) | Packet::Pubrec(ack)) = packet else {
            return;
        };
        let Ack {
            packet_id, reason, ..
        } = *ack;
        if let Some(&number) = self.open.get(&packet_id) {
            let taken = !reason.is_error();
            events.push(ClientEvent::Answered { number, taken });
        }
    }

    fn handle_event(
        &mut self,
        event: Result<Event<'_>, dunlin_session::Failure>,
        client: &mut Client,
        wire: &mut Wire,
        events: &mut Vec<ClientEvent>,
    ) -> bool {
        match event {
            Ok(Event::Message(incoming)) => {
                events.push(ClientEvent::Message(ReceivedMessage {
                    topic: incoming.topic.as_str().to_owned(),
                    payload: incoming.publish.payload.to_vec(),
                    qos: incoming.publish.qos,
                    retain: incoming.publish.retain,
                }));
                if let Some(acknowledgement) = incoming.acknowledgement {
                    client.acknowledge(acknowledgement, ReasonCode::Success, &mut wire.output);
                }
            }
            Ok(Event::Published { packet_id, .. }) => {
                self.open.remove(&packet_id);
            }
            Ok(Event::Subscribed(ack)) => {
                let granted = ack.reasons.iter().all(|reason| !reason.is_error());
                if let Some(filter) = self.requests.remove(&ack.packet_id) {
                    events.push(ClientEvent::Subscribed { filter, granted });
                }
            }
            Ok(Event::Unsubscribed(ack)) => {
                if let Some(filter) = self.requests.remove(&ack.packet_id) {
                    events.push(ClientEvent::Unsubscribed { filter });
                }
            }
            // Other events need no action. After a DISCONNECT from the broker, the stream ends.
            Ok(_) => {}
            Err(failure) => {
                events.push(ClientEvent::Broken(failure.to_string()));
                return false;
            }
        }
        true
    }
}
