//! Output of `dunlin check` for a valid configuration.

use std::fmt::Write;
use std::net::SocketAddr;

use dunlin_auth::AllowAnonymous;
use dunlin_config::{
    Config, Durability, ListenerConfig, LoadedConfig, MachineResources, Protocol, StoreKind, print,
};

/// Results of reading the files that a configuration refers to.
#[derive(Debug, Default)]
pub struct Findings {
    /// Description of each plugin.
    pub plugins: Vec<String>,
    /// JSON Schemas of the plugins and connectors.
    pub schemas: dunlin_config::PluginSchemas,
    /// Access of anonymous clients to each listener, in the order of the configuration.
    pub anonymous: Vec<AllowAnonymous>,
    /// Whether the data directory contains managed users.
    pub has_managed_users: bool,
}

/// Returns the output of `dunlin check` for a valid configuration: warnings, listeners, plugins,
/// bridges, the storage location, resolved limits, and all keys with non-default values.
pub fn report(loaded: &LoadedConfig, findings: &Findings, machine: &MachineResources) -> String {
    let mut out = String::new();
    for warning in &loaded.warnings {
        // Writing to a String cannot fail.
        writeln!(out, "warning: {warning}").ok();
    }
    if let Some(warning) = super::queues::memory_warning(&loaded.config, machine) {
        writeln!(out, "warning: {warning}").ok();
    }
    out.push_str("The configuration is valid. Listeners:\n");
    for (listener, anonymous) in loaded.config.listeners.iter().zip(&findings.anonymous) {
        let line = describe_listener(&loaded.config, listener, *anonymous, findings);
        writeln!(out, "  {line}").ok();
    }
    if let Some(address) = loaded.config.admin.address {
        let line = describe_admin(&loaded.config, address);
        writeln!(out, "  {line}").ok();
    }
    for plugin in &findings.plugins {
        writeln!(out, "  plugin {plugin}").ok();
    }
    for (_, system) in loaded.config.remote_systems.iter() {
        let (kind, name) = (system.kind(), system.name());
        writeln!(out, "  {kind} {name} to {}", system.address()).ok();
    }
    writeln!(out, "{}", describe_store(&loaded.config)).ok();
    writeln!(out, "{}", describe_limits(&loaded.config, machine)).ok();
    match print::to_toml(&loaded.config.masked_by(&findings.schemas)).as_str() {
        "" => out.push_str("All other settings have default values.\n"),
        keys => write!(
            out,
            "Settings that differ from the \
                             defaults:\n\n{keys}"
        )
        .unwrap_or_default(),
    }
    out
}

/// Returns a text with the values of `"auto"` limits on this machine.
pub fn describe_limits(config: &Config, machine: &MachineResources) -> String {
    let share = config.limits.resolve(machine);
    format!("Values of \"auto\" limits on this machine:\n{share}")
}

fn describe_store(config: &Config) -> String {
    let data_dir = config.data_dir.display();
    match (config.store, config.durability) {
        (StoreKind::Memory, _) => "Sessions and retained messages are stored in memory. A restart \
                                   deletes them."
            .into(),
        (StoreKind::Disk, Durability::Fsync) => {
            format!("Sessions and retained messages are stored in {data_dir}.")
        }
        (StoreKind::Disk, Durability::Os) => format!(
            "Sessions and retained messages are stored in {data_dir}. Power loss may destroy the \
             most recent ones."
        ),
    }
}

fn describe_admin(config: &Config, address: SocketAddr) -> String {
    let https = config.admin.tls.as_ref().map_or("", |_| " over HTTPS");
    format!(
        "{address}: dashboard, metrics and API{https}; the API requires a token, see `dunlin dashboard`"
    )
}

fn describe_listener(
    config: &Config,
    listener: &ListenerConfig,
    anonymous: AllowAnonymous,
    findings: &Findings,
) -> String {
    let protocol = match (listener.protocol, listener.tls.is_some()) {
        (Protocol::Mqtt, false) => "MQTT",
        (Protocol::Mqtt, true) => "MQTT over TLS",
        (Protocol::WebSockets, false) => "MQTT over WebSocket",
        (Protocol::WebSockets, true) => "MQTT over secure WebSocket",
        (Protocol::Quic, _) => "MQTT over QUIC",
    };
    let access = config.access.for_listener(&listener.access);
    let anonymous = match anonymous {
        AllowAnonymous::No => "no anonymous clients",
        AllowAnonymous::LoopbackOnly => "anonymous clients from this machine only",
        AllowAnonymous::Yes => "anonymous clients from all addresses",
    };
    let has_managed =
        findings.has_managed_users && access.password_file == config.access.password_file;
    let users = match access.password_file {
        Some(path) if has_managed => format!("password file {} and managed users", path.display()),
        None if has_managed => "managed users".into(),
        Some(path) => format!("password file {}", path.display()),
        None => "no users".into(),
    };
    let durability = match listener.durability.0 {
        None => "",
        Some(Durability::Fsync) => "; acknowledges messages before they are replicated",
        Some(Durability::Os) => "; acknowledges messages before they are on disk",
    };
    let address = &listener.address;
    format!("{address}: {protocol}; {anonymous}, {users}{durability}")
}
