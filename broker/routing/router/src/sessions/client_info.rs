//! Information about a session's client, for display and for checks of its access.

use std::any::Any;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dunlin_codec::Version;
use dunlin_time::WallTime;

use super::labels::Labels;
use super::shared_values::SharedValues;

/// Information about the client that is connected to a session, or was connected last.
#[derive(Clone, Debug, Default)]
pub struct ClientInfo {
    /// Authenticated user name.
    pub user: Option<Arc<str>>,
    /// Name of the client's listener. `None` if the session was restored from a store without the client's identity.
    pub listener: Option<Arc<str>>,
    /// Name that the client's listener has on the relaying node, if it differs from `listener`. It is only for display,
    /// and is not stored.
    pub relay_listener: Option<Arc<str>>,
    /// IP address and port of the client; `None` for a unix socket.
    pub address: Option<(IpAddr, u16)>,
    /// Time of the last connect or disconnect.
    pub since: WallTime,
    pub version: Option<Version>,
    /// Whether the client is connected to another node, which relays all data between the client and this node.
    pub is_relayed: bool,
    /// Whether the client counts as local: it connected to its node through a loopback address or a Unix socket, and no
    /// proxy reports a remote client. Access rules can depend on this.
    pub is_local: bool,
    /// Source of the client's login: an encoded `dunlin_auth::Login`, which has 28 bits. 0 if unknown.
    pub login: u32,
    /// Version of the password with which the client has logged in: a `dunlin_auth::PasswordVersion`. Only that of a
    /// managed user is stored, and moves with an offline session.
    pub password_version: Option<NonZeroU32>,
    /// Serial number of the client's certificate: a `dunlin_net::CertificateSerial`. Its type is hidden, because the
    /// router doesn't depend on that crate. It is not stored, and doesn't move with an offline session.
    pub certificate_serial: Option<Arc<dyn Any + Send + Sync>>,
    /// Set if the client has lost its access since it connected.
    pub revocation: Option<Revocation>,
    /// Attributes of the client's login, and selected properties of its CONNECT.
    pub labels: Labels,
}

/// Part of a [`ClientInfo`] that filters and sort orders need, borrowed from the session.
#[derive(Clone, Copy)]
pub struct ClientView<'c> {
    pub user: Option<&'c str>,
    pub address: Option<IpAddr>,
    pub since: WallTime,
    pub version: Option<Version>,
    pub login: u32,
    pub password_version: Option<NonZeroU32>,
    origin: &'c Origin,
}

/// Consequence of a client's loss of access, from least to most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Revocation {
    /// The connection ends, and the will is discarded.
    Connection,
    /// The connection and the session end, and the will is discarded.
    Session,
}

/// Compact form of [`ClientInfo`]. The low alignment lets it share eight bytes with its mutex, which keeps a session
/// within 256 bytes. It also means that fields can be moved and copied, but not borrowed.
#[derive(Default)]
#[repr(Rust, packed(4))]
pub(super) struct PackedClientInfo {
    user: Option<Arc<str>>,
    origin: Origin,
    pub since: WallTime,
    ip: Option<IpAddr>,
    port: u16,
    version: Option<Version>,
    /// [`ClientInfo::login`] in the low 28 bits, and the flags [`RELAYED`], [`LOCAL`], [`CONNECTION_REVOKED`] and
    /// [`SESSION_REVOKED`] in the high bits.
    bits: u32,
    password_version: Option<NonZeroU32>,
}

/// Listener, certificate and labels of a client. Has the size of the listener's name, so that only sessions with a
/// certificate, a second name or labels need memory for them.
#[derive(Clone)]
enum Origin {
    Listener(Arc<str>),
    /// Client with a certificate, a relay's listener or labels, or `None` if the listener is unknown.
    Detailed(Option<Arc<DetailedOrigin>>),
}

#[derive(Clone)]
struct DetailedOrigin {
    listener: Arc<str>,
    relay_listener: Option<Arc<str>>,
    serial: Option<Arc<dyn Any + Send + Sync>>,
    labels: Labels,
}

/// Origins without a certificate. A fleet has few different ones, so its labels cost no memory per session.
static SHARED_ORIGINS: LazyLock<SharedValues<DetailedOrigin>> =
    LazyLock::new(SharedValues::default);

impl DetailedOrigin {
    fn into_shared(self) -> Arc<Self> {
        if self.serial.is_some() {
            return Arc::new(self);
        }
        SHARED_ORIGINS.share(&self, || Arc::new(self.clone()))
    }

    /// Returns the values that distinguish the origins in [`SHARED_ORIGINS`].
    fn key(&self) -> (&str, Option<&str>, usize) {
        let relay_listener = self.relay_listener.as_deref();
        (&*self.listener, relay_listener, self.labels.allocation_id())
    }
}

impl PartialEq for DetailedOrigin {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for DetailedOrigin {}

impl Hash for DetailedOrigin {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.key().hash(state);
    }
}

const _: () = assert!(size_of::<Origin>() == size_of::<Arc<str>>());

impl Default for Origin {
    fn default() -> Self {
        Origin::Detailed(None)
    }
}

impl Origin {
    fn labels(&self) -> &Labels {
        match self {
            Origin::Detailed(Some(origin)) => &origin.labels,
            _ => Labels::none(),
        }
    }
}

impl<'c> ClientView<'c> {
    pub fn labels(&self) -> &'c Labels {
        self.origin.labels()
    }

    /// See [`ClientInfo::is_restored`].
    pub fn is_restored(&self) -> bool {
        self.version.is_none()
    }
}

const RELAYED: u32 = 1 << 31;
const LOCAL: u32 = 1 << 30;
const CONNECTION_REVOKED: u32 = 1 << 29;
const SESSION_REVOKED: u32 = 1 << 28;
const LOGIN_MASK: u32 = SESSION_REVOKED - 1;

impl PackedClientInfo {
    /// Returns a clone. `Clone` can't be implemented, because it would have to borrow the fields.
    pub fn duplicate(&mut self) -> Self {
        let original = std::mem::take(self);
        let user = original.user;
        let origin = original.origin;
        *self = PackedClientInfo {
            user: user.clone(),
            origin: origin.clone(),
            ..original
        };
        PackedClientInfo {
            user,
            origin,
            ..original
        }
    }

    /// Calls `read` without copying anything that is reference-counted.
    pub fn read<T>(&mut self, read: impl FnOnce(ClientView<'_>) -> T) -> T {
        // Fields can only be borrowed after they are moved out.
        let original = std::mem::take(self);
        let user = original.user;
        let origin = original.origin;
        let result = read(ClientView {
            user: user.as_deref(),
            address: original.ip,
            since: original.since,
            version: original.version,
            login: original.bits & LOGIN_MASK,
            password_version: original.password_version,
            origin: &origin,
        });
        *self = PackedClientInfo {
            user,
            origin,
            ..original
        };
        result
    }

    pub fn revocation(&self) -> Option<Revocation> {
        if self.bits & SESSION_REVOKED != 0 {
            Some(Revocation::Session)
        } else {
            (self.bits & CONNECTION_REVOKED != 0).then_some(Revocation::Connection)
        }
    }
}

impl From<ClientInfo> for PackedClientInfo {
    fn from(info: ClientInfo) -> Self {
        let revocation = match info.revocation {
            None => 0,
            Some(Revocation::Connection) => CONNECTION_REVOKED,
            Some(Revocation::Session) => SESSION_REVOKED,
        };
        let flags = (u32::from(info.is_relayed) * RELAYED) | (u32::from(info.is_local) * LOCAL);
        let origin = match (info.listener, info.relay_listener, info.certificate_serial) {
            (None, ..) => Origin::default(),
            (Some(listener), None, None) if info.labels.is_empty() => Origin::Listener(listener),
            (Some(listener), relay_listener, serial) => {
                let origin = DetailedOrigin {
                    listener,
                    relay_listener,
                    serial,
                    labels: info.labels,
                };
                Origin::Detailed(Some(origin.into_shared()))
            }
        };
        PackedClientInfo {
            user: info.user,
            origin,
            since: info.since,
            ip: info.address.map(|(ip, _)| ip),
            port: info.address.map_or(0, |(_, port)| port),
            version: info.version,
            bits: (info.login & LOGIN_MASK) | flags | revocation,
            password_version: info.password_version,
        }
    }
}

impl From<PackedClientInfo> for ClientInfo {
    fn from(packed: PackedClientInfo) -> Self {
        let revocation = packed.revocation();
        let ip = packed.ip;
        let port = packed.port;
        let origin = packed.origin;
        let labels = origin.labels().clone();
        let (listener, relay_listener, certificate_serial) = match origin {
            Origin::Listener(listener) => (Some(listener), None, None),
            Origin::Detailed(Some(origin)) => (
                Some(origin.listener.clone()),
                origin.relay_listener.clone(),
                origin.serial.clone(),
            ),
            Origin::Detailed(None) => (None, None, None),
        };
        ClientInfo {
            revocation,
            address: ip.map(|ip| (ip, port)),
            since: packed.since,
            version: packed.version,
            is_relayed: packed.bits & RELAYED != 0,
            is_local: packed.bits & LOCAL != 0,
            login: packed.bits & LOGIN_MASK,
            password_version: packed.password_version,
            user: packed.user,
            listener,
            relay_listener,
            certificate_serial,
            labels,
        }
    }
}

/// Details of a client that only its connection knows.
#[derive(Clone, Debug, Default)]
pub struct ConnectionDetails {
    /// Keep Alive in seconds; 0 means none.
    pub keep_alive: u16,
    /// Seconds that the session outlives the connection; `u32::MAX` means no expiry.
    pub session_expiry: u32,
    /// Number of QoS 1 and 2 messages that were sent to the client and not yet acknowledged.
    pub inflight: usize,
    /// Number of inflight messages with QoS 1.
    pub inflight_qos_1: usize,
    /// Maximum number of unacknowledged QoS 1 and 2 messages to the client.
    pub inflight_limit: u16,
    /// Time at which the first inflight message from the session's queue was accepted, in milliseconds since 1970.
    pub oldest_inflight_ms: Option<u64>,
    /// Streams with messages that wait for the client, by name.
    pub streams: BTreeMap<String, StreamBacklog>,
    /// Topic and delay of the will.
    pub will: Option<(Box<str>, Duration)>,
    /// Identity of the client for access rules: a `dunlin_auth::Principal`. Its type is hidden, because the router
    /// doesn't depend on that crate.
    pub principal: Option<Arc<dyn Any + Send + Sync>>,
}

/// Messages of a stream that a reader has not acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct StreamBacklog {
    /// Time at which the oldest one was accepted, in milliseconds since 1970.
    pub oldest_ms: u64,
    /// Number of those that the stream already had when the reader opened it.
    pub history: u64,
}

impl ClientInfo {
    /// Returns whether the client has not connected since its session came from the store or from another node.
    pub fn is_restored(&self) -> bool {
        self.version.is_none()
    }

    /// Returns the address of the client; `None` for a unix socket.
    pub fn address(&self) -> Option<SocketAddr> {
        self.address.map(SocketAddr::from)
    }

    /// Returns the name of the listener that the client has connected to, which can be on another node.
    pub fn shown_listener(&self) -> Option<&str> {
        self.relay_listener.as_deref().or(self.listener.as_deref())
    }
}
