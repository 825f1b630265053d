//! Times in the units of metrics and of the API, and calendar dates.

use std::time::{SystemTime, UNIX_EPOCH};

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

/// Converts days since 1970-01-01 into year, month and day. Based on Howard Hinnant's `civil_from_days`: years start in
/// March, so that a leap day is the last day of a year.
pub fn date(days: u64) -> (u64, u64, u64) {
    const FROM_MARCH_0000: u64 = 719_468;
    const IN_400_YEARS: u64 = 146_097;
    let days = days + FROM_MARCH_0000;
    let (era, day) = (days / IN_400_YEARS, days % IN_400_YEARS);
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let (next_year, month) = match month {
        0..10 => (0, month + 3),
        _ => (1, month - 9),
    };
    (400 * era + year + next_year, month, day)
}
