//! Formatting of integers and times.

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
        // Howard Hinnant's `civil_from_days`, in which years start on March 1.
        let days = ms / 86_400_000 + 719_468;
        let (era, day) = (days / 146_097, days % 146_097);
        let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
        let day = day - (365 * year + year / 4 - year / 100);
        let month = (5 * day + 2) / 153;
        let day = day - (153 * month + 2) / 5 + 1;
        let year = era * 400 + year + u64::from(month >= 10);
        let text = ShortText::default().digits(year, 4).byte(b'-');
        let text = text.digits((month + 2) % 12 + 1, 2);
        text.byte(b'-').digits(day, 2)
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
