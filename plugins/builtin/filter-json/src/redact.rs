//! Redaction of confidential values.

use std::{borrow::Cow, cell::OnceCell};

use data_encoding::HEXLOWER;
use hmac::{Hmac, KeyInit, Mac};
use serde::Deserialize;
use serde_json::Value;
use sha2::Sha256;

use crate::{draft::Draft, path::JsonPath};

/// Length of a hash in bytes. It is written as 32 hexadecimal digits.
const HASH_BYTES: usize = 16;

/// Path of the values to redact, and their replacement.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Redaction {
    at: JsonPath,
    with: Option<Value>,
    hash: Option<String>,
    /// State after the key, which takes as long to hash as a short value.
    #[serde(skip)]
    keyed: OnceCell<Hmac<Sha256>>,
}

impl Redaction {
    /// Checks that the redaction has a single type of replacement.
    ///
    /// # Errors
    /// If both `with` and `hash` are set, or the hash key is too short.
    pub fn check(&self) -> Result<(), String> {
        match (&self.with, &self.hash) {
            (Some(_), Some(_)) => Err(format!("{}: set either `with` or `hash`", self.at)),
            (_, Some(key)) if key.len() < 16 => Err(format!(
                "{}: the hash key must have at least 16 bytes",
                self.at
            )),
            _ => Ok(()),
        }
    }

    /// Replaces all values at the path.
    pub fn apply<'a>(&'a self, json: &mut Draft<'a>) {
        json.replace(self.at.steps(), &|value| match &self.hash {
            Some(key) => Cow::Owned(self.hash(key, &value.to_value()).into()),
            None => Cow::Borrowed(self.with.as_ref().unwrap_or(&Value::Null)),
        });
    }

    /// Returns the HMAC-SHA-256 of a value. A hash without a key would allow guessing values with few possibilities.
    fn hash(&self, key: &str, value: &Value) -> String {
        let keyed = || Hmac::new_from_slice(key.as_bytes()).expect("HMAC takes keys of any length");
        let mut mac = self.keyed.get_or_init(keyed).clone();
        mac.update(value.to_string().as_bytes());
        let hash = mac.finalize().into_bytes();
        HEXLOWER.encode(&hash[..HASH_BYTES])
    }
}

#[cfg(test)]
mod tests {
    use dunlin_sdk::document::Document;
    use serde_json::json;

    use super::*;

    fn redacted(redaction: Value, json: Value) -> Value {
        let redaction: Redaction = serde_json::from_value(redaction).unwrap();
        redaction.check().unwrap();
        let payload = json.to_string();
        let document = Document::parse(payload.as_bytes()).unwrap();
        let mut draft = Draft::from(document.root());
        redaction.apply(&mut draft);
        draft.to_value()
    }

    #[test]
    fn existing_values_are_redacted() {
        let json = json!({"a": [{"b": 1}, {"c": 2}]});
        let redaction = json!({"at": "/a/*/b", "with": "***"});
        assert_eq!(
            redacted(redaction, json.clone()),
            json!({"a": [{"b": "***"}, {"c": 2}]})
        );
        assert_eq!(
            redacted(json!({"at": "/a/1"}), json),
            json!({"a": [{"b": 1}, null]})
        );
    }

    #[test]
    fn equal_values_have_equal_hashes() {
        let json = json!(["x", "x", "y"]);
        let redaction = |key: &str| json!({"at": "/*", "hash": key});
        let one = redacted(redaction("sixteen bytes at least"), json.clone());
        let other = redacted(redaction("another key for hashes"), json);
        assert_eq!(one[0], one[1]);
        assert_ne!(one[0], one[2]);
        assert_ne!(one[0], other[0]);
        assert_eq!(one[0].as_str().map(str::len), Some(32));
    }

    #[test]
    fn redaction_has_exactly_one_action() {
        for json in [
            json!({"at": "/a", "with": 1, "hash": "sixteen bytes at least"}),
            json!({"at": "/a", "hash": "short"}),
        ] {
            let redaction: Redaction = serde_json::from_value(json).unwrap();
            assert!(redaction.check().is_err());
        }
    }
}
