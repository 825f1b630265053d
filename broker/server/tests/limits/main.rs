//! Limits against abuse: exceeding a limit is counted in a metric, and doesn't affect other clients.

#[path = "../support/daemon.rs"]
#[allow(dead_code, reason = "every test binary uses its part of it")]
mod daemon;
#[path = "../support/mod.rs"]
mod support;

mod back_pressure;
mod connections;
#[path = "../support/flow.rs"]
mod flow;
mod logged;
mod memory;
mod messages;
mod mount_points;
mod named;
mod queues;
#[path = "../support/scale.rs"]
mod scale;
mod slow;
#[path = "../support/tenants.rs"]
mod tenants;
mod topics;
