//! State of a plugin, as problems and health checks report it.

use dunlin_plugin_loader::plugins::PluginStats;

/// Returns whether the plugin is only paused for clients with certain user names and addresses. Its breaker then
/// counts as open, although all other clients reach the plugin.
pub fn is_paused_only_for_some_users(plugin: &PluginStats) -> bool {
    plugin.breaker != "closed"
        && plugin.paused_tenants.is_empty()
        && !plugin.is_paused_outside_tenants
}
