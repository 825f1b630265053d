//! Normalisation of passwords.

use std::borrow::Cow;

use stringprep::tables;
use unicode_normalization::UnicodeNormalization;

/// Applies SASLprep (RFC 4013) like PostgreSQL, which differs from the RFC in two ways: it checks the characters
/// before it normalises them, and it uses a password that fails the checks as it is.
pub fn saslprep(password: &str) -> Cow<'_, str> {
    if password.is_ascii() {
        return password.into();
    }
    let mapped: String = password
        .chars()
        .map(|c| {
            if tables::non_ascii_space_character(c) {
                ' '
            } else {
                c
            }
        })
        .filter(|&c| !tables::commonly_mapped_to_nothing(c))
        .collect();
    if mapped.is_empty() || mapped.contains(is_prohibited) || mixes_directions(&mapped) {
        return password.into();
    }
    mapped.nfkc().collect::<String>().into()
}

/// Checks the tables of RFC 4013, sections 2.3 and 2.5.
fn is_prohibited(c: char) -> bool {
    tables::ascii_control_character(c)
        || tables::non_ascii_control_character(c)
        || tables::private_use(c)
        || tables::non_character_code_point(c)
        || tables::inappropriate_for_plain_text(c)
        || tables::inappropriate_for_canonical_representation(c)
        || tables::change_display_properties_or_deprecated(c)
        || tables::tagging_character(c)
        || tables::unassigned_code_point(c)
}

/// Checks the rules for right-to-left text (RFC 3454, section 6).
fn mixes_directions(text: &str) -> bool {
    text.contains(tables::bidi_r_or_al)
        && (text.contains(tables::bidi_l)
            || !text.starts_with(tables::bidi_r_or_al)
            || !text.ends_with(tables::bidi_r_or_al))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_of_rfc_4013_are_normalised() {
        for (password, expected) in [
            ("I\u{ad}X", "IX"),
            ("USER", "USER"),
            ("\u{aa}", "a"),
            ("\u{2168}", "IX"),
        ] {
            assert_eq!(saslprep(password), expected);
        }
        assert_eq!(saslprep("a\u{308}\u{a0}"), "\u{e4} ");
    }

    #[test]
    fn prohibited_passwords_stay_unchanged() {
        for password in [
            "\u{aa}\u{7}",
            "\u{627}\u{ad}1",
            "\u{ad}",
            "\u{aa}\u{1f600}",
            "a\u{340}",
        ] {
            assert_eq!(saslprep(password), password);
        }
    }
}
