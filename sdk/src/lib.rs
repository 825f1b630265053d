//! SDK for plugins of the Dunlin MQTT broker.
//!
//! A plugin is a type that serde deserializes from the plugin's configuration. It implements
//! [`Plugin`] and one of the traits [`Acl`], [`Auth`], [`Bridge`], [`Connector`] and [`Filter`]. The
//! macro with the name of that trait exports it as a WebAssembly component:
//!
//! ```
//! use dunlin_sdk::{Acl, Answer, Client, Manifest, Plugin, Question};
//!
//! #[derive(serde::Deserialize)]
//! struct Prefix {
//!     prefix: String,
//! }
//!
//! impl Plugin for Prefix {
//!     fn describe() -> Manifest {
//!         dunlin_sdk::manifest!().schema(r#"{"required": ["prefix"]}"#)
//!     }
//! }
//!
//! impl Acl for Prefix {
//!     fn authorize(&mut self, _: &Client, question: &Question) -> Answer {
//!         if question.topic.starts_with(&self.prefix) {
//!             Answer::deny()
//!         } else {
//!             Answer::allow()
//!         }
//!     }
//! }
//!
//! dunlin_sdk::acl!(Prefix);
//! ```
//!
//! Plugins call the broker through the functions in [`log`], [`metrics`], [`clock`], [`random`],
//! [`crypto`], [`certificate`], [`http`], [`tcp`] and [`broker`]. In native builds, these functions
//! call a [`mock`] of the broker. So `cargo test` can test a plugin, also with recorded test [cases],
//! without a WebAssembly toolchain.
//!
//! The WIT interface in `wit/0.1.0` defines the plugin API. This crate adds convenient Rust types and
//! needs no generator of bindings, because they are part of it.

// Modules with submodules use explicit paths. Otherwise, copying a newer version of this crate over
// an older one could leave two files for the same module (E0761).
#[cfg(target_arch = "wasm32")]
#[doc(hidden)]
#[path = "guest/mod.rs"]
pub mod guest;
#[cfg(target_arch = "wasm32")]
use guest::imports as host;

#[cfg(not(target_arch = "wasm32"))]
#[path = "cases/mod.rs"]
pub mod cases;
#[cfg(not(target_arch = "wasm32"))]
#[path = "mock/mod.rs"]
pub mod mock;
#[cfg(not(target_arch = "wasm32"))]
use mock::imports as host;

pub mod acl;
pub mod auth;
pub mod bridge;
pub mod broker;
mod calls;
pub mod certificate;
mod client;
pub mod clock;
pub mod condition;
pub mod connector;
pub mod crypto;
pub mod document;
mod encoding;
mod export;
pub mod filter;
pub mod http;
pub mod json;
pub mod log;
mod manifest;
pub mod metrics;
mod ordered;
mod plugin;
pub mod random;
pub mod rfc3339;
mod scan;
#[path = "sparkplug/mod.rs"]
pub mod sparkplug;
pub mod tcp;
#[path = "template/mod.rs"]
pub mod template;
pub mod topic;

pub use acl::{Acl, Action, Answer, Effect, Question};
pub use auth::{Auth, Denial, Grant, Outcome, Permission, Request, Rule, Step};
pub use bridge::{Bridge, Fate, Mapped};
pub use client::{Client, Property, Qos};
pub use connector::Connector;
pub use filter::{Filter, Message, Replacement, Verdict};
pub use manifest::{Import, Manifest};
pub use ordered::{OrderedRule, ordered_rules};
pub use plugin::Plugin;
