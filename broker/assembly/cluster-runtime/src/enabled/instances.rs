//! All failover instances of this node: starts them, ends them, and shares the configuration, the large tables and
//! the memory budget with them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use dunlin_config::ConfigSnapshot;
use dunlin_data_dir::storage::damaged;
use dunlin_data_dir::storage::restore::wait_until_unlocked;
use dunlin_failover::{CheckDepth, FailoverHost, InstanceOptions, InstanceState, StandbyState};
use dunlin_log::{Directory, trim_replica};
use dunlin_node::{FailoverDirectories, Node, NodeId, StoreId, enrol_instance, replica_directory};
use dunlin_os::linux::ProcessMemory;
use dunlin_process::instance_channel::{InstanceStart, ToInstance};
use dunlin_process::usage;
use dunlin_router::{MemoryPressure, Router};
use dunlin_session::Message;
use dunlin_store::read_retained;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::instance::Instance;
use super::repair;
use super::shared_tables::{self, CHECK_INTERVAL, Image};

/// Interval at which the memory use of the failover instances is measured.
const MEMORY_INTERVAL: Duration = Duration::from_millis(100);

/// The failover instances of this node.
pub struct Instances {
    directories: FailoverDirectories,
    router: Arc<Router>,
    /// Processes by their data directory. For a standby, this is the directory of the replica.
    by_directory: RefCell<BTreeMap<PathBuf, Instance>>,
    config: watch::Sender<Rc<ConfigSnapshot>>,
    image: watch::Sender<Option<Image>>,
    process_started: Notify,
}

impl FailoverHost for Instances {
    fn replicas(&self) -> io::Result<Vec<StoreId>> {
        self.directories.replicas()
    }

    fn delete_replica(&self, store: StoreId) -> io::Result<()> {
        // Opening the directory locks it, so that no incoming replication stream can write to the replica during its
        // deletion.
        let replica = Directory::open(self.replica(store)).map_err(io::Error::other)?;
        fs::remove_dir_all(replica.path())
    }

    async fn trim_replica(&self, store: StoreId) -> io::Result<()> {
        let path = self.replica(store);
        let trim = move || {
            wait_until_unlocked(&path);
            let replica = Directory::open(path).map_err(io::Error::other)?;
            let is_complete = trim_replica(&replica).map_err(io::Error::other)?;
            is_complete
                .then_some(())
                .ok_or_else(|| io::Error::other("the replica on this node is incomplete"))
        };
        spawn_blocking(trim).await?
    }

    async fn check_copy(
        &self,
        node: &Arc<Node>,
        store: StoreId,
        depth: CheckDepth,
    ) -> io::Result<()> {
        let path = repair::find_copy(node, &self.directories.0, store).await?;
        let path = path.ok_or(io::ErrorKind::NotFound)?;
        repair::check_copy(node.clone(), store, path, depth).await
    }

    async fn read_retained(&self, store: StoreId) -> io::Result<Vec<Message>> {
        let path = self.replica(store);
        let read = move || {
            let replica = Directory::open_unlocked(path).map_err(io::Error::other)?;
            read_retained(&replica)
        };
        spawn_blocking(read).await?
    }

    fn start_standby(&self, store: StoreId, options: &InstanceOptions) -> io::Result<()> {
        self.start(&self.replica(store), options, true)
    }

    fn standby(&self, store: StoreId) -> StandbyState {
        let mut all = self.by_directory.borrow_mut();
        all.get_mut(&self.replica(store))
            .map_or(StandbyState::NotRunning, Instance::standby_state)
    }

    fn kill_standby(&self, store: StoreId) {
        self.by_directory.borrow_mut().remove(&self.replica(store));
    }

    async fn create_instance(&self, node: &Node, store: StoreId, name: &str) -> io::Result<()> {
        let replica = self.replica(store);
        let data_dir = self
            .directories
            .instance(enrol_instance(node, store, name, &replica).await?);
        // As a side effect, listing the instances moves the replica into the data directory of the new instance.
        self.directories.instances()?;
        let mut all = self.by_directory.borrow_mut();
        if let Some(standby) = all.remove(&replica) {
            standby.take_over(data_dir.clone());
            all.insert(data_dir, standby);
        }
        Ok(())
    }

    fn instances(&self) -> io::Result<Vec<InstanceState>> {
        let mut all = self.by_directory.borrow_mut();
        let state = |id| {
            let is_running = all
                .get_mut(&self.directories.instance(id))
                .is_some_and(Instance::is_running);
            InstanceState { id, is_running }
        };
        Ok(self
            .directories
            .instances()?
            .into_iter()
            .map(state)
            .collect())
    }

    fn start_instance(&self, instance: NodeId, options: &InstanceOptions) -> io::Result<()> {
        let directory = self.directories.instance(instance);
        let previous = self.by_directory.borrow_mut().remove(&directory);
        if let Some(status) = previous.and_then(|mut previous| previous.exit_status()) {
            tracing::warn!(
                node = options.name.as_str(),
                %status,
                "a failover instance has exited, restarting it"
            );
        }
        self.start(&directory, options, false)
    }

    fn retire_instance(&self, instance: NodeId) -> io::Result<()> {
        self.by_directory
            .borrow_mut()
            .remove(&self.directories.instance(instance));
        damaged::move_damaged_files_from_instance(
            &self.directories.0,
            &self.directories.instance(instance),
        )?;
        self.directories.retire(instance)
    }

    fn stop_instances(&self) {
        self.by_directory
            .borrow_mut()
            .values_mut()
            .for_each(Instance::stop);
    }

    fn has_spare_memory(&self) -> bool {
        self.router.memory_pressure() < MemoryPressure::High
    }
}

impl Instances {
    /// Creates an empty set of instances below this node's data directory, which will use this configuration.
    pub fn new(data_dir: PathBuf, router: Arc<Router>, config: ConfigSnapshot) -> Self {
        Instances {
            directories: FailoverDirectories(data_dir),
            router,
            by_directory: RefCell::default(),
            config: watch::Sender::new(Rc::new(config)),
            image: watch::Sender::new(None),
            process_started: Notify::new(),
        }
    }

    /// Returns the configuration of running and future instances.
    pub fn config(&self) -> Rc<ConfigSnapshot> {
        self.config.borrow().clone()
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

    fn replica(&self, store: StoreId) -> PathBuf {
        replica_directory(&self.directories.0, store)
    }

    fn start(
        &self,
        directory: &Path,
        options: &InstanceOptions,
        is_standby: bool,
    ) -> io::Result<()> {
        let mut all = self.by_directory.borrow_mut();
        all.remove(directory);
        let is_free = |number: &u16| all.values().all(|other| other.number != *number);
        let start = InstanceStart {
            name: options.name.clone(),
            number: (0..u16::MAX).find(is_free).unwrap_or(0),
            is_standby,
            min_run_time: options.min_run_time,
        };
        let config = self.config.subscribe();
        let instance = Instance::start(directory, start, config, self.image.subscribe())?;
        all.insert(directory.to_owned(), instance);
        self.process_started.notify_one();
        self.router.ticks().note_activity();
        Ok(())
    }

    /// Shares the node's tables with its instances while any of them runs. Never returns.
    pub async fn share_tables(&self, node: &Node) {
        loop {
            let started = self.process_started.notified();
            let is_sharing = self.image.borrow().is_some();
            let has_started = if is_sharing {
                timeout(CHECK_INTERVAL, started).await.is_ok()
            } else {
                started.await;
                true
            };
            let image = if !self.is_any_running() {
                // Otherwise, the image would keep rows long after they have changed.
                Ok(None)
            } else if has_started || shared_tables::has_left_image(node).await {
                Image::of(node, is_sharing).await
            } else {
                continue;
            };
            let shared = match image {
                Ok(None) if !is_sharing => Ok(()),
                Ok(image) => {
                    self.image.send_replace(image.clone());
                    shared_tables::rebase(node, image).await
                }
                Err(error) => Err(error),
            };
            if let Err(error) = shared {
                shared_tables::log_failure(&error);
            }
        }
    }

    fn is_any_running(&self) -> bool {
        let mut all = self.by_directory.borrow_mut();
        all.values_mut().any(Instance::is_running)
    }

    /// Kills all instances.
    pub fn kill_all(&self) {
        self.by_directory.borrow_mut().clear();
    }

    /// Keeps this process and each instance informed about the memory that the others use, because they share
    /// `limits.memory`. `parent` is the ID of a further process that the instances must count. Never returns.
    pub async fn exchange_memory_use_with_child_processes(&self, parent: Option<u32>) {
        loop {
            self.measure_memory(parent);
            self.router.ticks().next_poll(MEMORY_INTERVAL).await;
        }
    }

    fn measure_memory(&self, parent: Option<u32>) {
        let mut all = self.by_directory.borrow_mut();
        let used: Vec<_> = all.values_mut().map(Instance::memory).collect();
        // The shared tables count only in this process, which has read all of them.
        let sum: u64 = used.iter().map(|memory| memory.private_bytes).sum();
        usage::set_memory_bytes_of_other_processes(sum);
        if all.is_empty() {
            return;
        }
        // The other processes can grow or end at any time.
        self.router.ticks().note_activity();
        let processes = [Some(std::process::id()), parent].into_iter().flatten();
        let hosts = processes.filter_map(ProcessMemory::of);
        let total = sum + hosts.map(ProcessMemory::total_bytes).sum::<u64>();
        for (instance, own) in all.values().zip(used) {
            let bytes = total.saturating_sub(own.total_bytes());
            instance.notify(ToInstance::OtherMemory { bytes });
        }
    }
}
