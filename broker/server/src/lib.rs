//! The Dunlin broker as a library: the `dunlin` binary contains only `main`.
//!
//! ```text
//!  cli  commands                                command line
//!  serve                                        starts, reloads and stops the broker
//!  referenced_files                             validates the files that a configuration refers to
//!  admin                                        dashboard, API and metrics
//!  managed_access                               users and rules that operators edit while the broker runs
//!  housekeeping  bridges  listeners  cluster    parts of the running broker
//!  clients  storage  internal_connections  telemetry
//!  wiring                                       converts the configuration into the settings of other crates
//!  plugins  process  logging                    plugins · worker threads, memory and signals · log
//!  topic_history  message_limits                recent values of topics · limits for the API's and plugins' messages
//!  config  mosquitto  remote_systems  schema    configuration
//!  text  version
//! ```
//!
//! Modules use only modules below them or next to them. MQTT, routing and storage are implemented in other crates.
//! Start reading at [`serve`].

mod admin;
mod bridges;
pub mod cli;
mod clients;
#[cfg(not(feature = "cluster"))]
#[path = "cluster/disabled.rs"]
mod cluster;
#[cfg(feature = "cluster")]
mod cluster;
pub mod commands;
pub mod config;
pub mod help;
mod housekeeping;
mod internal_connections;
mod listeners;
mod logging;
mod managed_access;
mod message_limits;
pub mod mosquitto;
#[cfg(not(feature = "plugins"))]
#[path = "plugins/disabled.rs"]
mod plugins;
#[cfg(feature = "plugins")]
mod plugins;
mod process;
mod referenced_files;
mod remote_systems;
mod schema;
pub mod serve;
mod storage;
mod telemetry;
mod text;
mod topic_history;
pub mod version;
mod wiring;

#[cfg(feature = "cluster")]
pub use cluster::run_exit_notifier;
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
pub use process::static_resolver;
pub use process::{allocator::allow_large_pages, machine};
