//! SASL authentication of a new connection.

use std::time::Duration;

use dunlin_sdk::{clock, random};

use crate::{
    config::{Mechanism, Sasl},
    connection::{Connection, TimeBudget},
    protocol::{
        api::{SASL_AUTHENTICATE, SASL_HANDSHAKE},
        code::Code,
        wire::{Reader, Writer},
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
    let response = connection.call(SASL_HANDSHAKE, budget, |out, _| out.string(name))?;
    let mut reader = response.reader();
    let code = Code(reader.i16()?);
    let enabled = reader.array(Reader::string)?.join(", ");
    code.check(&format!("the broker offers [{enabled}]"))?;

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
    let response = connection.call(SASL_AUTHENTICATE, budget, |out, _| {
        out.bytes(message.as_bytes())
    })?;
    let mut reader = response.reader();
    Code(reader.i16()?).check(reader.string()?)?;
    let answer = reader.bytes()?.to_vec();
    if response.version >= 1
        && let lifetime_ms @ 1.. = reader.i64()?
    {
        // Replaces the connection after 80% of the SASL session's lifetime, because Kafka closes it on the first
        // request after the session has expired (KIP-368).
        connection.expires = start.checked_add(Duration::from_millis(lifetime_ms as u64) / 5 * 4);
    }
    Ok(answer)
}
