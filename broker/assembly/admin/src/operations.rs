//! API routes for the configuration and backups, and for listeners, bridges and plugins.

pub mod backup;
pub mod backup_schedule;
mod bridge_partitions;
pub mod bridges;
pub mod listeners;
pub mod plugins;
pub mod reload;
pub mod scrub;
pub mod settings;
pub mod tenants;
