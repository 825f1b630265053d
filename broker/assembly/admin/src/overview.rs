//! API routes for the state of the whole broker, its history and alarms, and its live updates for the dashboard.

pub mod alarm_checks;
pub mod alarms;
mod backlogs;
mod bridges;
pub mod census;
mod configuration;
pub mod events;
mod feeds;
mod flood;
pub mod history;
mod members;
pub mod merge;
mod problems;
mod refusals;
pub mod sampling;
pub mod summary;
mod tenants;
