//! Times in the units of metrics and of the API, and calendar dates.

use std::time::{SystemTime, UNIX_EPOCH};

use time::{Duration, OffsetDateTime};

/// Converts a time to whole seconds since 1970.
pub fn unix_seconds(time: SystemTime) -> f64 {
    let since_1970 = time.duration_since(UNIX_EPOCH);
    since_1970.unwrap_or_default().as_secs_f64().floor()
}

/// Converts a time to milliseconds since 1970.
pub fn unix_millis(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Formats milliseconds since 1970 as date and time in UTC, such as `2026-12-24 08:06:57`.
pub fn format_utc(millis: u64) -> String {
    let seconds = millis / 1000;
    let (year, month, day) = date(seconds / 86_400);
    let (hour, minute, second) = (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
    format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}")
}

/// Converts days since 1970-01-01 into year, month and day.
pub fn date(days: u64) -> (u64, u64, u64) {
    // The crate `time` ends with the year 9999, but the calendar repeats after 400 years.
    const DAYS_IN_400_YEARS: u64 = 146_097;
    let date =
        OffsetDateTime::UNIX_EPOCH.date() + Duration::days((days % DAYS_IN_400_YEARS) as i64);
    let (year, month, day) = date.to_calendar_date();
    let year = days / DAYS_IN_400_YEARS * 400 + year as u64;
    (year, month as u64, day.into())
}
