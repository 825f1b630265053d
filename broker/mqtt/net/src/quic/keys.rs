//! Connection IDs and stateless reset tokens that let a restarted broker end the connections of its predecessor.
//!
//! The key derives from the certificate's key, the host name and the address, so a broker can't reset the connections
//! of another one.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quinn::{ConnectionId, ConnectionIdGenerator, EndpointConfig};
use ring::hmac::{self, HMAC_SHA256};

use crate::pem;

/// Minimum interval between two stateless resets. After a crash, each former client needs one.
const MIN_RESET_INTERVAL: Duration = Duration::from_micros(200);
const CONNECTION_ID_BYTES: usize = 8;

/// Returns the configuration of the endpoint at `address`, whose server certificate has the key in `key_file`.
pub(super) fn endpoint_config(key_file: &Path, address: SocketAddr) -> io::Result<EndpointConfig> {
    let mut secret = [0; 32];
    getrandom::fill(&mut secret).map_err(|error| io::Error::other(error.to_string()))?;
    let mut config = EndpointConfig::new(Arc::new(derive_stateless_reset_key(key_file, address)?));
    config.min_reset_interval(MIN_RESET_INTERVAL);
    config.cid_generator(move || {
        Box::new(ConnectionIds {
            key: hmac::Key::new(HMAC_SHA256, &secret),
            issued: 0,
        })
    });
    Ok(config)
}

/// Derives a secret key that is the same after a restart. It differs between hosts and sockets that share a
/// certificate, because they would otherwise reveal each other's reset tokens (RFC 9000, 21.11).
fn derive_stateless_reset_key(key_file: &Path, address: SocketAddr) -> io::Result<hmac::Key> {
    let private = pem::read_private_key(key_file)
        .map_err(|problem| io::Error::other(format!("{}: {problem}", key_file.display())))?;
    let host = dunlin_os::machine::hostname();
    let label = format!("dunlin stateless reset {host} {address}");
    let secret = hmac::Key::new(HMAC_SHA256, private.secret_der());
    let derived = hmac::sign(&secret, label.as_bytes());
    Ok(hmac::Key::new(HMAC_SHA256, derived.as_ref()))
}

/// Generates unpredictable connection IDs. quinn's default generator ignores packets with the IDs of an earlier
/// process, so their senders would get no stateless reset.
struct ConnectionIds {
    key: hmac::Key,
    issued: u64,
}

impl ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        self.issued += 1;
        let bytes = hmac::sign(&self.key, &self.issued.to_le_bytes());
        ConnectionId::new(&bytes.as_ref()[..CONNECTION_ID_BYTES])
    }

    fn cid_len(&self) -> usize {
        CONNECTION_ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
