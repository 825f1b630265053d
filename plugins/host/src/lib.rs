//! WebAssembly host for plugins that authenticate and authorize clients, change their messages and
//! exchange them with remote systems.
//!
//! A [`Host`] loads components that implement one of the worlds in `sdk/wit`. All plugin classes
//! except bridge plugins and connectors implement a trait of `dunlin-auth`:
//!
//! | Class | Trait |
//! |---|---|
//! | [`AuthPlugin`] | `Authenticator` |
//! | [`AclPlugin`] | `Authorizer` |
//! | [`FilterPlugin`] | `PublishFilter` |
//! | [`BridgePlugin`] | none; the server crate connects it to bridges |
//! | [`ConnectorPlugin`] | none; the caller owns its instances and calls them on its own threads |
//!
//! Start reading at [`Host::load`] and [`PluginSettings`].
//!
//! ```text
//!   load:  file -> SHA-256 -> compile (or cache) -> link -> describe -> grants -> schema
//!               -> configure -> test cases -> Plugin
//!
//!   call:  request -> circuit breaker -> instance pool -> guest, within its limits
//!               -> answer, or fault: counted, instance dropped, breaker informed
//! ```
//!
//! Guests can only use the imports of their world, some of which need a grant, and WASI without
//! files and sockets. Every call ends: the host interrupts guests after their deadline and limits
//! their memory and answers. A fault is never mistaken for an answer: the caller receives an error,
//! unless [`OnFailure`] lets messages pass a filter that fails.
//!
//! Each module uses only those below it:
//!
//! ```text
//!   host.rs       loads and inspects plugins
//!   cases.rs      test cases
//!   plugin.rs     the plugin classes, and what they have in common
//!   component.rs  code, manifest and configuration schema
//!   instance.rs   running instances, their limits and imports
//!   builtin.rs    the plugins in the binary
//! ```
//!
//! This crate is the only one that depends on wasmtime. It doesn't handle MQTT packets or
//! configuration files. `dunlin-plugin-services` implements TCP, HTTP, key sets and rate limits
//! for the imports.
#![deny(unsafe_code)]

mod bindings;
mod builtin;
mod cases;
mod class;
mod component;
mod error;
mod fault;
mod host;
mod instance;
mod plugin;
mod qos;
mod settings;

pub use builtin::{BUILTINS, Builtin};
pub use cases::{Case, CaseResult, MAX_CASES_BYTES, parse_cases, replay};
pub use class::PluginClass;
pub use component::manifest::{GrantName, Manifest};
pub use component::requested_limits::RequestedLimits;
pub use dunlin_plugin_services::{Cancellation, KeySetSettings, KeySource, MetricValue, TlsFiles};
pub use error::{CallError, CaseError, HostError, LoadError, PublishError};
pub use fault::FaultKind;
pub use host::inspect::{Inspection, inspect};
pub use host::load::MAX_COMPONENT_BYTES;
pub use host::{Host, HostSettings};
pub use instance::batch_metadata::MessageMetadata;
pub use instance::effects::{Broker, DiscardingBroker};
pub use plugin::Plugin;
pub use plugin::acl::AclPlugin;
pub use plugin::auth::AuthPlugin;
pub use plugin::breaker::BreakerState;
pub use plugin::bridge::BridgePlugin;
pub use plugin::bridge_convert::{BridgeMessage, BridgeOutput, MappedMessage};
pub use plugin::connector::ConnectorPlugin;
pub use plugin::connector_convert::{
    ConnectorBatch, ConnectorDirection, ConnectorError, ConnectorMessage, Outcome, PollLimits,
    Polled,
};
pub use plugin::connector_instance::ConnectorInstance;
pub use plugin::filter::FilterPlugin;
pub use plugin::plugin_core::PluginStatus;
pub use settings::{Grants, LimitSettings, Limits, OnFailure, PluginSettings};
