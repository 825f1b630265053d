//! Configuration, listeners, plugins and metrics.

pub mod shadows;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use crate::error::ErrorCode;
use crate::operation::{Audit, File, Operation, Role};
use crate::parameter::NODE;
use crate::response::Anything;

pub const LISTENERS: Operation<(), Listeners> =
    Operation::get("list_listeners", "listeners", "Open MQTT listeners")
        .parameters(&[NODE])
        .on_all_nodes();

pub const PLUGINS: Operation<(), Plugins> =
    Operation::get("list_plugins", "plugins", "Loaded plugins and their state")
        .parameters(&[NODE])
        .on_all_nodes();

pub const RELOAD_PLUGIN: Operation<(), ()> =
    Operation::post("reload_plugin", "plugins/{name}/reload", "Reload a plugin")
        .parameters(&[NODE])
        .on_all_nodes();

pub const CONFIG: Operation<(), Configuration> = Operation::get(
    "get_config",
    "config",
    "Configuration of a node: values, their origin and pending changes",
)
.parameters(&[NODE]);

pub const RELOAD: Operation<(), Reloaded> =
    Operation::post("reload", "reload", "Reload the configuration")
        .parameters(&[NODE])
        .on_all_nodes()
        .error_details()
        .audit_response_fields(&["changed", "changes_at_restart", "missing"]);

pub const CHECK_RELOAD: Operation<(), Reloaded> = Operation::post(
    "check_reload",
    "reload/check",
    "Show what a reload would change",
)
.parameters(&[NODE])
.on_all_nodes()
.error_details()
.audit(Audit::Unrecorded);

pub const BACKUP: Operation<(), File> = Operation::post(
    "create_backup",
    "backup",
    "Backup of all nodes, as a file for `dunlin restore`",
)
.role(Role::Admin)
.audit(Audit::Export);

pub const STATS: Operation<(), Stats> =
    Operation::get("get_stats", "stats", "Counters and gauges of a node").parameters(&[NODE]);

pub const OPENAPI: Operation<(), Anything> =
    Operation::get("get_openapi", "openapi.json", "This API, as OpenAPI 3.1").open_to_tenants();

responses! {
    /// Configuration of a node.
    pub struct Configuration {
        /// Name of the node.
        pub node: String,
        /// Path of the configuration file.
        pub file: Option<String>,
        /// Command-line options that select this configuration.
        pub options: String,
        /// Command that starts a broker with this configuration.
        pub start: String,
        /// Settings in effect.
        pub settings: Vec<Setting>,
        /// Errors that the next reload would report.
        pub error: Option<String>,
    }

    /// Setting in effect.
    pub struct Setting {
        /// Configuration key.
        pub key: String,
        /// Value in effect.
        pub value: String,
        /// Source of the value, such as a file or an environment variable.
        pub origin: String,
        /// Description of the key.
        pub meaning: String,
        /// Changed value that is not yet in effect.
        pub next: Option<String>,
        /// When a change takes effect: `at once` or `at the next start`.
        pub when: String,
    }

    /// Result of reloading the configuration on all nodes.
    pub struct Reloaded {
        /// Changes that are in effect, such as `limits.connections: 10 -> 20`.
        pub changed: BTreeSet<String>,
        /// Changes that take effect after a restart.
        pub changes_at_restart: BTreeSet<String>,
        /// Changes of each node.
        pub nodes: Vec<NodeReloaded>,
        /// Nodes that didn't reply.
        pub missing: Vec<String>,
    }
    optional {
        /// Errors of all nodes that have refused their configuration. The status is then 422.
        pub error: Option<String>,
        /// Code of the first error.
        pub code: Option<ErrorCode>,
    }

    /// Result of reloading the configuration on one node.
    pub struct NodeReloaded {
        /// Name of the node.
        pub node: String,
        /// Changes that are in effect.
        pub changed: Vec<String>,
        /// Changes that take effect after a restart.
        pub changes_at_restart: Vec<String>,
    }
    optional {
        /// Reason why the node has refused its configuration, one problem per line.
        pub error: Option<String>,
        /// All changes since the node's start that wait for a restart.
        pub pending_restart: Option<Vec<String>>,
        /// Plugins with other code than before, with their versions and digests.
        pub plugins: Option<Vec<String>>,
    }

    /// MQTT listeners of all nodes.
    pub struct Listeners {
        /// Open listeners.
        pub listeners: Vec<Listener>,
        /// Nodes that didn't reply.
        pub missing: Vec<String>,
    }

    /// Open MQTT listener.
    pub struct Listener {
        /// Name of the listener.
        pub name: String,
        /// Node that has the listener.
        pub node: String,
        /// Address on which the listener accepts connections.
        pub address: String,
        /// Protocol, as in the configuration.
        pub protocol: String,
        /// Whether connections are encrypted.
        pub tls: bool,
        /// URL path for WebSocket connections.
        pub path: Option<String>,
        /// Number of open connections.
        pub connections: u32,
    }

    /// Plugins of all nodes.
    pub struct Plugins {
        /// Loaded plugins.
        pub plugins: Vec<Plugin>,
        /// Nodes that didn't reply.
        pub missing: Vec<String>,
    }

    /// Loaded plugin.
    pub struct Plugin {
        /// Name in the configuration.
        pub name: String,
        /// Node that has loaded the plugin.
        pub node: String,
        /// `auth`, `acl`, `filter`, `bridge` or `connector`.
        pub class: String,
        /// Version from the plugin's manifest.
        pub version: String,
        /// SHA-256 of the plugin's file, in hexadecimal.
        pub sha256: String,
        /// State of the circuit breaker: `closed` in normal operation, `open` after repeated faults, or `half-open`.
        pub breaker: String,
        /// Number of calls.
        pub calls: u64,
        /// Number of failed calls, by cause.
        pub faults: BTreeMap<String, u64>,
        /// Total duration of all calls.
        pub busy_seconds: f64,
        /// Number of WebAssembly instances.
        pub instances: u64,
        /// Memory of all instances.
        pub memory_bytes: u64,
        /// Metrics that the plugin defines, by name.
        pub values: Map<String, Value>,
    }

    /// Metrics of one node, named as in `/metrics` without the prefix `dunlin_`.
    pub struct Stats {
        /// Release of the node.
        pub version: String,
        /// Commit from which the node was built.
        pub commit: Option<String>,
        /// Whether `/readyz` succeeds.
        pub ready: bool,
        /// Gauges by name.
        pub gauges: Map<String, Value>,
        /// Counters by name.
        pub counters: Map<String, Value>,
    }
}
