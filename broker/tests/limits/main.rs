//! Limits against abuse: exceeding a limit is counted in a metric, and doesn't affect other clients.

mod back_pressure;
mod backlogs;
mod budget;
mod connections;
mod expiry;
mod logged;
mod memory;
mod messages;
mod mount_points;
mod named;
mod queues;
mod rates;
mod shared;
mod slow;
mod tenants;
mod topics;
mod when_full;
