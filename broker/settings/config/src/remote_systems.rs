//! Kinds of remote systems that the broker exchanges messages with, such as other MQTT brokers.
//!
//! Each kind has a folder with its configuration section, the checks of this section, and its
//! conversion into the settings of [`dunlin_bridge`]. It implements [`SystemConfig`], and all other
//! code uses only this interface. To add a kind, create its folder and add its section to the list
//! in `registry.rs`.
//!
//! ```text
//!  registry                   list of all kinds ──▶ config, bridges
//!  connector  mqtt  webhook   one folder for each kind
//!  system_config              interface that each kind implements
//!  foreign_placeholders       warnings about templates
//! ```

pub(crate) mod connector;
pub(crate) mod foreign_placeholders;
pub(crate) mod mqtt;
mod registry;
mod system_config;
pub(crate) mod webhook;

pub use foreign_placeholders::find as foreign_placeholder_warning;
pub use registry::RemoteSystems;
pub use system_config::{
    CommonKeys, ConnectorPlugins, DEFAULT_QUEUED_MESSAGES, SessionLimits, SystemConfig,
    SystemError, label, local_client_id,
};
