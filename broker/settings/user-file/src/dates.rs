//! Dates in options and in files of users. The API has them in milliseconds since 1970.

use dunlin_api::access::DATES;
use dunlin_config::Timestamp;
use dunlin_text::timestamps::format_utc;
use time::OffsetDateTime;
use time::format_description::well_known::Iso8601;

/// Parses a date, a time with its zone, or milliseconds since 1970. A date stands for its beginning in UTC.
pub fn parse(text: &str) -> Option<u64> {
    let time = Timestamp::parse(text).map(|time| time.0);
    let date = time
        .or_else(|| parse_iso_8601(text))
        .or_else(|| text.parse().ok());
    date.filter(|date| DATES.contains(date))
}

/// Formats a date so that [`parse`] returns it unchanged.
pub fn format(date: u64) -> String {
    let seconds = format_utc(date).replace(' ', "T");
    format!("{seconds}.{:03}Z", date % 1_000)
}

/// Parses the forms that RFC 3339 lacks, such as the offset `+0000` of `strftime`.
fn parse_iso_8601(text: &str) -> Option<u64> {
    let time = OffsetDateTime::parse(text, &Iso8601::DEFAULT).ok()?;
    u64::try_from(time.unix_timestamp_nanos() / 1_000_000).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_return_unchanged_and_ambiguous_ones_are_refused() {
        for date in [*DATES.start(), 1_893_456_000_007, *DATES.end()] {
            assert_eq!(parse(&format(date)), Some(date));
        }
        for text in [
            "2030-01-01",
            "2030-01-01T01:00:00+01:00",
            "2030-01-01T00:00:00+0000",
            "2029-12-31T22:30:00.000-0130",
            "1893456000000",
        ] {
            assert_eq!(parse(text), Some(1_893_456_000_000), "{text}");
        }
        for text in ["1893456000", "2030-01-01T12:00:00", "01/02/2030", "90d", ""] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
