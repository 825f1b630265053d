//! Admin tokens for requests to a broker.

use std::cell::Cell;

use dunlin_process::local_token::FoundTokens;

use crate::error::{Result, bail, format_err};

/// Admin tokens for requests: either one set by the user, or those found on this machine.
pub struct Credentials {
    given: Option<String>,
    found: FoundTokens,
    /// Number of admin tokens, among those found on this machine, that the broker has rejected. Also the index of the
    /// next token to try.
    refused: Cell<usize>,
}

impl Credentials {
    /// Creates credentials. Calls `find` to look for admin tokens only if none is given.
    pub fn new(given: Option<String>, find: impl FnOnce() -> FoundTokens) -> Self {
        let found = if given.is_none() {
            find()
        } else {
            FoundTokens::default()
        };
        Credentials {
            given,
            found,
            refused: Cell::new(0),
        }
    }

    /// Returns the admin token for the next request.
    pub fn token(&self) -> Option<String> {
        let found = self.found.tokens.get(self.refused.get());
        self.given.as_ref().or(found).cloned()
    }

    /// Selects the next admin token after the broker at `address` rejected the current one, possibly with a `reason`.
    ///
    /// # Errors
    /// There are no more tokens. The error suggests a fix.
    pub fn use_next_token(&self, address: &str, reason: Option<&str>) -> Result<()> {
        self.refused.set(self.refused.get() + 1);
        if self.given.is_some() {
            if let Some(reason) = reason {
                bail!(
                    "the broker at {address} rejected the token: {}",
                    reason.replace(char::is_control, " ")
                );
            }
            bail!(
                "the broker at {address} rejected the admin token. It may have been replaced, or a node has created \
                 it: such a token works only on that node; for one that works on all, set the same admin.token on each"
            );
        }
        if self.refused.get() < self.found.tokens.len() {
            return Ok(());
        }
        let why = match &self.found.unreadable {
            Some(path) => format!("the current user cannot read it from {}", path.display()),
            None => "no readable token was found".into(),
        };
        Err(format_err!(
            "the broker at {address} requires an admin token, and {why}; run the command as the \
             broker's user or with sudo, or set a token with --admin-token"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(tokens: &[&str]) -> FoundTokens {
        FoundTokens {
            tokens: tokens.iter().map(|token| (*token).to_owned()).collect(),
            unreadable: None,
        }
    }

    #[test]
    fn found_tokens_are_tried_in_order() {
        let credentials = Credentials::new(None, || found(&["one", "two"]));
        assert_eq!(credentials.token().as_deref(), Some("one"));
        assert_eq!(credentials.use_next_token("here", None), Ok(()));
        assert_eq!(credentials.token().as_deref(), Some("two"));
        let error = credentials
            .use_next_token("here", None)
            .expect_err("no third one");
        assert!(error.to_string().contains("with sudo"), "{error}");

        let credentials = Credentials::new(Some("mine".into()), || panic!("one is named"));
        assert_eq!(credentials.token().as_deref(), Some("mine"));
        let error = credentials
            .use_next_token("here", None)
            .expect_err("no other one");
        assert!(error.to_string().contains("rejected"), "{error}");
    }

    #[test]
    fn unreadable_token_files_are_reported() {
        let credentials = Credentials::new(None, || FoundTokens {
            tokens: Vec::new(),
            unreadable: Some("/run/dunlin/127.0.0.1:9883".into()),
        });
        let error = credentials
            .use_next_token("here", None)
            .expect_err("no token");
        assert!(
            error
                .to_string()
                .contains("from /run/dunlin/127.0.0.1:9883"),
            "{error}"
        );
    }
}
