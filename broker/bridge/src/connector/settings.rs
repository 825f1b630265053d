//! Settings of a connector.

use std::sync::Arc;

use tokio::sync::watch;

use super::plugin::ConnectorPlugin;
use crate::batches::settings::BatchSettings;

/// Settings of a connector.
#[derive(PartialEq)]
pub struct ConnectorSettings {
    /// Settings of the session and of the batches in both directions. Without topics, nothing is sent.
    pub batches: BatchSettings,
    /// Topic filters on which the connector may publish. Without any, nothing is received.
    pub incoming_topics: Vec<String>,
    /// Plugin that implements the protocol of the remote system.
    pub plugin: PluginSlot,
}

/// The plugin of a connector. All slots are equal, because [`SystemSettings::update`] replaces the plugin without a
/// restart of the connector.
///
/// [`SystemSettings::update`]: crate::SystemSettings::update
pub struct PluginSlot(pub(super) watch::Sender<Arc<dyn ConnectorPlugin>>);

impl PluginSlot {
    /// Creates a slot that contains `plugin`.
    pub fn new(plugin: Arc<dyn ConnectorPlugin>) -> Self {
        PluginSlot(watch::Sender::new(plugin))
    }
}

impl PartialEq for PluginSlot {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}
