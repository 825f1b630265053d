//! Faults of the simulated machines and their network, and their repairs.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Cluster;
use super::machine::LogId;
use super::node::Phase;
use super::planned_stop::PlannedStop;
use crate::bug::Bug;
use crate::incidents::{IncidentKind, MachineIndex, NodeIndex};
use crate::machine::ClockError;
use crate::time::SimTime;

impl Cluster {
    /// Starts a planned shutdown of the node of a machine.
    pub fn stop(&mut self, index: MachineIndex) {
        if !self.nodes[index].is_started() {
            return;
        }
        // In a cluster of two nodes, the other node may be left without a majority, and then refuses clients.
        let keeps_majority = self
            .regular_nodes()
            .iter()
            .filter(|it| it.is_running())
            .count()
            > 2;
        let process = self.nodes[index].process.as_ref();
        let planned_stop = process
            .filter(|_| self.is_settled() && keeps_majority)
            .map(|process| PlannedStop {
                node: index,
                started_at: self.now,
                client_ids: process.stored_client_ids(),
                machines: self.machines.len(),
            });
        self.record_fault(index);
        self.stop_process(index);
        self.planned_stop = planned_stop;
    }

    /// Suspends the processes on a machine. They neither run nor receive anything until they are resumed. With
    /// `stops_clock`, the whole machine is suspended: its monotonic clock stops, and its system clock jumps when it is
    /// resumed.
    pub fn pause(&mut self, index: MachineIndex, stops_clock: bool) {
        if self.nodes[index].is_running() {
            for node in self.nodes_on(index) {
                self.nodes[node].is_paused = true;
            }
            self.network.pause(index);
            self.machines[index].suspended_since = stops_clock.then_some(self.now);
            self.record_fault(index);
            self.log(|| format!("machine {index} suspended, clock stopped: {stops_clock}"));
        }
    }

    pub fn resume(&mut self, index: MachineIndex) {
        if !self.nodes[index].is_paused {
            return;
        }
        self.machines[index].update_health(self.now);
        let since = self.machines[index].suspended_since.take();
        for node in self.nodes.iter_mut().filter(|node| node.machine == index) {
            node.is_paused = false;
            if let (Some(since), Some(process)) = (since, &mut node.process) {
                process.skip_time(self.now - since);
                if !self.environment.has_bug(Bug::SystemClockStops) {
                    process.step_system_clock(self.now - since);
                }
                node.has_missed_lease_end |= node.is_marked_down;
            }
        }
        self.network.resume(index);
        self.log(|| format!("machine {index} resumed"));
    }

    /// Sets whether the disk of a machine is stuck, so that no changes of its MQTT sessions are written.
    pub fn set_slow(&mut self, index: MachineIndex, is_slow: bool) {
        let machine = &mut self.machines[index];
        machine.is_slow = is_slow;
        machine.update_health(self.now);
        if is_slow {
            self.record_fault(index);
        }
        self.record_disk_speed(index);
        self.log(|| format!("disk of machine {index} stuck: {is_slow}"));
    }

    /// Sets the time that each sync takes on a machine.
    pub fn set_sync_time(&mut self, index: MachineIndex, time: Duration) {
        let state = &mut self.machines[index];
        state.machine.hardware.sync_time.set(time);
        state.update_health(self.now);
        if !time.is_zero() {
            self.record_fault(index);
        }
        self.record_disk_speed(index);
        self.log(|| format!("syncs on machine {index} take {time:?}"));
    }

    fn record_disk_speed(&mut self, index: MachineIndex) {
        let state = &self.machines[index];
        let is_slow = state.is_slow || !state.machine.hardware.sync_time.get().is_zero();
        for node in self.nodes_on(index) {
            if is_slow {
                self.begin_incident(node, IncidentKind::SlowDisk);
            } else {
                self.incidents.end(node, IncidentKind::SlowDisk, self.now);
            }
        }
    }

    /// Sets the system clock of a machine. Its nodes may mistake a jump of the clock for a suspension, and wait for a new
    /// lease.
    pub fn set_clock_error(&mut self, index: MachineIndex, error: ClockError) {
        let state = &mut self.machines[index];
        state.machine.hardware.clock_error.set(error);
        state.update_health(self.now);
        self.record_fault(index);
        self.log(|| format!("system clock of machine {index} set: {error:?}"));
    }

    /// Records that a machine's copy of a log was damaged. The fault lasts until [`Cluster::record_repair`].
    pub fn record_damage(&mut self, index: MachineIndex, log: LogId) {
        self.machines[index].damaged.insert(log);
        self.machines[index].update_health(self.now);
        self.record_fault(index);
    }

    pub fn record_repair(&mut self, log: LogId) {
        for state in &mut self.machines {
            if state.damaged.remove(&log) {
                state.update_health(self.now);
            }
        }
        self.log(|| format!("{log} is intact again"));
    }

    pub fn damaged_logs(&self) -> BTreeSet<LogId> {
        let logs = self.machines.iter().flat_map(|state| &state.damaged);
        logs.copied().collect()
    }

    /// Cuts the power of a machine, also if its node is stopped.
    pub fn cut_power(&mut self, index: MachineIndex) {
        if self.machines[index].is_member() {
            self.record_fault(index);
            self.end_processes(index, true);
        }
    }

    /// Stalls the streams with which a machine replicates its stores, as if the disks of all other nodes hung.
    pub fn stall_replication(&mut self, index: MachineIndex, until: SimTime) {
        let machine = &mut self.machines[index];
        machine.stalled_until = machine.stalled_until.max(until);
        machine.update_health(self.now);
        self.network.stall_bulk_data(index, machine.stalled_until);
        self.record_fault(index);
        self.log(|| format!("replication from machine {index} stalled until {until:.3?}"));
    }

    /// Stalls the streams without bulk data from one machine to another, as a long backlog would. They carry the queued
    /// messages.
    pub fn stall_streams(&mut self, from: MachineIndex, to: MachineIndex, until: SimTime) {
        self.network.stall_streams(from, to, until);
        for index in [from, to] {
            let machine = &mut self.machines[index];
            machine.stalled_until = machine.stalled_until.max(until);
            machine.update_health(self.now);
            self.record_fault(index);
        }
        self.log(|| format!("streams from machine {from} to {to} stalled until {until:.3?}"));
    }

    /// Leaves only `free_bytes` on the disk of a machine, or frees the disk if it is `None`.
    pub fn set_free_space(&mut self, index: MachineIndex, free_bytes: Option<u64>) {
        let machine = &mut self.machines[index];
        machine.capacity = free_bytes.map(|free| machine.used_bytes() + free);
        machine.apply_size_limit_to_store_disk();
        machine.update_health(self.now);
        if free_bytes.is_some() {
            self.record_fault(index);
        }
        for node in (0..self.nodes.len()).filter(|node| self.nodes[*node].machine == index) {
            match free_bytes {
                Some(_) if self.nodes[node].is_in(Phase::Over) => {}
                Some(_) => self.incidents.begin(node, IncidentKind::FullDisk, self.now),
                None => self.incidents.end(node, IncidentKind::FullDisk, self.now),
            }
        }
        self.log(|| format!("free bytes on the disk of machine {index}: {free_bytes:?}"));
    }

    /// Blocks all data that machine `from` sends to machine `to`, until [`Cluster::heal`] is called.
    pub fn block(&mut self, from: MachineIndex, to: MachineIndex) {
        if from != to {
            self.network.block(from, to);
            self.connected_since = SimTime::MAX;
            self.record_fault(from);
            self.record_fault(to);
        }
    }

    pub fn heal(&mut self) {
        self.log(|| "network repaired".into());
        self.network.heal();
        self.connected_since = self.now;
    }

    /// Breaks the link between two nodes, which then reconnect.
    pub fn break_link(&mut self, one: NodeIndex, other: NodeIndex) {
        self.network
            .break_link(self.nodes[one].id(), self.nodes[other].id());
        for node in [one, other] {
            if self.machines[self.nodes[node].machine].is_member() {
                self.record_node_fault(node);
            }
        }
        self.connected_since = self.connected_since.max(self.now);
    }

    /// Blocks all data that machines on the side `true` send to the other side. Unless the partition `is_one_way`, also
    /// blocks the opposite direction.
    pub fn partition(&mut self, sides: &[bool], is_one_way: bool) {
        self.log(|| {
            format!("network partitioned: {sides:?}, only from true to false: {is_one_way}")
        });
        for from in (0..sides.len()).filter(|from| sides[*from] || !is_one_way) {
            for to in (0..sides.len()).filter(|to| sides[*to] != sides[from]) {
                self.block(from, to);
            }
        }
    }

    /// Makes the disk with a node's Raft log fail at one of its next operations, which crashes the process.
    pub fn crash_at_write(&mut self, index: MachineIndex) {
        let within = self.environment.rng.borrow_mut().below(12);
        let disk = &self.machines[index].machine.data.borrow().own.metadata;
        disk.crash_at(disk.operations() + within);
    }
}
