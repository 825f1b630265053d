//! Last phase of a run, in which all faults are repaired and the cluster must recover.

use std::time::Duration;

use super::device::Device;
use super::feed_clients::FeedClient;
use super::{RECOVERY_TIMEOUT, Run, SETTLE_TIME, stores};
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

impl Run {
    /// Repairs all faults and waits until the cluster has recovered.
    pub(super) fn recover(&mut self) -> Result<(), Violation> {
        self.world.cluster.log(|| "repairing all faults".into());
        self.faults.end(&mut self.world);
        // A node that was suspended must first notice that the other nodes consider it down.
        self.run_for(Duration::from_secs(2))?;
        let end = self.world.cluster.now + RECOVERY_TIMEOUT;
        loop {
            self.wait_for_recovery(end)?;
            self.clients.close_abandoned();
            self.world.cluster.environment.moves_sessions.set(false);
            // Gives nodes time to deliver the messages that they have queued for each other.
            self.run_for(SETTLE_TIME)?;
            if self.reason_not_yet_recovered().is_none() {
                return Ok(());
            }
        }
    }

    /// Starts all nodes and connects all clients, and waits until no client waits for the cluster.
    fn wait_for_recovery(&mut self, end: SimTime) -> Result<(), Violation> {
        while let Some(problem) = self.reason_not_yet_recovered() {
            let world = &mut self.world;
            if world.cluster.now > end {
                return Err(ViolationKind::NotRecovered.because(format!(
                    "not recovered a minute after the last fault: {problem}"
                )));
            }
            for node in 0..world.max_members {
                world.cluster.start(node);
            }
            world.join_machines();
            self.clients.reconnect(world);
            self.workloads.reconnect(world);
            (self.feed_clients.iter_mut()).for_each(|it| it.reconnect(world));
            self.watchers.reconnect(world);
            if self.watchers.are_subscribed() {
                for device in &mut self.devices {
                    device.end_pause(world.cluster.now);
                    device.handle_deadline(world, false);
                }
            }
            self.run_for(Duration::from_millis(500))?;
        }
        Ok(())
    }

    /// Returns why the cluster has not recovered yet, or `None` if it has.
    fn reason_not_yet_recovered(&self) -> Option<String> {
        let mut nodes = 0..self.world.max_members;
        match nodes.find(|node| !self.world.is_ready(*node)) {
            Some(node) => Some(format!("node {node} is not ready")),
            None => self
                .clients
                .reason_not_yet_recovered()
                .or_else(|| stores::reason_not_yet_recovered(&self.world))
                .or_else(|| self.watchers.reason_not_yet_recovered())
                .or_else(|| self.workloads.reason_not_yet_recovered(&self.world))
                .or_else(|| {
                    self.devices
                        .iter()
                        .find_map(Device::reason_not_yet_recovered)
                })
                .or_else(|| {
                    (self.feed_clients.iter()).find_map(FeedClient::reason_not_yet_recovered)
                }),
        }
    }
}
