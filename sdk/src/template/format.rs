//! Formatting of integers and times.

use time::UtcDateTime;

/// Last millisecond of the year 9999.
pub const MAX_TIME_MS: u64 = 253_402_300_799_999;

/// Formatted number or time, stored without allocation.
#[derive(Clone, Copy, Default)]
pub struct ShortText {
    bytes: [u8; 24],
    length: usize,
}

impl ShortText {
    pub fn integer(number: u64) -> Self {
        let digits = number.checked_ilog10().unwrap_or(0) as usize + 1;
        ShortText::default().digits(number, digits)
    }

    /// Formats a time up to [`MAX_TIME_MS`] as `YYYY-MM-DD`.
    pub fn date(ms: u64) -> Self {
        let time = UtcDateTime::from_unix_timestamp((ms / 1_000) as i64);
        let (year, month, day) = time.expect("the year is at most 9999").to_calendar_date();
        let text = ShortText::default().digits(year as u64, 4).byte(b'-');
        text.digits(month as u64, 2)
            .byte(b'-')
            .digits(day.into(), 2)
    }

    /// Formats a time up to [`MAX_TIME_MS`] as `YYYY-MM-DDThh:mm:ss.sssZ`.
    pub fn rfc3339(ms: u64) -> Self {
        let text = ShortText::date(ms)
            .byte(b'T')
            .digits(ms / 3_600_000 % 24, 2);
        let text = text.byte(b':').digits(ms / 60_000 % 60, 2);
        let text = text.byte(b':').digits(ms / 1_000 % 60, 2);
        text.byte(b'.').digits(ms % 1_000, 3).byte(b'Z')
    }

    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..self.length]).expect("only ASCII is appended")
    }

    fn digits(mut self, mut number: u64, count: usize) -> Self {
        for digit in self.bytes[self.length..][..count].iter_mut().rev() {
            *digit = b'0' + (number % 10) as u8;
            number /= 10;
        }
        self.length += count;
        self
    }

    fn byte(mut self, byte: u8) -> Self {
        self.bytes[self.length] = byte;
        self.length += 1;
        self
    }
}
