//! Admin tokens for requests to a broker.

use std::cell::RefCell;

use dunlin_process::local_token::FoundTokens;

use crate::error::{Result, bail, format_err};

/// Admin tokens for requests: either one set by the user, or those found on this machine.
pub struct Credentials {
    given: Option<String>,
    /// Searches this machine. It runs for each request, because the broker may start or stop while a command runs.
    find: Box<dyn Fn() -> FoundTokens + Send>,
    /// Found tokens that the broker has rejected.
    rejected: RefCell<Vec<String>>,
}

impl Credentials {
    /// Creates credentials. `find` is only called if no token is given.
    pub fn new(given: Option<String>, find: impl Fn() -> FoundTokens + Send + 'static) -> Self {
        Credentials {
            given,
            find: Box::new(find),
            rejected: RefCell::default(),
        }
    }

    /// Returns the admin token for the next request.
    pub fn token(&self) -> Option<String> {
        self.given.clone().or_else(|| {
            let mut found = (self.find)().tokens.into_iter();
            found.find(|token| !self.rejected.borrow().contains(token))
        })
    }

    /// Notes that the broker at `address` has rejected a request with the token `sent`, possibly with a `reason`.
    ///
    /// # Errors
    /// There are no more tokens. The error suggests a fix.
    pub fn reject(&self, sent: Option<String>, address: &str, reason: Option<&str>) -> Result<()> {
        if self.given.is_some() {
            if let Some(reason) = reason {
                bail!(
                    "the broker at {address} rejected the token: {}",
                    reason.replace(char::is_control, " ")
                );
            }
            bail!(
                "the broker at {address} rejected the admin token. It may have been revoked or replaced: see `dunlin \
                 tokens list`. Or it is the one that another node has created for itself; for one that works on all, \
                 run `dunlin tokens add`, or set the same admin.token on each"
            );
        }
        self.rejected.borrow_mut().extend(sent);
        if self.token().is_some() {
            return Ok(());
        }
        let found = (self.find)();
        let why = match found.unreadable {
            Some(path) => format!("the current user cannot read it from {}", path.display()),
            None => {
                let places = found.searched.iter().map(|path| path.display().to_string());
                format!(
                    "no valid one was found in {}",
                    Vec::from_iter(places).join(", ")
                )
            }
        };
        Err(format_err!(
            "the broker at {address} requires an admin token, and {why}; run the command on the broker's machine as \
             its user or with sudo, name its configuration with --config, or set a token with --admin-token"
        ))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    fn found(tokens: &[&str]) -> FoundTokens {
        FoundTokens {
            tokens: tokens.iter().map(|token| (*token).to_owned()).collect(),
            unreadable: None,
            searched: vec!["/run/dunlin".into(), "data".into()],
        }
    }

    fn reject(credentials: &Credentials) -> Result<()> {
        credentials.reject(credentials.token(), "here", None)
    }

    #[test]
    fn found_tokens_are_tried_in_order() {
        let credentials = Credentials::new(None, || found(&["one", "two"]));
        assert_eq!(credentials.token().as_deref(), Some("one"));
        assert_eq!(reject(&credentials), Ok(()));
        assert_eq!(credentials.token().as_deref(), Some("two"));
        let error = reject(&credentials).expect_err("no third one").to_string();
        assert!(error.contains("found in /run/dunlin, data;"), "{error}");
        assert!(error.contains("with sudo"), "{error}");

        let credentials = Credentials::new(Some("mine".into()), || panic!("one is named"));
        assert_eq!(credentials.token().as_deref(), Some("mine"));
        let error = reject(&credentials).expect_err("no other one");
        assert!(error.to_string().contains("rejected"), "{error}");
    }

    #[test]
    fn a_token_is_only_sent_while_it_is_found() {
        let (sender, results) = channel();
        let credentials = Credentials::new(None, move || results.try_recv().unwrap_or_default());
        assert_eq!(credentials.token(), None);
        sender.send(found(&["one"])).expect("a receiver");
        assert_eq!(credentials.token().as_deref(), Some("one"));
        assert_eq!(credentials.token(), None);
    }

    #[test]
    fn unreadable_token_files_are_reported() {
        let credentials = Credentials::new(None, || FoundTokens {
            unreadable: Some("/run/dunlin/127.0.0.1:9883".into()),
            ..found(&[])
        });
        let error = reject(&credentials).expect_err("no token").to_string();
        assert!(error.contains("from /run/dunlin/127.0.0.1:9883"), "{error}");
    }
}
