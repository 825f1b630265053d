//! Name and directory of this node in its cluster, and the names of other nodes for the log. They are available before the
//! node connects to its cluster.

use std::path::PathBuf;

use dunlin_config::Config;
pub use dunlin_node::{add_names_to_node_ids, name_of_node};

use dunlin_os::machine;

/// Returns the directory with the cluster's metadata on this node.
pub fn directory(config: &Config) -> PathBuf {
    config.data_dir.join("cluster")
}

/// Returns whether the broker belongs to a cluster or is going to join one.
pub fn is_clustered(config: &Config) -> bool {
    // If the directory can't be read, the start fails later with the reason.
    !config.cluster.join.is_empty() || dunlin_node::is_member(&directory(config)).unwrap_or(false)
}

/// Returns the configured node name, or else the host name. The name of a relative data directory other than the
/// default is appended to the host name, so that several nodes on one machine have different names.
pub fn node_name(config: &Config) -> String {
    if let Some(name) = &config.cluster.name {
        return name.clone();
    }
    let machine = machine::hostname();
    let is_default = config.data_dir == Config::default().data_dir;
    match config.data_dir.file_name() {
        Some(own) if config.data_dir.is_relative() && !is_default => {
            format!("{machine}-{}", own.to_string_lossy())
        }
        _ => machine,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_on_one_machine_are_named_after_their_directories() {
        let named = |directory: &str| {
            node_name(&Config {
                data_dir: directory.into(),
                ..Config::default()
            })
        };
        let machine = machine::hostname();
        assert_eq!(named("two"), format!("{machine}-two"));
        assert_eq!(named("/var/lib/dunlin/data"), machine);
        assert_eq!(node_name(&Config::default()), machine);
    }
}
