//! A simulated machine, with its disks and the process of its node.

use std::io;
use std::pin::Pin;

use dunlin_log::{MemoryDisk, is_simulated_fault};
use dunlin_meta::NodeInfo;
use dunlin_node::ProposeError;

use crate::incidents::MachineIndex;
use crate::process::{Disks, Process};
use crate::time::SimTime;

/// Free space below which a write to the session store may fail, which ends the process.
const NEARLY_FULL_BYTES: u64 = 1 << 20;

/// A machine that can run a node.
pub struct Machine {
    pub info: NodeInfo,
    pub(super) disks: Disks,
    /// Content of the node's session store when its process last started, for `Bug::StaleStore`.
    pub(super) old_store: MemoryDisk,
    pub process: Option<Process>,
    /// Whether the process is suspended.
    pub is_paused: bool,
    /// Since when the whole machine is suspended, so that its monotonic clock stands still.
    pub(super) suspended_since: Option<SimTime>,
    /// Whether the node was marked as down while its machine was suspended, and has not been marked as up since.
    pub has_missed_lease_end: bool,
    /// Whether the node is down according to the newest cluster state on any node.
    pub(super) is_marked_down: bool,
    /// Whether the node has a fault that is recorded as an incident.
    pub has_fault: bool,
    /// Whether the node has an outage that is recorded as an incident.
    pub has_outage: bool,
    /// Size of the disk with the node's MQTT sessions while it is full.
    pub(super) capacity: Option<u64>,
    /// Whether the disk with the node's MQTT sessions is stuck, so that no changes are written.
    pub is_slow: bool,
    /// Since when the machine has had no fault. `SimTime::MAX` while its disk is stuck or full.
    pub healthy_since: SimTime,
    pub(super) next_tick: SimTime,
    /// Index of the Raft log at which the node's cluster state was last compared with that of other nodes.
    pub(super) compared: u64,
    /// Whether the machine is a member of the cluster.
    pub(super) membership: Membership,
    /// Members of the cluster when the node joined.
    pub(super) members: Vec<NodeInfo>,
}

pub(super) enum Membership {
    NotMember,
    /// This machine has asked the machine with the given index to add it to the cluster. The future returns the result.
    Joining(
        MachineIndex,
        Pin<Box<dyn Future<Output = Result<(), ProposeError>>>>,
    ),
    Member,
}

impl Machine {
    pub fn is_running(&self) -> bool {
        self.process.is_some() && !self.is_paused
    }

    /// Records that a fault of the machine has begun or ended.
    pub(super) fn update_health(&mut self, now: SimTime) {
        let has_disk_fault = self.is_slow || self.capacity.is_some();
        self.healthy_since = if has_disk_fault { SimTime::MAX } else { now };
    }

    pub(super) fn apply_capacity(&self) {
        self.disks
            .store
            .set_capacity(self.capacity.unwrap_or(u64::MAX));
    }

    /// Returns whether an injected fault explains the error with which the process ends.
    pub(super) fn explains(&self, error: &io::Error) -> bool {
        let free = self
            .capacity
            .map(|it| it.saturating_sub(self.disks.store.used_bytes()));
        is_simulated_fault(error) || free.is_some_and(|free| free < NEARLY_FULL_BYTES)
    }
}
