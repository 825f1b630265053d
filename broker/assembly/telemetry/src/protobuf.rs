//! Protocol Buffers for OTLP. Requests are converted from their JSON form, so that only `otlp` decides their content.

use serde_json::Value;

const VARINT: u8 = 0;
const FIXED_64: u8 = 1;
const WITH_LENGTH: u8 = 2;
const FIXED_32: u8 = 5;

/// JSON name, field number and type of each field of a message in `opentelemetry/proto`. All field numbers are below
/// 16.
type Fields = &'static [(&'static str, u8, Kind)];

enum Kind {
    Text,
    /// Bytes, which are hexadecimal in JSON.
    Id,
    Integer,
    Time,
    Message(Fields),
}

const REQUEST: Fields = &[("resourceSpans", 1, Kind::Message(RESOURCE_SPANS))];
const RESOURCE_SPANS: Fields = &[
    (
        "resource",
        1,
        Kind::Message(&[("attributes", 1, ATTRIBUTE)]),
    ),
    ("scopeSpans", 2, Kind::Message(SCOPE_SPANS)),
];
const SCOPE_SPANS: Fields = &[
    ("scope", 1, Kind::Message(&[("name", 1, Kind::Text)])),
    ("spans", 2, Kind::Message(SPAN)),
];
const SPAN: Fields = &[
    ("traceId", 1, Kind::Id),
    ("spanId", 2, Kind::Id),
    ("traceState", 3, Kind::Text),
    ("parentSpanId", 4, Kind::Id),
    ("name", 5, Kind::Text),
    ("kind", 6, Kind::Integer),
    ("startTimeUnixNano", 7, Kind::Time),
    ("endTimeUnixNano", 8, Kind::Time),
    ("attributes", 9, ATTRIBUTE),
    ("status", 15, Kind::Message(STATUS)),
];
const STATUS: Fields = &[("message", 2, Kind::Text), ("code", 3, Kind::Integer)];
const ATTRIBUTE: Kind =
    Kind::Message(&[("key", 1, Kind::Text), ("value", 2, Kind::Message(VALUE))]);
const VALUE: Fields = &[
    ("stringValue", 1, Kind::Text),
    ("intValue", 3, Kind::Integer),
];

/// Encodes an `ExportTraceServiceRequest`, given in its JSON form, as Protocol Buffers.
pub fn encode_request(request: &Value) -> Vec<u8> {
    encode(REQUEST, request)
}

/// Returns the number of rejected spans and the explanation in an `ExportTraceServiceResponse`.
pub fn partial_success(response: &[u8]) -> (u64, String) {
    let partial = field(response, 1).unwrap_or_default().1;
    let message = field(partial, 2).unwrap_or_default().1;
    let rejected = field(partial, 1).unwrap_or_default().0;
    (rejected, String::from_utf8_lossy(message).into_owned())
}

/// Reads a JSON integer. OTLP may encode 64-bit integers as strings.
pub fn integer(value: &Value) -> u64 {
    let from_text = || value.as_str()?.parse().ok();
    value.as_u64().or_else(from_text).unwrap_or(0)
}

fn encode(fields: Fields, message: &Value) -> Vec<u8> {
    let mut keys = message.as_object().into_iter().flat_map(|it| it.keys());
    debug_assert!(keys.all(|key| fields.iter().any(|field| field.0 == key)));
    let mut out = Vec::new();
    for (name, number, kind) in fields {
        let values = match &message[name] {
            Value::Null => &[],
            Value::Array(values) => values.as_slice(),
            value => std::slice::from_ref(value),
        };
        for value in values {
            let text = value.as_str().unwrap_or_default();
            match kind {
                Kind::Text => put_bytes(&mut out, *number, text.as_bytes()),
                Kind::Id => {
                    let id = u128::from_str_radix(text, 16).unwrap_or(0).to_be_bytes();
                    put_bytes(
                        &mut out,
                        *number,
                        &id[id.len().saturating_sub(text.len() / 2)..],
                    );
                }
                Kind::Integer => {
                    out.push(number << 3 | VARINT);
                    put_varint(&mut out, integer(value));
                }
                Kind::Time => {
                    out.push(number << 3 | FIXED_64);
                    out.extend(integer(value).to_le_bytes());
                }
                Kind::Message(fields) => put_bytes(&mut out, *number, &encode(fields, value)),
            }
        }
    }
    out
}

fn put_bytes(out: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    out.push(number << 3 | WITH_LENGTH);
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Returns the integer or the bytes of a field. Returns `None` if it is missing or the message is malformed.
fn field(mut message: &[u8], number: u64) -> Option<(u64, &[u8])> {
    loop {
        let key = take_varint(&mut message)?;
        let (integer, length) = match key as u8 & 7 {
            VARINT => (take_varint(&mut message)?, 0),
            FIXED_64 => (0, 8),
            WITH_LENGTH => (0, take_varint(&mut message)?.try_into().ok()?),
            FIXED_32 => (0, 4),
            _ => return None,
        };
        let bytes = message.split_off(..length)?;
        if key >> 3 == number {
            return Some((integer, bytes));
        }
    }
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(10).position(|byte| *byte < 0x80)?;
    let digits = bytes.split_off(..=last)?.iter().rev();
    Some(digits.fold(0, |sum, digit| sum << 7 | u64::from(digit & 0x7f)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn requests_have_the_bytes_of_the_official_schema() {
        let attributes = json!([
            {"key": "a", "value": {"stringValue": "b"}},
            {"key": "n", "value": {"intValue": "300"}},
        ]);
        let span = json!({
            "traceId": "000102030405060708090a0b0c0d0e0f", "spanId": "00000000000000ab", "traceState": "s",
            "parentSpanId": "ff000000000000cd", "name": "send", "kind": 4, "startTimeUnixNano": "1",
            "endTimeUnixNano": "258", "attributes": attributes, "status": {"code": 2, "message": "e"},
        });
        let request = json!({"resourceSpans": [{
            "resource": {"attributes": attributes},
            "scopeSpans": [{"scope": {"name": "dunlin"}, "spans": [span]}],
        }]});
        let hex: String = encode_request(&request)
            .iter()
            .map(|it| format!("{it:02x}"))
            .collect();
        assert_eq!(
            hex,
            "0a82010a140a080a016112030a01620a080a016e120318ac02126a0a080a0664756e6c696e125e0a1000010203040506\
             0708090a0b0c0d0e0f120800000000000000ab1a01732208ff000000000000cd2a0473656e6430043901000000000000\
             004102010000000000004a080a016112030a01624a080a016e120318ac027a051201651802"
        );
    }

    #[test]
    fn partial_success_is_read_past_unknown_fields() {
        let response = b"\x15abcd\x0a\x07\x08\xac\x02\x12\x02no";
        assert_eq!(partial_success(response), (300, "no".into()));
        for length in 0..response.len() {
            assert_eq!(partial_success(&response[..length]), (0, String::new()));
        }
    }
}
