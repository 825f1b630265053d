//! Bodies of HTTP requests, and their limits.

use std::time::Duration;

use bytes::Bytes;
use dunlin_api::ErrorCode;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::reply::{self, Answer, Reply};

/// Number of bytes beyond a limit that are still read, so that a client that is still sending gets the response instead of a
/// reset connection.
const MAX_DISCARDED_BYTES: usize = 4 << 20;

/// Limits of a request body. Bytes alone don't bound the memory of parsed JSON: each value takes at least 32 bytes, and
/// each object with fields over 600.
#[derive(Clone, Copy, Debug)]
pub struct BodyLimits {
    pub bytes: usize,
    /// Further limit for callers of tenants.
    pub tenant_bytes: usize,
    /// Number of JSON values of any type.
    pub values: usize,
    /// Number of JSON objects that have fields.
    pub objects: usize,
    /// Time limit for receiving the body.
    pub timeout: Duration,
}

impl BodyLimits {
    /// Limits for an object with a few short fields.
    pub const SMALL: Self = BodyLimits {
        bytes: 64 << 10,
        tenant_bytes: 2 << 20,
        values: 256,
        objects: 16,
        timeout: Duration::from_secs(10),
    };
    /// Limits for an object with a few fields that can be long.
    pub const LARGE: Self = BodyLimits {
        bytes: 2 << 20,
        ..Self::SMALL
    };

    /// Returns the limits for a caller of a tenant.
    #[must_use]
    pub fn for_tenant(self) -> Self {
        BodyLimits {
            bytes: self.bytes.min(self.tenant_bytes),
            ..self
        }
    }

    /// Reads the body of a request. The result is safe to parse, but may be invalid.
    ///
    /// # Errors
    /// An error response, if the body exceeds a limit or is not received completely in time.
    pub async fn read(self, body: Incoming) -> Answer<Bytes> {
        let Ok(received) = timeout(self.timeout, receive(body, self.bytes)).await else {
            let what = "timeout while reading the request body";
            return Err(reply::error(ErrorCode::RequestTimeout, what));
        };
        let received = received?;
        let (values, objects) = count_values_and_objects(&received);
        if values > self.values {
            return Err(too_large(self.values, "JSON values"));
        }
        if objects > self.objects {
            return Err(too_large(self.objects, "JSON objects"));
        }
        Ok(received.into())
    }
}

/// Parses a body, which must be a JSON object. An invalid one results in an error response.
pub fn parse_json<B: DeserializeOwned>(body: &[u8]) -> Answer<B> {
    // Serde would also read a struct from an array of its fields.
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(reply::bad_request("the request body must be a JSON object"));
    }
    serde_json::from_slice(body).map_err(|error| reply::bad_request(&error.to_string()))
}

async fn receive(mut body: Incoming, max_bytes: usize) -> Answer<Vec<u8>> {
    let announced = hyper::body::Body::size_hint(&body).lower();
    let mut received = Vec::with_capacity(
        usize::try_from(announced)
            .unwrap_or(usize::MAX)
            .min(max_bytes),
    );
    let mut total_bytes = 0;
    while total_bytes <= max_bytes + MAX_DISCARDED_BYTES
        && let Some(frame) = body.frame().await
    {
        let frame = frame.map_err(|error| reply::bad_request(&error.to_string()))?;
        let data = frame.into_data().unwrap_or_default();
        total_bytes += data.len();
        if total_bytes <= max_bytes {
            received.extend_from_slice(&data);
        }
    }
    if total_bytes > max_bytes {
        return Err(too_large(max_bytes, "bytes"));
    }
    Ok(received)
}

/// Counts the values of a JSON text, and those that are objects with fields. For an invalid text, the counts are at least
/// those of the part that a parser accepts.
fn count_values_and_objects(json: &[u8]) -> (usize, usize) {
    let mut values = 1;
    let mut objects = 0;
    let mut previous = b' ';
    let mut is_in_string = false;
    let mut bytes = json.iter().copied();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' if is_in_string => _ = bytes.next(),
            _ if is_in_string => is_in_string = byte != b'"',
            _ if byte.is_ascii_whitespace() => {}
            _ => {
                let starts_entry =
                    matches!(previous, b'[' | b'{' | b',') && !matches!(byte, b']' | b'}');
                if starts_entry {
                    values += 1;
                    objects += usize::from(previous == b'{');
                }
                is_in_string = byte == b'"';
                previous = byte;
            }
        }
    }
    (values, objects)
}

fn too_large(limit: usize, unit: &str) -> Reply {
    let what = format!("the request body exceeds {limit} {unit}");
    reply::error(ErrorCode::TooLarge, &what)
}

#[cfg(test)]
mod tests {
    use dunlin_api::access::UserChanges;

    use super::*;

    #[test]
    fn a_body_is_an_object_even_if_all_fields_are_optional() {
        let is_valid = |body: &str| parse_json::<UserChanges>(body.as_bytes()).is_ok();
        assert!(is_valid("\r\n {}"));
        for body in ["[]", " [{}]", "null", ""] {
            assert!(!is_valid(body), "{body}");
        }
    }

    #[test]
    fn values_and_objects_are_counted_outside_of_strings() {
        for (json, counts) in [
            ("1", (1, 0)),
            ("[ { }, [] ]", (3, 0)),
            (r#"{"a": [1, {"": 0}], "b": null}"#, (6, 2)),
            (r#"["{\",[{", "\\", {"a": 1}]"#, (5, 1)),
            (r#"{"":{"":{"":"#, (4, 3)),
        ] {
            assert_eq!(count_values_and_objects(json.as_bytes()), counts, "{json}");
        }
    }
}
