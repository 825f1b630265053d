//! Communication with a client before it has a session.

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::network_of;
use dunlin_codec::{Decoded, MAX_CONNECT_SIZE, Packet, ReasonCode, Version, decode};
use dunlin_metrics::{Counter, Incident};
use dunlin_net::{CertificateSerial, Peer, Stream};
use dunlin_router::{EventDetails, Labels};
use dunlin_session::{Failure, Handshake, Negotiated, ServerOptions};
use tokio::io::AsyncWriteExt;
use tokio::time::sleep;

use crate::Admission;
use crate::close_reason::{PACKET_SIZE_SETTINGS, decode_failure, limit_counter};
use crate::listener::ListenerContext;
use crate::output::socket::{close, poll_read};
use crate::session_locator::PreAuthenticated;
use crate::worker::Worker;

/// Additional time before the connection is closed if an address repeatedly sends wrong passwords. It slows down
/// further attempts, because each password check is expensive.
const REPEATED_FAILURE_DELAY: Duration = Duration::from_secs(1);

/// Client that is connecting: it has no session yet.
pub(crate) struct ConnectingClient {
    pub worker: Rc<Worker>,
    pub listener: Arc<ListenerContext>,
    pub stream: Stream,
    pub peer: Peer,
    /// Serial number of the client's certificate, which this node or the relaying node has verified.
    pub certificate_serial: Option<Arc<CertificateSerial>>,
    /// Received bytes that aren't decoded yet.
    pub input: Vec<u8>,
    /// Encoded CONNECT, kept in a cluster because it may have to be relayed to another node.
    pub connect_packet: Vec<u8>,
    pub admission: Admission,
    /// Authentication result of another cluster node, if that node relays the client to this one.
    pub pre_authenticated: Option<Box<PreAuthenticated>>,
    pub is_relayed: bool,
    /// Name that the listener has on the relaying node, if it differs from its name on this node.
    pub relay_listener: Option<Arc<str>>,
    /// Number that distinguishes this connection from others of the same session. Newer connections have greater
    /// numbers. 0 until the client has sent data.
    pub number: u64,
    /// User name in the client's CONNECT, for the log. `None` before CONNECT, or without a user name.
    pub login: Option<Login>,
    /// Properties of CONNECT for the connect event.
    pub event_properties: Option<EventDetails>,
    /// Attributes and properties of the client. Empty until it has logged in.
    pub labels: Labels,
}

/// User name that a client claims.
pub(crate) struct Login {
    pub user: String,
    /// Whether the client has also sent a password or an authentication method.
    pub has_credentials: bool,
}

/// Reason why a connecting client is refused, and the data needed to send and log it.
pub(crate) struct Refusal {
    /// MQTT version in which the refusing CONNACK is encoded; `None` if no CONNACK is sent.
    pub version: Option<Version>,
    pub failure: Failure,
    /// Maximum Packet Size that the client accepts, which limits the refusing CONNACK.
    pub maximum_packet_size: u32,
    /// Client ID, or an empty string if unknown.
    pub client_id: String,
    /// Details such as "unknown user" or the plugins involved. They are logged, but not sent to the client.
    pub details: Option<String>,
}

impl Refusal {
    pub fn new(negotiated: &Negotiated, failure: Failure) -> Self {
        Refusal {
            version: Some(negotiated.version),
            failure,
            maximum_packet_size: negotiated.maximum_packet_size(),
            client_id: negotiated.client_id.to_string(),
            details: None,
        }
    }

    pub fn without_connack(
        reason: ReasonCode,
        message: impl Into<std::borrow::Cow<'static, str>>,
    ) -> Self {
        Refusal {
            version: None,
            failure: Failure::new(reason, message),
            maximum_packet_size: u32::MAX,
            client_id: String::new(),
            details: None,
        }
    }
}

impl ConnectingClient {
    /// Reads one packet from a connecting client and passes it to `with`. Keeps received bytes that follow the packet.
    pub async fn receive<T>(
        &mut self,
        version: Version,
        options: &ServerOptions,
        with: impl FnOnce(Packet<'_>, &Peer) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let maximum = options.maximum_packet_size.min(MAX_CONNECT_SIZE);
        loop {
            match decode(&self.input, version, maximum) {
                Ok(Decoded::Packet { packet, length }) => {
                    let outcome = with(packet, &self.peer);
                    if self.connect_packet.is_empty() && self.worker.session_locator.is_some() {
                        self.connect_packet.extend_from_slice(&self.input[..length]);
                    }
                    self.input.drain(..length);
                    // The relaying node has counted CONNECT and its bytes.
                    if !self.is_relayed {
                        self.worker.counters.add(Counter::PacketsReceived, 1);
                    }
                    return outcome;
                }
                Ok(Decoded::Incomplete { .. }) => self.read().await?,
                Err(error) => {
                    let version = error.connect_version;
                    let limit = if maximum == options.maximum_packet_size {
                        PACKET_SIZE_SETTINGS
                    } else {
                        "the fixed limit before authentication"
                    };
                    let Failure {
                        reason, message, ..
                    } = decode_failure(error, &self.input, maximum, limit);
                    return Err(Refusal {
                        version,
                        ..Refusal::without_connack(reason, message)
                    });
                }
            }
        }
    }

    pub async fn read(&mut self) -> Result<(), Refusal> {
        let worker = self.worker.clone();
        let count = poll_fn(|context| {
            let mut scratch = worker.input.borrow_mut();
            poll_read(&mut self.stream, context, &mut scratch).map_ok(|count| {
                self.input.extend_from_slice(&scratch[..count]);
                count
            })
        });
        match count.await {
            Ok(0) => Err(Refusal::without_connack(
                ReasonCode::UnspecifiedError,
                "the client closed the connection before CONNECT",
            )),
            Ok(count) => {
                if !self.is_relayed {
                    let (counters, count) = (&self.worker.counters, count as u64);
                    counters.add(Counter::BytesReceived, count);
                    let traffic = counters.traffic(&self.listener.name);
                    traffic.received_bytes.add(count);
                }
                let checked = self.worker.check_memory(self.input.len());
                checked.map_err(|failure| Refusal::without_connack(failure.reason, failure.message))
            }
            Err(error) => Err(Refusal::without_connack(
                ReasonCode::UnspecifiedError,
                error.to_string(),
            )),
        }
    }

    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        let written = async {
            self.stream.write_all(bytes).await?;
            self.stream.flush().await
        };
        written.await.map_err(|error| {
            Refusal::without_connack(ReasonCode::UnspecifiedError, error.to_string())
        })
    }

    pub async fn refuse(self, refusal: Refusal) {
        let failure = &refusal.failure;
        let counters = &self.worker.counters;
        counters.add(Counter::ConnectsRefused, 1);
        if failure.reason == ReasonCode::ServerUnavailable {
            counters.add(Counter::ConnectsUnavailable, 1);
        }
        counters.traffic(&self.listener.name).refused.add(1);
        if let Some(limit) = limit_counter(failure.reason) {
            counters.add(limit, 1);
        }
        let mut out = Vec::new();
        if let Some(version) = refusal.version {
            Handshake::refuse_with_limit(refusal.maximum_packet_size, version, failure, &mut out);
        }
        let is_new = self.report(&refusal);
        if !is_new && failure.reason == ReasonCode::BadUserNameOrPassword {
            tokio::select! {
                biased;
                () = sleep(REPEATED_FAILURE_DELAY) => {}
                () = self.worker.router.wait_for_shutdown() => {}
            }
        }
        close(self.stream, self.peer.protocol, [out.as_slice()]).await;
    }

    /// Logs why a client was refused, unless the same refusal was logged recently. Returns whether it was logged.
    fn report(&self, refusal: &Refusal) -> bool {
        let Refusal {
            failure,
            client_id,
            details,
            ..
        } = refusal;
        if failure.reason == ReasonCode::UnspecifiedError && self.input.is_empty() {
            // Not logged if the client closed the connection without sending anything, like a health check.
            return false;
        }
        let address = self.peer.address.map(|address| address.ip());
        let (access, login) = (self.listener.access.load(), self.login.as_ref());
        // Each user's failed logins are logged separately. Other causes, such as limits, don't depend on the user.
        let is_login = matches!(
            failure.reason,
            ReasonCode::BadUserNameOrPassword | ReasonCode::NotAuthorized
        );
        let user = login.filter(|_| is_login).map(|login| &login.user);
        // The log groups refusals by network instead of client ID, because a password attack may use many client IDs.
        let incidents = self.worker.counters.incidents();
        let network = address.map(network_of);
        let (what, client) = ((user, &failure.message), (client_id, address));
        incidents.record_with_separate_history_entry(network, what, client, || Incident {
            event: "client refused",
            client_id: Some(client_id.clone()).filter(|id| !id.is_empty()),
            user: login
                .filter(|login| access.may_log_username(&login.user, login.has_credentials))
                .map(|login| login.user.clone()),
            address,
            listener: Some(self.listener.name.to_string()),
            relay_listener: self.relay_listener.clone(),
            topic: None,
            cause: match details {
                Some(details) => format!("{failure}; {details}"),
                None => failure.to_string(),
            },
            is_login_failure: is_login,
            is_public: failure.is_public,
            is_for_disk_budget: false,
        })
    }
}
