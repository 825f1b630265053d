//! All failover instances of this node: starts them, ends them, and shares the configuration and the memory budget with
//! them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use dunlin_config::ConfigSnapshot;
use dunlin_node::{ClusterView, FailoverStatus, failover_directories, failover_status};
use tokio::sync::watch;
use tokio::time::sleep;

use super::instance::{Instance, LoadReport};
use crate::process::instance_channel::{InstanceStart, ToInstance};
use crate::process::usage;

/// Minimum interval between two starts of the same failover instance.
const RESTART_INTERVAL: Duration = Duration::from_secs(3);
/// Time after which a failover instance is killed if it still runs although it was removed from the cluster.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which the memory use of the failover instances is measured.
const MEMORY_INTERVAL: Duration = Duration::from_millis(100);

/// The failover instances of this node.
pub struct Instances {
    /// Instances by their data directory. For a standby instance, this is the directory of the replica.
    by_directory: RefCell<BTreeMap<PathBuf, Instance>>,
    config: watch::Sender<Rc<ConfigSnapshot>>,
    is_stopping: Cell<bool>,
}

impl Instances {
    /// Creates an empty set of instances, which will use this configuration.
    pub fn new(config: ConfigSnapshot) -> Self {
        Instances {
            by_directory: RefCell::default(),
            config: watch::Sender::new(Rc::new(config)),
            is_stopping: Cell::new(false),
        }
    }

    /// Replaces the configuration of running and future instances.
    pub fn configure(&self, config: ConfigSnapshot) {
        self.config.send_replace(Rc::new(config));
    }

    /// Makes all instances reopen the log file.
    pub fn reopen_logs(&self) {
        for instance in self.by_directory.borrow().values() {
            instance.notify(ToInstance::ReopenLog);
        }
    }

    /// Starts missing instances, and ends those that were removed from the cluster and deletes their data. `data` is
    /// this node's data directory.
    ///
    /// # Errors
    /// A process cannot be started, or a directory cannot be read or deleted. The other instances are still handled.
    pub fn update(&self, data: &Path, view: &ClusterView) -> io::Result<()> {
        let mut outcome = Ok(());
        for directory in failover_directories(data)? {
            outcome = outcome.and(self.update_one(&directory, view));
        }
        outcome
    }

    fn update_one(&self, directory: &Path, view: &ClusterView) -> io::Result<()> {
        let mut all = self.by_directory.borrow_mut();
        match failover_status(directory, view)? {
            FailoverStatus::Unknown => {}
            FailoverStatus::Active(name) => {
                // An instance that fails at once is restarted slowly, because it logs its error each time.
                let must_start = all.get_mut(directory).is_none_or(|instance| {
                    !instance.is_running() && instance.started_at.elapsed() >= RESTART_INTERVAL
                });
                if must_start && !self.is_stopping() {
                    all.remove(directory);
                    drop(all);
                    self.start(directory, name, false)?;
                }
            }
            FailoverStatus::Removed => {
                if let Some(instance) = all.get_mut(directory)
                    && instance.is_running()
                {
                    let removed_at = instance.removed_at.get_or_insert_with(Instant::now);
                    if removed_at.elapsed() < EXIT_TIMEOUT {
                        return Ok(());
                    }
                    tracing::warn!(directory = %directory.display(), "a failover instance that is no longer needed did not exit, killing it");
                }
                all.remove(directory);
                std::fs::remove_dir_all(directory)?;
            }
        }
        Ok(())
    }

    /// Starts an instance with this data directory and name.
    ///
    /// # Errors
    /// The system refused to start a process.
    pub fn start(
        &self,
        directory: &Path,
        name: String,
        is_standby: bool,
    ) -> io::Result<LoadReport> {
        let mut all = self.by_directory.borrow_mut();
        let is_free = |number: &u16| all.values().all(|other| other.number != *number);
        let start = InstanceStart {
            name,
            number: (0..u16::MAX).find(is_free).unwrap_or(0),
            is_standby,
        };
        let (instance, report) = Instance::start(directory, start, self.config.subscribe())?;
        all.insert(directory.to_owned(), instance);
        Ok(report)
    }

    /// Returns whether an instance was started with this directory.
    pub fn contains(&self, directory: &Path) -> bool {
        self.by_directory.borrow().contains_key(directory)
    }

    /// Tells the standby instance that reads `replica` that the replica has become its data directory `data_dir`.
    pub fn promote(&self, replica: &Path, data_dir: PathBuf) {
        let mut all = self.by_directory.borrow_mut();
        if let Some(instance) = all.remove(replica) {
            instance.take_over(data_dir.clone());
            all.insert(data_dir, instance);
        }
    }

    /// Kills the instance with this directory, if there is one.
    pub fn kill(&self, directory: &Path) {
        self.by_directory.borrow_mut().remove(directory);
    }

    /// Kills all instances.
    pub fn kill_all(&self) {
        self.by_directory.borrow_mut().clear();
    }

    /// Tells all instances to stop, and starts no more.
    pub fn stop(&self) {
        self.is_stopping.set(true);
        let mut all = self.by_directory.borrow_mut();
        all.values_mut().for_each(Instance::stop);
    }

    /// Returns whether [`Instances::stop`] was called.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.get()
    }

    /// Returns whether any instance is running.
    pub fn are_running(&self) -> bool {
        let mut all = self.by_directory.borrow_mut();
        all.values_mut().any(Instance::is_running)
    }

    /// Keeps this process and each instance informed about the memory that the others use, because they share
    /// `limits.memory`. Never returns.
    pub async fn share_memory_use(self: Rc<Self>) {
        loop {
            self.measure_memory();
            sleep(MEMORY_INTERVAL).await;
        }
    }

    fn measure_memory(&self) {
        let mut all = self.by_directory.borrow_mut();
        let used: Vec<_> = all.values_mut().map(Instance::memory_bytes).collect();
        let sum = used.iter().sum();
        usage::set_other_memory_bytes(sum);
        if all.is_empty() {
            return;
        }
        let total = sum + usage::private_memory_bytes(std::process::id()).unwrap_or(0);
        for (instance, own) in all.values().zip(used) {
            instance.notify(ToInstance::OtherMemory { bytes: total - own });
        }
    }
}
