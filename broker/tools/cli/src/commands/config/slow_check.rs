//! Repeats a change of the managed settings while nodes compile its plugins.

use std::time::Instant;

use dunlin_api::{Error, ErrorCode};

use crate::commands::output::names;
use crate::error::Result;

/// Maximum number of requests for a change. The broker waits 30 seconds for each check.
const MAX_ATTEMPTS: u32 = 20;

/// Calls `send` again if the only error is that nodes have not finished their check. Such a request has changed nothing,
/// and the nodes continue to compile.
///
/// # Errors
/// A request got no response.
pub fn repeat_while_slow<T>(
    mut send: impl FnMut() -> Result<T>,
    error_in: impl Fn(&T) -> Option<Error>,
) -> Result<T> {
    let start = Instant::now();
    for _ in 1..MAX_ATTEMPTS {
        let response = send()?;
        let slow = error_in(&response).filter(|error| error.code == ErrorCode::CheckUnfinished);
        let Some(slow) = slow else {
            return Ok(response);
        };
        eprintln!(
            "Still compiling or checking on {} after {} s.",
            names(&slow.checking),
            start.elapsed().as_secs()
        );
    }
    send()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOW: ErrorCode = ErrorCode::CheckUnfinished;

    /// Returns the last error and the number of requests, if the broker answers with these errors first.
    fn run(errors: &[ErrorCode]) -> (Option<ErrorCode>, usize) {
        let mut requests = 0;
        let send = || {
            requests += 1;
            Ok(errors.get(requests - 1).copied())
        };
        let last = repeat_while_slow(send, |code: &Option<ErrorCode>| {
            code.map(|code| Error::new(code, "?"))
        });
        (last.expect("a response"), requests)
    }

    #[test]
    fn a_slow_check_is_repeated_a_limited_number_of_times() {
        assert_eq!(run(&[SLOW, SLOW]), (None, 3));
        assert_eq!(run(&[SLOW; 100]), (Some(SLOW), 20));
    }

    #[test]
    fn any_other_error_ends_the_change() {
        let invalid = ErrorCode::InvalidSettings;
        assert_eq!(run(&[SLOW, invalid]), (Some(invalid), 2));
    }
}
