use std::num::NonZeroU32;
use std::time::Duration;

use dunlin_codec::{
    Auth, Connack, Connect, EncodeError, Packet, PropertiesBuf, Qos, ReasonCode, Sender, Version,
    encode,
};
use dunlin_time::{Monotonic, Now};
use dunlin_topic::{LEVELS_CEILING, MAX_TOPIC_BYTES};

use crate::alias::OutgoingAliases;
use crate::client::options::{Options, Will};
use crate::client::requests::Requests;
use crate::client::session::{Authentication, Client};
use crate::encode::write_auth;
use crate::incoming::PublishRules;
use crate::message_limits::TopicLimits;
use crate::server_options::MAXIMUM_INFLIGHT_BYTES;
use crate::{Delivery, Failure, Inbound, SessionState};

/// Client between CONNECT and CONNACK. The caller is responsible for a timeout.
#[derive(Debug)]
pub struct Connecting {
    version: Version,
    clean_start: bool,
    keep_alive: u16,
    session_expiry: u32,
    maximum_inflight: u16,
    is_paused: bool,
    receive_maximum: u16,
    topic_alias_maximum: u16,
    authentication_method: Option<Box<str>>,
    sent: Monotonic,
    state: Option<SessionState>,
    /// State of the client's old session, if this connection discards that session with Clean Start.
    discarded_state: Option<SessionState>,
}

/// Response of the server between CONNECT and the established session.
#[derive(Debug)]
pub enum ConnectResponse<'p> {
    /// Next step of enhanced authentication: respond with [`Connecting::respond`].
    Challenge(&'p [u8]),
    /// The server has accepted the client.
    Connected(Box<Connected<'p>>),
}

/// Result of a connection attempt that the server has accepted.
#[derive(Debug)]
pub struct Connected<'p> {
    /// Client with an established session. The retransmission of unacknowledged messages of an earlier connection has
    /// started.
    pub client: Client,
    /// CONNACK, which contains Session Present, Assigned Client Identifier and other properties.
    pub connack: Connack<'p>,
    /// Unacknowledged messages of earlier connections that aren't sent again, because their session no longer exists or
    /// they exceed the server's Maximum Packet Size. In the order of publication. The server may have received them.
    pub discarded: Vec<Delivery>,
}

impl Options {
    /// Encodes CONNECT. `state` is the state left by an earlier connection of the session. With `None`, it is an error
    /// if the server has a session [MQTT-3.2.2-4]; pass an empty state to resume a session whose state is unknown. A
    /// clean start discards the state immediately, because it is unknown which messages the server has received;
    /// [`crate::client::Connected::discarded`] contains these messages.
    ///
    /// # Errors
    /// A field is too long, or MQTT 3 is used with a password but without a user name. Nothing is written.
    pub fn connect(
        &self,
        now: Now,
        state: Option<SessionState>,
        out: &mut Vec<u8>,
    ) -> Result<Connecting, EncodeError> {
        let mut properties = PropertiesBuf::new();
        if self.version.has_properties() {
            self.push_properties(&mut properties)?;
        }
        let connect = Connect {
            version: self.version,
            clean_start: self.clean_start,
            keep_alive: self.keep_alive,
            client_id: &self.client_id,
            will: self.will.as_ref().map(Will::as_packet),
            username: self.username.as_deref(),
            password: self.password.as_deref(),
            properties: properties.as_properties(),
            bridge: false,
        };
        encode(&Packet::Connect(connect), self.version, out)?;
        Ok(Connecting::new(self, &connect, now, state))
    }
}

impl Connecting {
    fn new(
        options: &Options,
        connect: &Connect<'_>,
        now: Now,
        state: Option<SessionState>,
    ) -> Self {
        let (state, discarded_state) = if options.clean_start {
            (None, state)
        } else {
            (state, None)
        };
        Connecting {
            version: options.version,
            clean_start: options.clean_start,
            keep_alive: options.keep_alive,
            session_expiry: connect.session_expiry_interval(),
            maximum_inflight: options.maximum_inflight.min(Options::MAXIMUM_INFLIGHT),
            is_paused: false,
            receive_maximum: options.receive_maximum.get(),
            topic_alias_maximum: options.topic_alias_maximum,
            authentication_method: connect.properties.authentication_method().map(Into::into),
            sent: now.monotonic,
            state,
            discarded_state,
        }
    }

    /// Makes the client send and retransmit no QoS 1 and 2 messages until [`Client::unpause`] is called. PUBREL packets
    /// are still sent. This lets the caller change, remove or retransmit single messages of an earlier connection.
    pub fn pause(&mut self) {
        self.is_paused = true;
    }

    /// Processes a packet from the server. Appends retransmitted messages to `out`.
    ///
    /// # Errors
    /// The server has refused the client or violated the protocol. Close the connection and continue with
    /// [`Connecting::into_state`].
    pub fn receive<'p>(
        &mut self,
        now: Now,
        packet: Packet<'p>,
        out: &mut Vec<u8>,
    ) -> Result<ConnectResponse<'p>, Failure> {
        packet.check_sender(Sender::Server, self.version)?;
        match packet {
            Packet::Connack(connack) => self.receive_connack(now, connack, out),
            Packet::Auth(auth) => self.receive_auth(&auth),
            _ => Err(Failure::protocol(
                "the server's first packet is neither CONNACK nor AUTH [MQTT-3.2.0-1]",
            )),
        }
    }

    /// Responds to an authentication challenge from the server.
    pub fn respond(&self, data: &[u8], out: &mut Vec<u8>) {
        let method = self.authentication_method.as_deref();
        write_auth(method, ReasonCode::ContinueAuthentication, data, out);
    }

    /// Returns the session state for the next connection attempt, if this one has ended before CONNACK. Returns `None`
    /// if this attempt had no state or used Clean Start. After Clean Start, the next attempt must use it, too, because
    /// the server may have either the old or a new session.
    pub fn into_state(self) -> Option<SessionState> {
        self.state
    }

    fn receive_auth<'p>(&self, auth: &Auth<'p>) -> Result<ConnectResponse<'p>, Failure> {
        let method = auth.properties.authentication_method();
        if auth.reason != ReasonCode::ContinueAuthentication
            || method.is_none()
            || method != self.authentication_method.as_deref()
        {
            return Err(Failure::protocol(
                "AUTH with an unexpected reason code or method [MQTT-4.12.0-2] [MQTT-4.12.0-5]",
            ));
        }
        let data = auth.properties.authentication_data().unwrap_or_default();
        Ok(ConnectResponse::Challenge(data))
    }

    fn receive_connack<'p>(
        &mut self,
        now: Now,
        connack: Connack<'p>,
        out: &mut Vec<u8>,
    ) -> Result<ConnectResponse<'p>, Failure> {
        if connack.reason.is_error() {
            let reason_string = connack.properties.reason_string();
            let message = reason_string.unwrap_or(connack.reason.name()).to_owned();
            return Err(Failure::new(connack.reason, message));
        }
        let method = connack.properties.authentication_method();
        if method != self.authentication_method.as_deref() {
            return Err(Failure::protocol(
                "CONNACK with a different authentication method [MQTT-4.12.0-5] [MQTT-4.12.0-6]",
            ));
        }
        if connack.session_present && (self.clean_start || self.state.is_none()) {
            return Err(Failure::protocol(
                "CONNACK has Session Present set, but the client has no session [MQTT-3.2.2-4]",
            ));
        }
        let known = connack.session_present || !self.version.has_session_present();
        let kept = self.state.take_if(|_| known);
        // If the server has no session, the client must discard its own session state [MQTT-3.2.2-5].
        let discarded_state = self.state.take().or(self.discarded_state.take());
        let mut discarded: Vec<_> = discarded_state
            .map_or_else(Vec::new, |state| state.outbound.into_deliveries().collect());
        let mut client = self.build_client(&connack, kept.unwrap_or_default());
        discarded.extend(client.resume(now.wall, out));
        client.update_last_sent_if_output_grew(now, 0, out);
        Ok(ConnectResponse::Connected(Box::new(Connected {
            client,
            connack,
            discarded,
        })))
    }

    fn build_client(&self, connack: &Connack<'_>, state: SessionState) -> Client {
        let properties = connack.properties;
        let receive_maximum = properties.receive_maximum().map_or(u16::MAX, |n| n.get());
        let keep_alive = properties.server_keep_alive().unwrap_or(self.keep_alive);
        let mut outbound = state.outbound;
        let window = receive_maximum.min(self.maximum_inflight);
        let open_window = if self.is_paused { 0 } else { window };
        outbound.start_connection(open_window, MAXIMUM_INFLIGHT_BYTES);
        Client {
            version: self.version,
            outbound,
            paused_window: self.is_paused.then_some(window),
            inbound: Inbound::resume(state.received, state.is_recovered),
            incoming_aliases: None,
            outgoing_aliases: OutgoingAliases::new(properties.topic_alias_maximum().unwrap_or(0)),
            rules: PublishRules {
                version: self.version,
                receive_maximum: if self.version.has_properties() {
                    self.receive_maximum
                } else {
                    u16::MAX
                },
                topic_alias_maximum: self.topic_alias_maximum,
                topics: TopicLimits {
                    maximum_bytes: MAX_TOPIC_BYTES,
                    maximum_levels: LEVELS_CEILING,
                },
            },
            maximum_packet_size: properties
                .maximum_packet_size()
                .map_or(u32::MAX, NonZeroU32::get),
            maximum_qos: properties.maximum_qos().unwrap_or(Qos::ExactlyOnce),
            retain_available: properties.retain_available(),
            session_expiry: properties
                .session_expiry_interval()
                .unwrap_or(self.session_expiry),
            requested_persistence: self.session_expiry > 0,
            keep_alive: Duration::from_secs(keep_alive.into()),
            last_sent: self.sent,
            pinged: None,
            requests: Requests::default(),
            authentication: self
                .authentication_method
                .clone()
                .map(|method| Authentication {
                    method,
                    open: false,
                }),
        }
    }
}
