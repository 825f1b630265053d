//! JSON scanner (RFC 8259) without allocation or recursion.
//!
//! [`validate`] accepts any input. The other functions that return no `Result` expect valid JSON.

use std::borrow::Cow;

/// Maximum nesting of arrays and objects: the number of bits in the scanner's stack.
const MAX_DEPTH: u32 = u128::BITS;

/// Description of JSON that exceeds [`MAX_DEPTH`].
pub const TOO_DEEP: &str = "JSON must not be nested more than 128 levels deep";

/// Reason why the scanner refuses a text, with the offset of the error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invalid {
    Syntax(usize),
    TooDeep(usize),
}

impl Invalid {
    /// Returns the offset and a description. `syntax` describes [`Invalid::Syntax`].
    pub fn explain(self, syntax: &'static str) -> (usize, &'static str) {
        match self {
            Invalid::Syntax(at) => (at, syntax),
            Invalid::TooDeep(at) => (at, TOO_DEEP),
        }
    }
}

impl From<usize> for Invalid {
    fn from(at: usize) -> Self {
        Invalid::Syntax(at)
    }
}

/// Offset after the scanned item, or offset of the error.
type Scanned = Result<usize, usize>;

/// Returns the text without surrounding whitespace if it is exactly one JSON value.
pub fn document(text: &str) -> Result<&str, Invalid> {
    let json = text.as_bytes();
    let start = skip_space(json, 0);
    let end = validate(json, start)?;
    if skip_space(json, end) < json.len() {
        return Err(Invalid::Syntax(end));
    }
    Ok(&text[start..end])
}

/// Validates the value that starts at an offset, and returns the offset after it.
pub fn validate(json: &[u8], mut at: usize) -> Result<usize, Invalid> {
    // One bit for each open container, which is set for objects.
    let (mut objects, mut depth) = (0_u128, 0);
    loop {
        at = skip_space(json, at);
        if objects & 1 == 1 {
            at = skip_space(json, string(json, at)?);
            at = skip_space(json, word(json, at, b":")?);
        }
        at = match json.get(at) {
            Some(b'{' | b'[') if depth == MAX_DEPTH => return Err(Invalid::TooDeep(at)),
            Some(&open @ (b'{' | b'[')) => {
                let next = skip_space(json, at + 1);
                let close = if open == b'{' { b'}' } else { b']' };
                if json.get(next) != Some(&close) {
                    objects = objects << 1 | u128::from(open == b'{');
                    (depth, at) = (depth + 1, next);
                    continue;
                }
                next + 1
            }
            Some(b'"') => string(json, at)?,
            Some(b't') => word(json, at, b"true")?,
            Some(b'f') => word(json, at, b"false")?,
            Some(b'n') => word(json, at, b"null")?,
            _ => number(json, at)?,
        };
        loop {
            if depth == 0 {
                return Ok(at);
            }
            at = skip_space(json, at);
            match (json.get(at), objects & 1) {
                (Some(b','), _) => break,
                (Some(b'}'), 1) | (Some(b']'), 0) => {
                    (objects, depth, at) = (objects >> 1, depth - 1, at + 1);
                }
                _ => return Err(Invalid::Syntax(at)),
            }
        }
        at += 1;
    }
}

/// Returns the offset of the next byte that isn't whitespace.
pub fn skip_space(json: &[u8], mut at: usize) -> usize {
    while let Some(b' ' | b'\t' | b'\n' | b'\r') = json.get(at) {
        at += 1;
    }
    at
}

/// Removes and returns the next key, value or element from the rest of an object or array. `rest`
/// starts at the opening bracket, or after the previous item.
pub fn next_item<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let json = rest.as_bytes();
    let separator = skip_space(json, 0);
    if matches!(json.get(separator)?, b'}' | b']') {
        return None;
    }
    let start = skip_space(json, separator + 1);
    let (mut at, mut depth) = (start, 0_usize);
    loop {
        match json.get(at)? {
            b'"' => loop {
                at += 1;
                match json.get(at)? {
                    b'"' => break,
                    b'\\' => at += 1,
                    _ => {}
                }
            },
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth > 0 => depth -= 1,
            b'}' | b']' | b',' | b':' | b' ' | b'\t' | b'\n' | b'\r' if depth == 0 => break,
            _ => {}
        }
        at += 1;
    }
    let item = rest.get(start..at).filter(|item| !item.is_empty())?;
    *rest = &rest[at..];
    Some(item)
}

/// Returns the content of a quoted string. Allocates only if it contains escape sequences.
pub fn unquote(quoted: &str) -> Cow<'_, str> {
    let inner = quoted.get(1..quoted.len().saturating_sub(1));
    let mut rest = inner.unwrap_or_default();
    if !rest.bytes().any(|byte| byte == b'\\') {
        return Cow::Borrowed(rest);
    }
    let mut text = String::with_capacity(rest.len());
    while let Some(at) = rest.find('\\')
        && let Some((character, end)) = escape_sequence(rest.as_bytes(), at)
    {
        text.push_str(&rest[..at]);
        text.push(character);
        rest = &rest[end..];
    }
    Cow::Owned(text + rest)
}

fn word(json: &[u8], at: usize, word: &[u8]) -> Scanned {
    let end = at + word.len();
    (json.get(at..end) == Some(word)).then_some(end).ok_or(at)
}

fn string(json: &[u8], mut at: usize) -> Scanned {
    if json.get(at) != Some(&b'"') {
        return Err(at);
    }
    at += 1;
    loop {
        match json.get(at) {
            Some(b'"') => return Ok(at + 1),
            Some(b'\\') => at = escape_sequence(json, at).ok_or(at)?.1,
            Some(0x20..) => at += 1,
            _ => return Err(at),
        }
    }
}

/// Decodes the sequence that starts with the backslash at an offset, and returns its end. Unpaired
/// surrogates are invalid, because UTF-8 can't represent them.
fn escape_sequence(json: &[u8], at: usize) -> Option<(char, usize)> {
    let character = match *json.get(at + 1)? {
        byte @ (b'"' | b'\\' | b'/') => char::from(byte),
        b'b' => '\x08',
        b'f' => '\x0c',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        _ => {
            let first = code_unit(json, at)?;
            if let Some(character) = char::from_u32(first.into()) {
                return Some((character, at + 6));
            }
            let mut pair = char::decode_utf16([first, code_unit(json, at + 6)?]);
            return Some((pair.next()?.ok()?, at + 12));
        }
    };
    Some((character, at + 2))
}

fn code_unit(json: &[u8], at: usize) -> Option<u16> {
    let digits = json.get(at..at + 6)?.strip_prefix(b"\\u")?;
    digits.iter().try_fold(0, |unit, digit| {
        Some(unit << 4 | char::from(*digit).to_digit(16)? as u16)
    })
}

fn number(json: &[u8], mut at: usize) -> Scanned {
    let digits = |start: usize| {
        let mut end = start;
        while let Some(b'0'..=b'9') = json.get(end) {
            end += 1;
        }
        if end > start { Ok(end) } else { Err(start) }
    };
    at += usize::from(json.get(at) == Some(&b'-'));
    at = match json.get(at) {
        Some(b'0') => at + 1,
        _ => digits(at)?,
    };
    if json.get(at) == Some(&b'.') {
        at = digits(at + 1)?;
    }
    if let Some(b'e' | b'E') = json.get(at) {
        let sign = matches!(json.get(at + 1), Some(b'+' | b'-'));
        at = digits(at + 1 + usize::from(sign))?;
    }
    Ok(at)
}
