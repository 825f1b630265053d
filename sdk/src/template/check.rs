//! Checks that the literal text of a template fits the kind of its result.

use super::{
    error::ParseError,
    escape::{Escape, IN_ESCAPE_SEQUENCE},
    syntax::{Filter, JsonContext, Part, Placeholder},
};
use crate::scan;

/// Returns the first error in a template's text for a kind of result.
pub fn check(text: &str, parts: &[Part], escape: Escape) -> Result<(), ParseError> {
    let error = |at, reason| Err(ParseError::new(text, at, reason));
    // The text with sample values of the same length as the placeholders, so that offsets match.
    let mut sample = text.as_bytes().to_vec();
    let mut literal_start = 0;
    for part in parts {
        let Part::Placeholder(placeholder) = part else {
            continue;
        };
        let Placeholder { span, json, .. } = placeholder;
        let in_sequence = match escape {
            Escape::Json => !matches!(json, JsonContext::Value | JsonContext::String),
            Escape::Url => placeholder.after_percent,
            _ => false,
        };
        if in_sequence {
            return error(span.start, IN_ESCAPE_SEQUENCE);
        }
        if escape == Escape::Url && placeholder.filters.contains(&Filter::UrlEncode) {
            let reason = "values in a URL are always percent-encoded, so remove urlencode";
            return error(span.start, reason);
        }
        undouble_braces(&mut sample[literal_start..span.start], escape);
        sample[span.clone()].fill(b'x');
        if escape == Escape::Json && *json == JsonContext::Value {
            // Uses an empty array as the sample value. Unlike a string, it is invalid as the name
            // of a member, so the check refuses a placeholder in that position.
            sample[span.clone()].fill(b' ');
            (sample[span.start], sample[span.end - 1]) = (b'[', b']');
        }
        literal_start = span.end;
    }
    undouble_braces(&mut sample[literal_start..], escape);

    let find = |is_invalid: fn(&u8) -> bool| sample.iter().position(is_invalid);
    let (position, reason) = match escape {
        Escape::None => return Ok(()),
        Escape::Json => {
            let invalid = json_error(&sample).map(|it| it.explain("invalid JSON"));
            return invalid.map_or(Ok(()), |(at, reason)| error(at, reason));
        }
        Escape::Url => (
            find(|byte| *byte <= b' ' || *byte == 0x7f),
            "spaces and control characters in a URL must be percent-encoded",
        ),
        Escape::Header => (
            find(|byte| byte.is_ascii_control() && *byte != b'\t'),
            "a header must not contain control characters",
        ),
        Escape::Topic if text.is_empty() => (Some(0), "the topic must not be empty"),
        Escape::Topic => (
            find(|byte| matches!(byte, b'+' | b'#' | 0)),
            "not a valid topic name: wildcard or U+0000",
        ),
    };
    position.map_or(Ok(()), |at| error(at, reason))
}

/// Prepares the literal text of a JSON template for a syntax check. Replaces each escaped brace
/// `{{` with `{` and a space, which keeps the byte offsets for error messages.
fn undouble_braces(literal: &mut [u8], escape: Escape) {
    if escape != Escape::Json {
        return;
    }
    for at in 1..literal.len() {
        if literal[at - 1..=at] == *b"{{" {
            literal[at] = b' ';
        }
    }
}

/// Returns the first error in one or more JSON values that are separated by whitespace.
fn json_error(json: &[u8]) -> Option<scan::Invalid> {
    let mut at = 0;
    loop {
        let end = match scan::validate(json, at) {
            Ok(end) => end,
            Err(invalid) => return Some(invalid),
        };
        at = scan::skip_space(json, end);
        if at == json.len() {
            return None;
        }
        if at == end {
            return Some(scan::Invalid::Syntax(at));
        }
    }
}
