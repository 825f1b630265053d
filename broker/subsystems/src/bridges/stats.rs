//! Statistics of a remote system for metrics and the API.

use dunlin_bridge::StatusSnapshot;

/// Current statistics of a remote system.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgeStats {
    /// Name of the remote system in the configuration.
    pub name: String,
    /// Kind of the remote system, such as `webhook`.
    pub kind: &'static str,
    /// Address of the remote system, without secrets.
    pub address: String,
    /// Topic filters in this broker on which messages are exchanged.
    pub topics: Vec<String>,
    /// Topic on which skipped messages are published.
    pub dead_letter_topic: Option<String>,
    /// Connections and traffic.
    pub status: StatusSnapshot,
}
