//! Parsing of tokens (RFC 7515, 3.1) and validation of their claims (RFC 7519, 4.1).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::Algorithm;
use serde::{Deserialize, Deserializer, de::DeserializeOwned};

use super::algorithm;
use super::settings::TokenError;

/// Tolerated difference in seconds between the clocks of token issuer and broker.
const LEEWAY_SECONDS: u64 = 30;

/// Parsed token whose signature has not been verified.
pub(super) struct UnverifiedToken<'a> {
    pub algorithm: Algorithm,
    /// ID of the key that signed the token, if the token names one.
    pub key_id: Option<String>,
    /// Signed part of the token: header and claims in their original encoding.
    pub message: &'a [u8],
    pub signature: Vec<u8>,
    /// Claims as JSON text. Don't trust them before the signature is verified.
    pub claims: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Critical extensions. Tokens with this field are rejected, because no extension is supported.
    crit: Option<serde::de::IgnoredAny>,
}

impl<'a> UnverifiedToken<'a> {
    /// Parses a token in compact form. Returns `None` if it is malformed or unsigned.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (message, signature) = text.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        // If the token has more than three parts, decoding the claims fails.
        let header: Header = object(&URL_SAFE_NO_PAD.decode(header).ok()?).ok()?;
        if header.crit.is_some() {
            return None;
        }
        Some(Self {
            algorithm: algorithm::parse(&header.alg)?,
            key_id: header.kid,
            message: message.as_bytes(),
            signature: URL_SAFE_NO_PAD.decode(signature).ok()?,
            claims: URL_SAFE_NO_PAD.decode(claims).ok()?,
        })
    }
}

/// Validity period of a token in seconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Validity {
    pub expires: u64,
    pub not_before: u64,
}

impl Validity {
    /// Checks that the token is valid at the time `now`.
    pub(super) fn check(self, now: u64) -> Result<(), TokenError> {
        let over = now >= self.expires.saturating_add(LEEWAY_SECONDS);
        let early = now.saturating_add(LEEWAY_SECONDS) < self.not_before;
        if over || early {
            return Err(TokenError::Expired);
        }
        Ok(())
    }
}

#[derive(Deserialize)]
struct Claims {
    // A claim with the wrong type or the value `null` must be an error. It must not be treated as
    // missing.
    #[serde(default, deserialize_with = "deserialize_present")]
    exp: Option<f64>,
    #[serde(default, deserialize_with = "deserialize_present")]
    nbf: Option<f64>,
    #[serde(default, deserialize_with = "deserialize_present")]
    iss: Option<String>,
    #[serde(default, deserialize_with = "deserialize_present")]
    aud: Option<Audience>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Many(Vec<String>),
}

fn deserialize_present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// Checks the claims of a verified token and returns its validity period. Without `issuers`, any
/// issuer is accepted. Without `audiences`, only tokens without `aud` are.
pub(super) fn check_claims(
    claims: &[u8],
    issuers: &[String],
    audiences: &[String],
) -> Result<Validity, TokenError> {
    let claims: Claims = object(claims)?;
    let accepted = |list: &[String], value: &String| list.contains(value);
    let issuer = claims.iss.as_ref();
    if !issuers.is_empty() && !issuer.is_some_and(|issuer| accepted(issuers, issuer)) {
        return Err(TokenError::Claims);
    }
    // A token with `aud` is only meant for the recipients that it names (RFC 7519, 4.1.3).
    let is_for_broker = match &claims.aud {
        None => audiences.is_empty(),
        Some(Audience::One(one)) => accepted(audiences, one),
        Some(Audience::Many(many)) => many.iter().any(|one| accepted(audiences, one)),
    };
    if !is_for_broker {
        return Err(TokenError::Audience);
    }
    let seconds = |date: f64| date as u64; // Saturates; a date before 1970 is 1970.
    Ok(Validity {
        expires: seconds(claims.exp.ok_or(TokenError::Claims)?),
        not_before: claims.nbf.map_or(0, seconds),
    })
}

/// Parses a JSON object. Returns `Invalid` if the text is not a JSON object, and `Claims` if a
/// required member is missing, or a member is repeated or has the wrong type.
fn object<T: DeserializeOwned>(text: &[u8]) -> Result<T, TokenError> {
    // Without this check, serde would accept an array with the members in order.
    if text.trim_ascii_start().first() != Some(&b'{') {
        return Err(TokenError::Invalid);
    }
    serde_json::from_slice(text).map_err(|error| {
        if error.is_data() {
            TokenError::Claims
        } else {
            TokenError::Invalid
        }
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn strings(list: &[&str]) -> Vec<String> {
        list.iter().map(|text| (*text).to_owned()).collect()
    }

    fn check(claims: &str, now: u64) -> Result<(), TokenError> {
        check_claims(claims.as_bytes(), &[], &[])?.check(now)
    }

    fn encoded(header: &str, claims: &str) -> String {
        let part = |text: &str| URL_SAFE_NO_PAD.encode(text);
        format!("{}.{}.{}", part(header), part(claims), part("signature"))
    }

    #[test]
    fn a_valid_token_is_parsed() {
        let text = encoded(r#"{"alg":"ES256","kid":"k","typ":"JWT"}"#, r#"{"a":1}"#);
        let token = UnverifiedToken::parse(&text).unwrap();
        assert_eq!(token.algorithm, Algorithm::ES256);
        assert_eq!(token.key_id.as_deref(), Some("k"));
        assert_eq!(token.claims, br#"{"a":1}"#);
        assert_eq!(token.signature, b"signature");
        assert!(text.as_bytes().starts_with(token.message));
    }

    #[test]
    fn malformed_and_unsigned_tokens_are_rejected() {
        let headers = [
            r#"{"alg":"none"}"#,
            r#"{"alg":"NONE"}"#,
            r#"{"alg":""}"#,
            "{}",
            r#"["ES256",null,null]"#,
            r#"{"alg":"ES256","alg":"HS256"}"#,
            r#"{"alg":"ES256","crit":["b64"],"b64":false}"#,
            r#"{"alg":["ES256"]}"#,
            r#"{"alg":"ES256","kid":7}"#,
            r#"{"alg":"ES256"} x"#,
            "null",
            "",
        ];
        for header in headers {
            assert!(
                UnverifiedToken::parse(&encoded(header, "{}")).is_none(),
                "{header}"
            );
        }
        let good = encoded(r#"{"alg":"ES256"}"#, "{}");
        assert!(UnverifiedToken::parse(&good).is_some());
        let broken = [
            String::new(),
            "..".to_owned(),
            "a.b".to_owned(),
            format!("{good}."),
            format!(".{good}"),
            format!("{good}="),
            format!(" {good}"),
            format!("{good}\n"),
            good.replacen('.', "..", 1),
            good.replace("e30", "e31"),
            good.replace("e30", "e3+"),
        ];
        for text in broken {
            assert!(UnverifiedToken::parse(&text).is_none(), "{text:?}");
        }
    }

    #[test]
    fn a_token_is_valid_from_nbf_to_exp_with_30_seconds_of_leeway() {
        let claims = r#"{"exp":2000,"nbf":1000}"#;
        for (now, valid) in [
            (0, false),
            (969, false),
            (970, true),
            (2029, true),
            (2030, false),
        ] {
            assert_eq!(check(claims, now).is_ok(), valid, "{now}");
        }
        assert_eq!(check(claims, 2030), Err(TokenError::Expired));
        assert_eq!(check(r#"{"exp":2000.9}"#, 2029), Ok(()));
        assert_eq!(check(r#"{"exp":-5}"#, 30), Err(TokenError::Expired));
        assert_eq!(check(r#"{"exp":1e300,"nbf":0}"#, u64::MAX - 31), Ok(()));
        assert_eq!(
            check(r#"{"exp":1e300,"nbf":1e300}"#, 1),
            Err(TokenError::Expired)
        );
    }

    #[test]
    fn missing_and_invalid_claims_are_errors() {
        for claims in [
            "{}",
            r#"{"nbf":1}"#,
            r#"{"exp":null}"#,
            r#"{"exp":"2000"}"#,
            r#"{"exp":[2000]}"#,
            r#"{"exp":true}"#,
            r#"{"exp":2000,"nbf":"9999999999"}"#,
            r#"{"exp":2000,"nbf":null}"#,
            r#"{"exp":2000,"exp":3000}"#,
            r#"{"exp":2000,"iss":7}"#,
            r#"{"exp":2000,"aud":[7]}"#,
        ] {
            assert_eq!(check(claims, 1), Err(TokenError::Claims), "{claims}");
        }
        for claims in [
            "",
            "[]",
            "[2000,null]",
            "null",
            "2000",
            "{",
            "{\"exp\":2000}x",
            "\u{feff}{}",
        ] {
            assert_eq!(check(claims, 1), Err(TokenError::Invalid), "{claims}");
        }
    }

    #[test]
    fn issuer_and_audience_must_be_listed_if_there_is_a_list() {
        let (issuers, audiences) = (strings(&["i", "j"]), strings(&["a", "b"]));
        let table = [
            (r#"{"exp":9,"iss":"j","aud":"a"}"#, true),
            (r#"{"exp":9,"iss":"i","aud":["x","b"]}"#, true),
            (r#"{"exp":9,"iss":"k","aud":"a"}"#, false),
            (r#"{"exp":9,"aud":"a"}"#, false),
            (r#"{"exp":9,"iss":"i"}"#, false),
            (r#"{"exp":9,"iss":"i","aud":[]}"#, false),
            (r#"{"exp":9,"iss":"i","aud":["x"]}"#, false),
            (r#"{"exp":9,"iss":"I","aud":"a"}"#, false),
            (r#"{"exp":9,"iss":"i","aud":"ab"}"#, false),
        ];
        for (claims, fit) in table {
            let check = check_claims(claims.as_bytes(), &issuers, &audiences);
            assert_eq!(check.is_ok(), fit, "{claims}");
        }
    }

    #[test]
    fn without_audiences_only_tokens_without_aud_are_accepted() {
        assert_eq!(check(r#"{"exp":9}"#, 1), Ok(()));
        for claims in [
            r#"{"exp":9,"aud":"wiki"}"#,
            r#"{"exp":9,"aud":["wiki"]}"#,
            r#"{"exp":9,"aud":[]}"#,
        ] {
            assert_eq!(check(claims, 1), Err(TokenError::Audience), "{claims}");
        }
    }

    proptest! {
        #[test]
        fn arbitrary_text_does_not_panic(text in "\\PC{0,80}", part in "[A-Za-z0-9_.-]{0,80}") {
            let _ = UnverifiedToken::parse(&text);
            let _ = UnverifiedToken::parse(&part);
            let _ = check_claims(text.as_bytes(), &[], &[]);
        }
    }
}
