//! Rule for clients without a user name, for the log.

use dunlin_auth::AllowAnonymous;
use dunlin_config::{AnonymousAccess, Config};

use crate::running::RunningListener;

/// Log notice that tells the operator how clients without a user name are restricted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnonymousNotice {
    /// Clients without a user name are accepted only through loopback addresses and Unix sockets.
    Local,
    /// Clients without a user name are refused, because logins are configured.
    Refused,
}

impl AnonymousNotice {
    /// Returns the log notice about clients without a user name that applies to the running listeners, or `None` if no
    /// notice is needed.
    pub fn for_listeners(running: &[RunningListener], config: &Config) -> Option<Self> {
        let mut refused = None;
        for running in running {
            let Some(rules) = running.access() else {
                continue;
            };
            let configured = config
                .access
                .for_listener(&running.listener.access)
                .allow_anonymous;
            match (configured, rules.anonymous()) {
                (_, AllowAnonymous::LoopbackOnly) => return Some(AnonymousNotice::Local),
                (AnonymousAccess::Auto, AllowAnonymous::No) => {
                    refused = Some(AnonymousNotice::Refused);
                }
                _ => {}
            }
        }
        refused
    }

    /// Logs which clients may connect without a user name.
    pub fn log_anonymous_access(&self) {
        match self {
            AnonymousNotice::Local => tracing::info!(
                "clients without a user name are accepted from this machine only; other clients need a user from \
                 `dunlin users add` or in access.password_file (see `dunlin passwd`), or set access.allow_anonymous = true"
            ),
            AnonymousNotice::Refused => tracing::info!(
                "listeners on which users can log in refuse clients without a user name, even clients on this machine; \
                 to accept them, set access.allow_anonymous = true"
            ),
        }
    }
}
