//! Division of SQL into tokens ("Lexical Structure" in PostgreSQL's manual), as far as placeholders need it.
//!
//! Security doesn't depend on this module: values are always sent as parameters.

use dunlin_sdk::{log, template::Template};

pub struct Token<'a> {
    pub kind: Kind,
    pub text: &'a str,
    /// Byte offset in the statement.
    pub start: usize,
}

pub enum Kind {
    Placeholder(Template),
    /// String constant or quoted identifier.
    Quoted,
    Comment,
    /// Word or single character.
    Other,
}

impl Token<'_> {
    /// Returns whether the token is a certain keyword or character.
    pub fn is(&self, text: &str) -> bool {
        self.text.eq_ignore_ascii_case(text)
    }
}

/// Returns the tokens of a statement without whitespace and comments.
pub fn tokens(sql: &str) -> Result<Vec<Token<'_>>, String> {
    if let Some(offset) = sql.find('\0') {
        return Err(error(sql, offset, "NUL is not allowed"));
    }
    let mut tokens = Vec::new();
    let mut start = 0;
    while start < sql.len() {
        let (kind, length) =
            next(&sql[start..]).map_err(|(offset, reason)| error(sql, start + offset, &reason))?;
        let text = &sql[start..start + length];
        if matches!(kind, Kind::Quoted | Kind::Comment) {
            check_quoted(sql, start, text)?;
        }
        if !matches!(kind, Kind::Comment) && !text.trim_ascii().is_empty() {
            tokens.push(Token { kind, text, start });
        }
        start += length;
    }
    Ok(tokens)
}

/// Formats an error with the line of the statement and a caret below a byte offset.
pub fn error(sql: &str, offset: usize, reason: &str) -> String {
    let before = &sql[..offset];
    let line_start = before.rfind('\n').map_or(0, |index| index + 1);
    let (line, column) = (
        before.matches('\n').count() + 1,
        before[line_start..].chars().count() + 1,
    );
    let text = sql[line_start..]
        .lines()
        .next()
        .unwrap_or_default()
        .replace(char::is_control, " ");
    format!(
        "invalid statement at line {line}, column {column}: {reason}\n  {text}\n  {:>column$}\n",
        "^",
        column = column.min(u16::MAX.into())
    )
}

/// Returns the kind and the length of the first token, or the offset and the reason of an error.
fn next(sql: &str) -> Result<(Kind, usize), (usize, String)> {
    let (kind, length) = match sql.as_bytes() {
        [b'{', ..] => return placeholder(sql),
        [b'$', b'0'..=b'9', ..] => {
            return Err((
                0,
                "use a placeholder such as {payload} instead of $1".into(),
            ));
        }
        [b'-', b'-', ..] => (Kind::Comment, sql.find(['\n', '\r']).or(Some(sql.len()))),
        [b'/', b'*', ..] => (Kind::Comment, comment_length(sql.as_bytes())),
        [b'\'' | b'"', ..] => (Kind::Quoted, quoted_length(sql.as_bytes(), false)),
        [b'e' | b'E', b'\'', ..] => (
            Kind::Quoted,
            quoted_length(&sql.as_bytes()[1..], true).map(|length| length + 1),
        ),
        [b'$', ..] => {
            let tag_length = 1 + sql[1..].bytes().take_while(|&byte| is_word(byte)).count();
            if sql[tag_length..].starts_with('$') {
                let (tag, rest) = sql.split_at(tag_length + 1);
                (
                    Kind::Quoted,
                    rest.find(tag).map(|length| length + 2 * tag.len()),
                )
            } else {
                (Kind::Other, Some(1))
            }
        }
        _ => {
            let length = sql
                .bytes()
                .take_while(|&byte| is_word(byte) || byte == b'$')
                .count();
            (Kind::Other, Some(length.max(1)))
        }
    };
    Ok((
        kind,
        length.ok_or((0, "the quote or comment is not closed".to_owned()))?,
    ))
}

/// Parses the placeholder at the start of a text. It can contain quotes and braces.
fn placeholder(sql: &str) -> Result<(Kind, usize), (usize, String)> {
    let mut failure = (0, "expected a placeholder such as {payload}".to_owned());
    for (attempt, (end, _)) in sql.match_indices('}').enumerate() {
        match Template::parse(&sql[..=end]) {
            Ok(template) if template.is_constant() => break,
            Ok(template) => return Ok((Kind::Placeholder(template), end + 1)),
            Err(error) if attempt == 0 => {
                let offset = sql
                    .char_indices()
                    .nth(error.column - 1)
                    .filter(|_| error.line == 1);
                failure = (offset.map_or(0, |(offset, _)| offset), error.reason);
            }
            Err(_) => {}
        }
    }
    Err(failure)
}

/// Refuses placeholders in a quoted text or a comment, which starts at an offset of the statement.
fn check_quoted(sql: &str, start: usize, text: &str) -> Result<(), String> {
    for offset in find_placeholders(text) {
        // `{message_id}`, `{client_id}` and `{username}` inside quotes only cause a warning instead of an error,
        // because they may be JSON paths, as in `#>> '{client_id}'`.
        let mut paths = ["message_id", "client_id", "username"].into_iter();
        let Some(name) = paths.find(|name| text[offset + 1..].starts_with(name)) else {
            let reason = "a placeholder cannot be inside quotes or a comment; write {topic} or 'text' || {topic}";
            return Err(error(sql, start + offset, reason));
        };
        log::warn(format!(
            "statement: {{{name}}} is not replaced inside quotes or a comment; remove the quotes, or \
            write '{{\"{name}\"}}' for a JSON path"
        ));
    }
    Ok(())
}

/// Returns the offset of each `{` in `text` that starts a known placeholder, such as `{topic}`. Skips other braces,
/// such as those of the array `{a,b}` or of JSON.
fn find_placeholders(text: &str) -> impl Iterator<Item = usize> {
    text.match_indices('{')
        .map(|(offset, _)| offset)
        .filter(move |offset| {
            let rest = &text[offset + 1..];
            let (name, rest) =
                rest.split_at(rest.bytes().take_while(|&byte| is_word(byte)).count());
            let is_known = || {
                Template::parse(&format!("{{{name}}}"))
                    .is_ok_and(|template| !template.is_constant())
            };
            rest.starts_with(['}', '.', '[', '|']) && (name == "property" || is_known())
        })
}

/// Returns the length of a text that starts with its quote character. Two quotes stand for one.
fn quoted_length(text: &[u8], has_escapes: bool) -> Option<usize> {
    let quote = *text.first()?;
    let mut length = 1;
    loop {
        match *text.get(length)? {
            b'\\' if has_escapes => length += 2,
            byte if byte != quote => length += 1,
            _ if text.get(length + 1) == Some(&quote) => length += 2,
            _ => return Some(length + 1),
        }
    }
}

/// Returns the length of a block comment, which can be nested.
fn comment_length(text: &[u8]) -> Option<usize> {
    let (mut depth, mut length) = (1, 2);
    while depth > 0 {
        (depth, length) = match text.get(length..length + 2)? {
            b"/*" => (depth + 1, length + 2),
            b"*/" => (depth - 1, length + 2),
            _ => (depth, length + 1),
        };
    }
    Some(length)
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}
