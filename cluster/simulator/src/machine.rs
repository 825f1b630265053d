//! A simulated machine: its disks, and the child processes of its node.

mod disks;
mod hardware;
pub mod host;
mod loader;
pub mod receiving;
mod replicas;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_config::managed::ManagedSettings;
use dunlin_meta::{NodeId, StoreId};
use parking_lot::Mutex;

use crate::environment::{Environment, StoreMoveStep};
use crate::incidents::MachineIndex;
pub use disks::{DISK_RESERVE_BYTES, DataDirectory};
pub use hardware::{ClockError, Hardware, SyncWait};
pub use loader::Loader;
use replicas::Transfer;

/// The parts of a machine that its processes use. Clones refer to the same machine.
#[derive(Clone)]
pub struct Machine {
    pub index: MachineIndex,
    pub environment: Rc<Environment>,
    pub data: Rc<RefCell<DataDirectory>>,
    pub hardware: Rc<Hardware>,
    /// Number of a plugin that the configuration file of the machine's node forbids.
    pub forbidden_plugin: Rc<Cell<Option<u64>>>,
    /// Managed settings that the machine's node passes to its failover instances. Empty until it has started.
    pub running_settings: Rc<RefCell<ManagedSettings>>,
    pub children: Rc<RefCell<InstanceProcesses>>,
    pub transfers: Rc<RefCell<Transfers>>,
}

/// The streams that have written to the replicas on a machine.
pub type Transfers = Vec<(StoreId, Arc<Mutex<Transfer>>)>;

/// The processes of the failover instances on a machine.
#[derive(Default)]
pub struct InstanceProcesses {
    /// Instances whose process loads or serves its store.
    pub running: BTreeSet<NodeId>,
    /// Requests of the machine's node, which the simulator carries out before any other process runs.
    pub requests: Vec<Request>,
}

pub enum Request {
    Start(NodeId, Box<Loader>),
    Stop(NodeId),
    Kill(NodeId),
}

impl Machine {
    /// Creates a machine with empty disks and a new node ID.
    pub fn new(index: MachineIndex, environment: &Rc<Environment>) -> Self {
        let info = environment.new_node(format!("node-{index}"));
        Machine {
            index,
            environment: environment.clone(),
            data: Rc::new(RefCell::new(DataDirectory::new(info, environment))),
            hardware: Rc::default(),
            forbidden_plugin: Rc::default(),
            running_settings: Rc::default(),
            children: Rc::default(),
            transfers: Rc::default(),
        }
    }

    /// Records that a process on this machine has begun a step in the move of a store.
    pub fn begin_step(&self, name: &'static str, store: StoreId) {
        let machine = self.index;
        let step = StoreMoveStep {
            name,
            machine,
            store,
        };
        self.environment.steps.borrow_mut().push(step);
    }
}
