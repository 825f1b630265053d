//! Converts the configuration into the settings of Dunlin's other crates.

mod access;
mod access_files;
mod admin_tls;
mod error;
mod limits;
mod options;
mod quotas;
mod sockets;

pub use access::configured_tenants;
pub(crate) use access::{LoginState, check_listeners, load_access_policy};
pub use access::{has_logins, listeners_with_acl_file};
pub use access_files::{AccessFiles, AccessPaths};
pub use admin_tls::{AdminTlsError, load_admin_tls};
pub use error::ListenerError;
pub(crate) use limits::partition_buffer_bytes;
pub(crate) use limits::router_settings;
pub use limits::{effective_limits, system_queue_limits};
pub use options::{connection_limits, server_options};
pub use quotas::{configure_tenants, tenant_quotas};
pub(crate) use sockets::{load_transport, socket_settings};
