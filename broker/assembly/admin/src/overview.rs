//! API routes for the state of the whole broker, its history and alarms, and its live updates for the dashboard.

pub mod alarm_checks;
pub mod alarms;
pub mod alerts;
mod backlogs;
mod bridges;
mod capacity;
pub mod census;
mod certificates;
mod cluster;
mod configuration;
mod copies;
mod counters;
pub mod events;
mod feeds;
mod flood;
pub mod history;
mod instances;
mod lag;
mod members;
pub mod merge;
mod plugins;
mod problems;
mod refusals;
mod removed_bridges;
pub mod sampling;
pub mod summary;
mod tenants;
