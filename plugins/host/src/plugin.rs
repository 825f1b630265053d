//! Loaded plugin of any class.

pub(crate) mod acl;
pub(crate) mod auth;
pub(crate) mod auth_convert;
pub(crate) mod breaker;
mod breakers;
pub(crate) mod bridge;
pub(crate) mod bridge_convert;
pub(crate) mod client;
mod client_breakers;
pub(crate) mod connector;
pub(crate) mod connector_convert;
pub(crate) mod connector_instance;
mod fault_streaks;
pub(crate) mod filter;
mod outages;
pub(crate) mod plugin_core;
mod tenant_breakers;

use std::sync::Arc;

use crate::{
    AclPlugin, AuthPlugin, BridgePlugin, ConnectorPlugin, FilterPlugin, Manifest, PluginClass,
    PluginStatus,
};

/// Loaded and configured plugin.
///
/// Clones share the plugin. After a reload, the old plugin stays alive until its running calls have
/// returned.
#[derive(Clone)]
pub enum Plugin {
    /// Authenticates clients.
    Auth(Arc<AuthPlugin>),
    /// Authorizes publishing, subscribing and receiving.
    Acl(Arc<AclPlugin>),
    /// Passes, changes or drops published messages.
    Filter(Arc<FilterPlugin>),
    /// Maps messages that pass through a bridge.
    Bridge(Arc<BridgePlugin>),
    /// Exchanges messages with a remote system.
    Connector(Arc<ConnectorPlugin>),
}

impl Plugin {
    /// Returns the plugin's name in the configuration.
    pub fn name(&self) -> &str {
        match self {
            Self::Auth(plugin) => &plugin.core.context.name,
            Self::Acl(plugin) => &plugin.core.context.name,
            Self::Filter(plugin) => &plugin.core.context.name,
            Self::Bridge(plugin) => &plugin.core.context.name,
            Self::Connector(plugin) => &plugin.core.context.name,
        }
    }

    /// Returns the plugin's class.
    pub fn class(&self) -> PluginClass {
        match self {
            Self::Auth(_) => PluginClass::Auth,
            Self::Acl(_) => PluginClass::Acl,
            Self::Filter(_) => PluginClass::Filter,
            Self::Bridge(_) => PluginClass::Bridge,
            Self::Connector(_) => PluginClass::Connector,
        }
    }

    /// Returns the plugin's manifest.
    pub fn manifest(&self) -> &Manifest {
        match self {
            Self::Auth(plugin) => &plugin.core.component.manifest,
            Self::Acl(plugin) => &plugin.core.component.manifest,
            Self::Filter(plugin) => &plugin.core.component.manifest,
            Self::Bridge(plugin) => &plugin.core.component.manifest,
            Self::Connector(plugin) => &plugin.core.component.manifest,
        }
    }

    /// Returns the state of the plugin and its statistics since it was loaded.
    pub fn status(&self) -> PluginStatus {
        match self {
            Self::Auth(plugin) => plugin.core.status(),
            Self::Acl(plugin) => plugin.core.status(),
            Self::Filter(plugin) => plugin.core.status(),
            Self::Bridge(plugin) => plugin.core.status(),
            Self::Connector(plugin) => plugin.status(),
        }
    }
}
