//! Minimal JSON Web Tokens with HS256 for tests.

use std::time::Duration;

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use hmac::{Hmac, KeyInit, Mac};
use serde_json::Value;
use sha2::Sha256;

use crate::calls::TokenError;

pub(super) fn hmac(key: &[u8], data: &[u8]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.update(data);
    mac.finalize().into_bytes().into()
}

pub(super) fn sign(secret: &[u8], claims: &str) -> String {
    let header = BASE64_URL_SAFE_NO_PAD.encode(r#"{"alg":"HS256","typ":"JWT"}"#);
    let claims = BASE64_URL_SAFE_NO_PAD.encode(claims);
    let signed = format!("{header}.{claims}");
    let signature = BASE64_URL_SAFE_NO_PAD.encode(hmac(secret, signed.as_bytes()));
    format!("{signed}.{signature}")
}

pub(super) fn verify(
    secret: &[u8],
    audiences: &[String],
    token: &str,
    now: Duration,
) -> Result<String, TokenError> {
    let (signed, signature) = token.rsplit_once('.').ok_or(TokenError::Invalid)?;
    let (_, claims) = signed.split_once('.').ok_or(TokenError::Invalid)?;
    if BASE64_URL_SAFE_NO_PAD.encode(hmac(secret, signed.as_bytes())) != signature {
        return Err(TokenError::Invalid);
    }
    let claims = BASE64_URL_SAFE_NO_PAD.decode(claims);
    let claims = claims.map_err(|_| TokenError::Invalid)?;
    let claims = String::from_utf8(claims).map_err(|_| TokenError::Invalid)?;
    let read: Value = serde_json::from_str(&claims).map_err(|_| TokenError::Invalid)?;
    let is_accepted = |name: &Value| {
        audiences
            .iter()
            .any(|one| name.as_str() == Some(one.as_str()))
    };
    let is_for_broker = match read.get("aud") {
        None => audiences.is_empty(),
        Some(Value::Array(names)) => names.iter().any(is_accepted),
        Some(name) => is_accepted(name),
    };
    if !is_for_broker {
        return Err(TokenError::Claims);
    }
    let at = |name: &str| read[name].as_u64();
    if at("exp").is_some_and(|end| end <= now.as_secs())
        || at("nbf").is_some_and(|start| start > now.as_secs())
    {
        return Err(TokenError::Expired);
    }
    Ok(claims)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_audience_is_checked_as_by_the_broker() {
        let mqtt = ["mqtt".to_owned()];
        for (claims, without_audiences, with_audiences) in [
            ("{}", true, false),
            (r#"{"aud":"mqtt"}"#, false, true),
            (r#"{"aud":["wiki","mqtt"]}"#, false, true),
            (r#"{"aud":"wiki"}"#, false, false),
            (r#"{"aud":[]}"#, false, false),
        ] {
            let token = sign(b"secret", claims);
            let accepts =
                |audiences: &[String]| verify(b"secret", audiences, &token, Duration::ZERO).is_ok();
            assert_eq!(accepts(&[]), without_audiences, "{claims}");
            assert_eq!(accepts(&mqtt), with_audiences, "{claims}");
        }
    }

    #[test]
    fn secret_and_validity_period_are_checked() {
        let token = sign(b"secret", r#"{"sub":"pump","exp":100,"nbf":10}"#);
        let at = |secret: &[u8], seconds| verify(secret, &[], &token, Duration::from_secs(seconds));
        assert_eq!(
            at(b"secret", 99).unwrap(),
            r#"{"sub":"pump","exp":100,"nbf":10}"#
        );
        assert_eq!(at(b"secret", 100), Err(TokenError::Expired));
        assert_eq!(at(b"secret", 9), Err(TokenError::Expired));
        assert_eq!(at(b"other", 50), Err(TokenError::Invalid));
        assert_eq!(
            verify(b"secret", &[], "abc", Duration::ZERO),
            Err(TokenError::Invalid)
        );
    }
}
