//! Parser for times such as `2026-03-01T12:30:00.25+01:00`.

use std::time::Duration;

use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// Parses an RFC 3339 time, and returns the time since 1970. Returns `None` if the text is invalid,
/// has no time zone, or is before 1970.
pub fn parse(text: &str) -> Option<Duration> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    let seconds = time.unix_timestamp().try_into().ok()?;
    Some(Duration::new(seconds, time.nanosecond()))
}
