//! Password hashes that were imported from EMQX.
//!
//! EMQX stores a hexadecimal digest and a salt for each user, and has the algorithm in its configuration. Dunlin stores
//! all three in one text, with the salt in base64:
//!
//! ```text
//! $emqx$sha256$suffix$SALT$DIGEST
//! $emqx$pbkdf2-sha256$4096$SALT$DIGEST
//! ```

use std::ops::RangeInclusive;

use base64::Engine;
use data_encoding::HEXLOWER_PERMISSIVE;
use md4::Md4;
use md5::Md5;
use ripemd::Ripemd160;
use sha1::Sha1;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use strum::{Display, EnumString, VariantNames};

use super::fields::{BASE64, InvalidHash, MAX_DIGEST_BYTES, MAX_PBKDF2_ROUNDS, parse_bounded};

const MAX_SALT_BYTES: usize = 128;
/// Lengths of a PBKDF2 key. Wrong passwords could match a shorter one.
const KEY_BYTES: RangeInclusive<usize> = 8..=MAX_DIGEST_BYTES;

/// Algorithm of EMQX whose hashes don't describe themselves, unlike those of bcrypt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EmqxScheme {
    /// A single round over password and salt.
    Digest(HashFunction, SaltPosition),
    Pbkdf2 {
        function: HashFunction,
        rounds: u32,
    },
}

/// Hash function, alone or in the HMAC of PBKDF2. The names are those in EMQX's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, EnumString, VariantNames)]
#[strum(serialize_all = "lowercase")]
pub enum HashFunction {
    Md4,
    Md5,
    Ripemd160,
    #[strum(serialize = "sha")]
    Sha1,
    Sha224,
    Sha256,
    Sha384,
    Sha512,
}

/// Position of the salt relative to the password. The names are those in EMQX's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, EnumString, VariantNames)]
#[strum(serialize_all = "lowercase")]
pub enum SaltPosition {
    Prefix,
    Suffix,
    /// The salt is ignored.
    Disable,
}

/// Evaluates `$body` with `$type` as the name of the type that implements `$function`.
macro_rules! with_type {
    ($function:expr, $type:ident => $body:expr) => {
        with_type!($function, $type => $body; Md4 Md5 Ripemd160 Sha1 Sha224 Sha256 Sha384 Sha512)
    };
    ($function:expr, $type:ident => $body:expr; $($name:ident)+) => {
        match $function {
            $(HashFunction::$name => {
                type $type = $name;
                $body
            })+
        }
    };
}

impl EmqxScheme {
    /// Beginning of all hashes with these schemes.
    pub const PREFIX: &str = "$emqx$";

    /// Returns the text for [`PasswordHash::parse`](crate::PasswordHash::parse), which validates it.
    pub fn format(self, salt: &[u8], hex_digest: &str) -> String {
        let parameters = match self {
            Self::Digest(function, position) => format!("{function}${position}"),
            Self::Pbkdf2 { function, rounds } => format!("pbkdf2-{function}${rounds}"),
        };
        let salt = BASE64.encode(salt);
        let digest = hex_digest.to_ascii_lowercase();
        format!("{}{parameters}${salt}${digest}", Self::PREFIX)
    }

    /// Parses the two fields after the prefix.
    pub(super) fn parse(algorithm: &str, parameter: &str) -> Result<Self, InvalidHash> {
        let function = |name: &str| {
            name.parse::<HashFunction>()
                .map_err(|_| InvalidHash::new("the hash function is unknown"))
        };
        if let Some(name) = algorithm.strip_prefix("pbkdf2-") {
            return Ok(Self::Pbkdf2 {
                function: function(name)?,
                rounds: parse_bounded("PBKDF2 rounds", parameter, MAX_PBKDF2_ROUNDS)?,
            });
        }
        let position = parameter.parse().map_err(|_| {
            InvalidHash::new("the position of the salt is not prefix, suffix or disable")
        })?;
        Ok(Self::Digest(function(algorithm)?, position))
    }

    /// Decodes the salt of a hash.
    pub(super) fn decode_salt(text: &str) -> Result<Box<[u8]>, InvalidHash> {
        let problem = match BASE64.decode(text) {
            Ok(salt) if salt.len() <= MAX_SALT_BYTES => return Ok(salt.into()),
            Ok(_) => format!("the salt has more than {MAX_SALT_BYTES} bytes"),
            Err(_) => "the salt is not base64".into(),
        };
        Err(InvalidHash::new(problem))
    }

    /// Decodes the digest of a hash, and checks its length and the cost that follows from it.
    pub(super) fn decode_digest(self, text: &str) -> Result<Box<[u8]>, InvalidHash> {
        let digest = HEXLOWER_PERMISSIVE
            .decode(text.as_bytes())
            .map(Vec::into_boxed_slice)
            .map_err(|_| InvalidHash::new("the digest is not hexadecimal"))?;
        let fits = match self {
            Self::Digest(function, _) => digest.len() == function.output_bytes(),
            Self::Pbkdf2 { .. } => KEY_BYTES.contains(&digest.len()),
        };
        if !fits {
            return Err(InvalidHash::new("the digest is too short or too long"));
        }
        if self.total_rounds(digest.len()) > MAX_PBKDF2_ROUNDS {
            return Err(InvalidHash::new(format!(
                "PBKDF2 rounds times the blocks of the key is greater than {MAX_PBKDF2_ROUNDS}"
            )));
        }
        Ok(digest)
    }

    /// Returns the rounds for a digest of this length. PBKDF2 repeats its rounds for each block of the key.
    pub(super) fn total_rounds(self, digest_bytes: usize) -> u32 {
        match self {
            Self::Digest(..) => 1,
            Self::Pbkdf2 { function, rounds } => {
                rounds.saturating_mul(digest_bytes.div_ceil(function.output_bytes()) as u32)
            }
        }
    }

    /// Fills `digest`, whose length [`decode_digest`](Self::decode_digest) has accepted.
    pub(super) fn hash(self, password: &[u8], salt: &[u8], digest: &mut [u8]) {
        match self {
            Self::Digest(function, position) => {
                let [first, second] = match position {
                    SaltPosition::Prefix => [salt, password],
                    SaltPosition::Suffix => [password, salt],
                    SaltPosition::Disable => [password, &[]],
                };
                with_type!(function, Function => {
                    let state = Function::new().chain_update(first).chain_update(second);
                    digest.copy_from_slice(&state.finalize());
                });
            }
            Self::Pbkdf2 { function, rounds } => with_type!(function, Function => {
                pbkdf2::pbkdf2_hmac::<Function>(password, salt, rounds, digest);
            }),
        }
    }
}

impl HashFunction {
    /// Returns the length of a digest, which is also EMQX's default length of a PBKDF2 key.
    pub fn output_bytes(self) -> usize {
        with_type!(self, Function => <Function as Digest>::output_size())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::PasswordHash;

    fn parse(parameters: &str, digest_bytes: usize) -> Result<PasswordHash, InvalidHash> {
        PasswordHash::parse(&format!("$emqx${parameters}${}", "ab".repeat(digest_bytes)))
    }

    #[test]
    fn the_stored_format_is_stable() {
        let digest = "BEDE90386D450CEA8B77B822F8887065E4E5ABF132C2F9DCCFCC7FBD4CBA5E35";
        let scheme = EmqxScheme::Digest(HashFunction::Sha256, SaltPosition::Prefix);
        let text = scheme.format(b"salt", digest);
        assert_eq!(
            text,
            "$emqx$sha256$prefix$c2FsdA$bede90386d450cea8b77b822f8887065e4e5abf132c2f9dccfcc7fbd4cba5e35"
        );
        let hash = PasswordHash::parse(&text).unwrap();
        assert_eq!(hash.verify(b"secret"), Ok(true));
        assert!(!hash.is_slow());

        // RFC 6070, second test vector.
        let digest = "ea6c014dc72d6f8ccd1ed92ace1d41f0d8de8957";
        let scheme = EmqxScheme::Pbkdf2 {
            function: HashFunction::Sha1,
            rounds: 2,
        };
        let text = scheme.format(b"salt", digest);
        assert_eq!(text, format!("$emqx$pbkdf2-sha$2$c2FsdA${digest}"));
        let hash = PasswordHash::parse(&text).unwrap();
        assert_eq!(hash.verify(b"password"), Ok(true));
        assert!(hash.is_slow());
    }

    #[test]
    fn lengths_and_costs_are_bounded() {
        let long_salt = format!("md5$prefix${}", "A".repeat(172));
        for (parameters, digest_bytes, problem) in [
            ("sha3$prefix$", 32, "function is unknown"),
            ("sha256$middle$", 32, "position of the salt"),
            ("sha256$prefix$*", 32, "not base64"),
            ("sha256$prefix", 32, "missing or extra fields"),
            (&long_salt, 16, "more than 128 bytes"),
            ("sha256$prefix$", 31, "too short or too long"),
            ("pbkdf2-md5$1$", 7, "too short or too long"),
            ("pbkdf2-md5$1$", 129, "too short or too long"),
            ("pbkdf2-md5$0$", 16, "not a number from 1 to 2000000"),
            ("pbkdf2-md5$1000001$", 17, "greater than 2000000"),
        ] {
            let error = parse(parameters, digest_bytes).unwrap_err().to_string();
            assert!(error.contains(problem), "{parameters}: {error}");
        }
        assert!(!parse("pbkdf2-md5$100000$", 16).unwrap().is_expensive());
        assert!(parse("pbkdf2-md5$100000$", 17).unwrap().is_expensive());
    }

    proptest! {
        #[test]
        fn each_accepted_hash_can_be_verified(
            text in r"\$emqx\$(pbkdf2-)?(md4|sha|sha512)\$(2|prefix|disable)\$(AAAA)?\$([0-9a-fA-F]{8}){0,33}[+é]?"
        ) {
            if let Ok(hash) = PasswordHash::parse(&text) {
                prop_assert_eq!(hash.verify(b"secret"), Ok(false));
            }
        }
    }
}
