//! `dunlin config reference`: searches and prints the documentation of the configuration keys.

use std::io::{self, IsTerminal};

use dunlin_config::reference::{KeyReference, markdown, needs_restart, rows};
use dunlin_config::schema::diagnostic::closest_match;
use dunlin_config::{Config, machine};

use super::check::describe_limits;
use super::output::print;
use super::screen::{terminal_size, wrap};
use crate::arguments::ReferenceFormat;
use crate::error::{Result, bail};

/// Indentation of the lines below a key.
const INDENT: &str = "    ";

/// Prints the keys that match all `words`.
///
/// # Errors
/// No key matches, or the text cannot be written.
pub fn reference(words: &[String], format: Option<ReferenceFormat>) -> Result<()> {
    let found = search(words)?;
    // Defaults to Markdown for scripts, which parse the complete table without passing `--format`.
    let is_script = words.is_empty() && !io::stdout().is_terminal();
    let mut page = match (format, is_script) {
        (Some(ReferenceFormat::Markdown), _) | (None, true) => markdown(&found),
        _ => format_as_text(&found, terminal_size().0),
    };
    let limits = describe_limits(&Config::default(), &machine::detect());
    let is_automatic = |row: &KeyReference| limits.contains(&format!(" {} = ", row.key));
    if found.iter().any(is_automatic) {
        page = format!("{page}\n{limits}");
    }
    print(&page)
}

fn search(words: &[String]) -> Result<Vec<KeyReference>> {
    let mut found = rows();
    found.retain(|row| words.iter().all(|word| matches(row, word)));
    if !found.is_empty() {
        return Ok(found);
    }
    let all = rows();
    let is_unknown = |word: &&String| !all.iter().any(|row| matches(row, word));
    let Some(unknown) = words.iter().find(is_unknown) else {
        bail!("no configuration key matches all of these words; try fewer");
    };
    let names = all.iter().flat_map(|row| {
        let parts = row.key.split(['.', '[', ']']);
        parts.chain([row.key.as_str()])
    });
    let hint = match closest_match(unknown, &names.collect::<Vec<_>>()) {
        Some(name) => format!("did you mean {name:?}?"),
        None => "try a section such as \"listeners\" or \"limits\", or no word for all keys".into(),
    };
    bail!("no configuration key matches {unknown:?}; {hint}")
}

fn matches(row: &KeyReference, word: &str) -> bool {
    let (word, meaning) = (word.to_lowercase(), row.meaning.to_lowercase());
    // Only the starts of words count, or "rate" would find "separate" and "operate".
    let starts_word = |at: usize| !meaning[..at].ends_with(char::is_alphanumeric);
    without_indexes(&row.key).contains(&without_indexes(&word))
        || meaning.match_indices(&word).any(|(at, _)| starts_word(at))
}

/// Turns `listeners[].tls`, and `listeners[0].tls` from an error message, into `listeners.tls`.
fn without_indexes(key: &str) -> String {
    key.split(['[', ']']).step_by(2).collect()
}

/// Formats one paragraph per key.
fn format_as_text(rows: &[KeyReference], columns: usize) -> String {
    let paragraphs = rows.iter().map(|row| {
        let mut lines = vec![row.meaning.clone(), format!("Value: {}", row.values())];
        if !row.default.is_empty() {
            lines.push(format!("Default: {}", row.default));
        }
        if needs_restart(&row.key) {
            lines.push("A change needs a restart.".into());
        }
        let width = columns.saturating_sub(INDENT.len());
        let mut paragraph = format!("{}\n", row.key);
        for line in &lines {
            for part in wrap(line, width, 0).lines() {
                paragraph.extend([INDENT, part, "\n"]);
            }
        }
        paragraph
    });
    paragraphs.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(words: &[&str]) -> Result<Vec<String>> {
        let words: Vec<_> = words.iter().map(|&word| word.to_owned()).collect();
        Ok(search(&words)?.into_iter().map(|row| row.key).collect())
    }

    #[test]
    fn all_words_must_match_the_key_or_its_description() {
        assert_eq!(keys(&[]).expect("keys").len(), rows().len());
        assert_eq!(
            keys(&["SIGterm", "Drain"]),
            Ok(vec!["drain_timeout".into()])
        );
        let rates = keys(&["rate"]).expect("keys");
        assert!(rates.contains(&"limits.messages_per_second".into()));
        assert!(!rates.contains(&"listeners[].ipv6_only".into()));
    }

    #[test]
    fn list_indexes_are_ignored() {
        for word in [
            "listeners.tls.crl",
            "listeners[].tls.crl",
            "listeners[2].tls.crl",
        ] {
            assert_eq!(keys(&[word]), Ok(vec!["listeners[].tls.crl".into()]));
        }
    }

    #[test]
    fn a_search_without_results_says_what_to_try() {
        for (words, hint) in [
            (
                &["tls", "mountpoint"][..],
                r#""mountpoint"; did you mean "mount_point"?"#,
            ),
            (&["zzz"], r#""zzz"; try a section"#),
            (&["pid_file", "webhooks"], "all of these words; try fewer"),
        ] {
            let error = keys(words).expect_err("no keys");
            assert!(error.to_string().contains(hint), "{error}");
        }
    }

    #[test]
    fn text_has_all_details_and_fits_the_terminal() {
        let row = KeyReference {
            key: "workers".into(),
            kind: "a number".into(),
            bounds: Some("from 1 to 64".into()),
            default: "2".into(),
            meaning: "Number of threads, which share the connections.".into(),
        };
        let expected = [
            "workers",
            "    Number of threads, which share",
            "    the connections.",
            "    Value: a number, from 1 to 64",
            "    Default: 2",
            "    A change needs a restart.",
        ];
        assert_eq!(format_as_text(&[row], 34), expected.join("\n") + "\n");
        let all = format_as_text(&rows(), 80);
        assert_eq!(all.lines().find(|line| line.chars().count() > 80), None);
    }
}
