//! Decision in the body of a response. Services for EMQX, VerneMQ and mosquitto-go-auth also refuse with status 200.

use serde_json::{Map, Value};

/// Problem of a response without a decision, with its fix.
pub const NO_DECISION: &str =
    r#"no decision; to accept a client, send "result": "allow" in a JSON object"#;

/// Decision of the service, from the most permissive to the strictest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    Allow,
    Next,
    Deny,
}

impl Verdict {
    /// Parses a body of plain text, or the value of `result`.
    pub fn from_word(word: &[u8]) -> Option<Self> {
        match word {
            b"allow" | b"ok" => Some(Verdict::Allow),
            b"ignore" | b"next" => Some(Verdict::Next),
            b"deny" | b"error" => Some(Verdict::Deny),
            _ => None,
        }
    }

    /// Returns the strictest decision in the fields of a JSON object.
    ///
    /// # Errors
    /// If the object has no decision, or an unknown one.
    pub fn from_fields(fields: &Map<String, Value>) -> Result<Self, &'static str> {
        let mut strictest = None;
        let mut has_error = false;
        for (name, value) in fields {
            // Ignores the case of field names: services in Go capitalize them by default, and Go's parser accepts any
            // case.
            match &*name.to_ascii_lowercase() {
                "result" => strictest = strictest.max(Some(Self::from_result(value)?)),
                "ok" => strictest = strictest.max(Some(Self::from_ok(value)?)),
                "error" if !is_empty(value) => has_error = true,
                _ => {}
            }
        }
        match strictest {
            Some(verdict) => Ok(verdict),
            // A response with an `error` but without `ok` denies the client, as it does in mosquitto-go-auth.
            None if has_error => Ok(Verdict::Deny),
            // The service may refuse the client with a field of its own, such as `"authenticated": false`.
            None => Err(NO_DECISION),
        }
    }

    /// Returns the decision that EMQX takes from the fields of a response.
    pub fn from_emqx_result(fields: &Map<String, Value>) -> Self {
        match fields.get("result").and_then(Value::as_str) {
            Some("allow") => Verdict::Allow,
            Some("deny") => Verdict::Deny,
            _ => Verdict::Next,
        }
    }

    fn from_result(value: &Value) -> Result<Self, &'static str> {
        let verdict = match value {
            Value::String(word) => Self::from_word(word.as_bytes()),
            Value::Object(fields) if fields.contains_key("error") => Some(Verdict::Deny),
            _ => None,
        };
        verdict.ok_or(
            "`result` must be allow, ok, ignore, next, deny, error or an object with `error`",
        )
    }

    fn from_ok(value: &Value) -> Result<Self, &'static str> {
        match value {
            Value::Bool(true) => Ok(Verdict::Allow),
            Value::Bool(false) => Ok(Verdict::Deny),
            _ => Err("`ok` must be true or false"),
        }
    }
}

/// Returns whether a value is one of the usual ways to say that there is no error.
fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(code) => code.as_u64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}
