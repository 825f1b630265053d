//! Removal of this node from its cluster.

use std::os::unix::process::CommandExt;
use std::process::Command;

use dunlin_config::LoadedConfig;
use dunlin_node::{has_instance_setting_changed, retire};
use dunlin_process::logging;

use crate::error::ClusterError;

/// Rejoins the cluster as a new node if this node was removed, `cluster.instance` has changed since, and
/// `cluster.secret` is set. Returns only if the node cannot rejoin.
///
/// # Errors
/// The node was removed from the cluster. The error message names the fix.
pub fn rejoin(loaded: &LoadedConfig) -> Result<(), ClusterError> {
    let (config, data) = (&loaded.config, &loaded.config.data_dir);
    let instance = config.cluster.instance.as_deref();
    let is_other = instance.is_some_and(|instance| has_instance_setting_changed(data, instance));
    if !is_other || config.cluster.secret.is_none() || loaded.is_failover {
        return Err(ClusterError::Removed);
    }
    tracing::warn!(
        "this node was removed from its cluster, but the setting cluster.instance has changed since, which marks a \
         new deployment; moving the old data to data_dir/removed and joining again as a new node"
    );
    retire(data).map_err(ClusterError::DataDir)?;
    restart_process();
    Ok(())
}

/// Ends a failover instance, which its parent then starts again.
pub fn exit_for_restart() {
    logging::flush();
    std::process::exit(1);
}

/// Replaces this process with a new instance of the same program.
pub fn restart_process() {
    logging::flush();
    let error = Command::new("/proc/self/exe")
        .args(std::env::args_os().skip(1))
        .exec();
    tracing::error!(
        %error,
        "cannot restart this process to reload its store or rejoin the cluster, exiting; start the broker again \
         unless a service manager does"
    );
    std::process::exit(1);
}
