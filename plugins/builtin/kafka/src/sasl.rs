//! SASL authentication of a new connection.

use std::time::Duration;

use bytes::Bytes;
use dunlin_sdk::{clock, random};
use kafka_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

use crate::{
    config::{Mechanism, Sasl},
    connection::{Connection, TimeBudget},
    protocol::{
        api::{SASL_AUTHENTICATE, SASL_HANDSHAKE},
        code::Code,
    },
};

const NONCE_BYTES: u32 = 24;

pub fn authenticate(
    connection: &mut Connection,
    sasl: &Sasl,
    budget: TimeBudget,
) -> Result<(), String> {
    let (name, scram) = match sasl.mechanism {
        Mechanism::Plain => ("PLAIN", None),
        Mechanism::ScramSha256 => ("SCRAM-SHA-256", Some(dunlin_scram::Mechanism::Sha256)),
        Mechanism::ScramSha512 => ("SCRAM-SHA-512", Some(dunlin_scram::Mechanism::Sha512)),
    };
    let request = SaslHandshakeRequest::default().with_mechanism(name.into());
    let response = connection.call(SASL_HANDSHAKE, budget, &request)?;
    let response: SaslHandshakeResponse = response.decode()?;
    let enabled = Vec::from_iter(response.mechanisms.iter().map(|name| name.as_str())).join(", ");
    Code(response.error_code).check(&format!("the broker offers [{enabled}]"))?;

    let Sasl {
        username, password, ..
    } = sasl;
    let Some(mechanism) = scram else {
        return exchange(connection, &format!("\0{username}\0{password}"), budget).map(drop);
    };
    // The password is passed to the SCRAM client below without SASLprep normalization, because Kafka doesn't normalize
    // passwords either.
    let nonce = random::bytes(NONCE_BYTES);
    let mut client = dunlin_scram::Client::new(mechanism, username, password, &nonce);
    let server_first = exchange(connection, &client.first(), budget)?;
    let client_final = client
        .respond(&server_first)
        .map_err(|error| error.to_string())?;
    let server_final = exchange(connection, &client_final, budget)?;
    client
        .verify(&server_final)
        .map_err(|error| error.to_string())
}

/// Sends a message of the mechanism and returns the broker's message.
fn exchange(
    connection: &mut Connection,
    message: &str,
    budget: TimeBudget,
) -> Result<Vec<u8>, String> {
    let start = clock::monotonic();
    let message = Bytes::copy_from_slice(message.as_bytes());
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message);
    let response = connection.call(SASL_AUTHENTICATE, budget, &request)?;
    let response: SaslAuthenticateResponse = response.decode()?;
    Code(response.error_code).check(&response.error_message.unwrap_or_default())?;
    if let lifetime_ms @ 1.. = response.session_lifetime_ms {
        // Replaces the connection after 80% of the SASL session's lifetime, because Kafka closes it on the first
        // request after the session has expired (KIP-368).
        connection.expires = start.checked_add(Duration::from_millis(lifetime_ms as u64) / 5 * 4);
    }
    Ok(response.auth_bytes.to_vec())
}
