//! Settings of a connector.

use std::sync::Arc;

use tokio::sync::watch;

use super::plugin::ConnectorPlugin;
use crate::batches::settings::BatchSettings;

/// Settings of a connector.
#[derive(PartialEq)]
pub struct ConnectorSettings {
    /// Settings of the connector's session on the local broker, and of its batches in both directions. If
    /// `batches.topics` is empty, the connector sends nothing to the remote system.
    pub batches: BatchSettings,
    /// Topic filters on which the connector may publish. Without any, nothing is received.
    pub incoming_topics: Vec<String>,
    /// Plugin that implements the protocol of the remote system.
    pub plugin: PluginSlot,
}

/// Holder of a connector's current plugin. Any two `PluginSlot`s compare equal with `==`, so that a different plugin
/// doesn't count as a change of settings that restarts the connector. [`SystemSettings::update`] replaces the plugin in
/// the running connector instead.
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
