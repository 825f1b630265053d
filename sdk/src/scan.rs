//! JSON scanner (RFC 8259) without allocation or recursion.
//!
//! [`validate`] accepts any input. The other functions that return no `Result` expect valid JSON.

use std::{borrow::Cow, ops::Range};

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

/// Receiver of the positions of values, in the order of the text.
pub trait Observer {
    /// Receives the next value. `name` is the quoted name of a member, and otherwise empty.
    fn scalar(&mut self, _name: Range<usize>, _value: Range<usize>) {}
    /// Like [`Observer::scalar`] for an array or object, which is within `depth` others.
    fn open(&mut self, _name: Range<usize>, _start: usize, _depth: u32) {}
    /// Receives the end of the innermost open array or object.
    fn close(&mut self, _end: usize) {}
    /// Learns that a string has an escape sequence.
    fn escape_sequence(&mut self) {}
    /// Receives a number that may be too large for `f64`.
    fn large_number(&mut self, _number: &[u8]) {}
}

impl Observer for () {}

/// Offset after the scanned item, or offset of the error.
type Scanned = Result<usize, usize>;

/// Returns the text without surrounding whitespace if it is exactly one JSON value. The positions that the observer
/// receives refer to the result.
pub fn document<'a>(text: &'a str, observer: &mut impl Observer) -> Result<&'a str, Invalid> {
    let text = &text[skip_space(text.as_bytes(), 0)..];
    let end = observe(text.as_bytes(), 0, observer)?;
    if skip_space(text.as_bytes(), end) < text.len() {
        return Err(Invalid::Syntax(end));
    }
    Ok(&text[..end])
}

/// Validates the value that starts at an offset, and returns the offset after it.
pub fn validate(json: &[u8], at: usize) -> Result<usize, Invalid> {
    observe(json, at, &mut ())
}

fn observe(json: &[u8], mut at: usize, observer: &mut impl Observer) -> Result<usize, Invalid> {
    // One bit for each open container, which is set for objects.
    let (mut objects, mut depth) = (0_u128, 0);
    loop {
        at = skip_space(json, at);
        let mut name = at..at;
        if objects & 1 == 1 {
            name.end = string(json, at, observer)?;
            at = skip_space(json, name.end);
            at = skip_space(json, word(json, at, b":")?);
        }
        if let Some(&open @ (b'{' | b'[')) = json.get(at) {
            if depth == MAX_DEPTH {
                return Err(Invalid::TooDeep(at));
            }
            observer.open(name, at, depth);
            objects = objects << 1 | u128::from(open == b'{');
            depth += 1;
            at = skip_space(json, at + 1);
            let close = if open == b'{' { b'}' } else { b']' };
            if json.get(at) != Some(&close) {
                continue;
            }
        } else {
            let end = match json.get(at) {
                Some(b'"') => string(json, at, observer)?,
                Some(b't') => word(json, at, b"true")?,
                Some(b'f') => word(json, at, b"false")?,
                Some(b'n') => word(json, at, b"null")?,
                _ => number(json, at, observer)?,
            };
            observer.scalar(name, at..end);
            at = end;
        }
        loop {
            if depth == 0 {
                return Ok(at);
            }
            at = skip_space(json, at);
            match (json.get(at), objects & 1) {
                (Some(b','), _) => break,
                (Some(b'}'), 1) | (Some(b']'), 0) => {
                    (objects, depth, at) = (objects >> 1, depth - 1, at + 1);
                    observer.close(at);
                }
                _ => return Err(Invalid::Syntax(at)),
            }
        }
        at += 1;
    }
}

/// Returns the offset of the next byte that isn't whitespace.
#[inline(always)]
pub fn skip_space(json: &[u8], mut at: usize) -> usize {
    // In a plugin, each entry into a loop checks the deadline.
    if let Some(b'!'..) = json.get(at) {
        return at;
    }
    while let Some(b' ' | b'\t' | b'\n' | b'\r') = json.get(at) {
        at += 1;
    }
    at
}

/// Returns the offset of the next quotation mark, backslash or control character, or the length of the text.
#[inline(always)]
pub fn skip_plain_text(text: &[u8], at: usize) -> usize {
    skip_until(text, at, |bytes| {
        let quotes = below(bytes ^ repeat(b'"'), 1);
        let backslashes = below(bytes ^ repeat(b'\\'), 1);
        quotes | backslashes | below(bytes, 0x20)
    })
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
                at = skip_plain_text(json, at + 1);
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
    // The closing quotation mark ends the search, unless a backslash does.
    if skip_plain_text(quoted.as_bytes(), 1) > rest.len() {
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

#[inline(always)]
fn word<const N: usize>(json: &[u8], at: usize, word: &[u8; N]) -> Scanned {
    let found = json.get(at..).and_then(<[u8]>::first_chunk);
    (found == Some(word)).then_some(at + N).ok_or(at)
}

#[inline(always)]
fn string(json: &[u8], mut at: usize, observer: &mut impl Observer) -> Scanned {
    at = word(json, at, b"\"")?;
    loop {
        at = skip_plain_text(json, at);
        match json.get(at) {
            Some(b'"') => return Ok(at + 1),
            Some(b'\\') => at = escape_sequence(json, at).ok_or(at)?.1,
            _ => return Err(at),
        }
        observer.escape_sequence();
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

#[inline(always)]
fn number(json: &[u8], start: usize, observer: &mut impl Observer) -> Scanned {
    let mut at = start + usize::from(json.get(start) == Some(&b'-'));
    at = match json.get(at) {
        Some(b'0') => at + 1,
        _ => digits(json, at)?,
    };
    let mut may_overflow = at - start > f64::MAX_10_EXP as usize;
    if json.get(at) == Some(&b'.') {
        at = digits(json, at + 1)?;
    }
    if let Some(b'e' | b'E') = json.get(at) {
        let sign = matches!(json.get(at + 1), Some(b'+' | b'-'));
        at = digits(json, at + 1 + usize::from(sign))?;
        may_overflow = true;
    }
    if may_overflow {
        observer.large_number(&json[start..at]);
    }
    Ok(at)
}

#[inline(always)]
fn digits(json: &[u8], start: usize) -> Scanned {
    let end = skip_until(json, start, |bytes| at_least(bytes ^ repeat(b'0'), 10));
    if end > start { Ok(end) } else { Err(start) }
}

/// Returns the offset of the next byte that `mark` selects, testing eight bytes at a time.
///
/// `mark` sets the highest bit of the first byte that it selects, and no bit before it. It must select 0, which stands
/// for the end of the text.
#[inline(always)]
fn skip_until(text: &[u8], mut at: usize, mark: impl Fn(u64) -> u64) -> usize {
    loop {
        let bytes = match text.get(at..at + 8).and_then(<[u8]>::first_chunk) {
            Some(bytes) => u64::from_le_bytes(*bytes),
            None => last_bytes(text, at),
        };
        let marks = mark(bytes);
        if marks != 0 {
            return at + marks.trailing_zeros() as usize / 8;
        }
        at += 8;
    }
}

/// Returns the fewer than eight bytes from an offset to the end, followed by zeros.
#[cold]
fn last_bytes(text: &[u8], at: usize) -> u64 {
    let rest = text.get(at..).unwrap_or_default();
    rest.iter()
        .rfold(0, |bytes, byte| bytes << 8 | u64::from(*byte))
}

/// Marks the first byte below a limit of at most 128 with its highest bit. Later marks may be wrong.
const fn below(bytes: u64, limit: u8) -> u64 {
    bytes.wrapping_sub(repeat(limit)) & !bytes & repeat(0x80)
}

/// Like [`below`], for the first byte that isn't below the limit.
const fn at_least(bytes: u64, limit: u8) -> u64 {
    (bytes.wrapping_add(repeat(0x80 - limit)) | bytes) & repeat(0x80)
}

const fn repeat(byte: u8) -> u64 {
    u64::from_ne_bytes([byte; 8])
}
