//! Password hashes in a database for EMQX, which don't name their algorithm.

use std::num::NonZeroU32;

use base64::{Engine, prelude::BASE64_STANDARD_NO_PAD};
use data_encoding::HEXLOWER;
use serde::Deserialize;
use sha2::{Digest, Sha256};

/// Beginnings of hashes that name their algorithm. They can replace the hashes of EMQX one by one.
const NAMED_HASHES: [&str; 9] = [
    "$argon2id$",
    "$2a$",
    "$2b$",
    "$2y$",
    "$6$",
    "$7$",
    "$emqx$",
    "$pbkdf2-sha512$",
    "PBKDF2$",
];
/// The broker's limit for the iterations of PBKDF2, which count once for each block of the key.
const MAX_TOTAL_ITERATIONS: usize = 2_000_000;

/// Setting `password_hash_algorithm`, with the keys that it has in EMQX. The schema restricts their values.
#[derive(Deserialize)]
pub struct Algorithm {
    name: String,
    salt_position: Option<String>,
    mac_fun: Option<String>,
    iterations: Option<NonZeroU32>,
    dk_length: Option<u8>,
}

impl Algorithm {
    /// Checks that the keys fit the algorithm.
    pub fn check(&self) -> Result<(), String> {
        let is_pbkdf2 = self.name == "pbkdf2";
        let has_position = !is_pbkdf2 && self.name != "bcrypt";
        let has_pbkdf2_keys =
            self.mac_fun.is_some() || self.iterations.is_some() || self.dk_length.is_some();
        let problem = if has_position && self.salt_position.is_none() {
            // EMQX's default differs from the examples in its manual, so a guess would often be wrong.
            "needs `salt_position`; if EMQX's configuration has none, set it to \"prefix\""
        } else if !has_position && self.salt_position.is_some() {
            "has no `salt_position` for pbkdf2 and bcrypt; remove the key"
        } else if is_pbkdf2 && (self.mac_fun.is_none() || self.iterations.is_none()) {
            "needs `mac_fun` and `iterations` for pbkdf2"
        } else if !is_pbkdf2 && has_pbkdf2_keys {
            "has `mac_fun`, `iterations` and `dk_length` only for pbkdf2; remove these keys"
        } else if self
            .total_iterations()
            .is_some_and(|total| total > MAX_TOTAL_ITERATIONS)
        {
            "is too expensive to verify: `iterations` times the blocks of `dk_length` exceeds 2000000"
        } else {
            return Ok(());
        };
        Err(format!("`password_hash_algorithm` {problem}"))
    }

    /// Returns whether the stored values are passwords in clear text.
    pub fn is_plain(&self) -> bool {
        self.name == "plain"
    }

    /// Returns whether a stored value has this algorithm, instead of naming its own.
    pub fn applies_to(&self, stored: &[u8]) -> bool {
        !(NAMED_HASHES.iter()).any(|prefix| stored.starts_with(prefix.as_bytes()))
    }

    /// Returns a hash for [`dunlin_sdk::crypto::verify_password`], or `None` if the stored value doesn't fit.
    pub fn normalize(&self, stored: &[u8], salt: &[u8]) -> Option<String> {
        let salt = BASE64_STANDARD_NO_PAD.encode(salt);
        if self.is_plain() {
            // The stored value is the password with its salt. The broker compares digests of both, in constant time.
            let digest = HEXLOWER.encode(&Sha256::digest(stored));
            let position = self.salt_position.as_ref()?;
            return Some(format!("$emqx$sha256${position}${salt}${digest}"));
        }
        // Columns of the type `char(n)` are padded with spaces.
        let digest = str::from_utf8(stored.trim_ascii_end()).ok()?;
        if digest.len() != 2 * self.digest_bytes()?
            || !digest.bytes().all(|byte| byte.is_ascii_hexdigit())
        {
            return None;
        }
        let parameters = match &self.mac_fun {
            Some(function) => format!("pbkdf2-{function}${}", self.iterations?),
            None => format!("{}${}", self.name, self.salt_position.as_ref()?),
        };
        Some(format!("$emqx${parameters}${salt}${digest}"))
    }

    fn digest_bytes(&self) -> Option<usize> {
        self.dk_length.map(usize::from).or(self.block_bytes())
    }

    fn total_iterations(&self) -> Option<usize> {
        let blocks = self.digest_bytes()?.div_ceil(self.block_bytes()?);
        Some(blocks.saturating_mul(self.iterations?.get() as usize))
    }

    /// Returns the output length of the hash function, or `None` for `plain` and `bcrypt`.
    fn block_bytes(&self) -> Option<usize> {
        match self.mac_fun.as_ref().unwrap_or(&self.name).as_str() {
            "md4" | "md5" => Some(16),
            "ripemd160" | "sha" => Some(20),
            "sha224" => Some(28),
            "sha256" => Some(32),
            "sha384" => Some(48),
            "sha512" => Some(64),
            _ => None,
        }
    }
}

/// Returns whether the value of a column or field `is_superuser` is true: `true`, PostgreSQL's `t`, or a number above 0.
pub fn is_superuser(value: &[u8]) -> bool {
    let number = str::from_utf8(value)
        .ok()
        .and_then(|text| text.parse::<i64>().ok());
    matches!(value, b"true" | b"t") || number.is_some_and(|number| number > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn algorithm(name: &str, position: Option<&str>, pbkdf2: Option<(u32, u8)>) -> Algorithm {
        Algorithm {
            name: name.into(),
            salt_position: position.map(Into::into),
            mac_fun: pbkdf2.map(|_| "md5".into()),
            iterations: pbkdf2.and_then(|(iterations, _)| NonZeroU32::new(iterations)),
            dk_length: pbkdf2.map(|(_, length)| length),
        }
    }

    #[test]
    fn keys_must_fit_the_algorithm() {
        for (name, position, pbkdf2, problem) in [
            ("sha256", None, None, "needs `salt_position`"),
            ("bcrypt", Some("prefix"), None, "has no `salt_position`"),
            ("pbkdf2", None, None, "needs `mac_fun`"),
            ("md5", Some("prefix"), Some((1, 16)), "only for pbkdf2"),
            ("pbkdf2", None, Some((1_000_001, 17)), "too expensive"),
        ] {
            let error = algorithm(name, position, pbkdf2).check().unwrap_err();
            assert!(error.contains(problem), "{error}");
        }
    }

    #[test]
    fn values_that_do_not_fit_are_no_hashes() {
        let md5 = algorithm("md5", Some("suffix"), None);
        let digest = "aB".repeat(16);
        let expected = format!("$emqx$md5$suffix$JA${digest}");
        assert_eq!(
            md5.normalize(format!("{digest}  ").as_bytes(), b"$"),
            Some(expected)
        );
        for stored in ["!", &digest[2..], &digest.replace('a', "$")] {
            assert_eq!(md5.normalize(stored.as_bytes(), b""), None, "{stored}");
        }
        assert_eq!(
            algorithm("bcrypt", None, None).normalize(digest.as_bytes(), b""),
            None
        );
    }

    #[test]
    fn only_true_values_make_a_superuser() {
        assert!(
            ["true", "t", "1", "2"]
                .iter()
                .all(|value| is_superuser(value.as_bytes()))
        );
        assert!(
            !["", "false", "f", "0", "-1"]
                .iter()
                .any(|value| is_superuser(value.as_bytes()))
        );
    }
}
