//! Configuration keys whose changes require a restart.

/// Prefixes of the keys that are only read at startup.
const RESTART_KEY_PREFIXES: &[&str] = &[
    "workers",
    "store",
    "data_dir",
    "durability",
    "auto_repair",
    "clock_grace",
    "limits.backpressure_timeout",
    "limits.default_message_expiry",
    "limits.disk",
    "limits.max_message_expiry",
    "limits.when_full",
    "pid_file",
    "limits.queued_",
    "limits.retained_",
    "limits.sessions",
    "limits.subscriptions",
    "limits.tcp_keepalive",
    "sessions.queue_qos0",
    "sessions.shared_strategy",
    "sessions.upgrade_outgoing_qos",
    "logging.format",
    "logging.destination",
    "logging.timestamps",
    "opentelemetry.",
    "admin.address",
    "cluster.address",
    "cluster.advertise",
    "cluster.name",
    "cluster.zone",
    "cluster.machine",
    "cluster.lease",
    "cluster.copies",
    "cluster.min_copies",
    "cluster.rebuild_after",
    "cluster.takeover",
    "cluster.move_after",
    "cluster.join",
    "cluster.secret",
    "cluster.instance",
    "cluster.token",
];

/// Whether changing this key requires a restart. Other keys take effect on reload, some of them
/// only for new connections.
pub fn needs_restart(key: &str) -> bool {
    RESTART_KEY_PREFIXES
        .iter()
        .any(|start| key.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::needs_restart;
    use crate::reference;

    #[test]
    fn cluster_settings_need_a_restart() {
        for row in reference::rows() {
            if row.key.starts_with("cluster.") {
                let is_live =
                    ["cluster.server_reference", "cluster.per_node_keys"].contains(&&*row.key);
                assert_eq!(needs_restart(&row.key), !is_live, "{}", row.key);
            }
        }
    }
}
