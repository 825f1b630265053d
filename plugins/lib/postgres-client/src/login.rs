//! Start of a session: TLS and authentication.

use dunlin_scram::{Client, Mechanism, saslprep};
use dunlin_sdk::random;
use md5::{Digest, Md5};

use crate::{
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

/// Role and database of a session.
pub struct Login<'a> {
    pub user: &'a str,
    pub password: Option<&'a str>,
    /// Name of the database. `None` selects the database with the name of the role.
    pub database: Option<&'a str>,
    /// Whether TLS is required.
    pub tls: bool,
}

impl Login<'_> {
    /// Checks that the protocol can carry the values.
    pub fn check(&self) -> Result<(), String> {
        let texts = [Some(self.user), self.password, self.database];
        if texts.into_iter().flatten().any(|text| text.contains('\0')) {
            return Err("user, password and database must not contain NUL".into());
        }
        Ok(())
    }

    /// Logs in on a new session, for the plugin `name`.
    pub fn perform(&self, session: &mut Session, name: &str) -> Result<(), Error> {
        if self.tls {
            session.start_tls()?;
        }
        session.send(Request::default().startup(&[
            ("user", self.user),
            ("database", self.database.unwrap_or(self.user)),
            ("application_name", &format!("dunlin {name}")),
            ("client_encoding", "UTF8"),
        ]))?;
        authenticate(session, self)?;
        session.answer().map(drop)
    }
}

fn authenticate(session: &mut Session, login: &Login<'_>) -> Result<(), Error> {
    let password = || {
        let missing =
            || Error::Other("the server requires a password, but none is configured".into());
        login.password.ok_or_else(missing)
    };
    match next_step(session)? {
        (OK, _) => return Ok(()),
        (CLEARTEXT_PASSWORD, _) => session.send(Request::default().password(password()?))?,
        (MD5_PASSWORD, salt) => {
            let stored = md5_hex(password()?, login.user.as_bytes());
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
