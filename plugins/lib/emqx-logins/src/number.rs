//! Numbers in answers and claims.

use serde_json::Value;

/// Returns a whole number that is not negative. It may be a string, because forms have no other type.
pub(crate) fn integer(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}
