//! Hides join tokens from the process list.
//!
//! On most systems, every user can read the command lines of all processes, but only the
//! environment of their own. So a broker with `--token TOKEN` replaces itself with the same program
//! and passes the token in an environment variable.

use std::ffi::{OsStr, OsString};

/// Text that replaces the join token on the command line.
const TOKEN_PLACEHOLDER: &str = "(hidden)";
/// Environment variable that sets the configuration key `cluster.token`.
const TOKEN_VARIABLE: &str = "DUNLIN__CLUSTER__TOKEN";

/// Restarts the program without the join token on its command line. Returns only if the command
/// line contains no token or the restart fails. After a failure, the broker continues with a
/// visible token.
pub fn hide_token() {
    let mut arguments: Vec<_> = std::env::args_os().collect();
    if let Some(token) = take_token(&mut arguments) {
        let _refused = dunlin_os::process::restart(&arguments, (TOKEN_VARIABLE, &token));
    }
}

/// Returns the join token for a value of `--token`. If the value is only the placeholder
/// `(hidden)`, the token is in an environment variable.
pub fn resolve_token(value: String, variables: &[(OsString, OsString)]) -> String {
    let mut variables = variables.iter().filter(|_| value == TOKEN_PLACEHOLDER);
    let token = variables.find(|(name, _)| name == TOKEN_VARIABLE);
    let token = token.and_then(|(_, token)| token.to_str().map(str::to_owned));
    token.unwrap_or(value)
}

/// Replaces the join token in the command line `arguments` with the placeholder `(hidden)`, and
/// returns the token.
fn take_token(arguments: &mut [OsString]) -> Option<OsString> {
    let at = arguments.iter().position(|argument| {
        let text = argument.to_str().unwrap_or_default();
        text == "--token" || text.starts_with("--token=")
    })?;
    let joined = arguments[at].to_str()?.strip_prefix("--token=");
    let (at, token, hidden) = match joined.map(OsString::from) {
        Some(token) => (at, token, format!("--token={TOKEN_PLACEHOLDER}")),
        None => (
            at + 1,
            arguments.get(at + 1)?.clone(),
            TOKEN_PLACEHOLDER.to_owned(),
        ),
    };
    if token == OsStr::new(TOKEN_PLACEHOLDER) {
        return None;
    }
    arguments[at] = hidden.into();
    Some(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hidden(line: &str) -> (Option<String>, String) {
        let mut arguments: Vec<_> = line.split(' ').map(OsString::from).collect();
        let token = take_token(&mut arguments);
        let line = arguments.join(OsStr::new(" "));
        let text = |text: OsString| text.into_string().expect("UTF-8 text");
        (token.map(text), text(line))
    }

    #[test]
    fn the_token_is_taken_from_the_command_line_once() {
        for (line, expected) in [
            (
                "serve --token a --join b",
                "serve --token (hidden) --join b",
            ),
            ("--join b --token=a", "--join b --token=(hidden)"),
        ] {
            let (token, left) = hidden(line);
            assert_eq!((token.as_deref(), &*left), (Some("a"), expected));
            assert_eq!(hidden(expected), (None, expected.into()));
        }
        for line in ["serve --token-file a --join b", "serve --token"] {
            assert_eq!(hidden(line), (None, line.into()));
        }
        let variables = [(TOKEN_VARIABLE.into(), "a".into())];
        assert_eq!(resolve_token(TOKEN_PLACEHOLDER.into(), &variables), "a");
        assert_eq!(resolve_token("b".into(), &variables), "b");
    }
}
