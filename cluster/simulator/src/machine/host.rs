//! Implements [`FailoverHost`], with which a node manages replicas and failover instances, on a simulated machine.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use dunlin_failover::{
    CheckDepth, FailoverHost, InstanceOptions, InstanceState, StandbyState, check_before_serving,
};
use dunlin_log::{FaultyDisk, trim_replica};
use dunlin_meta::{Command, NodeId, StoreId};
use dunlin_node::Node;
use dunlin_session::Message;
use dunlin_store::read_retained;
use tokio::time::sleep;

use super::disks::NodeDisks;
use super::loader::Loader;
use super::{Machine, Request};
use crate::bug::Bug;

pub struct SimulatedHost {
    machine: Machine,
    /// Whether the failover instances on the machine are children of this process. An instance has none.
    is_parent: bool,
    standbys: RefCell<BTreeMap<StoreId, Loader>>,
}

impl SimulatedHost {
    pub fn new(machine: Machine, is_parent: bool) -> Self {
        let standbys = RefCell::default();
        SimulatedHost {
            machine,
            is_parent,
            standbys,
        }
    }

    fn replica(&self, store: StoreId) -> io::Result<FaultyDisk> {
        let replica = self.machine.data.borrow().replicas.get(&store).cloned();
        replica.ok_or(io::ErrorKind::NotFound.into())
    }

    fn load(&self, disk: FaultyDisk, options: &InstanceOptions) -> Loader {
        let mut loader = Loader::new(disk, &self.machine.environment);
        loader.min_run_time = options.min_run_time;
        loader
    }

    fn start(&self, instance: NodeId, loader: Loader) {
        let mut children = self.machine.children.borrow_mut();
        children.running.insert(instance);
        children
            .requests
            .push(Request::Start(instance, Box::new(loader)));
    }
}

impl FailoverHost for SimulatedHost {
    fn replicas(&self) -> io::Result<Vec<StoreId>> {
        if self.machine.environment.has_bug(Bug::ReplicasNotListed) {
            return Ok(Vec::new());
        }
        Ok(self
            .machine
            .data
            .borrow()
            .replicas
            .keys()
            .copied()
            .collect())
    }

    fn delete_replica(&self, store: StoreId) -> io::Result<()> {
        self.machine.begin_step("replicas deleted", store);
        self.machine.data.borrow_mut().replicas.remove(&store);
        Ok(())
    }

    async fn trim_replica(&self, store: StoreId) -> io::Result<()> {
        self.machine.begin_step("outdated replicas trimmed", store);
        let is_complete = trim_replica(&self.replica(store)?).map_err(io::Error::other)?;
        is_complete
            .then_some(())
            .ok_or_else(|| io::Error::other("the replica is incomplete"))
    }

    async fn check_copy(
        &self,
        node: &Arc<Node>,
        store: StoreId,
        depth: CheckDepth,
    ) -> io::Result<()> {
        let disk = self
            .machine
            .data
            .borrow()
            .copy_of(store)
            .ok_or(io::ErrorKind::NotFound)?;
        if self
            .machine
            .environment
            .has_bug(Bug::DamagedReplicaTakesOver)
        {
            return Ok(());
        }
        check_before_serving(node, store, &disk, depth)
            .await
            .map(drop)
    }

    async fn read_retained(&self, store: StoreId) -> io::Result<Vec<Message>> {
        // Read a snapshot, because operations on the disk itself would count towards a scheduled crash.
        let disk = self.replica(store)?.snapshot();
        sleep(self.machine.environment.settings.load_time(&disk)).await;
        let messages = read_retained(&disk)?;
        let covered_stores = &self.machine.environment.covered_stores;
        covered_stores.update(|count| count + 1);
        Ok(messages)
    }

    fn start_standby(&self, store: StoreId, options: &InstanceOptions) -> io::Result<()> {
        self.machine.begin_step("standbys started", store);
        let environment = &self.machine.environment;
        let mut disk = self.replica(store)?;
        if environment.has_bug(Bug::StandbyNotFollowing) {
            disk = FaultyDisk::with_content(&disk.after_power_loss(), 0);
        }
        self.standbys
            .borrow_mut()
            .insert(store, self.load(disk, options));
        Ok(())
    }

    fn standby(&self, store: StoreId) -> StandbyState {
        let (mut standbys, now) = (
            self.standbys.borrow_mut(),
            self.machine.environment.now.get(),
        );
        standbys
            .get_mut(&store)
            .map_or(StandbyState::NotRunning, |it| it.follow(now))
    }

    fn kill_standby(&self, store: StoreId) {
        self.standbys.borrow_mut().remove(&store);
    }

    async fn create_instance(&self, node: &Node, store: StoreId, name: &str) -> io::Result<()> {
        let environment = &self.machine.environment;
        let view = node.view().await.ok_or(io::ErrorKind::NotConnected)?;
        // Like a real node with many sessions, this one continues from an image of its tables.
        let mut image = Vec::new();
        view.state.write_image(&mut image)?;
        let tables = view.state.rebase(Some(image.into()));
        node.adopt_tables(tables.map_err(io::Error::other)?).await;
        let info = environment.new_node(name.into());
        self.machine.begin_step("failovers proposed", store);
        let start = Command::StartFailover {
            node: info.clone(),
            store,
            parent: node.id(),
        };
        node.propose(start).await.map_err(io::Error::other)?;
        self.machine.begin_step("failover instances created", store);
        let is_running = self.standby(store) != StandbyState::NotRunning;
        let standby = self
            .standbys
            .borrow_mut()
            .remove(&store)
            .filter(|_| is_running);
        let (id, replica) = (info.id, self.replica(store)?);
        let disks = NodeDisks {
            info,
            members: view.state.members().map(|it| it.node.clone()).collect(),
            metadata: FaultyDisk::new(environment.random()),
            store: standby.as_ref().map_or(replica, |it| it.disk.clone()),
        };
        let mut data = self.machine.data.borrow_mut();
        data.replicas.remove(&store);
        data.instances.insert(id, (store, disks));
        if let Some(standby) = standby {
            self.start(id, standby);
        }
        Ok(())
    }

    fn instances(&self) -> io::Result<Vec<InstanceState>> {
        if !self.is_parent {
            return Ok(Vec::new());
        }
        let (data, children) = (self.machine.data.borrow(), self.machine.children.borrow());
        let state = |&id| InstanceState {
            id,
            is_running: children.running.contains(&id),
        };
        Ok(data.instances.keys().map(state).collect())
    }

    fn start_instance(&self, instance: NodeId, options: &InstanceOptions) -> io::Result<()> {
        let data = self.machine.data.borrow();
        let (store, disks) = data
            .instances
            .get(&instance)
            .ok_or(io::ErrorKind::NotFound)?;
        self.machine
            .begin_step("failover instances restarted", *store);
        self.start(instance, self.load(disks.store.clone(), options));
        Ok(())
    }

    fn retire_instance(&self, instance: NodeId) -> io::Result<()> {
        let mut data = self.machine.data.borrow_mut();
        let (store, disks) = data
            .instances
            .remove(&instance)
            .ok_or(io::ErrorKind::NotFound)?;
        self.machine.begin_step("failover instances retired", store);
        self.machine
            .children
            .borrow_mut()
            .requests
            .push(Request::Kill(instance));
        data.replicas.entry(store).or_insert(disks.store);
        Ok(())
    }

    fn stop_instances(&self) {
        if !self.is_parent {
            return;
        }
        let children = &mut *self.machine.children.borrow_mut();
        children
            .requests
            .extend(children.running.iter().copied().map(Request::Stop));
    }

    fn has_spare_memory(&self) -> bool {
        true
    }
}
