//! Output formats of `dunlin sub`, set with the option `-F`.

mod received;

use std::io::{self, Write};
use std::iter::Peekable;
use std::str::Chars;

pub(crate) use received::ReceivedMessage;
use received::{FIELDS, TIME_FIELD_LETTERS};

/// Letters of the numeric fields in an output format. Numbers are never truncated.
const NUMERIC_FIELDS: &str = "AEFSlmqr";

/// Parsed and validated output format of the option `-F`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Format(Vec<Part>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(Vec<u8>),
    /// Message field: the letter after `%`, and its formatting.
    Field(char, Formatting),
    /// Date or time: the letter after `@`.
    Time(char),
}

/// Width, precision and flags of a field, as in printf(3): `%-10.20t`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Formatting {
    is_left_aligned: bool,
    is_zero_padded: bool,
    min_width: u16,
    max_width: Option<u16>,
}

impl Format {
    /// Parses an output format, such as `%t %p`.
    ///
    /// # Errors
    /// If the format contains an unknown letter or ends too early.
    pub fn parse(text: &str) -> Result<Format, String> {
        let mut parts = Vec::new();
        let mut plain = String::new();
        let mut rest = text.chars().peekable();
        while let Some(next) = rest.next() {
            let part = match next {
                '%' if rest.next_if_eq(&'%').is_some() => None,
                '%' => Some(field(&mut rest)?),
                '@' if rest.next_if_eq(&'@').is_some() => None,
                '@' => Some(parse_time_field(rest.next())?),
                _ => None,
            };
            match part {
                Some(part) => {
                    parts.push(Part::Text(std::mem::take(&mut plain).into_bytes()));
                    parts.push(part);
                }
                None if next == '\\' => plain.push(escaped(rest.next())?),
                None => plain.push(next),
            }
        }
        parts.push(Part::Text(plain.into_bytes()));
        Ok(Format(parts))
    }

    pub fn write(&self, message: &ReceivedMessage<'_>, out: &mut impl Write) -> io::Result<()> {
        for part in &self.0 {
            match part {
                Part::Text(text) => out.write_all(text)?,
                Part::Field(letter, formatting) => {
                    formatting.write(*letter, &message.field(*letter)?, out)?
                }
                Part::Time(letter) => out.write_all(message.time(*letter).as_bytes())?,
            }
        }
        Ok(())
    }
}

fn field(rest: &mut Peekable<Chars<'_>>) -> Result<Part, String> {
    let formatting = Formatting::parse(rest)?;
    match rest.next() {
        Some(letter) if FIELDS.contains(letter) => Ok(Part::Field(letter, formatting)),
        Some(letter) => Err(format!("%{letter} is not a field; see -F in --help")),
        None => Err("the format ends with an incomplete % field".into()),
    }
}

fn parse_time_field(letter: Option<char>) -> Result<Part, String> {
    match letter {
        Some(letter) if TIME_FIELD_LETTERS.contains(letter) => Ok(Part::Time(letter)),
        Some(letter) => Err(format!(
            "@{letter} is not a date or time field; use @ with one of the letters {TIME_FIELD_LETTERS}, or @@ for an @"
        )),
        None => Err("the format ends with an incomplete @ field; use @@ for an @".into()),
    }
}

fn escaped(letter: Option<char>) -> Result<char, String> {
    Ok(match letter {
        Some('n') => '\n',
        Some('t') => '\t',
        Some('r') => '\r',
        Some('0') => '\0',
        Some('a') => '\x07',
        Some('v') => '\x0b',
        Some('e') => '\x1b',
        Some('\\') => '\\',
        Some(other) => return Err(format!("\\{other} is not an escape sequence")),
        None => return Err("the format ends with an incomplete \\ sequence".into()),
    })
}

impl Formatting {
    fn parse(rest: &mut Peekable<Chars<'_>>) -> Result<Formatting, String> {
        let mut formatting = Formatting::default();
        while let Some(flag) = rest.next_if(|next| matches!(next, '-' | '0')) {
            match flag {
                '-' => formatting.is_left_aligned = true,
                _ => formatting.is_zero_padded = true,
            }
        }
        formatting.min_width = number(rest)?;
        if rest.next_if_eq(&'.').is_some() {
            formatting.max_width = Some(number(rest)?);
        }
        Ok(formatting)
    }

    fn write(&self, letter: char, text: &[u8], out: &mut impl Write) -> io::Result<()> {
        let is_number = NUMERIC_FIELDS.contains(letter);
        let max_width = self
            .max_width
            .filter(|_| !is_number)
            .map_or(usize::MAX, usize::from);
        let text = &text[..text.len().min(max_width)];
        let missing = usize::from(self.min_width).saturating_sub(text.len());
        let is_zero_padded = self.is_zero_padded && (is_number || matches!(letter, 'x' | 'X'));
        match (self.is_left_aligned, is_zero_padded) {
            (true, _) => {
                out.write_all(text)?;
                out.write_all(&vec![b' '; missing])
            }
            (false, is_zero_padded) => {
                out.write_all(&vec![if is_zero_padded { b'0' } else { b' ' }; missing])?;
                out.write_all(text)
            }
        }
    }
}

/// Parses the digits at the start of `rest` as a number. Returns 0 if there are none.
fn number(rest: &mut Peekable<Chars<'_>>) -> Result<u16, String> {
    let mut digits = String::from("0");
    while let Some(digit) = rest.next_if(char::is_ascii_digit) {
        digits.push(digit);
    }
    let number = digits.parse();
    number.map_err(|_| format!("width {digits} is too large"))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use dunlin_codec::{PropertiesBuf, Property, Publish, Qos};

    use super::*;

    fn print(format: &str, payload: &[u8]) -> String {
        let mut properties = PropertiesBuf::new();
        for property in [
            Property::ContentType("text/plain"),
            Property::UserProperty("a", "1"),
            Property::UserProperty("a", "2"),
        ] {
            properties.push(property).expect("short");
        }
        let publish = Publish {
            payload,
            qos: Qos::AtLeastOnce,
            packet_id: dunlin_codec::PacketId::new(7),
            properties: properties.as_properties(),
            ..Publish::default()
        };
        let message = ReceivedMessage {
            topic: "a/b",
            publish: &publish,
            received_at: UNIX_EPOCH + Duration::new(1_797_547_224, 223_968_001),
        };
        let mut out = Vec::new();
        let format = Format::parse(format).expect("a format");
        format.write(&message, &mut out).expect("a Vec");
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn all_fields() {
        assert_eq!(print("%t|%p|%q%r|%l|%m", b"hi"), "a/b|hi|10|2|7");
        assert_eq!(print("%x %X %%\\t", b"\xab"), "ab AB %\t");
        assert_eq!(print("%C %P%E%R%S%F%D", b""), "text/plain a:1 a:2");
        assert_eq!(print("%I", b""), "2026-12-17T22:40:24+0000");
        assert_eq!(print("%U", b""), "1797547224.223968001");
    }

    #[test]
    fn strftime_formats() {
        assert_eq!(
            print("@Y-@m-@d @H:@M:@S.@N @Z", b""),
            "2026-12-17 22:40:24.223968001 UTC"
        );
        assert_eq!(print("@a @b @j @y @@", b""), "Thu Dec 351 26 @");
    }

    #[test]
    fn printf_width_and_precision() {
        assert_eq!(print("%5l|%05l|%-5l|%.1m", &[0; 12]), "   12|00012|12   |7");
        assert_eq!(print("%5t|%-05t|%.2t|%4.2t", b""), "  a/b|a/b  |a/|  a/");
        assert_eq!(print("%.3p|%6p|%06x", b"hello"), "hel| hello|68656c6c6f");
    }

    #[test]
    fn json_payload_as_text_or_raw() {
        let head = "{\"tst\":\"2026-12-17T22:40:24.223968+0000\",\"topic\":\"a/b\",\"qos\":1,\
            \"retain\":0,\"payloadlen\":14,\"mid\":7,\"properties\":{\"content-type\":\"text/plain\",\
            \"user-properties\":{\"a\":\"1\",\"a\":\"2\"}},\"payload\":";
        let payload = b"{\"x y\": [1,\n2]}";
        let head = head.replace(":14", &format!(":{}", payload.len()));
        assert_eq!(
            print("%j", payload),
            format!("{head}\"{{\\\"x y\\\": [1,\\n2]}}\"}}")
        );
        assert_eq!(print("%J", payload), format!("{head}{{\"x y\":[1,2]}}}}"));
        assert!(print("%J", b"{").ends_with("\"payload\":null}"));
    }

    #[test]
    fn unknown_fields_are_rejected() {
        for format in ["%", "%z", "\\", "\\q", "%@H", "@", "@q", "%5", "%99999t"] {
            assert!(Format::parse(format).is_err(), "{format}");
        }
    }
}
