//! The faults of a simulated machine, and its membership in the cluster.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::pin::Pin;

use dunlin_log::{MemoryDisk, is_simulated_fault};
use dunlin_meta::{NodeId, StoreId};
use dunlin_node::ProposeError;

use crate::incidents::MachineIndex;
use crate::machine::Machine;
use crate::time::SimTime;

/// Free space below which a write to the session store may fail, which ends the process.
const NEARLY_FULL_BYTES: u64 = 1 << 20;

pub struct MachineState {
    pub machine: Machine,
    /// Content of the node's session store when its process last started, for `Bug::StaleStore`.
    pub(super) old_store: MemoryDisk,
    /// Since when the whole machine is suspended, so that its monotonic clock stands still.
    pub(super) suspended_since: Option<SimTime>,
    /// Size of the disk with the node's MQTT sessions while it is full.
    pub(super) capacity: Option<u64>,
    /// Whether the disk is stuck, so that no changes of MQTT sessions are written.
    pub(super) is_slow: bool,
    /// Logs that were damaged on this machine, until all their current copies are intact.
    pub damaged: BTreeSet<LogId>,
    /// Time until which streams from or to the machine are stalled.
    pub(super) stalled_until: SimTime,
    /// Since when the machine has had no fault and no process has started. `SimTime::MAX` while its disk has a fault.
    pub healthy_since: SimTime,
    pub(super) membership: Membership,
    /// The member that had this machine's name and was lost with its disk.
    pub(super) predecessor: Option<Predecessor>,
}

/// A log of which several machines have a copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogId {
    Metadata,
    Store(StoreId),
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LogId::Metadata => f.write_str("the metadata log"),
            LogId::Store(store) => write!(f, "store {store}"),
        }
    }
}

pub(super) enum Membership {
    NotMember,
    /// This machine has asked the machine with the given index to add it to the cluster. The future returns the result.
    Joining(
        MachineIndex,
        Pin<Box<dyn Future<Output = Result<(), ProposeError>>>>,
    ),
    Member,
    /// The machine is destroyed, and no new one has taken its place yet.
    Lost,
}

#[derive(Clone, Copy)]
pub(super) enum Predecessor {
    /// The new node takes the place of this member, and gets its store.
    Replace(NodeId),
    /// An operator removes this lost member before the new node joins. The new node therefore doesn't inherit the
    /// member's session store, which a failover instance on another machine continues to serve.
    Remove(NodeId),
}

impl MachineState {
    pub(super) fn new(machine: Machine) -> Self {
        MachineState {
            machine,
            old_store: MemoryDisk::default(),
            suspended_since: None,
            capacity: None,
            is_slow: false,
            damaged: BTreeSet::new(),
            stalled_until: SimTime::ZERO,
            healthy_since: SimTime::ZERO,
            membership: Membership::NotMember,
            predecessor: None,
        }
    }

    pub fn is_member(&self) -> bool {
        matches!(self.membership, Membership::Member)
    }

    /// Records that a fault of the machine has begun or ended.
    pub(super) fn update_health(&mut self, now: SimTime) {
        let has_disk_fault = self.is_slow
            || self.capacity.is_some()
            || !self.damaged.is_empty()
            || !self.machine.hardware.sync_time.get().is_zero();
        self.healthy_since = if has_disk_fault {
            SimTime::MAX
        } else {
            now.max(self.stalled_until)
        };
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.machine.data.borrow().own.store.used_bytes()
    }

    pub(super) fn apply_size_limit_to_store_disk(&self) {
        let store = &self.machine.data.borrow().own.store;
        store.set_capacity(self.capacity.unwrap_or(u64::MAX));
    }

    /// Returns whether an injected fault explains the error with which the process of the machine's node ends.
    pub(super) fn is_error_caused_by_injected_fault(&self, error: &io::Error) -> bool {
        let free = self.capacity.map(|it| it.saturating_sub(self.used_bytes()));
        is_simulated_fault(error) || free.is_some_and(|free| free < NEARLY_FULL_BYTES)
    }
}
