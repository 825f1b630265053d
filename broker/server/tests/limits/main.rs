//! Limits against abuse: exceeding a limit is counted in a metric, and doesn't affect other clients.

#[path = "../support/daemon.rs"]
#[allow(dead_code, reason = "every test binary uses its part of it")]
mod daemon;
#[path = "../support/mod.rs"]
mod support;

mod connections;
mod logged;
mod memory;
mod messages;
mod named;
mod queues;
mod slow;
mod topics;
