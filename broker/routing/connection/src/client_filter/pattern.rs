//! Patterns with wildcards, for client IDs, user names and the values of labels.
//!
//! Clients choose the texts and tenants choose patterns, and workers match them at each login. Matching therefore reads
//! each character once, with one bit for each position in the pattern (the shift-and algorithm). Wildcard libraries
//! backtrack, which takes the product of both lengths.

use std::collections::BTreeMap;
use std::fmt;

/// Maximum number of characters other than `*` from the first wildcard of a pattern to its last.
const MAX_INNER_CHARACTERS: u32 = u128::BITS - 1;

/// Pattern that matches whole texts, case-sensitively. `*` matches any characters, and `?` exactly one. A backslash makes
/// a following `*`, `?`, space or backslash literal, and is itself literal anywhere else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern {
    text: Box<str>,
    /// Literal texts before, between and after the wildcards.
    parts: Box<[Box<str>]>,
    /// Each literal character between the wildcards, sorted, with a bit for each of its positions.
    characters: Box<[(char, u128)]>,
    /// Positions of `?`.
    any_character: u128,
    /// Positions before which the pattern has a `*`.
    stars: u128,
    /// Position after the last inner character.
    end: u128,
}

/// Error for a pattern with too many characters between its wildcards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a pattern can have at most {MAX_INNER_CHARACTERS} characters between its wildcards")]
pub struct PatternTooLong;

impl Pattern {
    /// Parses a pattern.
    ///
    /// # Errors
    /// The pattern is too long.
    pub fn new(text: &str) -> Result<Self, PatternTooLong> {
        let (parts, wildcards) = split(text);
        let mut characters = BTreeMap::<char, u128>::new();
        let mut any_character = 0;
        let mut stars = 0;
        let mut position: u128 = 1;
        let next = |position: u128| position.checked_mul(2).ok_or(PatternTooLong);
        for (index, wildcard) in wildcards.iter().enumerate() {
            // The first and the last part are compared directly.
            if index > 0 {
                for character in parts[index].chars() {
                    *characters.entry(character).or_default() |= position;
                    position = next(position)?;
                }
            }
            if *wildcard == '*' {
                stars |= position;
            } else {
                any_character |= position;
                position = next(position)?;
            }
        }
        Ok(Pattern {
            text: text.into(),
            parts: parts.into(),
            characters: characters.into_iter().collect(),
            any_character,
            stars,
            end: position,
        })
    }

    /// Returns the pattern as it was given.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the text before the first wildcard, with which each match starts.
    pub fn prefix(&self) -> &str {
        &self.parts[0]
    }

    /// Returns the text after the last wildcard, with which each match ends. It is empty without a wildcard.
    fn suffix(&self) -> &str {
        self.parts[1..].last().map_or("", |last| &**last)
    }

    /// Returns the texts before, between and after the wildcards, each of which every match contains. Some may be empty.
    pub fn literal_parts(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().map(|part| &**part)
    }

    /// Returns whether the pattern matches a whole text.
    pub fn matches(&self, text: &str) -> bool {
        let prefix = self.prefix();
        let suffix = self.suffix();
        // An empty text has a dangling address, for which `memcmp` needs 100 ns on processors with AVX-512.
        let has_ends = (prefix.is_empty() || text.starts_with(prefix))
            && (suffix.is_empty() || text.ends_with(suffix));
        if !has_ends || text.len() < prefix.len() + suffix.len() {
            return false;
        }
        let inner = &text[prefix.len()..text.len() - suffix.len()];
        // Has a bit for each position up to which the pattern can match the characters so far.
        let mut reached: u128 = 1;
        for character in inner.chars() {
            // A star at the end matches whatever follows.
            if reached == 0 || reached & self.stars & self.end != 0 {
                break;
            }
            let found = self.characters.binary_search_by_key(&character, |it| it.0);
            let positions = self.any_character | found.map_or(0, |at| self.characters[at].1);
            reached = ((reached & positions) << 1) | (reached & self.stars);
        }
        reached & self.end != 0
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Removes the spaces around a pattern, apart from one that a backslash escapes.
pub(super) fn trim(pattern: &str) -> &str {
    let pattern = pattern.trim_start();
    let trimmed = pattern.trim_end();
    let backslashes = trimmed.len() - trimmed.trim_end_matches('\\').len();
    match pattern[trimmed.len()..].chars().next() {
        Some(space) if backslashes % 2 == 1 => &pattern[..trimmed.len() + space.len_utf8()],
        _ => trimmed,
    }
}

/// Returns the literal parts of a pattern, and the wildcards between them.
fn split(pattern: &str) -> (Vec<Box<str>>, Vec<char>) {
    let mut parts = Vec::new();
    let mut wildcards = Vec::new();
    let mut part = String::new();
    let mut characters = pattern.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '*' | '?' => {
                parts.push(std::mem::take(&mut part).into());
                wildcards.push(character);
            }
            '\\' => {
                let escaped = characters
                    .next_if(|next| matches!(next, '*' | '?' | '\\') || next.is_whitespace());
                part.push(escaped.unwrap_or(character));
            }
            _ => part.push(character),
        }
    }
    parts.push(part.into());
    (parts, wildcards)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all texts of up to `length` of these characters.
    fn texts(characters: &str, length: usize) -> Vec<String> {
        let mut all = vec![String::new()];
        if length > 0 {
            for shorter in texts(characters, length - 1) {
                all.extend(characters.chars().map(|last| format!("{shorter}{last}")));
            }
        }
        all
    }

    fn matches_by_backtracking(pattern: &[char], text: &[char]) -> bool {
        match (pattern, text) {
            (['*', rest @ ..], _) => {
                (0..=text.len()).any(|skipped| matches_by_backtracking(rest, &text[skipped..]))
            }
            ([wanted, rest @ ..], [given, text @ ..]) => {
                (*wanted == '?' || wanted == given) && matches_by_backtracking(rest, text)
            }
            _ => pattern.is_empty() && text.is_empty(),
        }
    }

    #[test]
    fn all_short_patterns_agree_with_a_simple_matcher() {
        let all = texts("aé", 5);
        for given in texts("aé*?", 5) {
            let pattern = Pattern::new(&given).unwrap();
            let symbols = Vec::from_iter(given.chars());
            for text in &all {
                let expected = matches_by_backtracking(&symbols, &Vec::from_iter(text.chars()));
                assert_eq!(pattern.matches(text), expected, "{given} {text}");
            }
        }
    }

    #[test]
    fn a_backslash_only_escapes_special_characters() {
        let literal = Pattern::new(r"\?\\\*").unwrap();
        assert_eq!(Vec::from_iter(literal.literal_parts()), [r"?\*"]);
        let pattern = Pattern::new(r"plant\ada\**\").unwrap();
        assert_eq!((pattern.prefix(), pattern.suffix()), (r"plant\ada*", r"\"));
    }

    #[test]
    fn only_the_characters_between_wildcards_are_limited() {
        let outer = "x".repeat(1000);
        let with_inner = |count| Pattern::new(&format!("{outer}*{}*{outer}", "a".repeat(count)));
        let longest = with_inner(127).unwrap();
        assert!(longest.matches(&format!("{outer}{}{outer}", "a".repeat(127))));
        assert!(!longest.matches(&format!("{outer}{}{outer}", "a".repeat(126))));
        assert_eq!(with_inner(128), Err(PatternTooLong));
    }
}
