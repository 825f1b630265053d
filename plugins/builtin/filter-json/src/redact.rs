//! Redaction of confidential values.

use data_encoding::HEXLOWER;
use hmac::{Hmac, KeyInit, Mac};
use serde::Deserialize;
use serde_json::Value;
use sha2::Sha256;

use crate::path::JsonPath;

/// Length of a hash in bytes. It is written as 32 hexadecimal digits.
const HASH_BYTES: usize = 16;

/// Path of the values to redact, and their replacement.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Redaction {
    at: JsonPath,
    with: Option<Value>,
    hash: Option<String>,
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
    pub fn apply(&self, json: &mut Value) {
        self.at
            .change(json, &mut |value| *value = self.replacement(value));
    }

    /// Returns the path of the values to redact.
    pub fn path(&self) -> &JsonPath {
        &self.at
    }

    /// Returns the replacement for a value.
    pub fn replacement(&self, value: &Value) -> Value {
        match &self.hash {
            Some(key) => Value::String(hash(key.as_bytes(), value)),
            None => self.with.clone().unwrap_or(Value::Null),
        }
    }
}

/// Returns the HMAC-SHA-256 of a value. A hash without a key would allow guessing values with few possibilities.
fn hash(key: &[u8], value: &Value) -> String {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.update(value.to_string().as_bytes());
    let hash = mac.finalize().into_bytes();
    HEXLOWER.encode(&hash[..HASH_BYTES])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn redacted(redaction: Value, mut json: Value) -> Value {
        let redaction: Redaction = serde_json::from_value(redaction).unwrap();
        redaction.check().unwrap();
        redaction.apply(&mut json);
        json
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
