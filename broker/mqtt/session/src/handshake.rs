use std::num::NonZeroU32;
use std::sync::Arc;

use dunlin_codec::{
    Connack, Connect, MAX_REMAINING_LENGTH, Packet, PacketType, Properties, PropertiesBuf,
    Property, Qos, ReasonCode, Version,
};
use dunlin_time::Now;
use dunlin_topic::{MountPoint, tenant};

use crate::alias::OutgoingAliases;
use crate::broker_properties::BRIDGE_PROPERTY;
use crate::encode::{push_property, write_auth_within, write_packet, write_with_reason_string};
use crate::server::AuthStep;
use crate::will::parse_will;
use crate::{Failure, Inbound, PROVENANCE_PROPERTY, Server, ServerOptions, SessionState, Will};

/// Server side of a connection before CONNECT.
///
/// ```text
///  Handshake ──CONNECT──▶ Negotiated ──┬─────────────▶ accept ─▶ Server
///                            ▲         │ challenge
///                            └── AUTH ─┘
/// ```
#[derive(Debug)]
pub struct Handshake {
    options: Arc<ServerOptions>,
}

/// Valid CONNECT that the server's options allow. The client is not authenticated yet.
#[derive(Debug)]
pub struct Negotiated {
    /// Protocol version of the client.
    pub version: Version,
    /// Client ID. If the client sent none, it is empty until [`Negotiated::assign_client_id`].
    pub client_id: Box<str>,
    /// Whether to discard an existing session of the client.
    pub clean_start: bool,
    /// Seconds that the session outlives the connection; `u32::MAX` means no expiry.
    pub session_expiry: u32,
    /// Keep Alive in seconds; 0 means none.
    pub keep_alive: u16,
    /// Will, published if the connection ends without a normal DISCONNECT.
    pub will: Option<Will>,
    /// Whether the client declares that it is a bridge. MQTT 3 clients set a bit of the protocol level, as Mosquitto
    /// does; MQTT 5 clients send [`BRIDGE_PROPERTY`].
    pub is_bridge: bool,
    /// Method of enhanced authentication (section 4.12).
    pub authentication_method: Option<Box<str>>,
    client_id_assigned: bool,
    sends_message_origin_to_client: bool,
    requested_keep_alive: u16,
    requested_session_expiry: u32,
    receive_maximum: u16,
    maximum_packet_size: u32,
    topic_alias_maximum: u16,
    wants_problem_information: bool,
    options: Arc<ServerOptions>,
}

/// Session state and data for accepting a client with CONNACK.
#[derive(Debug, Default)]
pub struct AcceptOptions {
    /// Session state left by an earlier connection. If it is `Some`, CONNACK contains Session Present.
    pub state: Option<SessionState>,
    /// Authentication Data for CONNACK, from the last step of enhanced authentication.
    pub authentication_data: Option<Vec<u8>>,
}

impl Handshake {
    /// Creates a handshake with the options of a listener.
    pub fn new(options: Arc<ServerOptions>) -> Self {
        Handshake { options }
    }

    /// Processes the client's first packet, which must be CONNECT.
    ///
    /// # Errors
    /// The packet isn't CONNECT, or the server's options don't allow it. Refuse the client with
    /// [`Handshake::refuse_with_limit`].
    pub fn connect(self, packet: &Packet<'_>) -> Result<Negotiated, Failure> {
        let Packet::Connect(connect) = packet else {
            return Err(Failure::protocol(
                "the first packet is not CONNECT [MQTT-3.1.0-1]",
            ));
        };
        let options = self.options;
        if !options.versions.contains(&connect.version) {
            return Err(Failure::new(
                ReasonCode::UnsupportedProtocolVersion,
                "this listener does not accept this MQTT version",
            ));
        }
        check_client_id(connect, &options)?;
        let will = parse_will(connect, &options)?;
        let properties = connect.properties;
        let method = properties.authentication_method();
        let requested_session_expiry = connect.session_expiry_interval();
        Ok(Negotiated {
            version: connect.version,
            client_id: connect.client_id.into(),
            clean_start: connect.clean_start,
            session_expiry: requested_session_expiry.min(options.maximum_session_expiry),
            keep_alive: keep_alive(connect, &options)?,
            will,
            is_bridge: connect.bridge || has_user_property(properties, BRIDGE_PROPERTY),
            sends_message_origin_to_client: options.allow_provenance
                && has_user_property(properties, PROVENANCE_PROPERTY),
            authentication_method: method.map(Into::into),
            client_id_assigned: false,
            requested_keep_alive: connect.keep_alive,
            requested_session_expiry,
            receive_maximum: properties.receive_maximum().map_or(u16::MAX, |n| n.get()),
            maximum_packet_size: properties
                .maximum_packet_size()
                .map_or(u32::MAX, |n| n.get()),
            topic_alias_maximum: properties.topic_alias_maximum().unwrap_or(0),
            wants_problem_information: properties.request_problem_information(),
            options,
        })
    }

    /// Encodes the CONNACK that refuses a client. Omits the reason string if the packet would exceed
    /// `maximum_packet_size` [MQTT-3.2.2-19]. Reason codes that aren't allowed in CONNACK become 0x80.
    pub fn refuse_with_limit(
        maximum_packet_size: u32,
        version: Version,
        failure: &Failure,
        out: &mut Vec<u8>,
    ) {
        let in_connack = failure.reason.is_valid_in(PacketType::Connack);
        let reason = if failure.reason.is_error() && in_connack {
            failure.reason
        } else {
            ReasonCode::UnspecifiedError
        };
        if !version.has_reason_codes() && failure.reason.connack_return_code().is_none() {
            return;
        }
        write_with_reason_string(
            &failure.message,
            maximum_packet_size,
            version,
            out,
            |properties| {
                Packet::Connack(Connack {
                    session_present: false,
                    reason,
                    properties,
                })
            },
        );
    }
}

impl Negotiated {
    /// Moves the client ID and all topics of the client into the namespace of a tenant.
    pub fn enter_tenant(&mut self, name: &str) {
        self.client_id = tenant::client_id(name, &self.client_id).into();
        Arc::make_mut(&mut self.options).mount_point = MountPoint::of_tenant(name);
    }

    /// Returns the client's Receive Maximum.
    pub fn receive_maximum(&self) -> u16 {
        self.receive_maximum
    }

    /// Returns the options of the listener.
    pub fn options(&self) -> &ServerOptions {
        &self.options
    }

    /// Returns the client's Maximum Packet Size in bytes.
    pub fn maximum_packet_size(&self) -> u32 {
        self.maximum_packet_size
    }

    /// Encodes the CONNACK that refuses this client.
    pub fn refuse(&self, failure: &Failure, out: &mut Vec<u8>) {
        Handshake::refuse_with_limit(self.maximum_packet_size, self.version, failure, out);
    }

    /// Assigns a client ID, for example to a client that sent none [MQTT-3.1.3-6]. In MQTT 5, CONNACK contains the new
    /// ID.
    pub fn assign_client_id(&mut self, client_id: &str) {
        self.client_id = client_id.into();
        self.client_id_assigned = true;
    }

    /// Returns whether the server has chosen the client ID.
    pub fn has_assigned_client_id(&self) -> bool {
        self.client_id_assigned
    }

    /// Encodes an AUTH packet that asks the client for the next step of enhanced authentication.
    ///
    /// # Errors
    /// The AUTH packet exceeds the client's Maximum Packet Size [MQTT-3.1.2-24].
    pub fn challenge(&self, data: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
        let method = self.authentication_method.as_deref();
        let reason = ReasonCode::ContinueAuthentication;
        write_auth_within(self.maximum_packet_size, method, reason, data, out)
    }

    /// Returns the authentication data in the client's response to a challenge.
    ///
    /// # Errors
    /// The packet isn't AUTH with the expected reason code and method.
    pub fn auth_data_from_response<'p>(&self, packet: &Packet<'p>) -> Result<&'p [u8], Failure> {
        match packet {
            Packet::Auth(auth)
                if auth.reason == ReasonCode::ContinueAuthentication
                    && auth.properties.authentication_method()
                        == self.authentication_method.as_deref() =>
            {
                Ok(auth.properties.authentication_data().unwrap_or_default())
            }
            Packet::Disconnect(_) => Err(Failure::new(
                ReasonCode::Success,
                "the client disconnected during authentication",
            )),
            _ => Err(Failure::protocol(
                "received an invalid AUTH or an unexpected packet during authentication [MQTT-3.1.2-30]",
            )),
        }
    }

    /// Checks that the CONNACK sent by [`Negotiated::accept`] is small enough for the client.
    ///
    /// # Errors
    /// Returns an error if the CONNACK exceeds the client's Maximum Packet Size [MQTT-3.1.2-24].
    pub fn check_connack_size(&self, authentication_data: Option<&[u8]>) -> Result<(), Failure> {
        let mut out = Vec::new();
        self.write_connack(false, authentication_data, &mut out);
        if out.len() <= self.maximum_packet_size as usize {
            Ok(())
        } else {
            Err(Failure::new(
                ReasonCode::PacketTooLarge,
                "CONNACK exceeds the client's Maximum Packet Size [MQTT-3.1.2-24]",
            ))
        }
    }

    /// Accepts the client: encodes CONNACK and returns the established session.
    pub fn accept(self, now: Now, accepted: AcceptOptions, out: &mut Vec<u8>) -> Server {
        let data = accepted.authentication_data.as_deref();
        self.write_connack(accepted.state.is_some(), data, out);
        self.into_server(now, accepted.state.unwrap_or_default())
    }

    fn write_connack(&self, session_present: bool, data: Option<&[u8]>, out: &mut Vec<u8>) {
        let mut properties = PropertiesBuf::new();
        if self.version.has_properties() {
            self.push_properties(&mut properties);
            if let Some(method) = &self.authentication_method {
                push_property(&mut properties, Property::AuthenticationMethod(method));
            }
            if let Some(data) = data {
                push_property(&mut properties, Property::AuthenticationData(data));
            }
        }
        let connack = Connack {
            session_present,
            reason: ReasonCode::Success,
            properties: properties.as_properties(),
        };
        write_packet(&Packet::Connack(connack), self.version, out);
    }

    fn into_server(self, now: Now, state: SessionState) -> Server {
        let mut outbound = state.outbound;
        let window = self.receive_maximum.min(self.options.maximum_inflight);
        outbound.start_connection(window, self.options.maximum_inflight_bytes);
        let own_maximum = self.options.outgoing_alias_maximum;
        let own_maximum = own_maximum.unwrap_or(self.options.topic_alias_maximum);
        let topic_aliases = self.topic_alias_maximum.min(own_maximum);
        Server {
            version: self.version,
            options: self.options,
            outbound,
            inbound: Inbound::resume(state.received, state.is_recovered),
            incoming_aliases: None,
            outgoing_aliases: OutgoingAliases::new(topic_aliases),
            maximum_packet_size: self.maximum_packet_size,
            keep_alive: self.keep_alive,
            last_packet_at: now.monotonic,
            session_expiry: self.session_expiry,
            is_bridge: self.is_bridge,
            sends_message_origin_to_client: self.sends_message_origin_to_client,
            wants_problem_information: self.wants_problem_information,
            requested_persistence: self.requested_session_expiry > 0,
            authentication_method: self.authentication_method.map(Box::new),
            auth_step: AuthStep::Idle,
        }
    }

    /// Adds the CONNACK properties. Omits most of those that equal the defaults of section 3.2.2.3 or the client's
    /// request.
    fn push_properties(&self, properties: &mut PropertiesBuf) {
        let options = &self.options;
        if self.session_expiry != self.requested_session_expiry {
            push_property(
                properties,
                Property::SessionExpiryInterval(self.session_expiry),
            );
        }
        if let Some(maximum) = std::num::NonZeroU16::new(options.receive_maximum) {
            push_property(properties, Property::ReceiveMaximum(maximum));
        }
        if options.maximum_qos != Qos::ExactlyOnce {
            push_property(properties, Property::MaximumQos(options.maximum_qos));
        }
        if !options.shared_subscriptions {
            push_property(properties, Property::SharedSubscriptionAvailable(false));
        }
        if !options.retain_available {
            push_property(properties, Property::RetainAvailable(false));
        }
        // Paho clients refuse a CONNACK whose Maximum Packet Size exceeds the largest Remaining Length.
        let is_limit = (options.maximum_packet_size as usize) < MAX_REMAINING_LENGTH;
        if let Some(maximum) = NonZeroU32::new(options.maximum_packet_size).filter(|_| is_limit) {
            push_property(properties, Property::MaximumPacketSize(maximum));
        }
        if self.client_id_assigned {
            push_property(
                properties,
                Property::AssignedClientIdentifier(tenant::local(&self.client_id)),
            );
        }
        if options.topic_alias_maximum > 0 {
            push_property(
                properties,
                Property::TopicAliasMaximum(options.topic_alias_maximum),
            );
        }
        if self.keep_alive != self.requested_keep_alive {
            push_property(properties, Property::ServerKeepAlive(self.keep_alive));
        }
        if self.sends_message_origin_to_client {
            push_property(properties, Property::UserProperty(PROVENANCE_PROPERTY, ""));
        }
    }
}

fn has_user_property(properties: Properties<'_>, name: &str) -> bool {
    properties.user_properties().any(|(other, _)| other == name)
}

fn check_client_id(connect: &Connect<'_>, options: &ServerOptions) -> Result<(), Failure> {
    if !connect.client_id.is_empty() {
        return Ok(());
    }
    let may_be_empty = match connect.version {
        Version::Mqtt31 => false,
        Version::Mqtt311 => connect.clean_start,
        Version::Mqtt5 => true,
    };
    if may_be_empty && options.assign_client_ids {
        return Ok(());
    }
    let message = if may_be_empty {
        "the client ID is missing, and access.allow_zero_length_clientid is false"
    } else {
        "the client ID is missing [MQTT-3.1.3-8]"
    };
    Err(Failure::new(ReasonCode::ClientIdentifierNotValid, message))
}

fn keep_alive(connect: &Connect<'_>, options: &ServerOptions) -> Result<u16, Failure> {
    let is_exceeded = |maximum: &u16| !(1..=*maximum).contains(&connect.keep_alive);
    let Some(maximum) = options.maximum_keep_alive.filter(is_exceeded) else {
        return Ok(connect.keep_alive);
    };
    if connect.version.has_properties() {
        return Ok(maximum);
    }
    if !options.enforce_keep_alive {
        return Ok(connect.keep_alive);
    }
    // Mosquitto also refuses a Keep Alive that is too long with this return code. MQTT 3 has no better one.
    Err(Failure::new(
        ReasonCode::ClientIdentifierNotValid,
        format!(
            "the keep alive of {} s exceeds the maximum of {maximum} s; see limits.keepalive or the listener's \
             max_keepalive",
            connect.keep_alive
        ),
    ))
}
