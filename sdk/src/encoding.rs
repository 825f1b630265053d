//! Text encodings of binary data.

use base64::{
    Engine, alphabet,
    engine::general_purpose::{GeneralPurpose, PAD_INDIFFERENT, STANDARD},
};
use data_encoding::HEXLOWER;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// Bytes that need percent-encoding: all but the unreserved ones (RFC 3986, section 2.3).
pub const PERCENT_ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

const LENIENT_BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    PAD_INDIFFERENT.with_decode_allow_trailing_bits(true),
);

pub fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}

/// Percent-encodes bytes for a URL or a form.
pub fn percent(bytes: &[u8]) -> String {
    percent_encode(bytes, PERCENT_ENCODED).collect()
}

/// Encodes bytes as padded Base64 with the standard alphabet (RFC 4648, section 4).
pub fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

/// Decodes Base64 with the standard or the URL alphabet (RFC 4648). Padding is optional, and line
/// breaks are ignored.
pub fn from_base64(text: &[u8]) -> Option<Vec<u8>> {
    let standard = text.trim_ascii_end().iter().filter_map(|byte| match byte {
        b'\r' | b'\n' => None,
        b'-' => Some(b'+'),
        b'_' => Some(b'/'),
        _ => Some(*byte),
    });
    LENIENT_BASE64.decode(Vec::from_iter(standard)).ok()
}
