//! Test cases for plugins: a request and the expected answer.
//!
//! [`dunlin_sdk::cases`] describes, parses and compares them. This module checks that the broker
//! could make their requests, and runs them with the compiled plugin.

mod bridge_batch;
mod case;
mod connector;
mod input;
mod output;
mod run;

use std::path::Path;

use dunlin_text::decode::decode;

pub use self::case::{Case, CaseResult, parse_cases};
pub use self::run::replay;
use crate::{Plugin, settings::read_file};

/// Maximum size of a test case file.
pub const MAX_CASES_BYTES: u64 = 16 << 20;

/// Runs all test cases of a file.
///
/// # Errors
/// If the file cannot be read or parsed, or if a test case fails.
pub(crate) fn self_test(plugin: &Plugin, path: &Path, skips_expired: bool) -> Result<(), String> {
    let path_text = path.display();
    let bytes = read_file(path, MAX_CASES_BYTES)?;
    let text = decode(&bytes).map_err(|error| format!("{path_text}: {error}"))?;
    let cases = parse_cases(&text).map_err(|error| format!("{path_text}: {error}"))?;
    for case in &cases {
        let name = &case.name;
        let replayed = replay(plugin, case)
            .map_err(|error| format!("{path_text}: test case {name}: {error}"))?;
        if replayed.passed {
            continue;
        }
        // Any other case with an expired token tests that the plugin refuses it.
        let expects_grant = case.expect.get("granted").is_some();
        let is_outdated = expects_grant && replayed.has_expired_token;
        if is_outdated && skips_expired {
            tracing::warn!(path = %path_text, case = name, "the token of a test case has expired, skipping the case; replace the token before the next change of the plugin");
            continue;
        }
        let cause = if is_outdated {
            "; its token has expired or is not valid yet"
        } else {
            ""
        };
        return Err(format!(
            "{path_text}: test case {name} failed: expected {}, got {}{cause}",
            case.expect, replayed.actual
        ));
    }
    Ok(())
}
