//! API routes for the configuration, and for listeners, bridges and plugins.

pub mod bridges;
pub mod listeners;
pub mod plugins;
pub mod settings;
