//! Conversion of stored password hashes into the formats that the broker verifies.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::Deserialize;

/// Encoding of the salt in PBKDF2 hashes. The hashes themselves don't name it.
#[derive(Clone, Copy, Default, Deserialize)]
pub enum SaltEncoding {
    #[default]
    #[serde(rename = "base64")]
    Base64,
    /// The stored bytes are the salt. Despite the name in mosquitto-go-auth, they need not be UTF-8.
    #[serde(rename = "utf-8")]
    Raw,
}

/// Returns a hash for [`dunlin_sdk::crypto::verify_password`], or `None` if the stored value is not a hash.
pub fn normalize(stored: &[u8], encoding: SaltEncoding) -> Option<String> {
    let text = |bytes| str::from_utf8(bytes).ok();
    // Columns of the type `char(n)` are padded with spaces.
    let stored = stored.trim_ascii_end();
    let fields: Vec<&[u8]> = stored.splitn(6, |&byte| byte == b'$').collect();
    let (algorithm, rounds, salt, digest) = match *fields {
        [b"PBKDF2", algorithm, rounds, salt, digest] => {
            (text(algorithm)?, text(rounds)?, salt, digest)
        }
        [b"", b"pbkdf2-sha512", parameters, salt, digest] => {
            let mut parameters = text(parameters)?.split(',');
            let rounds = parameters.find_map(|it| it.strip_prefix("i="))?;
            ("sha512", rounds, salt, digest)
        }
        [b"", _, _, ..] => return text(stored).map(str::to_owned),
        _ => return None,
    };
    let salt = match encoding {
        SaltEncoding::Base64 => text(salt)?.to_owned(),
        SaltEncoding::Raw => BASE64_STANDARD.encode(salt),
    };
    let digest = text(digest)?;
    Some(format!("PBKDF2${algorithm}${rounds}${salt}${digest}"))
}

#[cfg(test)]
mod tests {
    use super::{SaltEncoding::*, *};

    #[test]
    fn all_forms_of_pbkdf2_become_one() {
        for (stored, encoding) in [
            (&b"PBKDF2$sha512$9$/2Fi$AAAA  "[..], Base64),
            (b"PBKDF2$sha512$9$\xffab$AAAA", Raw),
            (b"$pbkdf2-sha512$i=9,l=3$/2Fi$AAAA", Base64),
        ] {
            assert_eq!(
                normalize(stored, encoding).unwrap(),
                "PBKDF2$sha512$9$/2Fi$AAAA"
            );
        }
    }

    #[test]
    fn clear_passwords_and_lock_marks_are_not_hashes() {
        for stored in ["", "secret", "$ecret", "!$2b$10$abc", "PBKDF2$sha512$9"] {
            assert_eq!(normalize(stored.as_bytes(), Base64), None, "{stored}");
        }
    }
}
