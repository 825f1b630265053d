//! Relay for clients whose session is on another node.
//!
//! The node that a client has connected to authenticates it and opens a stream to the node with the
//! session. It sends a description of the client and then the client's bytes, starting with
//! CONNECT.
//!
//! From cluster version 2, CONNECT is only sent after the other node has confirmed the description. That node orders
//! the connection by the arrival of the description. So a client that has given up in the meantime, and has connected
//! to another node, can't take the session from its newer connection.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use dunlin_auth::{Certificate, CertificateDetails, Grant, GrantedRules, Login, Permission};
use dunlin_connection::{
    LocateError, PreAuthenticated, Relays, RevocationRequest, SessionLocation, SessionLocator,
    SessionRequest,
};
use dunlin_framing::Framing;
use dunlin_meta::NodeId;
use dunlin_net::CertificateSerial;
use dunlin_peer::LinkStream;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, join, split};
use tokio::time::timeout;

use crate::clients::placement::SessionPlacement;
use crate::names::name_of_node;
use crate::node::Node;

/// Framing of the description of a relayed client. The description contains access rules granted by plugins, which can
/// be long.
pub(super) const FRAMING: Framing = Framing {
    max_bytes: 1 << 20,
    stall_timeout: None,
};
/// Timeout for receiving the description of a relayed client from another node, or its confirmation.
pub(super) const CLIENT_HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Byte with which a node confirms that it has read the [`ClientDescription`] at the start of a relayed client's
/// stream.
const CONFIRMATION: u8 = 1;
/// Listener name of streams that report the revoked certificate of a relayed client. The description has the serial
/// number, and is followed by a frame with the client ID. The receiver responds with [`CONFIRMATION`].
pub(super) const REVOCATION_LISTENER: &str = "$revocation";
/// First cluster version in which all nodes serve [`REVOCATION_LISTENER`].
const REVOCATION_VERSION: u16 = 5;

/// Finds the node that has a client's session. If it is another node, opens a stream to it.
pub struct ClusterSessionLocator(pub Arc<Node>);

impl SessionLocator for ClusterSessionLocator {
    fn relays(&self) -> &Arc<Relays> {
        &self.0.moves().relays
    }

    fn locate<'a>(
        &'a self,
        request: SessionRequest<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<SessionLocation, LocateError>> + 'a>> {
        Box::pin(async move {
            let found = self.0.find_session(request);
            let node = match found
                .await
                .map_err(|error| LocateError::Placement(error.into()))?
            {
                SessionPlacement::Remote(node) => node,
                SessionPlacement::Local(claimed) => {
                    let claimed = claimed.map(|it| Box::new(it) as Box<dyn Send>);
                    return Ok(SessionLocation::Local(claimed));
                }
            };
            let stream = open_client_relay(&self.0, node, request.client).await;
            let (reader, writer) =
                split(stream.map_err(|error| LocateError::Unreachable(node.to_string(), error))?);
            let revocation = request.client.certificate_serial.clone().map(|serial| {
                revocation_request(self.0.clone(), node, request.client_id.into(), serial)
            });
            let stream = Box::new(join(reader, writer));
            Ok(SessionLocation::Remote(stream, revocation))
        })
    }

    fn timeout_error(&self) -> LocateError {
        let up = self.0.live_peers().into_iter().map(|(node, _)| node);
        let unresponsive = up.filter(|node| !self.0.is_connected(*node));
        let ids = unresponsive.map(|node| node.to_string());
        let names: Vec<_> = ids.map(|id| name_of_node(&id).unwrap_or(id)).collect();
        if names.is_empty() {
            LocateError::TimedOut
        } else {
            LocateError::Unresponsive(names.join(", "))
        }
    }
}

/// Opens a stream for a connecting client to the node that has its session, and waits until CONNECT may be sent.
async fn open_client_relay(
    node: &Node,
    to: NodeId,
    client: &PreAuthenticated,
) -> io::Result<LinkStream> {
    let mut stream = node.open_stream(to).await?;
    let description = ClientDescription {
        confirm: true,
        ..ClientDescription::from_client(client)
    };
    description.write(&mut stream).await?;
    if description.confirm {
        timeout(CLIENT_HEADER_TIMEOUT, stream.read_u8()).await??;
    }
    Ok(stream)
}

/// Returns the request that tells the node `to` that this node's lists revoke the certificate of a relayed client.
fn revocation_request(
    node: Arc<Node>,
    to: NodeId,
    client_id: String,
    serial: Arc<CertificateSerial>,
) -> RevocationRequest {
    Box::pin(async move {
        if node.cluster_version() < REVOCATION_VERSION {
            return Err(io::Error::other("not all nodes run release 0.4.0 or later"));
        }
        // Boxed separately, because each relay keeps the outer future, and few ever poll it.
        Box::pin(async {
            let mut stream = node.open_stream(to).await?;
            report_revocation(&mut stream, &client_id, serial).await
        })
        .await
    })
}

/// Reports a revoked certificate on a new stream to another node, and waits for the confirmation.
pub(crate) async fn report_revocation(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    client_id: &str,
    serial: Arc<CertificateSerial>,
) -> io::Result<()> {
    let client = PreAuthenticated {
        listener: REVOCATION_LISTENER.into(),
        certificate_serial: Some(serial),
        ..PreAuthenticated::default()
    };
    send_description(&mut *stream, &client).await?;
    FRAMING
        .write(stream, |out| out.extend(client_id.as_bytes()))
        .await?;
    stream.read_u8().await.map(drop)
}

/// Opens a stream to the node that has a client's session, and sends the client's description.
///
/// # Errors
/// Returns an error if there is no link to the node, or if it breaks.
pub async fn open_relay(
    node: &Node,
    to: NodeId,
    client: &PreAuthenticated,
) -> io::Result<impl AsyncRead + AsyncWrite + Unpin + use<>> {
    send_description(node.open_stream(to).await?, client).await
}

/// Sends the description of a relayed client at the start of a stream to another node.
///
/// # Errors
/// The link breaks.
pub async fn send_description<S: AsyncWrite + Unpin>(
    mut stream: S,
    client: &PreAuthenticated,
) -> io::Result<S> {
    ClientDescription::from_client(client)
        .write(&mut stream)
        .await?;
    Ok(stream)
}

/// Description of an authenticated client, sent as JSON to the node that has its session.
#[derive(Serialize, Deserialize)]
struct ClientDescription {
    listener: String,
    address: Option<SocketAddr>,
    username: Option<String>,
    expires: Option<Duration>,
    attributes: Vec<(String, String)>,
    rules: Option<Vec<(u8, String)>>,
    data: Option<Vec<u8>>,
    /// Encoded [`Login`]. Releases before 0.3.0 neither send nor read this field and the next one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    login: Option<u32>,
    /// Common name and subject of the client's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    certificate: Option<(Option<String>, String)>,
    /// Alternative names and fingerprint of the client's certificate. Releases before 0.4.0 ignore this field and the
    /// next one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    certificate_details: Option<DetailsDescription>,
    /// Result of [`CertificateSerial::to_parts`]. Empty without a certificate.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    certificate_serial: Vec<[Vec<u8>; 3]>,
    /// Whether the sender waits for [`CONFIRMATION`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    confirm: bool,
    /// Number that identifies the relay, if the relaying node can take over the connection
    /// ([`PreAuthenticated::relay_id`]). Releases before 0.3.0 ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    relay: Option<u64>,
    /// Tenant that the relaying node has chosen for the client ([`PreAuthenticated::tenant`]). Sent since cluster
    /// version 4.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
}

/// Form of [`CertificateDetails`] in a [`ClientDescription`].
#[derive(Serialize, Deserialize)]
struct DetailsDescription {
    dns: Vec<String>,
    email: Vec<String>,
    uri: Vec<String>,
    ip: Vec<String>,
    fingerprint: Option<String>,
}

/// Permissions, indexed by their number in the [`ClientDescription`] that is sent to the node with the client's
/// session.
const PERMISSIONS: [Permission; 4] = [
    Permission::Deny,
    Permission::Read,
    Permission::Write,
    Permission::ReadWrite,
];

impl ClientDescription {
    fn from_client(client: &PreAuthenticated) -> Self {
        let grant = &client.grant;
        let number = |permission| PERMISSIONS.iter().position(|one| *one == permission);
        let rules = grant.rules.as_ref().map(|rules| {
            let rules = rules.iter();
            rules
                .filter_map(|(permission, filter)| {
                    Some((number(permission)? as u8, filter.to_owned()))
                })
                .collect()
        });
        let certificate = client.certificate.as_ref();
        let details = certificate.and_then(|certificate| certificate.details.as_deref());
        let serial = client.certificate_serial.as_deref();
        ClientDescription {
            listener: client.listener.to_string(),
            address: client.address,
            username: grant.username.clone(),
            expires: grant.expires_in,
            attributes: grant.attributes.clone(),
            rules,
            data: grant.data.as_ref().map(|data| data.to_vec()),
            login: (grant.login != Login::Unknown).then(|| grant.login.encode()),
            certificate: client
                .certificate
                .clone()
                .map(|it| (it.common_name, it.subject)),
            certificate_details: details.cloned().map(|details| DetailsDescription {
                dns: details.dns,
                email: details.email,
                uri: details.uri,
                ip: details.ip,
                fingerprint: details.fingerprint,
            }),
            certificate_serial: serial.map(CertificateSerial::to_parts).unwrap_or_default(),
            confirm: false,
            relay: client.relay_id,
            tenant: client.tenant.clone(),
        }
    }

    async fn write(&self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let bytes = serde_json::to_vec(self)?;
        FRAMING.write(stream, |out| out.extend(bytes)).await
    }

    fn into_client(self) -> Result<PreAuthenticated, String> {
        let rules = self.rules.map(|rules| {
            let rules: Option<Vec<_>> = rules
                .iter()
                .map(|(number, filter)| {
                    let permission = PERMISSIONS.get(usize::from(*number))?;
                    Some((*permission, filter.as_str()))
                })
                .collect();
            GrantedRules::new(
                rules
                    .ok_or("the description of a relayed client contains an unknown permission")?,
            )
            .map_err(|error| error.to_string())
        });
        let grant = Grant {
            username: self.username,
            expires_in: self.expires,
            attributes: self.attributes,
            rules: rules.transpose()?,
            data: self.data.map(Into::into),
            login: self.login.map_or(Login::Unknown, Login::decode),
        };
        let details = self.certificate_details.map(|details| CertificateDetails {
            dns: details.dns,
            email: details.email,
            uri: details.uri,
            ip: details.ip,
            fingerprint: details.fingerprint,
        });
        Ok(PreAuthenticated {
            grant,
            address: self.address,
            listener: self.listener.into(),
            relay_id: self.relay,
            tenant: self.tenant,
            certificate: self.certificate.map(|(common_name, subject)| Certificate {
                common_name,
                subject,
                details: details.map(Arc::new),
            }),
            certificate_serial: CertificateSerial::from_parts(&self.certificate_serial)
                .map(Arc::new),
        })
    }
}

/// Reads the header of a stream from another node, which has the relayed client's listener, address, login and access
/// rules. Also returns whether that node waits for [`acknowledge_client_header`].
pub(crate) async fn read_description(
    stream: &mut (impl AsyncRead + Unpin),
) -> Result<(PreAuthenticated, bool), String> {
    let read = async {
        let bytes = FRAMING.read(stream).await?;
        let description: ClientDescription = serde_json::from_slice(&bytes)?;
        io::Result::Ok(description)
    };
    let description = timeout(CLIENT_HEADER_TIMEOUT, read)
        .await
        .map_err(|_| "timed out waiting for the client description".to_owned())?;
    let description = description.map_err(|error| error.to_string())?;
    let needs_confirmation = description.confirm;
    Ok((description.into_client()?, needs_confirmation))
}

pub(crate) async fn acknowledge_client_header(stream: &mut (impl AsyncWrite + Unpin)) {
    // If the client has given up, its connection ends at the first read.
    let _ = stream.write_u8(CONFIRMATION).await;
}
