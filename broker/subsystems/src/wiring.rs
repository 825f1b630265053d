//! Converts the configuration into the settings of Dunlin's other crates.

mod access;
mod access_files;
mod error;
mod limits;
mod options;
mod sockets;

pub use access::{LoginState, check_listeners, has_logins, load_access_policy};
pub use access_files::{AccessFiles, AccessPaths};
pub use error::ListenerError;
pub use limits::{effective_limits, router_settings, system_queue_limits};
pub use options::{connection_limits, server_options};
pub use sockets::{load_transport, socket_settings};
