//! Sections of the configuration, each with its keys, defaults and documentation.

pub mod access;
pub mod admin;
pub mod admin_role;
pub mod admin_token;
pub mod audit;
pub mod backup;
pub mod bans;
pub mod cluster;
pub mod feeds;
pub mod limits;
pub mod listener;
pub mod logging;
pub mod managed;
pub mod oidc;
pub mod opentelemetry;
pub mod outbound_proxy;
pub mod plugin;
pub mod plugin_tls;
pub mod presence;
pub mod rate_limits;
pub mod scrub;
pub mod tenants;
