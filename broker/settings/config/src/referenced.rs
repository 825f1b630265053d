//! Files that a configuration refers to.

use std::path::PathBuf;

use crate::plugin_path;
use crate::remote_systems::connector::ConnectorConfig;
use crate::{Config, PluginConfig};

/// Size that no file of a configuration may exceed. Most kinds of files have a lower limit.
pub const MAX_REFERENCED_BYTES: u64 = 256 << 20;

/// Returns the files that a configuration refers to, such as ACL files, certificates and plugins.
pub fn referenced_files(config: &Config) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for listener in &config.listeners {
        let access = config.access.for_listener(&listener.access);
        files.extend(access.password_file);
        files.extend(access.acl_file);
        if let Some(tls) = &listener.tls {
            files.extend([tls.certificate.clone(), tls.key.clone()]);
            files.extend(tls.intermediates.iter().cloned());
            files.extend(tls.client_ca.iter().cloned());
            files.extend(tls.crl.clone());
        }
    }
    if let Some(tls) = &config.admin.tls {
        files.extend([tls.certificate.clone(), tls.key.clone()]);
        files.extend(tls.intermediates.iter().cloned());
    }
    files.extend(config.admin.token_files().map(PathBuf::from));
    files.extend(
        config
            .admin
            .oidc
            .iter()
            .flat_map(|oidc| oidc.authorities.clone()),
    );
    let remote_systems = config.remote_systems.iter();
    files.extend(remote_systems.flat_map(|(_, system)| system.referenced_files()));
    let connectors = config.remote_systems.connectors.iter();
    files.extend(connectors.flat_map(ConnectorConfig::plugin_files));
    files.extend(config.outbound_proxy.password_file().map(PathBuf::from));
    files.extend(config.opentelemetry.headers.referenced_files());
    files.extend(config.opentelemetry.authorities.iter().cloned());
    files.extend(config.plugins.iter().flat_map(files_of));
    files
}

/// Returns the files from which the plugin or connector with this name is loaded.
pub(crate) fn plugin_files(config: &Config, name: &str) -> Vec<PathBuf> {
    let plugins = config.plugins.iter().filter(|plugin| plugin.name == name);
    let connectors = config.remote_systems.connectors.iter();
    let connectors = connectors.filter(|connector| connector.name == name);
    let mut files = Vec::from_iter(plugins.flat_map(files_of));
    files.extend(connectors.flat_map(ConnectorConfig::plugin_files));
    files
}

fn files_of(plugin: &PluginConfig) -> Vec<PathBuf> {
    let mut files = plugin.config.referenced_files();
    files.extend(plugin_path::file(&plugin.path).map(PathBuf::from));
    files.extend(plugin.tls.files().chain(&plugin.cases).cloned());
    let secrets = plugin.key_sets.iter();
    files.extend(secrets.filter_map(|key_set| key_set.secret_file.clone()));
    files
}
