//! A simulated MQTT client with one connection. The state of a persistent session can be passed to the next client. No
//! method blocks.

mod presence;

use std::collections::HashMap;
use std::num::NonZeroU16;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use dunlin_codec::{
    Decoded, Packet, PacketId, PropertiesBuf, Qos, ReasonCode, SubscribeFiltersBuf,
    SubscriptionOptions, UnsubscribeFiltersBuf, Version, decode,
};

use dunlin_queues::{DELIVERY_COUNT_PROPERTY, OFFSET_PROPERTY, PARTITION_PROPERTY};
use dunlin_session::client::{ConnectResponse, Connecting, Event, Options, Will};
use dunlin_session::{
    Acknowledgement, Client as MqttClient, Message, MessageParts, SessionId, SessionState,
};
use dunlin_time::Now;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};

use crate::checker::Retain;
use crate::features::PASSWORD;
use crate::wake::WakeFlag;
pub use presence::PresenceEvent;

/// Expiry interval of persistent sessions. No run is that long, so only a wrong clock could end them.
const SESSION_EXPIRY_SECS: u32 = 7 * 24 * 3600;

const SLOW_RECEIVE_MAXIMUM: NonZeroU16 = NonZeroU16::new(2).unwrap();

/// An event that a simulated client reports.
#[derive(Debug, PartialEq, Eq)]
pub enum ClientEvent {
    /// The broker accepted the connection, this long after CONNECT.
    Connected {
        waited: Duration,
    },
    /// The broker no longer has the client's persistent session, and has started a new one. [`ClientEvent::Connected`]
    /// follows.
    SessionLost,
    /// The broker refused the connection, this long after CONNECT. [`ClientEvent::Closed`] follows.
    Refused {
        waited: Duration,
    },
    /// The broker sent DISCONNECT with this reason code.
    Disconnected(ReasonCode),
    Closed,
    /// The client received PUBACK or PUBREC for the message with this number.
    Acknowledged {
        number: u64,
        accepted: bool,
    },
    Subscribed {
        filter: &'static str,
        granted: bool,
    },
    Message {
        number: u64,
        qos: Qos,
        /// Whether the RETAIN flag is set, because the message was published before the client subscribed.
        retained: bool,
    },
    /// A message from a queue, which the caller must [acknowledge](Client::acknowledge).
    Job {
        number: u64,
        ack: Acknowledgement,
    },
    /// A message from a stream.
    Replayed {
        number: u64,
        partition: u16,
        offset: u64,
    },
    /// A connect or disconnect of any client.
    Presence(PresenceEvent),
    /// The broker violated the MQTT protocol.
    ProtocolError(String),
}

pub struct Client {
    state: ClientState,
    stream: DuplexStream,
    opened_at: Now,
    /// Set when the stream may have something to read.
    is_readable: Arc<WakeFlag>,
    input: Vec<u8>,
    output: Vec<u8>,
    written_bytes: usize,
    /// Unacknowledged PUBLISH packets, with their message numbers.
    unacknowledged: HashMap<PacketId, u64>,
    /// Unacknowledged SUBSCRIBE and UNSUBSCRIBE packets, with their filters.
    requests: HashMap<PacketId, &'static str>,
    /// Whether the client has been connected with this session before, so that the broker must still have the session.
    has_session: bool,
    /// Number of bytes that follow the number in each published message.
    pub padding_bytes: usize,
    /// Expiry interval of published messages.
    pub message_expiry: Option<Duration>,
    /// Acknowledgements that the client holds back while it hangs. Bounded by its Receive Maximum.
    held: Option<Vec<Acknowledgement>>,
}

/// Client state of a persistent session between two connections.
#[derive(Default)]
pub struct SavedSession {
    state: Option<SessionState>,
    unacknowledged: HashMap<PacketId, u64>,
    has_session: bool,
}

enum ClientState {
    Connecting(Box<Connecting>),
    Connected(Box<MqttClient>),
    /// The connection has ended. Contains the session state that it has left, if any.
    Closed(Option<SessionState>),
}

impl Client {
    /// Connects to a broker. The session is persistent if `saved` is set.
    pub fn connect(
        client_id: String,
        saved: Option<SavedSession>,
        will: Option<Will>,
        now: Now,
        stream: DuplexStream,
    ) -> Self {
        let options = Options {
            client_id,
            will,
            ..Options::default()
        };
        Self::connect_with(options, saved, now, stream)
    }

    /// Connects with a small Receive Maximum, so that the broker must keep the messages while the client [hangs](Client::hang).
    pub fn connect_slow(
        client_id: String,
        saved: Option<SavedSession>,
        now: Now,
        stream: DuplexStream,
    ) -> Self {
        let options = Options {
            client_id,
            receive_maximum: SLOW_RECEIVE_MAXIMUM,
            ..Options::default()
        };
        Self::connect_with(options, saved, now, stream)
    }

    /// Connects with the name of a managed user, which is also the client ID.
    pub fn log_in(
        user: String,
        saved: Option<SavedSession>,
        now: Now,
        stream: DuplexStream,
    ) -> Self {
        let options = Options {
            client_id: user.clone(),
            username: Some(user),
            password: Some(PASSWORD.into()),
            ..Options::default()
        };
        Self::connect_with(options, saved, now, stream)
    }

    fn connect_with(
        options: Options,
        saved: Option<SavedSession>,
        now: Now,
        stream: DuplexStream,
    ) -> Self {
        let options = Options {
            keep_alive: 0,
            clean_start: saved.is_none(),
            session_expiry: if saved.is_some() {
                SESSION_EXPIRY_SECS
            } else {
                0
            },
            ..options
        };
        let SavedSession {
            state,
            unacknowledged,
            has_session,
        } = saved.unwrap_or_default();
        // Without a state, resuming a session is an error. The server may already have the session, because an earlier
        // CONNACK was lost.
        let state = state.or_else(|| (!options.clean_start).then(SessionState::default));
        let mut output = Vec::new();
        let connecting = options.connect(now, state, &mut output);
        let is_readable = Arc::<WakeFlag>::default();
        is_readable.set();
        Client {
            is_readable,
            state: ClientState::Connecting(Box::new(
                connecting.expect("the CONNECT packet is small"),
            )),
            stream,
            opened_at: now,
            input: Vec::new(),
            output,
            written_bytes: 0,
            unacknowledged,
            requests: HashMap::new(),
            has_session,
            padding_bytes: 0,
            message_expiry: None,
            held: None,
        }
    }

    /// Abandons the connection without DISCONNECT. Returns the session state, and the stream, which the caller may keep
    /// open.
    pub fn disconnect(mut self) -> (SavedSession, DuplexStream) {
        self.close();
        let ClientState::Closed(state) = self.state else {
            unreachable!("close() sets this state");
        };
        let saved = SavedSession {
            state,
            unacknowledged: self.unacknowledged,
            has_session: self.has_session,
        };
        (saved, self.stream)
    }

    /// Sends DISCONNECT, after which the client can only be [disconnected](Client::disconnect).
    pub fn send_disconnect(&mut self, reason: ReasonCode) {
        self.state = match std::mem::replace(&mut self.state, ClientState::Closed(None)) {
            ClientState::Connected(client) => {
                ClientState::Closed(Some(client.disconnect(reason, None, &mut self.output)))
            }
            state => state,
        };
        self.write();
    }

    pub fn is_connected(&self) -> bool {
        matches!(self.state, ClientState::Connected(_))
    }

    /// Returns whether all sent packets have been acknowledged.
    pub fn is_idle(&self) -> bool {
        self.unacknowledged.is_empty() && self.requests.is_empty()
    }

    /// Publishes a message whose payload starts with its number, or an empty message to clear the topic.
    pub fn publish(&mut self, now: Now, topic: &str, qos: Qos, retain: Retain, number: u64) {
        let ClientState::Connected(client) = &mut self.state else {
            return;
        };
        let payload = match retain {
            Retain::Clear => Vec::new(),
            Retain::No | Retain::Set => {
                [&number.to_be_bytes()[..], &vec![b'.'; self.padding_bytes]].concat()
            }
        };
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos,
            retain: retain != Retain::No,
            expires: self.message_expiry.map(|interval| now.wall + interval),
            topic,
            forwarded: &[],
            provenance: &[],
            payload: &payload,
        };
        let message = Message::new(parts, &mut Vec::new());
        // If the send quota is used up, the message is not sent.
        if let Ok(Some(id)) = client.publish(now, message, &mut self.output) {
            self.unacknowledged.insert(id, number);
        }
    }

    pub fn subscribe(&mut self, now: Now, filter: &'static str, qos: Qos) {
        if let ClientState::Connected(client) = &mut self.state {
            let options = SubscriptionOptions {
                qos,
                ..SubscriptionOptions::default()
            };
            let mut filters = SubscribeFiltersBuf::new();
            filters.push(filter, options).expect("the filter is short");
            let sent = client.subscribe(now, &filters, &PropertiesBuf::new(), &mut self.output);
            self.requests
                .insert(sent.expect("packet IDs are available"), filter);
        }
    }

    pub fn unsubscribe(&mut self, now: Now, filter: &'static str) {
        if let ClientState::Connected(client) = &mut self.state {
            let mut filters = UnsubscribeFiltersBuf::new();
            filters.push(filter).expect("the filter is short");
            let sent = client.unsubscribe(now, &filters, &PropertiesBuf::new(), &mut self.output);
            self.requests
                .insert(sent.expect("packet IDs are available"), filter);
        }
    }

    /// Answers a [`ClientEvent::Job`] of the current connection.
    pub fn acknowledge(&mut self, ack: Acknowledgement, reason: ReasonCode) {
        if let ClientState::Connected(client) = &mut self.state {
            client.acknowledge(ack, reason, &mut self.output);
            self.write();
        }
    }

    /// Stops acknowledging messages until [`Client::resume`].
    pub fn hang(&mut self) {
        self.held.get_or_insert_default();
    }

    pub fn is_hanging(&self) -> bool {
        self.held.is_some()
    }

    /// Sends the acknowledgements that the client has held back.
    pub fn resume(&mut self) {
        for ack in self.held.take().into_iter().flatten() {
            self.acknowledge(ack, ReasonCode::Success);
        }
    }

    /// Sends pending data and handles received packets. Returns whether there were any.
    pub fn poll(&mut self, now: Now, events: &mut Vec<ClientEvent>) -> bool {
        let mut has_progress = self.write();
        if !self.is_readable.take() {
            return has_progress;
        }
        let waker = Waker::from(self.is_readable.clone());
        let is_open = read_available(&mut self.stream, &mut self.input, &waker);
        let input = std::mem::take(&mut self.input);
        let mut rest = &input[..];
        while !matches!(self.state, ClientState::Closed(_)) {
            match decode(rest, Version::Mqtt5, u32::MAX) {
                Ok(Decoded::Packet { packet, length }) => {
                    rest = &rest[length..];
                    has_progress = true;
                    if let Err(what) = self.handle_packet(now, packet, events) {
                        events.push(ClientEvent::ProtocolError(what));
                        self.state = ClientState::Closed(None);
                    }
                }
                Ok(Decoded::Incomplete { .. }) => break,
                Err(error) => {
                    events.push(ClientEvent::ProtocolError(error.to_string()));
                    self.state = ClientState::Closed(None);
                }
            }
        }
        self.input = rest.to_vec();
        has_progress |= self.write();
        if !is_open && !matches!(self.state, ClientState::Closed(_)) {
            self.close();
            events.push(ClientEvent::Closed);
        }
        has_progress
    }

    fn close(&mut self) {
        let state = match std::mem::replace(&mut self.state, ClientState::Closed(None)) {
            ClientState::Connecting(connecting) => connecting.into_state(),
            ClientState::Connected(client) => Some(client.into_state()),
            ClientState::Closed(state) => state,
        };
        self.state = ClientState::Closed(state);
    }

    fn handle_packet(
        &mut self,
        now: Now,
        packet: Packet<'_>,
        events: &mut Vec<ClientEvent>,
    ) -> Result<(), String> {
        match std::mem::replace(&mut self.state, ClientState::Closed(None)) {
            ClientState::Closed(state) => {
                self.state = ClientState::Closed(state);
                Ok(())
            }
            ClientState::Connecting(mut connecting) => {
                match connecting.receive(now, packet, &mut self.output) {
                    Ok(ConnectResponse::Connected(connected)) => {
                        if self.has_session && !connected.connack.session_present {
                            self.unacknowledged.clear();
                            events.push(ClientEvent::SessionLost);
                        }
                        self.has_session = true;
                        self.state = ClientState::Connected(Box::new(connected.client));
                        let waited = now.monotonic - self.opened_at.monotonic;
                        events.push(ClientEvent::Connected { waited });
                        Ok(())
                    }
                    Ok(ConnectResponse::Challenge(_)) => Err("unexpected AUTH challenge".into()),
                    // The broker refused the connection. The client tries again later.
                    Err(_) => {
                        self.state = ClientState::Closed(connecting.into_state());
                        let waited = now.monotonic - self.opened_at.monotonic;
                        events.push(ClientEvent::Refused { waited });
                        events.push(ClientEvent::Closed);
                        Ok(())
                    }
                }
            }
            ClientState::Connected(mut client) => {
                if let Packet::Puback(ack) | Packet::Pubrec(ack) = &packet
                    && let Some(number) = self.unacknowledged.get(&ack.packet_id)
                {
                    let (number, accepted) = (*number, !ack.reason.is_error());
                    events.push(ClientEvent::Acknowledged { number, accepted });
                }
                if let Packet::Disconnect(disconnect) = &packet {
                    events.push(ClientEvent::Disconnected(disconnect.reason));
                }
                let event = client.receive(now, packet, &mut self.output);
                let event = event.map_err(|error| error.to_string())?;
                self.handle_event(event, &mut client, events)?;
                self.state = ClientState::Connected(client);
                Ok(())
            }
        }
    }

    fn handle_event(
        &mut self,
        event: Event<'_>,
        client: &mut MqttClient,
        events: &mut Vec<ClientEvent>,
    ) -> Result<(), String> {
        match event {
            Event::Message(mut incoming) => {
                let publish = &incoming.publish;
                if let Some(event) = PresenceEvent::decode(publish.payload) {
                    events.push(ClientEvent::Presence(event));
                } else if !publish.payload.is_empty() {
                    let number = *publish.payload.first_chunk().ok_or("unexpected payload")?;
                    let number = u64::from_be_bytes(number);
                    events.push(match publish.properties.user_properties().next() {
                        Some((DELIVERY_COUNT_PROPERTY, _)) => {
                            let ack = incoming.acknowledgement.take().ok_or("job with QoS 0")?;
                            ClientEvent::Job { number, ack }
                        }
                        Some((OFFSET_PROPERTY, offset)) => {
                            let offset = offset.parse().map_err(|_| "invalid offset")?;
                            let partition = publish
                                .properties
                                .user_properties()
                                .find(|(name, _)| *name == PARTITION_PROPERTY);
                            let partition = partition
                                .map_or("0", |(_, index)| index)
                                .parse()
                                .map_err(|_| "invalid partition")?;
                            ClientEvent::Replayed {
                                number,
                                partition,
                                offset,
                            }
                        }
                        _ => ClientEvent::Message {
                            number,
                            qos: publish.qos,
                            retained: publish.retain,
                        },
                    });
                }
                if let Some(held) = &mut self.held {
                    held.extend(incoming.acknowledgement);
                } else if let Some(acknowledgement) = incoming.acknowledgement {
                    client.acknowledge(acknowledgement, ReasonCode::Success, &mut self.output);
                }
            }
            Event::Published { packet_id, .. } => drop(self.unacknowledged.remove(&packet_id)),
            Event::Subscribed(ack) => {
                let granted = ack.reasons.iter().all(|reason| !reason.is_error());
                if let Some(filter) = self.requests.remove(&ack.packet_id) {
                    events.push(ClientEvent::Subscribed { filter, granted });
                }
            }
            Event::Unsubscribed(ack) => drop(self.requests.remove(&ack.packet_id)),
            // Other events need no action. If the broker has sent DISCONNECT, it also closes the connection.
            _ => {}
        }
        Ok(())
    }

    /// Sends pending output to the broker. Returns whether anything was sent. Errors are ignored, because the next read
    /// detects a closed connection.
    pub fn write(&mut self) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        let mut written = 0;
        while written < self.output.len() {
            let rest = &self.output[written..];
            match Pin::new(&mut self.stream).poll_write(&mut context, rest) {
                Poll::Ready(Ok(count)) if count > 0 => written += count,
                _ => break,
            }
        }
        self.output.drain(..written);
        self.written_bytes += written;
        written > 0
    }

    /// Returns the size of all packets so far, including those that aren't written yet.
    pub fn sent_bytes(&self) -> usize {
        self.written_bytes + self.output.len()
    }
}

/// A connection on which a client has sent DISCONNECT.
pub struct ClosingConnection {
    stream: DuplexStream,
    input: Vec<u8>,
}

impl ClosingConnection {
    pub fn new(stream: DuplexStream) -> Self {
        let input = Vec::new();
        ClosingConnection { stream, input }
    }

    /// Returns `None` while the connection is open. Then returns whether the broker has closed it without a DISCONNECT
    /// of its own.
    pub fn poll(&mut self) -> Option<bool> {
        if read_available(&mut self.stream, &mut self.input, Waker::noop()) {
            return None;
        }
        let mut rest = &self.input[..];
        while let Ok(Decoded::Packet { packet, length }) = decode(rest, Version::Mqtt5, u32::MAX) {
            if matches!(packet, Packet::Disconnect(_)) {
                return Some(false);
            }
            rest = &rest[length..];
        }
        Some(true)
    }
}

/// Reads all available data from a client's connection. Returns `false` once the broker has closed the connection.
pub fn read_available(stream: &mut DuplexStream, into: &mut Vec<u8>, waker: &Waker) -> bool {
    let mut context = Context::from_waker(waker);
    let mut bytes = [0; 4096];
    loop {
        let mut buffer = ReadBuf::new(&mut bytes);
        match Pin::new(&mut *stream).poll_read(&mut context, &mut buffer) {
            Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {
                into.extend_from_slice(buffer.filled());
            }
            Poll::Ready(_) => return false,
            Poll::Pending => return true,
        }
    }
}
