//! The form of calls in cluster version 5, which release 0.4.0 sends and reads.
//!
//! A request is the JSON description of a relayed client. All other requests pose as clients of reserved listeners. Delete
//! this file, and the branches in `call.rs` that use it, when clusters no longer need to support that version.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;

use dunlin_framing::{Frame, with_timeout};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::client::{Details, RelayedClient, Serial};
use crate::frames::{BackupReply, BackupRequest, Confirmation, FilePiece};
use crate::request::{ApiCaller, Request};

const REVOCATION: &str = "$revocation";
const API: &str = "$api";
const QUEUED_MESSAGES: &str = "$node";
const FEED: &str = "$feed";
const MOVE: &str = "$move";
const REPLICA: &str = "$copy";
const REPAIR: &str = "$repair";
const HANDOVER: &str = "$handover";
const BACKUP: &str = "$backup";
const UPLOAD: &str = "$upload";
const RESERVED_LISTENERS: [&str; 10] = [
    REVOCATION,
    API,
    QUEUED_MESSAGES,
    FEED,
    MOVE,
    REPLICA,
    REPAIR,
    HANDOVER,
    BACKUP,
    UPLOAD,
];

/// Attribute with the role of an API caller without a tenant.
const ROLE: &str = "role";
/// Attribute with the tenant to which an API caller is limited.
const TENANT: &str = "caller-tenant";
/// Attribute with the role of an API caller in its tenant.
const TENANT_ROLE: &str = "tenant-role";

/// Returns whether the first frame of a stream has the form of version 5.
pub(crate) fn is_request(frame: &[u8]) -> bool {
    frame.starts_with(b"{")
}

pub(crate) async fn write_request(
    stream: &mut (impl AsyncWrite + Unpin),
    request: &Request,
) -> io::Result<()> {
    let json = serde_json::to_vec(&Description::of_request(request)?)?;
    Request::FRAMING
        .write(stream, |out| out.extend(json))
        .await?;
    match request {
        Request::Revocation { client_id, .. } => {
            let encode = |out: &mut Vec<u8>| out.extend(client_id.as_bytes());
            Request::FRAMING.write(stream, encode).await?;
        }
        Request::Upload { digest } => stream.write_all(digest).await?,
        _ => {}
    }
    stream.flush().await
}

/// Parses the first frame of a stream, and reads the arguments that follow it.
pub(crate) async fn read_request(
    frame: &[u8],
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<Request> {
    let description: Description = serde_json::from_slice(frame)?;
    if description.confirm {
        let client = Box::new(description.into_client());
        return Ok(Request::Relay { client });
    }
    Ok(match description.listener.as_str() {
        REVOCATION => {
            let serial = Serial::from_parts(&description.certificate_serial);
            let serial = serial.ok_or_else(|| invalid("a revocation has no serial number"))?;
            let client_id = String::from_utf8(Request::FRAMING.read(stream).await?);
            let client_id = client_id.map_err(|_| invalid("a client ID is not UTF-8"))?;
            Request::Revocation { client_id, serial }
        }
        API => Request::Api {
            caller: description.into_caller(),
        },
        QUEUED_MESSAGES => Request::QueuedMessages {},
        FEED => Request::Feed {},
        MOVE => Request::Move {},
        REPLICA => Request::Replica {},
        REPAIR => Request::Repair {},
        HANDOVER => Request::Handover {},
        BACKUP => Request::Backup {},
        UPLOAD => {
            let mut digest = [0; 32];
            with_timeout(Some(Request::TIMEOUT), stream.read_exact(&mut digest)).await?;
            Request::Upload { digest }
        }
        _ => return Err(invalid("unknown request")),
    })
}

#[derive(Default, Serialize, Deserialize)]
struct Description {
    listener: String,
    address: Option<SocketAddr>,
    username: Option<String>,
    expires: Option<Duration>,
    attributes: Vec<(String, String)>,
    rules: Option<Vec<(u8, String)>>,
    data: Option<Vec<u8>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    login: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    certificate: Option<(Option<String>, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    certificate_details: Option<JsonDetails>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    certificate_serial: Vec<[Vec<u8>; 3]>,
    /// Whether the sender waits for a [`Confirmation`]. Set for all real clients, and for no other request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    confirm: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    relay: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct JsonDetails(#[serde(with = "DetailsFields")] Details);

#[derive(Serialize, Deserialize)]
#[serde(remote = "Details")]
struct DetailsFields {
    dns: Vec<String>,
    email: Vec<String>,
    uri: Vec<String>,
    ip: Vec<String>,
    fingerprint: Option<String>,
}

impl Description {
    fn of_request(request: &Request) -> io::Result<Self> {
        Ok(match request {
            // Release 0.4.0 would take the client's packets for a request of this node.
            Request::Relay { client } if RESERVED_LISTENERS.contains(&&*client.listener) => {
                return Err(io::Error::other(format!(
                    "the listener name `{}` is reserved until all nodes run release 0.5.0: rename the listener",
                    client.listener
                )));
            }
            Request::Relay { client } => Self::of_client(RelayedClient::clone(client)),
            Request::Revocation { serial, .. } => Description {
                certificate_serial: serial.0.to_parts(),
                ..Self::of_listener(REVOCATION)
            },
            Request::Api { caller } => Self::of_caller(caller.clone()),
            Request::QueuedMessages {} => Self::of_listener(QUEUED_MESSAGES),
            Request::Feed {} => Self::of_listener(FEED),
            Request::Move {} => Self::of_listener(MOVE),
            Request::Replica {} => Self::of_listener(REPLICA),
            Request::Repair {} => Self::of_listener(REPAIR),
            Request::Handover {} => Self::of_listener(HANDOVER),
            Request::Backup {} => Self::of_listener(BACKUP),
            Request::Upload { .. } => Self::of_listener(UPLOAD),
        })
    }

    fn of_listener(listener: &str) -> Self {
        Description {
            listener: listener.into(),
            ..Description::default()
        }
    }

    fn of_client(client: RelayedClient) -> Self {
        let serial = client.serial.map(|serial| serial.0.to_parts());
        Description {
            listener: client.listener,
            address: client.address,
            username: client.username,
            expires: client.expires_in,
            attributes: client.attributes,
            rules: client.rules,
            data: client.data,
            login: (client.login != 0).then_some(client.login),
            certificate: client.certificate,
            certificate_details: client.details.map(JsonDetails),
            certificate_serial: serial.unwrap_or_default(),
            confirm: true,
            relay: client.relay_id,
            tenant: client.tenant,
        }
    }

    fn into_client(self) -> RelayedClient {
        RelayedClient {
            listener: self.listener,
            address: self.address,
            username: self.username,
            expires_in: self.expires,
            attributes: self.attributes,
            rules: self.rules,
            data: self.data,
            login: self.login.unwrap_or(0),
            certificate: self.certificate,
            details: self.certificate_details.map(|details| details.0),
            serial: Serial::from_parts(&self.certificate_serial),
            relay_id: self.relay,
            tenant: self.tenant,
        }
    }

    fn of_caller(caller: ApiCaller) -> Self {
        let attributes = match caller.tenant {
            None => vec![(ROLE.into(), caller.role)],
            Some(tenant) => vec![(TENANT.into(), tenant), (TENANT_ROLE.into(), caller.role)],
        };
        Description {
            address: caller.address,
            username: caller.name,
            attributes,
            ..Self::of_listener(API)
        }
    }

    fn into_caller(self) -> ApiCaller {
        let attribute = |name: &str| {
            let found = self.attributes.iter().find(|(key, _)| key == name);
            found.map(|(_, value)| value.clone())
        };
        let tenant = attribute(TENANT);
        let role = attribute(if tenant.is_some() { TENANT_ROLE } else { ROLE });
        ApiCaller {
            name: self.username,
            role: role.unwrap_or_default(),
            tenant,
            address: self.address,
        }
    }
}

/// Frame that has another form in cluster version 5. The caller limits the time.
pub trait Version5Frame: Frame {
    fn write_to(
        &self,
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> impl Future<Output = io::Result<()>>;
    fn read_from(stream: &mut (impl AsyncRead + Unpin)) -> impl Future<Output = io::Result<Self>>;
}

/// One byte.
impl Version5Frame for Confirmation {
    async fn write_to(&self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        stream.write_u8(1).await?;
        stream.flush().await
    }

    async fn read_from(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        stream.read_u8().await?;
        Ok(Confirmation::Done {})
    }
}

/// The content without framing, up to the end of the stream.
impl Version5Frame for FilePiece {
    async fn write_to(&self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        if self.0.is_empty() {
            stream.shutdown().await
        } else {
            stream.write_all(&self.0).await
        }
    }

    async fn read_from(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut piece = Vec::with_capacity(FilePiece::MAX_LENGTH);
        stream.read_buf(&mut piece).await?;
        Ok(FilePiece(piece))
    }
}

/// One byte.
impl Version5Frame for BackupRequest {
    async fn write_to(&self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let byte = match self {
            BackupRequest::EndHere {} => 1,
            BackupRequest::Send {} => 2,
        };
        stream.write_u8(byte).await?;
        stream.flush().await
    }

    async fn read_from(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        match stream.read_u8().await? {
            1 => Ok(BackupRequest::EndHere {}),
            2 => Ok(BackupRequest::Send {}),
            _ => Err(invalid("unknown backup request")),
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum JsonBackupReply {
    Pinned((u64, u64)),
    Cut(Vec<(u64, u64)>),
    Refused(String),
}

/// A frame with JSON.
impl Version5Frame for BackupReply {
    async fn write_to(&self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let json = serde_json::to_vec(&match self.clone() {
            BackupReply::Pinned { newest } => JsonBackupReply::Pinned(newest),
            BackupReply::Cut { segments } => JsonBackupReply::Cut(segments),
            BackupReply::Refused { reason } => JsonBackupReply::Refused(reason),
        })?;
        Self::FRAMING.write(stream, |out| out.extend(json)).await?;
        stream.flush().await
    }

    async fn read_from(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let json = Self::FRAMING.read(stream).await?;
        Ok(match serde_json::from_slice(&json)? {
            JsonBackupReply::Pinned(newest) => BackupReply::Pinned { newest },
            JsonBackupReply::Cut(segments) => BackupReply::Cut { segments },
            JsonBackupReply::Refused(reason) => BackupReply::Refused { reason },
        })
    }
}

fn invalid(text: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, text)
}
