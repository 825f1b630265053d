//! The simulated cluster, with the state that clients and faults share.

use std::fmt;

use crate::checker::Checker;
use crate::client::{Client, ClientEvent};
use crate::cluster::Cluster;
use crate::counts::Trace;
use crate::device_log::DeviceLog;
use crate::incidents::MachineIndex;
use crate::rng::Rng;
use crate::run::full_disks::FullDisks;
use crate::violation::{Violation, ViolationKind, Violations};

pub struct World {
    pub cluster: Cluster,
    pub rng: Rng,
    pub checker: Checker,
    pub devices: DeviceLog,
    pub full_disks: FullDisks,
    /// Violations after which the run can continue.
    pub violations: Violations,
    /// Hash of all events that clients reported.
    pub trace: Trace,
    /// Number of machines that may join the cluster. The other machines join later or never.
    pub max_members: usize,
}

impl World {
    /// Sends and receives the packets of a client of `node`. Returns whether there were any.
    pub fn poll_client(
        &self,
        node: MachineIndex,
        client: &mut Client,
        events: &mut Vec<ClientEvent>,
    ) -> bool {
        let machine = &self.cluster.machines[node];
        match &machine.process {
            Some(_) if machine.is_paused => false,
            Some(process) => client.poll(process.now(), events),
            None => {
                events.push(ClientEvent::Closed);
                false
            }
        }
    }

    /// Logs an event of any client of `node`. `persistent_id` is the client ID if the session is persistent.
    ///
    /// # Errors
    /// The node has violated the protocol, or has served the client without a valid lease.
    pub fn observe(
        &mut self,
        client: fmt::Arguments<'_>,
        client_id: &str,
        is_persistent: bool,
        node: MachineIndex,
        event: &ClientEvent,
    ) -> Result<(), Violation> {
        let description = format!("{client} at node {node}: {event:?}");
        self.trace.add(description.as_bytes());
        self.cluster.log(|| description.clone());
        if is_persistent {
            self.check_holding(client_id, node, event);
        }
        let machine = &self.cluster.machines[node];
        // A node that relays a connection only passes on what the node with the session has sent.
        let is_relayed = || {
            let process = machine.process.as_ref();
            process.is_some_and(|process| !process.has_session(client_id))
        };
        match event {
            ClientEvent::ProtocolError(_) => Err(ViolationKind::ProtocolError.because(description)),
            ClientEvent::Connected
            | ClientEvent::Acknowledged { accepted: true, .. }
            | ClientEvent::Message { .. }
                if machine.has_missed_lease_end && !is_relayed() =>
            {
                Err(ViolationKind::SuspendedNodeServes.because(description))
            }
            _ => Ok(()),
        }
    }

    /// Checks the response to the CONNECT of a persistent session during a planned stop.
    fn check_holding(&mut self, client_id: &str, node: MachineIndex, event: &ClientEvent) {
        let cluster = &self.cluster;
        if let (Some(stop), ClientEvent::Refused { waited }) = (&cluster.planned_stop, event)
            && let Err(violation) =
                stop.check_refusal(client_id, node, *waited, cluster.now, &cluster.incidents)
        {
            self.violations.add(violation);
        }
    }

    /// Lets machines join the cluster through a node that is ready.
    pub fn join_machines(&mut self) {
        for node in 0..self.max_members {
            if self.cluster.can_join(node)
                && let Some(via) = self.random_ready_machine()
            {
                self.cluster.join(node, via);
            }
        }
    }

    pub fn is_ready(&self, node: MachineIndex) -> bool {
        let machine = &self.cluster.machines[node];
        let process = machine.process.as_ref().filter(|_| !machine.is_paused);
        process.is_some_and(|process| process.is_ready())
    }

    pub fn all_ready(&self) -> bool {
        (0..self.max_members).all(|node| self.is_ready(node))
    }

    pub fn random_machine(&mut self) -> MachineIndex {
        self.rng.below(self.cluster.machines.len() as u64) as usize
    }

    pub fn random_ready_machine(&mut self) -> Option<MachineIndex> {
        let nodes = 0..self.cluster.machines.len();
        let ready: Vec<_> = nodes.filter(|node| self.is_ready(*node)).collect();
        (!ready.is_empty()).then(|| self.rng.pick(&ready))
    }
}
