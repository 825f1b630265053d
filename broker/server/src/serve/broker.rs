//! Parts of a running broker.

use std::rc::Rc;

use dunlin_time::Clock;
use tokio::sync::mpsc;

use crate::admin::{Admin, ReloadRequest};
use crate::cluster::Failover;
use crate::config::LoadedConfig;
use crate::housekeeping::system_topics::SystemTopics;
use crate::logging::LogHandle;
use crate::process::pid_file::PidFile;
use crate::process::supervisor::Supervisor;
use crate::storage::StoreThreads;

/// Status text that the process supervisor shows for a running broker.
pub const READY_STATUS: &str = "ready for clients";

/// A running broker.
pub struct Broker {
    /// Router, listeners, bridges and other parts that the API shows and controls, too.
    pub admin: Rc<Admin>,
    /// Configuration in effect.
    pub loaded: LoadedConfig,
    /// `None` if the broker belongs to no cluster.
    pub failover: Option<Rc<Failover>>,
    pub log: LogHandle,
    pub clock: Clock,
    pub supervisor: Rc<Supervisor>,
    pub store_threads: StoreThreads,
    /// Resident memory in bytes after the store was loaded and before the first client connected.
    pub restored_memory: u64,
    pub system_topics: SystemTopics,
    /// Reload requests from the API.
    pub reloads: mpsc::Receiver<ReloadRequest>,
    /// Deletes the PID file when the broker has stopped.
    pub _pid_file: Option<PidFile>,
}
