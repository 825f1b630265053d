//! The first frame of a call.

use std::net::SocketAddr;
use std::time::Duration;

use dunlin_auth::Login;
use dunlin_connection::PreAuthenticated;
use dunlin_framing::Frame;
use dunlin_wire::{wire_enum, wire_struct};
use strum::IntoStaticStr;

use crate::client::{RelayedClient, Serial};

/// First cluster version with [`Request::RelayWithDetails`].
const RELAY_DETAILS_VERSION: u16 = 7;

/// Job that one node asks of another. Each variant names what follows on the stream.
#[derive(Clone, Debug, PartialEq, Eq, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Request {
    /// Serves an MQTT client whose session is on the called node. After a [`Confirmation`](crate::Confirmation), the
    /// stream carries the client's packets, starting with CONNECT.
    Relay { client: Box<RelayedClient> },
    /// Ends a relayed client whose certificate the calling node's lists revoke. The reply is a
    /// [`Confirmation`](crate::Confirmation).
    Revocation { client_id: String, serial: Serial },
    /// Answers a request of the admin API. The stream carries HTTP/1.1.
    Api { caller: ApiCaller },
    /// Exchanges the messages that both nodes have queued for each other. The stream carries MQTT.
    QueuedMessages {},
    /// Serves a consumer or another user of a queue or stream, with the frames of `dunlin-queues`.
    #[strum(serialize = "queue_or_stream")]
    Feed {},
    /// Takes part in a move of sessions to the calling node, with the frames of `dunlin-node`.
    Move {},
    /// Stores a replica of the calling node's log, with the frames of `dunlin-replication`.
    Replica {},
    /// Lets the calling node read a copy of a log, with the frames of `dunlin-replication`.
    Repair {},
    /// Takes over the store of the calling node, which is stopping, with the frames of `dunlin-failover`.
    Handover {},
    /// Sends the called node's store for a backup, see [`BackupRequest`](crate::BackupRequest).
    Backup {},
    /// Sends the uploaded file with this SHA-256 digest, as [`FilePiece`](crate::FilePiece)s.
    Upload { digest: [u8; 32] },
    /// Like [`Relay`](Self::Relay), with more about the client.
    RelayWithDetails {
        client: Box<RelayedClient>,
        /// Name that the client's listener has on the calling node.
        listener_name: Option<String>,
        /// [Version](dunlin_auth::PasswordVersion) of the password with which a managed user has logged in.
        password_version: Option<u32>,
    },
}

/// Sender of an API request: an API client of the calling node, or that node itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiCaller {
    /// Name of the person or token.
    pub name: Option<String>,
    /// Name of the role, because a newer release may have more roles.
    pub role: String,
    /// Tenant to which the caller is limited.
    pub tenant: Option<String>,
    pub address: Option<SocketAddr>,
}

wire_enum! {
    Request {
        1 Relay { client }
        2 Revocation { client_id serial }
        3 Api { caller }
        4 QueuedMessages {}
        5 Feed {}
        6 Move {}
        7 Replica {}
        8 Repair {}
        9 Handover {}
        10 Backup {}
        11 Upload { digest }
        12 RelayWithDetails { client listener_name password_version } since 7
    }
}

wire_struct! {
    ApiCaller { name role tenant address }
}

impl Frame for Request {
    /// A relayed client has the access rules that plugins have granted, which can be long.
    const MAX_BYTES: u32 = 1 << 20;
    const TIMEOUT: Duration = Duration::from_secs(5);
}

impl Request {
    /// Returns the request that relays a client, in the form that all nodes of a cluster with this version can read.
    pub fn relay(client: &PreAuthenticated, cluster_version: u16) -> Self {
        let listener_name = client.listener_name.as_deref().map(String::from);
        let is_managed = matches!(client.grant.login, Login::Managed(_));
        let password_version = client.grant.password_version.filter(|_| is_managed);
        let has_details = listener_name.is_some() || password_version.is_some();
        let client = Box::new(RelayedClient::new(client));
        if !has_details || cluster_version < RELAY_DETAILS_VERSION {
            return Request::Relay { client };
        }
        Request::RelayWithDetails {
            client,
            listener_name,
            password_version: password_version.map(|version| version.0.get()),
        }
    }

    /// Returns whether the call uses the connection for bulk data, so that it doesn't delay clients.
    pub fn is_bulk(&self) -> bool {
        matches!(self, Request::Replica {} | Request::Repair {})
    }

    /// Returns the name of the request for logs, which must not contain a client's credentials.
    pub(crate) fn name(&self) -> &'static str {
        self.into()
    }
}
