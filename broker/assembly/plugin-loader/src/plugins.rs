//! Loads the configured plugins and adds them to the access policies of listeners and bridges. Plugins whose file and
//! settings are unchanged survive a reload.
//!
//! Builds without the feature `plugins` use `disabled.rs` instead, which has the same interface.

mod builtin;
mod code_cache;
mod connector;
mod counts;
mod digest;
mod error;
mod loaded;
mod mapper;
mod passed_cases;
mod pattern_rules;
mod requests;
mod settings;
mod shadow;
mod stats;
pub mod tool;

pub use error::PluginError;
pub use loaded::Plugins;
pub use stats::PluginStats;
