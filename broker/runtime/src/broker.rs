//! Parts of a running broker.

use std::net::SocketAddr;
use std::rc::Rc;

use dunlin_admin::{Admin, ReloadRequest};
use dunlin_cluster_runtime::Failover;
use dunlin_config::LoadedConfig;
use dunlin_data_dir::storage::StoreThreads;
use dunlin_process::logging::LogHandle;
use dunlin_process::pid_file::PidFile;
use dunlin_process::supervisor::Supervisor;
use dunlin_time::Clock;
use tokio::sync::mpsc;

use crate::housekeeping::system_topics::SystemTopics;

/// Status text that the process supervisor shows for a running broker.
pub const READY_STATUS: &str = "ready for clients";

/// A running broker.
pub struct Broker {
    /// Router, listeners, bridges and other parts of the broker, which are shared with the admin API.
    pub admin: Rc<Admin>,
    /// Configuration in effect.
    pub loaded: LoadedConfig,
    /// Failover state of this node; `None` if the broker belongs to no cluster.
    pub failover: Option<Rc<Failover>>,
    /// Address of the admin server, if it listens.
    pub admin_address: Option<SocketAddr>,
    /// Handle of the log; `None` if the broker is embedded in a program that has its own log.
    pub log: Option<LogHandle>,
    pub clock: Clock,
    pub supervisor: Rc<Supervisor>,
    pub store_threads: StoreThreads,
    /// Resident memory in bytes before the first client connected, plus an estimate for the sessions that are loaded later.
    pub restored_memory: u64,
    pub system_topics: SystemTopics,
    /// Reload requests from the API.
    pub reloads: mpsc::Receiver<ReloadRequest>,
    /// Deletes the PID file when the broker has stopped.
    pub _pid_file: Option<PidFile>,
}
