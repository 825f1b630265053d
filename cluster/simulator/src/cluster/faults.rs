//! Faults of the simulated machines and their network, and their repairs.

use dunlin_log::FaultyDisk;

use super::Cluster;
use super::planned_stop::PlannedStop;
use crate::bug::Bug;
use crate::incidents::{GRACE_TIME, IncidentKind, MachineIndex};
use crate::time::SimTime;

impl Cluster {
    /// Kills a node and destroys its MQTT sessions. After a restart, the node continues with the replica on another
    /// machine, as if that machine had lost power. Returns `false` if the node isn't running or has no replica.
    pub fn lose_store(&mut self, index: MachineIndex) -> bool {
        let Some(state) = self.history.values().next_back() else {
            return false;
        };
        let id = self.machines[index].info.id;
        let store_id = state.member(id).ok().map(|member| member.store);
        let follower = store_id
            .and_then(|store_id| Some((store_id, *state.store(store_id)?.followers.first()?)));
        let Some((store_id, follower)) =
            follower.filter(|_| self.machines[index].process.is_some())
        else {
            return false;
        };
        let uses_wrong_replica = self.bug == Some(Bug::WrongReplicaUsed);
        let replicas = self.machines.iter().filter_map(|machine| {
            let is_match = (machine.info.id == follower) != uses_wrong_replica;
            let replicas = machine.disks.replicas.lock();
            Some(
                replicas
                    .get(&store_id)
                    .filter(|_| is_match)?
                    .after_power_loss(),
            )
        });
        let replica = replicas.collect::<Vec<_>>().pop();
        self.crash(index, true);
        self.log(|| {
            format!("store of node {index} destroyed, continuing with the replica on {follower}")
        });
        // If the cluster metadata names a replica that doesn't exist, all sessions are lost, and the checker will
        // report it.
        self.machines[index].disks.store =
            FaultyDisk::with_content(&replica.unwrap_or_default(), self.rng.next());
        true
    }

    /// Starts a planned shutdown of the process of a machine.
    pub fn stop(&mut self, index: MachineIndex) {
        if let Some(process) = &self.machines[index].process {
            self.log(|| format!("node {index} shuts down"));
            let since = self.now.saturating_sub(GRACE_TIME);
            let is_only_fault = self.incidents.during(since, self.now).next().is_none();
            // In a cluster of two nodes, the other node may be left without a majority, and then refuses clients.
            let keeps_majority = self.machines.iter().filter(|it| it.is_running()).count() > 2;
            let planned_stop = (is_only_fault && keeps_majority).then(|| PlannedStop {
                node: index,
                started_at: self.now,
                client_ids: process.stored_client_ids(),
            });
            process.shut_down();
            self.incidents
                .begin(index, IncidentKind::Stopping, self.now);
            self.machines[index].next_tick = self.now;
            self.record_fault(index);
            self.planned_stop = planned_stop;
        }
    }

    /// Suspends the process of a machine. The process neither runs nor receives anything until it is resumed. With
    /// `stops_clock`, the whole machine is suspended: its monotonic clock stops, and its system clock jumps when it is
    /// resumed.
    pub fn pause(&mut self, index: MachineIndex, stops_clock: bool) {
        let machine = &mut self.machines[index];
        if machine.is_running() {
            machine.is_paused = true;
            self.network.pause(index);
            machine.suspended_since = stops_clock.then_some(self.now);
            self.record_fault(index);
            self.log(|| format!("node {index} suspended, clock stopped: {stops_clock}"));
        }
    }

    pub fn resume(&mut self, index: MachineIndex) {
        let machine = &mut self.machines[index];
        if std::mem::take(&mut machine.is_paused) {
            machine.update_health(self.now);
            if let Some(since) = machine.suspended_since.take()
                && let Some(process) = &mut machine.process
            {
                process.skip_time(self.now - since);
                if self.bug != Some(Bug::SystemClockStops) {
                    process.step_system_clock(self.now - since);
                }
                machine.has_missed_lease_end |= machine.is_marked_down;
            }
            self.network.resume(index);
            self.log(|| format!("node {index} resumed"));
        }
    }

    /// Sets whether the disk with a node's MQTT sessions is stuck, so that no changes are written.
    pub fn set_slow(&mut self, index: MachineIndex, is_slow: bool) {
        let machine = &mut self.machines[index];
        machine.is_slow = is_slow;
        machine.update_health(self.now);
        if is_slow {
            self.record_fault(index);
        }
        self.log(|| format!("disk of node {index} stuck: {is_slow}"));
    }

    /// Leaves only `free_bytes` on the disk with a node's MQTT sessions, or frees the disk if it is `None`.
    pub fn set_free_space(&mut self, index: MachineIndex, free_bytes: Option<u64>) {
        let machine = &mut self.machines[index];
        machine.capacity = free_bytes.map(|free| machine.disks.store.used_bytes() + free);
        machine.apply_capacity();
        machine.update_health(self.now);
        if free_bytes.is_some() {
            self.record_fault(index);
            self.incidents
                .begin(index, IncidentKind::FullDisk, self.now);
        } else {
            self.incidents.end(index, IncidentKind::FullDisk, self.now);
        }
        self.log(|| format!("free bytes on the disk of node {index}: {free_bytes:?}"));
    }

    /// Blocks all data that node `from` sends to node `to`, until [`Cluster::heal`] is called.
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
    pub fn break_link(&mut self, one: MachineIndex, other: MachineIndex) {
        self.network
            .break_link(self.machines[one].info.id, self.machines[other].info.id);
        self.record_fault(one);
        self.record_fault(other);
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
        let within = self.rng.below(12);
        let disk = &self.machines[index].disks.metadata;
        disk.crash_at(disk.operations() + within);
    }
}
