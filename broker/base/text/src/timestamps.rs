//! Times in the units of metrics and of the API, and calendar dates.

use std::time::{SystemTime, UNIX_EPOCH};

use time::UtcDateTime;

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
    format!("{} {}", utc(millis).date(), time_of_day(millis))
}

/// Formats milliseconds since 1970 as time of day in UTC, such as `08:06:57`.
pub fn time_of_day(millis: u64) -> String {
    let (hour, minute, second) = utc(millis).as_hms();
    format!("{hour:02}:{minute:02}:{second:02}")
}

/// Converts milliseconds since 1970. Times after the year 9999 become its last second.
fn utc(millis: u64) -> UtcDateTime {
    UtcDateTime::from_unix_timestamp((millis / 1000) as i64).unwrap_or(UtcDateTime::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_a_fixed_width() {
        assert_eq!(format_utc(0), "1970-01-01 00:00:00");
        assert_eq!(format_utc(1_770_091_506_999), "2026-02-03 04:05:06");
        assert_eq!(format_utc(u64::MAX), "9999-12-31 23:59:59");
    }
}
