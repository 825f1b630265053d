//! Percent-encoding of text in URLs.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// All characters but the unreserved ones (RFC 3986, 2.3).
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Percent-decodes a part of a URL. Returns `None` if it is malformed or not UTF-8.
pub fn decode(text: &str) -> Option<String> {
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    // Each escape becomes two bytes shorter. The library keeps a `%` that begins none, which would hide a name that the
    // caller forgot to encode.
    let is_well_formed = text.len() - decoded.len() == 2 * text.matches('%').count();
    is_well_formed.then(|| decoded.into_owned())
}

/// Percent-encodes text for use in a URL.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percent_encoding_round_trips() {
        assert_eq!(decode("a%2Fb%20%C3%A9").as_deref(), Some("a/b é"));
        assert_eq!(decode(&encode("a/b é+%")).as_deref(), Some("a/b é+%"));
        assert_eq!(encode("a-._~ /"), "a-._~%20%2F");
        assert_eq!(decode("100%"), None);
        assert_eq!(decode("%25%2"), None);
        assert_eq!(decode("%zz"), None);
        assert_eq!(decode("%ff"), None);
    }
}
