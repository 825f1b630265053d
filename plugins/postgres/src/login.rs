//! Start of a session: TLS, authentication, and the check that the server accepts writes.

use std::time::Duration;

use dunlin_scram::{Client, Mechanism, saslprep};
use dunlin_sdk::random;
use md5::{Digest, Md5};

use crate::{
    config::Config,
    error::{Error, ServerError},
    session::Session,
    wire::{self, Request},
};

// Codes of the Authentication messages.
const OK: u32 = 0;
const CLEARTEXT_PASSWORD: u32 = 3;
const MD5_PASSWORD: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

const NONCE_BYTES: u32 = 18;

/// Opens a session for the connector `name`.
pub fn connect(
    config: &Config,
    address: &str,
    name: &str,
    deadline: Duration,
) -> Result<Session, Error> {
    let mut session = Session::connect(address, config.timeout(), deadline)?;
    if config.tls {
        session.start_tls()?;
    }
    session.send(Request::default().startup(&[
        ("user", &config.user),
        ("database", config.database.as_ref().unwrap_or(&config.user)),
        ("application_name", &format!("dunlin {name}")),
        ("client_encoding", "UTF8"),
    ]))?;
    authenticate(&mut session, config)?;
    session.answer()?;

    let answer = session.query(
        Request::default()
            .run("SHOW transaction_read_only", &[])
            .sync(),
    )?;
    if answer.row != ["off"] {
        return Err(Error::Other("the server is a standby or read-only".into()));
    }
    Ok(session)
}

fn authenticate(session: &mut Session, config: &Config) -> Result<(), Error> {
    let password = || {
        let missing =
            || Error::Other("the server requires a password, but none is configured".into());
        config.password.as_deref().ok_or_else(missing)
    };
    match next_step(session)? {
        (OK, _) => return Ok(()),
        (CLEARTEXT_PASSWORD, _) => session.send(Request::default().password(password()?))?,
        (MD5_PASSWORD, salt) => {
            let stored = md5_hex(password()?, config.user.as_bytes());
            session
                .send(Request::default().password(&format!("md5{}", md5_hex(&stored, &salt))))?;
        }
        (SASL, mechanisms) => scram(session, &mechanisms, password()?)?,
        (code, _) => {
            return Err(Error::Other(format!(
                "the server requires an unsupported authentication method (code {code}); use scram-sha-256"
            )));
        }
    }
    expect_step(session, OK).map(drop)
}

fn scram(session: &mut Session, mechanisms: &[u8], password: &str) -> Result<(), Error> {
    let name = Mechanism::Sha256.name();
    if !mechanisms
        .split(|&byte| byte == 0)
        .any(|offered| offered == name.as_bytes())
    {
        return Err(Error::Other(format!("the server doesn't offer {name}")));
    }
    // The server takes the user name from the startup message.
    let mut client = Client::new(
        Mechanism::Sha256,
        "",
        &saslprep(password),
        &random::bytes(NONCE_BYTES),
    );
    session.send(Request::default().sasl_initial_response(name, &client.first()))?;
    let response = client.respond(&expect_step(session, SASL_CONTINUE)?)?;
    session.send(Request::default().sasl_response(&response))?;
    Ok(client.verify(&expect_step(session, SASL_FINAL)?)?)
}

/// Returns the code and the data of the next Authentication message.
fn next_step(session: &mut Session) -> Result<(u32, Vec<u8>), Error> {
    loop {
        match session.message()? {
            (b'R', mut body) => {
                return Ok((u32::from_be_bytes(wire::take(&mut body)?), body.to_vec()));
            }
            (b'E', body) => return Err(Error::Server(ServerError::parse(body))),
            (b'N', _) => {}
            _ => return Err(Error::malformed()),
        }
    }
}

fn expect_step(session: &mut Session, expected: u32) -> Result<Vec<u8>, Error> {
    let (code, data) = next_step(session)?;
    if code == expected {
        Ok(data)
    } else {
        Err(Error::malformed())
    }
}

fn md5_hex(secret: &str, salt: &[u8]) -> String {
    let hash = Md5::new()
        .chain_update(secret)
        .chain_update(salt)
        .finalize();
    format!("{:032x}", u128::from_be_bytes(hash.into()))
}
