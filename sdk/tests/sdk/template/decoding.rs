//! Filters that read Base64 and times.

use dunlin_sdk::{
    connector::Message,
    template::{Escape, Reason},
};
use proptest::prelude::*;

use super::render;

fn apply(filters: &str, payload: impl AsRef<[u8]>) -> Result<String, Reason> {
    let message = Message::new("t", payload.as_ref());
    let result = render(&format!("{{payload|{filters}}}"), Escape::Header, &message);
    result.map_err(|error| error.reason)
}

#[test]
fn base64_is_decoded() {
    assert_eq!(apply("from_base64|add:1", "MjEuNQ==").unwrap(), "22.5");
    for text in ["+/8=", "-_8", "+/\r\n8=\n"] {
        assert_eq!(apply("from_base64|hex", text).unwrap(), "fbff");
        assert_eq!(apply("from_base64", text), Err(Reason::NotUtf8));
    }
    for text in ["A", "YQ==YQ==", "a b", "ä"] {
        assert_eq!(apply("from_base64", text), Err(Reason::NotBase64));
    }
}

#[test]
fn rfc3339_is_converted_to_milliseconds() {
    for text in [
        "2026-03-01T12:30:00.250999999Z",
        "2026-03-01 14:00:00.25+01:30",
    ] {
        assert_eq!(apply("from_rfc3339", text).unwrap(), "1772368200250");
    }
    for text in [
        "2026-03-01T12:30:00",
        "2100-02-29T00:00:00Z",
        "2026-13-01T00:00:00Z",
        "1969-12-31T23:59:59Z",
    ] {
        assert_eq!(apply("from_rfc3339", text), Err(Reason::NotRfc3339));
    }
}

#[test]
fn seconds_are_not_taken_for_milliseconds() {
    for filter in ["rfc3339", "date", "round|date"] {
        assert_eq!(apply(filter, "1798300000"), Err(Reason::NotTime));
    }
    assert_eq!(apply("seconds", "1798300000").unwrap(), "1798300");
    assert_eq!(apply("date", "0").unwrap(), "1970-01-01");
    assert_eq!(apply("from_seconds|date", "1798300").unwrap(), "1970-01-21");
}

proptest! {
    #[test]
    fn decoding_reverses_encoding(bytes: Vec<u8>, ms in 0..253_402_300_800_000_u64) {
        prop_assert_eq!(apply("base64|from_base64|hex", &bytes), apply("hex", &bytes));
        prop_assert_eq!(apply("rfc3339|from_rfc3339", ms.to_string()), Ok(ms.to_string()));
    }
}
