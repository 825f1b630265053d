//! The reference of all keys.

use super::*;

/// Returns a configuration file that sets the global keys and those of a listener to their default values. The optional
/// TLS tables are left out, because any of their keys turns TLS on.
fn every_key() -> String {
    let rows = reference::rows();
    let mut text = String::new();
    for row in rows
        .iter()
        .filter(|row| !row.key.contains("[]") && !row.default.is_empty())
        .filter(|row| !row.key.starts_with("admin.tls.") && !row.key.starts_with("admin.oidc."))
    {
        text.push_str(&format!("{} = {}\n", row.key, row.default));
    }
    text.push_str("[[listeners]]\n");
    for row in &rows {
        if let Some(key) = row.key.strip_prefix("listeners[].")
            && !row.default.is_empty()
            && !key.starts_with("tls.")
        {
            text.push_str(&format!("{key} = {}\n", row.default));
        }
    }
    text
}

#[test]
fn reference_contains_all_keys_and_defaults() {
    let text = every_key();
    let config = load_valid(&text);
    assert_eq!(config, Config::default(), "{text}");

    // If no valid key is similar to an unknown key, the error lists all valid keys.
    let rows = reference::rows();
    for table in [
        "", "access", "limits", "sessions", "logging", "sys", "admin",
    ] {
        let header = if table.is_empty() {
            String::new()
        } else {
            format!("[{table}]\n")
        };
        let output = load_errors(&format!("{header}zzzzzzzzzzzzzzzz = 1"));
        let (_, keys) = output
            .split_once("valid keys are ")
            .expect("list of valid keys");
        for key in keys.split(", ") {
            let path = if table.is_empty() {
                key.to_owned()
            } else {
                format!("{table}.{key}")
            };
            let inside = [format!("{path}."), format!("{path}[]")];
            let named = |row: &reference::KeyReference| {
                row.key == path || inside.iter().any(|start| row.key.starts_with(start))
            };
            assert!(rows.iter().any(named), "{path} is not in the reference");
        }
    }
}

#[test]
fn reference_describes_all_keys() {
    for row in reference::rows() {
        assert!(
            row.meaning.len() > 20 || row.meaning.starts_with("As `"),
            "{}",
            row.key
        );
        assert!(
            row.meaning.ends_with('.'),
            "{} has half a sentence",
            row.key
        );
    }
    let lines = reference::markdown(&reference::rows());
    let expected = "| `limits.topic_levels` | a number, from 1 to 65535 | `128` | live | ";
    assert!(lines.contains(expected), "{lines}");
}
