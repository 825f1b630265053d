//! Repeats a change of the managed settings while nodes compile its plugins.

use std::time::Instant;

use dunlin_api::settings::{CHECK_FAILED, CHECK_TOO_SLOW};

use crate::commands::output::cell;
use crate::error::Result;

/// Maximum number of requests for a change. The broker waits 30 seconds for each check.
const MAX_ATTEMPTS: u32 = 20;

/// Calls `send` again if the only error is that nodes have not finished their check. Such a request has changed nothing,
/// and the nodes continue to compile.
///
/// # Errors
/// The error of the last request.
pub fn repeat_while_slow<T>(mut send: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    for _ in 1..MAX_ATTEMPTS {
        let error = match send() {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        let message = error.to_string();
        let Some(nodes) = slow_nodes(&message) else {
            return Err(error);
        };
        eprintln!(
            "Still compiling or checking on {} after {} s.",
            cell(nodes),
            start.elapsed().as_secs()
        );
    }
    send()
}

/// Returns the nodes that are still checking, unless the message has any other error.
fn slow_nodes(message: &str) -> Option<&str> {
    let reasons = message.strip_prefix(CHECK_FAILED)?.strip_prefix('\n')?;
    let nodes = reasons.strip_suffix(CHECK_TOO_SLOW)?.strip_suffix(": ")?;
    (!nodes.contains('\n')).then_some(nodes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Error;

    /// Answer of release 0.4.0 and later.
    const SLOW: &str = "the check has failed, so nothing was changed\none, two: no result in time; if the node is \
                        compiling a large plugin, it keeps the code, so repeat the change later";

    /// Returns the result and the number of requests, if the broker answers with these errors first.
    fn run(errors: &[&str]) -> (Result<()>, usize) {
        let mut requests = 0;
        let result = repeat_while_slow(|| {
            let error = errors.get(requests);
            requests += 1;
            error.map_or(Ok(()), |error| Err(Error::new(error)))
        });
        (result, requests)
    }

    #[test]
    fn a_slow_check_is_repeated_a_limited_number_of_times() {
        assert_eq!(slow_nodes(SLOW), Some("one, two"));
        assert_eq!(run(&[SLOW, SLOW]), (Ok(()), 3));
        assert_eq!(run(&[SLOW; 100]), (Err(Error::new(SLOW)), 20));
    }

    #[test]
    fn any_other_error_ends_the_change() {
        let before = SLOW.replace('\n', "\nthree: invalid\n");
        let after = format!("{SLOW}\nthree: plugin a: invalid");
        for error in [before.as_str(), after.as_str(), "cannot connect"] {
            assert_eq!(run(&[SLOW, error]), (Err(Error::new(error)), 2));
        }
    }
}
