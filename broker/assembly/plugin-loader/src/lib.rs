//! Loads the configured plugins into a running broker, and connects them to its listeners, bridges and router.
//!
//! ```text
//!  rule_preview   tries a rule on a message
//!  plugins        loading, reloads, shadow runs, and the commands that check and test a plugin
//!  births         birth certificates of Sparkplug B, which plugins can read
//! ```
//!
//! The sandbox is `dunlin-plugins`. Without the feature `plugins`, the files `disabled.rs` provide the same interface.
//! Start reading at [`plugins::Plugins`].
#![forbid(unsafe_code)]

pub mod births;
#[cfg(not(feature = "plugins"))]
#[path = "plugins/disabled.rs"]
pub mod plugins;
#[cfg(feature = "plugins")]
pub mod plugins;
#[cfg(not(feature = "plugins"))]
#[path = "rule_preview/disabled.rs"]
pub mod rule_preview;
#[cfg(feature = "plugins")]
pub mod rule_preview;
