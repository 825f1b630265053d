//! Logs cluster problems when they appear and when they are solved, and gives other nodes the facts to detect them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dunlin_config::Config;
use dunlin_node::{
    ClusterProblem, MISSING_FILE_DIGEST, Node, NodeCondition, NodeMemory, SETTING_DIGEST_PREFIX,
    SETTINGS_MARKER,
};
use dunlin_os::linux::ProcessMemory;
use dunlin_os::machine;
use dunlin_process::usage;
use sha2::{Digest, Sha256};

use crate::view::LocalNodeHealth;

/// Interval at which the cluster is checked for problems.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Number of consecutive checks that must find a problem before it is logged. Operators often change a file on one node
/// after another, which is no problem.
const MIN_CHECKS: usize = 3;

/// Logs cluster problems until the node stops.
pub async fn log_problems(node: Arc<Node>) {
    let mut known = Vec::<(ClusterProblem, usize)>::new();
    loop {
        node.ticks().sleep_at_most(CHECK_INTERVAL).await;
        let troubles = node.problems().await;
        let is = |one: &ClusterProblem, other: &ClusterProblem| {
            one.kind == other.kind && one.subject == other.subject
        };
        for (trouble, checks) in &known {
            if *checks >= MIN_CHECKS && !troubles.iter().any(|it| is(it, trouble)) {
                tracing::info!("{}", trouble.resolved_message());
            }
        }
        let seen = troubles.into_iter().map(|trouble| {
            let before = known.iter().find(|(it, _)| is(it, &trouble));
            let checks = before.map_or(0, |(_, checks)| *checks) + 1;
            if checks == MIN_CHECKS {
                tracing::warn!("{}", trouble.text);
            }
            (trouble, checks)
        });
        known = seen.collect();
    }
}

/// Reports the condition of this broker to the other nodes.
pub fn report_condition(node: &Node, own: LocalNodeHealth) {
    node.set_condition(NodeCondition {
        machine: own.machine,
        host: machine::hostname(),
        unready_reason: own.unready_reason.unwrap_or_default().into(),
        is_disk_full: own.is_disk_full,
        configuration_error: own.configuration_error.unwrap_or_default(),
    });
}

/// Tells the other nodes why this starting node stays down. An empty `reason` ends the report.
pub fn report_startup_wait(node: &Node, config: &Config, reason: &str) {
    node.set_condition(NodeCondition {
        unready_reason: reason.into(),
        ..healthy_condition(config)
    });
}

/// Returns the condition of a healthy node on this machine.
pub fn healthy_condition(config: &Config) -> NodeCondition {
    let machine = config.cluster.machine.clone().or_else(machine::boot_id);
    NodeCondition {
        machine: machine.unwrap_or_default(),
        host: machine::hostname(),
        ..NodeCondition::default()
    }
}

/// Reports the memory use of this broker to the other nodes, if the system measures it.
pub fn report_memory(node: &Node, limit_bytes: Option<u64>) {
    let own_bytes = ProcessMemory::of(std::process::id()).map(ProcessMemory::total_bytes);
    if let Some((used_bytes, own_bytes)) = usage::budgeted_memory_bytes().zip(own_bytes) {
        node.set_memory(NodeMemory {
            used_bytes,
            own_bytes,
            limit_bytes: limit_bytes.unwrap_or(u64::MAX),
        });
    }
}

/// Returns SHA-256 digests of the files that control client access, by the name of their setting or plugin. Files that
/// are missing or not configured have the digest [`MISSING_FILE_DIGEST`].
pub fn file_digests(config: &Config) -> BTreeMap<String, [u8; 32]> {
    let access = &config.access;
    let mut files: Vec<(String, Option<&PathBuf>)> = vec![
        ("access.acl_file".into(), access.acl_file.as_ref()),
        ("access.password_file".into(), access.password_file.as_ref()),
    ];
    for listener in &config.listeners {
        let own = [
            ("acl_file", &listener.access.acl_file),
            ("password_file", &listener.access.password_file),
        ];
        files.extend(own.into_iter().filter_map(|(key, file)| {
            let file = file.0.as_ref()?;
            Some((
                format!("{key} of listener {}", listener.label()),
                Some(file),
            ))
        }));
    }
    let files = files.into_iter();
    let digests = files.map(|(name, file)| {
        (
            name,
            file.map_or(MISSING_FILE_DIGEST, |file| file_digest(file)),
        )
    });
    digests.chain(plugin_digests(config, |_| true)).collect()
}

/// Returns the entries of [`file_digests`] for the plugins and connectors with the selected names.
pub fn plugin_digests(
    config: &Config,
    is_selected: impl Fn(&str) -> bool,
) -> BTreeMap<String, [u8; 32]> {
    let plugins = config.plugins.iter();
    let plugins = plugins.map(|plugin| ("plugin", &plugin.name, &plugin.path));
    let connectors = config.remote_systems.connectors.iter();
    let connectors = connectors.map(|connector| ("connector", &connector.name, &connector.path));
    let all = plugins.chain(connectors);
    all.filter(|(_, name, _)| is_selected(name.as_str()))
        .map(|(kind, name, path)| (format!("{kind} {name}"), file_digest(path)))
        .collect()
}

/// Returns SHA-256 digests of the settings that should be the same on all nodes.
pub fn setting_digests(config: &Config) -> impl Iterator<Item = (String, [u8; 32])> {
    let marker = (SETTINGS_MARKER.to_owned(), String::new());
    let values = config.shared_values().into_iter().chain([marker]);
    values.map(|(key, value)| {
        (
            format!("{SETTING_DIGEST_PREFIX}{key}"),
            Sha256::digest(value).into(),
        )
    })
}

fn file_digest(file: &Path) -> [u8; 32] {
    // A built-in plugin differs between versions of Dunlin, which is no problem during an upgrade.
    if let Some(name) = dunlin_config::plugin_path::builtin_name(file) {
        return Sha256::digest(name).into();
    }
    // Startup rejects unreadable files, so a file that can't be read here was removed or became unreadable later.
    std::fs::read(file).map_or(MISSING_FILE_DIGEST, |bytes| Sha256::digest(bytes).into())
}
