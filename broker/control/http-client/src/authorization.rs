//! `Authorization` fields that aren't ASCII, such as an admin token with an umlaut.
//!
//! HTTP allows such values (RFC 9110, 5.5), but `ureq` refuses them in this one field. So the field passes through `ureq`
//! under another name of the same length, and gets its name back in the connection's write buffer.

use http::header::{AUTHORIZATION, HeaderMap, HeaderName};

const STAND_IN: &str = "authorizatio~";

/// Renames the field if `ureq` would refuse it.
pub(crate) fn hide(headers: &mut HeaderMap) {
    let is_refused = headers
        .get(AUTHORIZATION)
        .is_some_and(|value| value.to_str().is_err());
    if is_refused && let Some(value) = headers.remove(AUTHORIZATION) {
        headers.insert(HeaderName::from_static(STAND_IN), value);
    }
}

/// Restores the name of the field. `head` consists of whole lines of a request's header, without any part of its body.
pub(crate) fn restore(head: &mut [u8]) {
    for line in head.split_mut(|byte| *byte == b'\n') {
        if let Some((name, [b':', ..])) = line.split_at_mut_checked(STAND_IN.len())
            && name == STAND_IN.as_bytes()
        {
            name.copy_from_slice(AUTHORIZATION.as_str().as_bytes());
        }
    }
}
