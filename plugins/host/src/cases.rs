//! Test cases for plugins: a request and the expected answer.
//!
//! A file contains one JSON object per line (the examples are wrapped). Empty lines and lines that
//! start with `//` are ignored. Binary data is a string or `{"base64": "..."}`.
//!
//! ```json
//! {"name": "bob", "authenticate": {"client_id": "pump", "username": "bob", "password": "pw"},
//!  "http": [{"status": 200, "body": "{}"}], "expect": {"granted": {"username": "bob"}}}
//! {"authorize": {"client": {"client_id": "pump"}, "questions": [{"action": "publish",
//!  "topic": "a/b"}]}, "expect": [{"effect": "allow"}]}
//! {"publish": {"client": {"client_id": "pump"}, "message": {"topic": "a", "payload": "x"}},
//!  "expect": "pass"}
//! {"egress": {"bridge": "plant", "batch": [{"topic": "a", "payload": "x"}]},
//!  "expect": [{"replace": {"origin": 0, "message": {"topic": "b"}}}]}
//! ```
//!
//! `http` lists the responses to the plugin's HTTP requests. `then` lists the client's responses in
//! an enhanced authentication. Only the fields in `expect` are compared. Bridge plugins (`egress`,
//! `ingress`) may also be expected to return `{"error": "..."}`.
//!
//! Cases for connectors have `deliver` or `poll`, and `tcp` lists the replies of their servers. See
//! `sdk/README.md`.

mod bridge_batch;
mod case;
mod connector;
mod input;
mod output;
mod run;
mod values;

use std::path::Path;

pub use self::case::{Case, CaseResult, parse_cases};
pub use self::run::replay;
use crate::{Plugin, settings::read_file};

/// Maximum size of a test case file.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// Runs all test cases of a file.
///
/// # Errors
/// If the file cannot be read or parsed, or if a test case fails.
pub(crate) fn self_test(plugin: &Plugin, path: &Path) -> Result<(), String> {
    let path_text = path.display();
    let bytes = read_file(path, MAX_FILE_BYTES)?;
    let text = str::from_utf8(&bytes).map_err(|error| format!("{path_text}: {error}"))?;
    let cases = parse_cases(text).map_err(|error| format!("{path_text}: {error}"))?;
    for case in &cases {
        let name = &case.name;
        let replayed = replay(plugin, case)
            .map_err(|error| format!("{path_text}: test case {name}: {error}"))?;
        if !replayed.passed {
            return Err(format!(
                "{path_text}: test case {name} failed: expected {}, got {}",
                case.expect, replayed.actual
            ));
        }
    }
    Ok(())
}
