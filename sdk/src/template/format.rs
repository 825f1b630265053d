//! Formatting of numbers, times and binary data.

/// Last millisecond of the year 9999.
pub const MAX_TIME_MS: u64 = 253_402_300_799_999;

/// Formatted number or time, stored without allocation.
#[derive(Clone, Copy, Default)]
pub struct Short {
    bytes: [u8; 24],
    length: usize,
}

impl Short {
    pub fn integer(number: u64) -> Self {
        let digits = number.checked_ilog10().unwrap_or(0) as usize + 1;
        Short::default().digits(number, digits)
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
        let text = Short::default().digits(year, 4).byte(b'-');
        let text = text.digits((month + 2) % 12 + 1, 2);
        text.byte(b'-').digits(day, 2)
    }

    /// Formats a time up to [`MAX_TIME_MS`] as `YYYY-MM-DDThh:mm:ss.sssZ`.
    pub fn rfc3339(ms: u64) -> Self {
        let text = Short::date(ms).byte(b'T').digits(ms / 3_600_000 % 24, 2);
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

/// Returns the two lowercase hexadecimal digits of a byte.
pub fn hex_digits(byte: u8) -> [u8; 2] {
    [byte >> 4, byte & 15].map(|digit| b"0123456789abcdef"[usize::from(digit)])
}

pub fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * 2);
    for byte in bytes {
        text.extend(hex_digits(*byte).map(char::from));
    }
    text
}

/// Returns whether a byte needs no percent-encoding (RFC 3986, section 2.3).
pub fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~')
}

/// Returns the percent-encoding of a byte, such as `%2F`.
pub fn percent_digits(byte: u8) -> [u8; 3] {
    let [high, low] = hex_digits(byte).map(|digit| digit.to_ascii_uppercase());
    [b'%', high, low]
}

/// Percent-encodes bytes for a URL or a form.
pub fn percent(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for &byte in bytes {
        if is_unreserved(byte) {
            text.push(char::from(byte));
        } else {
            text.extend(percent_digits(byte).map(char::from));
        }
    }
    text
}

/// Encodes bytes as padded Base64 with the standard alphabet (RFC 4648, section 4).
pub fn base64(bytes: &[u8]) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for chunk in bytes.chunks(3) {
        let byte = |index: usize| usize::from(chunk.get(index).copied().unwrap_or(0));
        let bits = byte(0) << 16 | byte(1) << 8 | byte(2);
        for index in 0..4 {
            let digit = char::from(ALPHABET[bits >> (18 - 6 * index) & 63]);
            text.push(if index <= chunk.len() { digit } else { '=' });
        }
    }
    text
}
