//! Converts the configuration into the settings of Dunlin's other crates.

mod limits;
mod options;
mod quotas;

pub use limits::{effective_limits, partition_buffer_bytes, router_settings, system_queue_limits};
pub use options::{connection_limits, server_options};
pub use quotas::{configure_tenants, tenant_quotas};
