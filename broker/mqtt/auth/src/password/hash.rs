//! Password hashes: formats, cost limits and verification.

use argon2::{Algorithm, Argon2, Params, Version};
use base64::{
    Engine,
    alphabet::BCRYPT,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use sha2::{Digest, Sha512};
use subtle::ConstantTimeEq;

use super::emqx::EmqxScheme;
use super::fields::{BASE64, InvalidHash, MAX_DIGEST_BYTES, MAX_PBKDF2_ROUNDS, parse_bounded};

/// Parameters for new hashes: 19 MiB and 2 passes, OWASP's first recommendation for argon2id.
const DEFAULT_COST: Argon2Cost = Argon2Cost {
    memory_kib: 19 * 1024,
    passes: 2,
    lanes: 1,
};
/// Costs of other schemes that also take tens of milliseconds.
const USUAL_PBKDF2_ROUNDS: u32 = 100_000;
const USUAL_BCRYPT_COST: u32 = 10;
const DEFAULT_SALT_BYTES: usize = 16;
const DEFAULT_DIGEST_BYTES: usize = 32;

/// Cost limits for existing hashes, so that a password file can't stall the broker or exhaust its memory.
/// `MAX_ARGON2_WORK_KIB` limits memory times passes to about 4 s of work.
const MAX_ARGON2_MEMORY_KIB: u32 = 256 * 1024;
const MAX_ARGON2_LANES: u32 = 16;
const MAX_ARGON2_WORK_KIB: u64 = 4 << 20;
/// Maximum cost parameter of a bcrypt hash. Each increment doubles the work.
const MAX_BCRYPT_COST: u32 = 15;
const SALT_BYTES: std::ops::RangeInclusive<usize> = 8..=64;
const ARGON2_DIGEST_BYTES: std::ops::RangeInclusive<usize> = 16..=64;
const SHA512_BYTES: usize = 64;
const BCRYPT_SALT_BYTES: usize = 16;
const BCRYPT_DIGEST_BYTES: usize = 23;
/// Number of password bytes that bcrypt uses. It ignores all further bytes.
const BCRYPT_KEY_BYTES: usize = 72;

/// Beginnings of the hashes of other programs, and the names of their formats.
const FOREIGN_FORMATS: [(&[&str], &str); 13] = [
    (&["$1$"], "crypt's MD5 ($1$)"),
    (&["$5$"], "crypt's SHA-256 ($5$)"),
    (&["$6$rounds="], SHA512_CRYPT),
    (&["$y$", "$gy$"], "crypt's yescrypt ($y$)"),
    (&["$apr1$"], "Apache's MD5 ($apr1$)"),
    (&["$argon2i$", "$argon2d$"], "argon2i or argon2d"),
    (&["$scrypt$", "scrypt$", "scrypt:"], "scrypt"),
    (&["$pbkdf2"], "Passlib's PBKDF2 ($pbkdf2)"),
    (
        &["pbkdf2_sha", "argon2$argon2", "bcrypt$$", "bcrypt_sha256$"],
        "Django's format (ALGORITHM$...)",
    ),
    (&["pbkdf2:sha"], "Werkzeug's PBKDF2 (pbkdf2:)"),
    (&["PBKDF2$"], "mosquitto-go-auth's PBKDF2 (PBKDF2$)"),
    (&["{SHA", "{SSHA"], "LDAP's format ({SHA} or {SSHA})"),
    (&["SCRAM-SHA-"], "a SCRAM verifier"),
];
const SHA512_CRYPT: &str =
    "crypt's SHA-512 ($6$ from `openssl passwd -6` or /etc/shadow, unlike Mosquitto's $6$)";
/// Number of characters of the digest in crypt's `$6$`.
const SHA512_CRYPT_CHARS: usize = 86;
/// Numbers of hexadecimal digits of MD5, SHA-1 and SHA-2.
const HEXADECIMAL_DIGEST_CHARS: [usize; 6] = [32, 40, 56, 64, 96, 128];
const SUPPORTED_FORMATS: &str = "$argon2id$, $2b$, $emqx$, and Mosquitto's $7$ and $6$";

/// Base64 with bcrypt's alphabet. Ignores the unused bits of the last character, which some implementations don't
/// clear.
const BASE64_OF_BCRYPT: GeneralPurpose = GeneralPurpose::new(
    &BCRYPT,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::RequireNone),
);

/// Password hash with its parameters, in one of the formats that a [`PasswordFile`](crate::PasswordFile) supports.
///
/// Verification takes at most about 4 s and 256 MiB.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PasswordHash {
    scheme: Scheme,
    salt: Box<[u8]>,
    digest: Box<[u8]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scheme {
    /// `$6$salt$digest`: a single round of SHA-512 over password and salt (Mosquitto up to 1.6).
    Sha512,
    /// `$7$rounds$salt$digest`: PBKDF2-HMAC-SHA512 (Mosquitto 2.0).
    Pbkdf2 { rounds: u32 },
    /// `$argon2id$v=19$m=..,t=..,p=..$salt$digest`: PHC string format (Dunlin, Mosquitto 2.1).
    ///
    /// Mosquitto's salts have 64 bytes, more than the PHC format allows. PHC libraries therefore can't parse them.
    Argon2id(Argon2Cost),
    /// `$2b$cost$` followed by salt and digest, also with the prefixes `$2y$` of `htpasswd -B` and `$2a$` of Helm.
    Bcrypt { cost: u32 },
    /// `$emqx$algorithm$parameter$salt$digest`: imported from EMQX.
    Emqx(EmqxScheme),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Argon2Cost {
    memory_kib: u32,
    passes: u32,
    lanes: u32,
}

/// Reason why a hash could not be computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HashError {
    /// There is not enough memory for the hash.
    #[error("not enough memory to hash a password")]
    OutOfMemory,
    /// The operating system provided no random bytes.
    #[error("the operating system provided no random bytes")]
    NoRandomness,
}

/// Hashes a password for a password file, using argon2id and a random salt.
///
/// Takes tens of milliseconds and 19 MiB of memory.
///
/// # Errors
/// If there is not enough memory, or the operating system provides no random bytes.
pub fn hash_password(password: &[u8]) -> Result<String, HashError> {
    let mut salt = [0; DEFAULT_SALT_BYTES];
    getrandom::fill(&mut salt).map_err(|_| HashError::NoRandomness)?;
    let mut digest = [0; DEFAULT_DIGEST_BYTES];
    DEFAULT_COST.hash(password, &salt, &mut digest)?;
    let Argon2Cost {
        memory_kib,
        passes,
        lanes,
    } = DEFAULT_COST;
    Ok(format!(
        "$argon2id$v=19$m={memory_kib},t={passes},p={lanes}${}${}",
        BASE64.encode(salt),
        BASE64.encode(digest)
    ))
}

impl PasswordHash {
    /// Parses a hash from a password file.
    ///
    /// # Errors
    /// Returns the problem and its solution, without the hash.
    pub fn parse(text: &str) -> Result<Self, InvalidHash> {
        if let Some(format) = Self::foreign_format(text) {
            return Err(unsupported(format));
        }
        let fields: Vec<&str> = text.splitn(7, '$').collect();
        let (scheme, salt, digest) = match *fields {
            ["", "6", salt, digest] => (Scheme::Sha512, salt, digest),
            ["", "7", rounds, salt, digest] => {
                let rounds = parse_bounded("PBKDF2 rounds", rounds, MAX_PBKDF2_ROUNDS)?;
                (Scheme::Pbkdf2 { rounds }, salt, digest)
            }
            ["", "argon2id", "v=19", cost, salt, digest] => {
                (Scheme::Argon2id(Argon2Cost::parse(cost)?), salt, digest)
            }
            ["", "2a" | "2b" | "2y", cost, rest] => return Self::parse_bcrypt(cost, rest),
            ["", "emqx", algorithm, parameter, salt, digest] => {
                let scheme = EmqxScheme::parse(algorithm, parameter)?;
                return Ok(Self {
                    scheme: Scheme::Emqx(scheme),
                    salt: EmqxScheme::decode_salt(salt)?,
                    digest: scheme.decode_digest(digest)?,
                });
            }
            _ => return Err(unknown_format(&fields)),
        };
        let hash = Self {
            scheme,
            salt: decode("salt", salt)?,
            digest: decode("digest", digest)?,
        };
        hash.check_lengths()?;
        Ok(hash)
    }

    /// Returns the name of the format, if `text` is the hash of another program that the broker can't verify.
    pub fn foreign_format(text: &str) -> Option<&'static str> {
        // The last character of crypt's digest can't end 64 bytes in base64, so no valid hash of Mosquitto matches.
        if let Some((_, digest)) = text
            .strip_prefix("$6$")
            .and_then(|rest| rest.split_once('$'))
            && digest.len() == SHA512_CRYPT_CHARS
            && digest.ends_with(['.', '/', '0', '1'])
        {
            return Some(SHA512_CRYPT);
        }
        let found = FOREIGN_FORMATS
            .iter()
            .find(|(prefixes, _)| prefixes.iter().any(|prefix| text.starts_with(prefix)));
        found.map(|(_, format)| *format)
    }

    /// Returns whether `text` looks like a hexadecimal digest. It may also be a random token.
    pub fn is_bare_digest(text: &str) -> bool {
        HEXADECIMAL_DIGEST_CHARS.contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_hexdigit())
    }

    fn parse_bcrypt(cost: &str, text: &str) -> Result<Self, InvalidHash> {
        let cost = parse_bounded("bcrypt cost", cost, MAX_BCRYPT_COST)?;
        let decode = |text: &str| BASE64_OF_BCRYPT.decode(text).ok().map(Box::<[u8]>::from);
        let parts = text.split_at_checked((BCRYPT_SALT_BYTES * 8).div_ceil(6));
        parts
            .and_then(|(salt, digest)| {
                Some(Self {
                    scheme: Scheme::Bcrypt { cost },
                    salt: decode(salt)?,
                    digest: decode(digest)?,
                })
            })
            .filter(|hash| {
                (hash.salt.len(), hash.digest.len()) == (BCRYPT_SALT_BYTES, BCRYPT_DIGEST_BYTES)
            })
            .ok_or_else(|| InvalidHash::new("the text after the cost is not a bcrypt hash"))
    }

    /// Creates a hash that no known password matches, with the parameters of new hashes.
    pub(super) fn dummy() -> Self {
        Self {
            scheme: Scheme::Argon2id(DEFAULT_COST),
            salt: [0; DEFAULT_SALT_BYTES].into(),
            digest: [0; DEFAULT_DIGEST_BYTES].into(),
        }
    }

    /// Returns whether `password` matches the hash. Blocks while computing it.
    ///
    /// # Errors
    /// If there is not enough memory for the hash.
    pub fn verify(&self, password: &[u8]) -> Result<bool, HashError> {
        let mut buffer = [0; MAX_DIGEST_BYTES];
        let computed = &mut buffer[..self.digest.len()];
        match self.scheme {
            Scheme::Sha512 => computed.copy_from_slice(&salted_sha512(password, &self.salt)),
            Scheme::Pbkdf2 { rounds } => {
                pbkdf2::pbkdf2_hmac::<Sha512>(password, &self.salt, rounds, computed);
            }
            Scheme::Argon2id(cost) => cost.hash(password, &self.salt, computed)?,
            Scheme::Emqx(scheme) => scheme.hash(password, &self.salt, computed),
            Scheme::Bcrypt { cost } => {
                // bcrypt's C implementation appends a zero byte to the password, unless the password already fills the
                // 72 bytes.
                let mut key = [0; BCRYPT_KEY_BYTES];
                let taken = password.len().min(BCRYPT_KEY_BYTES);
                key[..taken].copy_from_slice(&password[..taken]);
                let key = &key[..(taken + 1).min(BCRYPT_KEY_BYTES)];
                let mut salt = [0; BCRYPT_SALT_BYTES];
                salt.copy_from_slice(&self.salt);
                let digest = bcrypt::bcrypt(cost, salt, key);
                computed.copy_from_slice(&digest[..BCRYPT_DIGEST_BYTES]);
            }
        }
        Ok(computed.ct_eq(&self.digest).into())
    }

    /// Returns whether verification may take more than about ten microseconds, so that it must not run on a worker
    /// thread.
    pub fn is_slow(&self) -> bool {
        !matches!(
            self.scheme,
            Scheme::Sha512 | Scheme::Emqx(EmqxScheme::Digest(..))
        )
    }

    /// Returns whether verification takes much more time or memory than for the hashes that the broker creates.
    pub fn is_expensive(&self) -> bool {
        match self.scheme {
            Scheme::Sha512 => false,
            Scheme::Pbkdf2 { rounds } => rounds > USUAL_PBKDF2_ROUNDS,
            Scheme::Argon2id(cost) => {
                cost.memory_kib > DEFAULT_COST.memory_kib || cost.passes > DEFAULT_COST.passes
            }
            Scheme::Bcrypt { cost } => cost > USUAL_BCRYPT_COST,
            Scheme::Emqx(scheme) => scheme.total_rounds(self.digest.len()) > USUAL_PBKDF2_ROUNDS,
        }
    }

    /// Returns salt and digest, which identify the hash.
    pub(super) fn identity(&self) -> [&[u8]; 2] {
        [&self.salt, &self.digest]
    }

    fn check_lengths(&self) -> Result<(), InvalidHash> {
        let digest_fits = match self.scheme {
            Scheme::Argon2id(_) => ARGON2_DIGEST_BYTES.contains(&self.digest.len()),
            Scheme::Sha512 | Scheme::Pbkdf2 { .. } => self.digest.len() == SHA512_BYTES,
            // These schemes check the lengths when they decode salt and digest.
            Scheme::Bcrypt { .. } | Scheme::Emqx(_) => true,
        };
        if !SALT_BYTES.contains(&self.salt.len()) || !digest_fits {
            return Err(InvalidHash::new("salt or digest is too short or too long"));
        }
        Ok(())
    }
}

impl Argon2Cost {
    /// Parses `m=<KiB>,t=<passes>,p=<lanes>`. libargon2 requires this order.
    fn parse(text: &str) -> Result<Self, InvalidHash> {
        let fields: Vec<&str> = text.splitn(4, ',').collect();
        let [memory, passes, lanes] = *fields else {
            return Err(InvalidHash::new(
                "argon2id parameters are not m=..,t=..,p=..",
            ));
        };
        let number = |name: &str, field: &str, max| match field.strip_prefix(name) {
            Some(digits) => parse_bounded(&format!("argon2id {name}"), digits, max),
            None => Err(InvalidHash::new(format!(
                "argon2id parameter {name} is missing"
            ))),
        };
        let cost = Self {
            memory_kib: number("m=", memory, MAX_ARGON2_MEMORY_KIB)?,
            passes: number("t=", passes, u32::MAX)?,
            lanes: number("p=", lanes, MAX_ARGON2_LANES)?,
        };
        if u64::from(cost.memory_kib) * u64::from(cost.passes) > MAX_ARGON2_WORK_KIB {
            return Err(InvalidHash::new(format!(
                "argon2id m times t is greater than {MAX_ARGON2_WORK_KIB}"
            )));
        }
        if cost.memory_kib < 8 * cost.lanes {
            return Err(InvalidHash::new("argon2id m is less than 8 times p"));
        }
        Ok(cost)
    }

    fn hash(self, password: &[u8], salt: &[u8], digest: &mut [u8]) -> Result<(), HashError> {
        let params = Params::new(self.memory_kib, self.passes, self.lanes, Some(digest.len()));
        params
            .and_then(|params| {
                Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
                    .hash_password_into(password, salt, digest)
            })
            // Lack of memory is the only possible error, because `parse` has checked all lengths and parameters.
            .map_err(|_| HashError::OutOfMemory)
    }
}

pub(super) fn salted_sha512(password: &[u8], salt: &[u8]) -> [u8; SHA512_BYTES] {
    let digest = Sha512::new().chain_update(password).chain_update(salt);
    digest.finalize().into()
}

fn unknown_format(fields: &[&str]) -> InvalidHash {
    InvalidHash::new(match *fields {
        [""] => "the hash is missing",
        ["", "argon2id", version, ..] if version != "v=19" => {
            "only argon2id version 19 (v=19) is supported"
        }
        ["", "6" | "7" | "argon2id" | "2a" | "2b" | "2y" | "emqx", ..] => {
            "the hash has missing or extra fields"
        }
        ["", ..] => return unsupported("the format after the first $"),
        [text] if PasswordHash::is_bare_digest(text) => {
            return unsupported("a hexadecimal digest without its algorithm");
        }
        _ => "the password is not hashed",
    })
}

fn unsupported(format: &str) -> InvalidHash {
    InvalidHash::new(format!(
        "{format} is not supported, only {SUPPORTED_FORMATS}"
    ))
}

fn decode(what: &str, text: &str) -> Result<Box<[u8]>, InvalidHash> {
    const MAX_ENCODED_BYTES: usize = 128;
    if text.len() > MAX_ENCODED_BYTES {
        return Err(InvalidHash::new(format!("the {what} is too long")));
    }
    match BASE64.decode(text) {
        Ok(bytes) => Ok(bytes.into()),
        Err(_) => Err(InvalidHash::new(format!("the {what} is not base64"))),
    }
}

#[cfg(test)]
mod tests;
