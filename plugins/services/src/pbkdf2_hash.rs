//! Password hashes in the PBKDF2 format of mosquitto-go-auth.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use ring::pbkdf2::{self, Algorithm, PBKDF2_HMAC_SHA256, PBKDF2_HMAC_SHA512};

/// Maximum number of PBKDF2 rounds. Together with the limit for the digest's length, it bounds a
/// verification to a few seconds.
const MAX_ROUNDS: u32 = 2_000_000;
/// Allowed length of the digest. Wrong passwords could match a shorter one.
const DIGEST_BYTES: RangeInclusive<usize> = 16..=128;

/// Hash of the form `PBKDF2$ALGORITHM$ROUNDS$SALT$DIGEST`, with salt and digest in base64.
pub struct Pbkdf2Hash {
    algorithm: Algorithm,
    rounds: NonZeroU32,
    salt: Vec<u8>,
    digest: Vec<u8>,
}

/// Reason why a text is not a [`Pbkdf2Hash`]. Contains no part of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPbkdf2Hash {
    /// A field is missing or extra, or the algorithm is unknown.
    #[error("the hash is not PBKDF2$ALGORITHM$ROUNDS$SALT$DIGEST with sha256 or sha512")]
    Format,
    /// The number of rounds is malformed or out of range.
    #[error("the rounds of the hash are not a number from 1 to {MAX_ROUNDS}")]
    Rounds,
    /// The salt is malformed.
    #[error("the salt of the hash is not base64")]
    Salt,
    /// The digest is malformed, too short or too long.
    #[error("the digest of the hash is not {} to {} bytes in base64", DIGEST_BYTES.start(), DIGEST_BYTES.end())]
    Digest,
}

impl Pbkdf2Hash {
    /// Start of all hashes in this format.
    pub const PREFIX: &str = "PBKDF2$";

    /// Parses a hash. The padding of base64 is optional.
    ///
    /// # Errors
    /// If the text is malformed, or the hash is too expensive or too short.
    pub fn parse(text: &str) -> Result<Self, InvalidPbkdf2Hash> {
        let fields: Vec<&str> = text.splitn(6, '$').collect();
        let ["PBKDF2", algorithm, rounds, salt, digest] = *fields else {
            return Err(InvalidPbkdf2Hash::Format);
        };
        let decode = |text: &str| {
            BASE64_STANDARD_NO_PAD
                .decode(text.trim_end_matches('='))
                .ok()
        };
        let rounds = rounds.parse().ok().filter(|&it| it <= MAX_ROUNDS);
        let digest = decode(digest).filter(|it| DIGEST_BYTES.contains(&it.len()));
        Ok(Pbkdf2Hash {
            algorithm: match algorithm {
                "sha256" => PBKDF2_HMAC_SHA256,
                "sha512" => PBKDF2_HMAC_SHA512,
                _ => return Err(InvalidPbkdf2Hash::Format),
            },
            rounds: rounds
                .and_then(NonZeroU32::new)
                .ok_or(InvalidPbkdf2Hash::Rounds)?,
            salt: decode(salt).ok_or(InvalidPbkdf2Hash::Salt)?,
            digest: digest.ok_or(InvalidPbkdf2Hash::Digest)?,
        })
    }

    /// Returns whether `password` matches the hash. Blocks while computing it.
    pub fn verify(&self, password: &[u8]) -> bool {
        pbkdf2::verify(
            self.algorithm,
            self.rounds,
            &self.salt,
            password,
            &self.digest,
        )
        .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Hashes of `secret`, from Python's `hashlib`.
    const SHA512: &str = "PBKDF2$sha512$10$c2FsdA==$8e8nbMl8TkPmlA3KlrndPb8DwxTpKp4NmFv5nmErH6o=";
    const SHA256: &str =
        "PBKDF2$sha256$10$c2FsdA==$L7FR2lv3pExUcDRbb/BxbXJ5u8kTcpnV8aX2K7EBq52dw2Oqt7nECg==";

    #[test]
    fn only_the_right_password_matches() {
        for text in [SHA512, SHA256, &SHA512.replace('=', "")] {
            let hash = Pbkdf2Hash::parse(text).unwrap();
            assert!(hash.verify(b"secret") && !hash.verify(b"Secret"), "{text}");
        }
    }

    #[test]
    fn malformed_weak_and_expensive_hashes_are_refused() {
        use InvalidPbkdf2Hash::*;
        for (text, expected) in [
            (SHA512.replace("sha512", "sha1"), Format),
            (format!("{SHA512}$"), Format),
            (SHA512.replace("$10$", "$0$"), Rounds),
            (SHA512.replace("$10$", "$2000001$"), Rounds),
            (SHA512.replace("$10$", "$10$!"), Salt),
            ("PBKDF2$sha512$10$c2FsdA==$".into(), Digest),
            ("PBKDF2$sha512$10$c2FsdA==$AAAA".into(), Digest),
        ] {
            assert_eq!(Pbkdf2Hash::parse(&text).err(), Some(expected), "{text}");
        }
    }
}
