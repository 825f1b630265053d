//! Delivery of messages that a node has queued for the sessions of another node.
//!
//! ```text
//!  node 1: queue `$node.2` ─ server ◀── PUBLISH, PUBREC, PUBREL, PUBCOMP ──▶ server ─ queue `$node.1`: node 2
//! ```
//!
//! A queue is a session whose client is the other node. Both sides are MQTT servers and use the
//! same packets for publishing and acknowledging. So their streams are connected directly after
//! each server has received a CONNECT and its CONNACK has been removed. Message order, persistent
//! packet IDs and exactly-once delivery work as for any client.

use std::io;
use std::num::NonZeroU16;

use dunlin_codec::{
    Connect, Decoded, Packet, PropertiesBuf, Property, ReasonCode, Version, decode, encode,
};
use dunlin_meta::StoreId;
use dunlin_router::NODE_CLIENT_ID_PREFIX;
use dunlin_session::PROVENANCE_PROPERTY;
use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy_bidirectional_with_sizes,
};

/// Maximum number of unacknowledged queued messages that are sent to another node.
pub const PEER_RECEIVE_MAXIMUM: NonZeroU16 = NonZeroU16::new(1024).expect("it is not zero");
/// Size of the buffer for each direction between the two servers.
const COPY_BUFFER_BYTES: usize = 64 << 10;
/// Maximum size of a CONNACK.
const MAX_CONNACK_BYTES: usize = 1024;

/// Connects the MQTT servers of two nodes, so that they exchange queued messages. `own` and `other`
/// are the session stores of the local and the remote node. Returns when both connections have
/// ended.
///
/// # Errors
/// Returns an error if a server refuses the connection or a connection breaks.
pub async fn connect_servers(
    mut local: impl AsyncRead + AsyncWrite + Unpin,
    own: StoreId,
    mut remote: impl AsyncRead + AsyncWrite + Unpin,
    other: StoreId,
) -> io::Result<()> {
    let from_remote = connect(&mut remote, own).await?;
    let from_local = connect(&mut local, other).await?;
    local.write_all(&from_remote).await?;
    remote.write_all(&from_local).await?;
    copy_bidirectional_with_sizes(
        &mut local,
        &mut remote,
        COPY_BUFFER_BYTES,
        COPY_BUFFER_BYTES,
    )
    .await?;
    Ok(())
}

/// Sends a CONNECT packet to a node's MQTT server on behalf of another node, whose client ID is derived from its store
/// ID `client`. Returns the bytes that follow the CONNACK.
async fn connect(
    server: &mut (impl AsyncRead + AsyncWrite + Unpin),
    client: StoreId,
) -> io::Result<Vec<u8>> {
    let mut properties = PropertiesBuf::new();
    let terms = [
        Property::SessionExpiryInterval(u32::MAX),
        Property::ReceiveMaximum(PEER_RECEIVE_MAXIMUM),
        Property::UserProperty(PROVENANCE_PROPERTY, ""),
    ];
    for property in terms {
        properties.push(property).map_err(io::Error::other)?;
    }
    let connect = Packet::Connect(Connect {
        version: Version::Mqtt5,
        client_id: &format!("{NODE_CLIENT_ID_PREFIX}{client}"),
        properties: properties.as_properties(),
        ..Connect::default()
    });
    let mut bytes = Vec::new();
    encode(&connect, Version::Mqtt5, &mut bytes).map_err(io::Error::other)?;
    server.write_all(&bytes).await?;
    bytes.clear();
    loop {
        if server.read_buf(&mut bytes).await? == 0 || bytes.len() > MAX_CONNACK_BYTES {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match decode(&bytes, Version::Mqtt5, u32::MAX) {
            Ok(Decoded::Incomplete { .. }) => {}
            Ok(Decoded::Packet {
                packet: Packet::Connack(connack),
                length,
            }) if connack.reason == ReasonCode::Success => {
                return Ok(bytes[length..].to_vec());
            }
            other => {
                return Err(io::Error::other(format!(
                    "unexpected response to CONNECT: {other:?}"
                )));
            }
        }
    }
}
