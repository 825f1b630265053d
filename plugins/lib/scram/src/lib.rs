//! Client for SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677), without channel binding and without I/O.
//!
//! ```text
//!   Client::first     client-first  ->
//!   Client::respond                 <-  server-first
//!                     client-final  ->
//!   Client::verify                  <-  server-final
//! ```
//!
//! The client uses the password as it is, which Kafka expects. For PostgreSQL, pass it through `saslprep` first.
#![forbid(unsafe_code)]

use base64::{Engine, prelude::BASE64_STANDARD};
use subtle::ConstantTimeEq;

mod mechanism;
#[cfg(feature = "saslprep")]
mod saslprep;

pub use mechanism::Mechanism;
#[cfg(feature = "saslprep")]
pub use saslprep::saslprep;

/// Maximum iteration count, which limits the CPU time that a server can demand. Servers use 4,096 by default.
pub const MAX_ITERATIONS: u32 = 1_000_000;

/// Maximum length of a message from the server.
const MAX_MESSAGE_BYTES: usize = 4096;

/// State of one authentication.
pub struct Client {
    mechanism: Mechanism,
    password: String,
    nonce: String,
    first_bare: String,
    /// Signature that the server has to send. Set by `respond`.
    server_signature: Option<Vec<u8>>,
}

/// Reason why an authentication failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The server's message is malformed or out of order.
    #[error("the server sent a malformed SCRAM message")]
    Malformed,
    /// The server's nonce doesn't extend the client's nonce.
    #[error("the server's SCRAM nonce doesn't match")]
    WrongNonce,
    /// The iteration count is 0 or above [`MAX_ITERATIONS`].
    #[error(
        "the server asks for {0} SCRAM iterations, but only 1 to {MAX_ITERATIONS} are supported"
    )]
    Iterations(u64),
    /// The server reported an error, such as `invalid-proof`.
    #[error("SCRAM authentication failed: {0}")]
    Refused(String),
    /// The server didn't prove that it knows the password.
    #[error("the server's SCRAM signature is wrong")]
    WrongSignature,
}

impl Client {
    /// Starts an authentication. `nonce` must be unpredictable and new, for example 18 random bytes. It is sent in
    /// Base64.
    pub fn new(mechanism: Mechanism, user: &str, password: &str, nonce: &[u8]) -> Self {
        Self::with_printable_nonce(mechanism, user, password, BASE64_STANDARD.encode(nonce))
    }

    /// Returns the client-first message.
    pub fn first(&self) -> String {
        format!("n,,{}", self.first_bare)
    }

    /// Processes the server-first message and returns the client-final message.
    pub fn respond(&mut self, server_first: &[u8]) -> Result<String, Error> {
        let server_first = parse_text(server_first)?;
        let mut attributes = server_first.split(',');
        let mut next = |name| {
            let value = attributes.next().and_then(|text| text.strip_prefix(name));
            value.ok_or(Error::Malformed)
        };
        // A mandatory extension (`m=`) would come first, and has to fail (RFC 5802, 5.1).
        let (nonce, salt, iterations) = (next("r=")?, next("s=")?, next("i=")?);
        if !nonce.starts_with(&self.nonce) || nonce.len() == self.nonce.len() {
            return Err(Error::WrongNonce);
        }
        let salt = BASE64_STANDARD.decode(salt).map_err(|_| Error::Malformed)?;
        let iterations: u64 = iterations.parse().map_err(|_| Error::Malformed)?;
        let iterations = u32::try_from(iterations)
            .ok()
            .filter(|count| (1..=MAX_ITERATIONS).contains(count))
            .ok_or(Error::Iterations(iterations))?;

        let mechanism = self.mechanism;
        let salted = mechanism.salt(self.password.as_bytes(), &salt, iterations);
        // "biws" is the header "n,," in Base64.
        let without_proof = format!("c=biws,r={nonce}");
        let signed = format!("{},{server_first},{without_proof}", self.first_bare);
        let client_key = mechanism.hmac(&salted, b"Client Key");
        let signature = mechanism.hmac(&mechanism.hash(&client_key), signed.as_bytes());
        let proof: Vec<u8> = client_key
            .iter()
            .zip(signature)
            .map(|(a, b)| a ^ b)
            .collect();
        let server_key = mechanism.hmac(&salted, b"Server Key");
        self.server_signature = Some(mechanism.hmac(&server_key, signed.as_bytes()));
        Ok(format!(
            "{without_proof},p={}",
            BASE64_STANDARD.encode(proof)
        ))
    }

    /// Checks the server-final message. The server is only authenticated if this succeeds.
    pub fn verify(&self, server_final: &[u8]) -> Result<(), Error> {
        let attribute = parse_text(server_final)?.split(',').next();
        let signature = attribute
            .and_then(|text| text.strip_prefix("v="))
            .and_then(|text| BASE64_STANDARD.decode(text).ok());
        match (signature, &self.server_signature) {
            (Some(sent), Some(expected)) if bool::from(sent.ct_eq(expected)) => Ok(()),
            (Some(_), Some(_)) => Err(Error::WrongSignature),
            _ => Err(Error::Malformed),
        }
    }

    fn with_printable_nonce(
        mechanism: Mechanism,
        user: &str,
        password: &str,
        nonce: String,
    ) -> Self {
        let user = user.replace('=', "=3D").replace(',', "=2C");
        Self {
            mechanism,
            password: password.to_owned(),
            first_bare: format!("n={user},r={nonce}"),
            nonce,
            server_signature: None,
        }
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}

/// Returns a message from the server as text, or the error that it reports.
fn parse_text(message: &[u8]) -> Result<&str, Error> {
    if message.len() > MAX_MESSAGE_BYTES {
        return Err(Error::Malformed);
    }
    let text = str::from_utf8(message).map_err(|_| Error::Malformed)?;
    match text.strip_prefix("e=") {
        Some(reason) => Err(Error::Refused(reason.to_owned())),
        None => Ok(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // RFC 7677, section 3.
    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const SERVER_FINAL: &[u8] = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

    fn client(mechanism: Mechanism) -> Client {
        Client::with_printable_nonce(mechanism, "user", "pencil", NONCE[..20].into())
    }

    fn server_first(iterations: &str) -> Vec<u8> {
        format!("r={NONCE},s=W22ZaJ0SNY7soEsUEjb6gQ==,i={iterations}").into_bytes()
    }

    #[test]
    fn sha_256_matches_rfc_7677() {
        let mut client = client(Mechanism::Sha256);
        assert_eq!(client.first(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let proof = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        assert_eq!(
            client.respond(&server_first("4096")),
            Ok(format!("c=biws,r={NONCE},p={proof}"))
        );
        assert_eq!(client.verify(SERVER_FINAL), Ok(()));
    }

    /// No RFC has an example for SHA-512. These values are from Python's `hashlib`.
    #[test]
    fn sha_512_matches_another_implementation() {
        let mut client = client(Mechanism::Sha512);
        let proof = "gMGXRcevScNtxZ6/8lQYpGtnsNAc3mGcmNomv+xnoOMw+3R2xNJdMNnzMlTN8PPC6wdp6dybEmDYXYTxwnYPJQ==";
        assert_eq!(
            client.respond(&server_first("4096")),
            Ok(format!("c=biws,r={NONCE},p={proof}"))
        );
        let signature = b"v=ZQnYEgWQMFmmsM8aQMF0nDDCy/AgCzkwk8CmMZYcMg0vSVlKDanekLtifDSeVGT4+5ZxXnJq199RVG2rR7N7Zw==";
        assert_eq!(client.verify(signature), Ok(()));
    }

    #[test]
    fn user_and_nonce_are_encoded() {
        let client = Client::new(Mechanism::Sha256, "a=b,c", "", b",,,");
        assert_eq!(client.first(), "n,,n=a=3Db=2Cc,r=LCws");
    }

    #[test]
    fn invalid_challenges_fail() {
        let respond = |message: &[u8]| client(Mechanism::Sha256).respond(message);
        assert_eq!(respond(&server_first("0")), Err(Error::Iterations(0)));
        assert_eq!(
            respond(&server_first("1000001")),
            Err(Error::Iterations(1_000_001))
        );
        assert_eq!(respond(b"r=other,s=AAAA,i=1"), Err(Error::WrongNonce));
        assert_eq!(
            respond(b"r=rOprNGfwEbeRWgbNEkqO,s=AAAA,i=1"),
            Err(Error::WrongNonce)
        );
        let extension = [b"m=x,".as_slice(), &server_first("1")].concat();
        for message in [
            b"".as_slice(),
            b"\xff",
            &server_first("-1"),
            &extension,
            &[b'r'; 5000],
        ] {
            assert_eq!(respond(message), Err(Error::Malformed));
        }
    }

    #[test]
    fn server_has_to_prove_the_password() {
        let mut client = client(Mechanism::Sha256);
        assert_eq!(client.verify(b"v="), Err(Error::Malformed));
        assert!(client.respond(&server_first("1")).is_ok());
        assert_eq!(client.verify(SERVER_FINAL), Err(Error::WrongSignature));
        assert_eq!(client.verify(b"v="), Err(Error::WrongSignature));
        assert_eq!(
            client.verify(b"e=invalid-proof"),
            Err(Error::Refused("invalid-proof".into()))
        );
    }
}
