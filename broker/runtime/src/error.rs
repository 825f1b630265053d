//! Error of starting and running a broker.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use dunlin_bridge_runner::BridgeError;
use dunlin_cluster_runtime::ClusterError;
use dunlin_config::{FallbackError, InvalidConfig};
use dunlin_data_dir::storage::error::StorageError;
use dunlin_listeners::{AdminTlsError, ListenerError};
use dunlin_managed::bans::file::BansError;
use dunlin_managed::catalog::file::CatalogError;
use dunlin_plugin_loader::plugins::PluginError;
use dunlin_preflight::SetupError;
use dunlin_process::logging::LogError;
use dunlin_reconciler::partitions::PartitioningChange;
use dunlin_telemetry::TelemetryError;

/// Reason why a broker cannot start, refuses a reload, or has ended. The message is meant for operators.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error(transparent)]
    Config(#[from] InvalidConfig),
    /// A reload was refused because this configuration file is now empty. An empty file means default settings, which
    /// could admit more clients than the running configuration does.
    #[error(
        "the configuration file {0} is empty, probably because saving it failed; it was not reloaded, because an \
         empty file means the default settings, which could admit more clients; restore the file, or restart the \
         broker to run with the defaults"
    )]
    BlankConfig(PathBuf),
    /// The managed settings cannot be added to this node's configuration.
    #[error("managed settings: {0}")]
    ManagedSettings(Box<dyn std::error::Error + Send + Sync>),
    /// The broker cannot start with its managed settings.
    #[error(
        "{0}\nif this concerns a managed setting, you can override it: define an object of the same name in the configuration file, or set `managed.enabled = false` to ignore all of them"
    )]
    StartWithSettings(Box<Self>),
    /// A file that the configuration refers to is invalid.
    #[error(transparent)]
    ReferencedFile(#[from] SetupError),
    /// The configuration is invalid, and no earlier one can replace it.
    #[error(
        "{}\ncannot fall back to an earlier configuration (--fallback-config), because no accepted configuration \
         from a previous start or reload is available: {cause}",
        .0.to_string().trim_end(),
        cause = .1
    )]
    NoFallback(Box<Self>, FallbackError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Access(#[from] CatalogError),
    #[error(transparent)]
    Bans(#[from] BansError),
    #[error(transparent)]
    Plugin(#[from] PluginError),
    #[error(transparent)]
    Listener(#[from] ListenerError),
    #[error(transparent)]
    AdminTls(#[from] AdminTlsError),
    #[error(transparent)]
    Bridge(#[from] BridgeError),
    #[error(transparent)]
    Partitions(#[from] PartitioningChange),
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
    #[error(
        "admin.address: cannot listen on {0}: {1}; choose another address, or set it to \"off\""
    )]
    AdminAddress(SocketAddr, io::Error),
    #[error("cannot start: {0}")]
    Runtime(io::Error),
    #[error("cannot install signal handlers: {0}")]
    Signals(io::Error),
    #[error("cannot start the threads that write to data_dir: {0}")]
    StoreThreads(io::Error),
    #[error("cannot start the workers: {0}")]
    Workers(io::Error),
    /// An embedded broker was configured as a cluster node. That is unsupported, because a node starts a copy of its
    /// own program for a failover.
    #[error(
        "an embedded broker cannot be a node of a cluster: remove `cluster.join` and use another `data_dir`, or run `dunlin`"
    )]
    EmbeddedInCluster,
    /// The node was removed from its cluster while it was running.
    #[error("{0}")]
    Removed(&'static str),
    #[error("cannot start a failover instance: {0}")]
    FailoverStart(io::Error),
    /// A failover instance cannot use the configuration that its parent has sent for a reload.
    #[error(transparent)]
    ParentConfig(io::Error),
    /// A failover instance has failed. The message is empty, because the reason is in the log.
    #[error("")]
    FailoverEnded,
}
