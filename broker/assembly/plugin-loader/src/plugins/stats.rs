//! Statistics of a plugin for metrics, health checks and the API.

use dunlin_metrics::HistogramSnapshot;

/// Current statistics of a plugin.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PluginStats {
    /// Name of the plugin in the configuration.
    pub name: String,
    /// Plugin class: `auth`, `acl`, `filter`, `bridge` or `connector`.
    pub class: &'static str,
    /// Whether the plugin is a shadow, whose failures affect no client.
    pub is_shadow: bool,
    /// Version from the plugin's manifest.
    pub version: String,
    /// SHA-256 of the plugin's file, in hexadecimal.
    pub sha256: String,
    /// State of the circuit breaker. `closed` is normal operation. `open` means that the plugin isn't called after repeated
    /// faults, and `half-open` that a call is tried again. The state also shows a pause that affects only one tenant.
    pub breaker: &'static str,
    /// Tenants for which the plugin is paused, sorted by name.
    pub paused_tenants: Vec<String>,
    /// Whether the plugin is paused for calls that belong to no tenant.
    pub is_paused_outside_tenants: bool,
    /// Reason why one of the plugin's key sets could not be fetched the last time.
    pub key_set_failure: Option<String>,
    /// Latest fault, if the plugin keeps failing. Unlike the state of the breaker, it lasts between two pauses.
    pub recurring_fault: Option<String>,
    /// Cause of the latest failure, if an auth plugin or its service is unavailable for most logins. Faults don't count.
    pub login_outage: Option<String>,
    /// Number of calls of the plugin.
    pub calls: u64,
    /// Number of failed calls of the plugin, by cause.
    pub faults: Vec<(&'static str, u64)>,
    /// Total duration of all calls of the plugin in seconds.
    pub busy_seconds: f64,
    /// Distribution of call durations.
    pub call_durations: HistogramSnapshot,
    /// Number of WebAssembly instances of the plugin.
    pub instances: u64,
    /// Memory of all instances of the plugin in bytes.
    pub memory_bytes: u64,
    /// Number of log lines dropped because the plugin logs too fast.
    pub log_lines_dropped: u64,
    /// Metrics defined by the plugin.
    pub custom_metrics: Vec<(String, f64)>,
}
