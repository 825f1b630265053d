//! Parser for times such as `2026-03-01T12:30:00.25+01:00`.

use std::{iter, time::Duration};

/// Parses an RFC 3339 time, and returns the time since 1970. Returns `None` if the text is invalid,
/// has no time zone, or is before 1970.
pub fn parse(text: &str) -> Option<Duration> {
    let (date, time) = text.split_once(['T', 't', ' '])?;
    let (time, zone) = time.split_at(time.find(['Z', 'z', '+', '-'])?);
    let (time, second) = time.rsplit_once(':')?;
    let offset = match zone.split_at(1) {
        ("Z" | "z", "") => 0,
        ("+", offset) => minutes(offset)?,
        ("-", offset) => -minutes(offset)?,
        _ => return None,
    };
    let minutes = u64::try_from(days(date)? * 1440 + minutes(time)? - offset).ok()?;
    Some(Duration::from_secs(minutes * 60) + seconds(second)?)
}

/// Returns the days from 1970-01-01 to a date.
fn days(date: &str) -> Option<i64> {
    let mut parts = date.splitn(3, '-');
    let year = digits(parts.next()?, 4)?;
    let month = digits(parts.next()?, 2)?;
    let day = digits(parts.next()?, 2)?;
    let leap_days_through = |year: i64| year / 4 - year / 100 + year / 400;
    let february = 28 + leap_days_through(year) - leap_days_through(year - 1);
    let lengths = [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let (length, earlier_months) = lengths.get(..month as usize)?.split_last()?;
    if !(1..=*length).contains(&day) {
        return None;
    }
    let new_year = (year - 1970) * 365 + leap_days_through(year - 1) - leap_days_through(1969);
    Some(new_year + earlier_months.iter().sum::<i64>() + day - 1)
}

/// Converts `hh:mm` to minutes.
fn minutes(text: &str) -> Option<i64> {
    let (hour, minute) = text.split_once(':')?;
    let hour = digits(hour, 2).filter(|hour| *hour < 24)?;
    let minute = digits(minute, 2).filter(|minute| *minute < 60)?;
    Some(hour * 60 + minute)
}

/// Parses seconds with an optional fraction.
fn seconds(text: &str) -> Option<Duration> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    // Second 60 is a leap second.
    let whole = whole.parse().ok().filter(|whole| *whole <= 60)?;
    if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let padded = fraction.bytes().chain(iter::repeat(b'0')).take(9);
    let ns = padded.fold(0, |ns, digit| ns * 10 + u32::from(digit - b'0'));
    Some(Duration::new(whole, ns))
}

fn digits(text: &str, length: usize) -> Option<i64> {
    let valid = text.len() == length && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| valid)
}
