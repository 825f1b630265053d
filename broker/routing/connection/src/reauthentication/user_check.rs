//! Asks the plugin that has accepted a client whether its user still exists.

use std::task::Poll;

use dunlin_auth::{AccessPolicy, BoxFuture, ConnectRequest, Recheck};
use dunlin_time::Monotonic;

use crate::worker::turn::Turn;

/// Periodic check of one connection. The client's packets don't wait for it.
pub(super) struct UserCheck {
    recheck: Recheck,
    due_at: Monotonic,
    running: Option<BoxFuture<'static, bool>>,
}

impl UserCheck {
    pub fn new(recheck: Recheck, now: Monotonic) -> Self {
        UserCheck {
            due_at: now + recheck.interval,
            recheck,
            running: None,
        }
    }

    /// Returns the time of the next check, unless one is running.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.running.is_none().then_some(self.due_at)
    }

    /// Starts or continues a check that is due. Returns whether the user is removed.
    pub fn poll(
        &mut self,
        access: &AccessPolicy,
        request: impl FnOnce() -> ConnectRequest,
        turn: &mut Turn<'_, '_>,
    ) -> bool {
        if turn.now.monotonic < self.due_at {
            return false;
        }
        let running = self.running.get_or_insert_with(|| {
            let (plugin, request) = (access.auth_plugin(&self.recheck.plugin), request());
            Box::pin(async move {
                match plugin {
                    Some(plugin) => plugin.has_removed_user(&request).await,
                    // The plugin is no longer configured. That is no reason to disconnect the client.
                    None => false,
                }
            })
        });
        let Poll::Ready(is_removed) = running.as_mut().poll(turn.context) else {
            return false;
        };
        self.running = None;
        self.due_at = turn.now.monotonic + self.recheck.interval;
        is_removed
    }
}
