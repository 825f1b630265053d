//! Provides the plugins of connectors.

use std::sync::Arc;

use dunlin_bridge::ConnectorPlugin;

use super::loaded::Plugins;
use crate::remote_systems::ConnectorPlugins;

impl ConnectorPlugins for Plugins {
    fn connector(&self, _: &str) -> Result<Arc<dyn ConnectorPlugin>, String> {
        Err("the plugin host cannot load connectors".into())
    }
}
