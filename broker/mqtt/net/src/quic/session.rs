//! A TLS session for quinn that reveals the idle timeout of the client. quinn has no other way to read it.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use quinn::crypto::rustls::QuicServerConfig;
use quinn::crypto::{
    ExportKeyingMaterialError, HeaderKey, KeyPair, Keys, PacketKey, ServerConfig, Session,
    UnsupportedVersion,
};
use quinn::{Connection, ConnectionId, Side, VarInt};
use quinn_proto::TransportError;
use quinn_proto::coding::Codec;
use quinn_proto::transport_parameters::TransportParameters;

/// ID of the transport parameter `max_idle_timeout` (RFC 9000, 18.2).
const MAX_IDLE_TIMEOUT_PARAMETER_ID: u64 = 0x01;

/// Wrapper of quinn's TLS configuration that exposes each client's transport parameters, which [`client_idle_timeout`]
/// reads.
pub(super) struct ParameterExposingConfig(pub Arc<QuicServerConfig>);

/// Wrapper of quinn's TLS session whose `handshake_data` returns the client's transport parameters. All other methods
/// are delegated unchanged.
struct ParameterExposingSession(Box<dyn Session>);

/// Returns the idle timeout that the client has announced, or `None` if it has none.
pub(super) fn client_idle_timeout(connection: &Connection) -> Option<Duration> {
    // The fields of the parameters are private, so the value is read from their encoding.
    let mut encoded = Vec::new();
    let parameters = connection.handshake_data()?;
    let parameters = parameters.downcast_ref::<TransportParameters>()?;
    parameters.write(&mut encoded);
    let number = |bytes: &mut &[u8]| VarInt::decode(bytes).ok().map(VarInt::into_inner);
    let mut rest = &encoded[..];
    loop {
        let (id, length) = (number(&mut rest)?, number(&mut rest)?);
        let mut value = rest.split_off(..usize::try_from(length).ok()?)?;
        if id == MAX_IDLE_TIMEOUT_PARAMETER_ID {
            let milliseconds = number(&mut value).filter(|it| *it > 0);
            return milliseconds.map(Duration::from_millis);
        }
    }
}

impl ServerConfig for ParameterExposingConfig {
    fn initial_keys(&self, version: u32, id: &ConnectionId) -> Result<Keys, UnsupportedVersion> {
        self.0.initial_keys(version, id)
    }

    fn retry_tag(&self, version: u32, id: &ConnectionId, packet: &[u8]) -> [u8; 16] {
        self.0.retry_tag(version, id, packet)
    }

    fn start_session(self: Arc<Self>, version: u32, own: &TransportParameters) -> Box<dyn Session> {
        Box::new(ParameterExposingSession(
            self.0.clone().start_session(version, own),
        ))
    }
}

impl Session for ParameterExposingSession {
    fn handshake_data(&self) -> Option<Box<dyn Any>> {
        Some(Box::new(self.0.transport_parameters().ok()??))
    }

    fn initial_keys(&self, id: &ConnectionId, side: Side) -> Keys {
        self.0.initial_keys(id, side)
    }

    fn peer_identity(&self) -> Option<Box<dyn Any>> {
        self.0.peer_identity()
    }

    fn early_crypto(&self) -> Option<(Box<dyn HeaderKey>, Box<dyn PacketKey>)> {
        self.0.early_crypto()
    }

    fn early_data_accepted(&self) -> Option<bool> {
        self.0.early_data_accepted()
    }

    fn is_handshaking(&self) -> bool {
        self.0.is_handshaking()
    }

    fn read_handshake(&mut self, bytes: &[u8]) -> Result<bool, TransportError> {
        self.0.read_handshake(bytes)
    }

    fn transport_parameters(&self) -> Result<Option<TransportParameters>, TransportError> {
        self.0.transport_parameters()
    }

    fn write_handshake(&mut self, out: &mut Vec<u8>) -> Option<Keys> {
        self.0.write_handshake(out)
    }

    fn next_1rtt_keys(&mut self) -> Option<KeyPair<Box<dyn PacketKey>>> {
        self.0.next_1rtt_keys()
    }

    fn is_valid_retry(&self, id: &ConnectionId, header: &[u8], payload: &[u8]) -> bool {
        self.0.is_valid_retry(id, header, payload)
    }

    fn export_keying_material(
        &self,
        output: &mut [u8],
        label: &[u8],
        context: &[u8],
    ) -> Result<(), ExportKeyingMaterialError> {
        self.0.export_keying_material(output, label, context)
    }
}
