//! The simulated cluster, with the state that clients and faults share.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use dunlin_meta::StoreId;
use dunlin_router::Partition;
use dunlin_topic::tenant;

use crate::checker::Checker;
use crate::client::{Client, ClientEvent};
use crate::cluster::{Cluster, MachineLossEffect};
use crate::counts::EventHash;
use crate::device_log::DeviceLog;
use crate::features::{QUOTA_BYTES, TENANTS};
use crate::feed_log::FeedLog;
use crate::incidents::{IncidentKind, MachineIndex};
use crate::rng::Rng;
use crate::run::drops::Drops;
use crate::run::full_disks::FullDisks;
use crate::run::unrecorded_retained::{Fate, UnrecordedRetained};
use crate::session_stores::{ClientIds, Loss, Rollback, SessionStores};
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind, Violations};

pub const WATCHER_COUNT: usize = 2;

pub struct World {
    pub cluster: Cluster,
    pub rng: Rng,
    pub checker: Checker,
    pub devices: DeviceLog,
    pub feeds: FeedLog,
    pub full_disks: FullDisks,
    pub drops: Drops,
    /// Violations after which the run can continue.
    pub violations: Violations,
    /// Hash of all events that clients reported.
    pub trace: EventHash,
    /// Number of machines that may join the cluster. The other machines join later or never.
    pub max_members: usize,
    /// When each watcher received its SUBACK. `SimTime::MAX` before.
    pub watchers_subscribed_at: [SimTime; WATCHER_COUNT],
    /// When each persistent session received its first CONNACK.
    pub sessions_begun_at: BTreeMap<String, SimTime>,
    /// Client IDs of the persistent sessions that may be lost, because they were created after the last update of an
    /// outdated replica from which their store has continued.
    pub rolled_back_sessions: BTreeSet<String>,
    /// Times from CONNECT to CONNACK of each client's accepted connections.
    pub accepted_at: BTreeMap<String, Vec<Range<SimTime>>>,
    pub session_stores: SessionStores,
    pub rollbacks: Vec<Rollback>,
    /// Retained messages of lost machines that only exist in the memory of other nodes.
    pub unrecorded_retained: Vec<UnrecordedRetained>,
    /// Machine whose node an operator is removing.
    pub leaving: Option<MachineIndex>,
}

impl World {
    /// Sends and receives the packets of a client of `node`. Returns whether there were any.
    pub fn poll_client(
        &self,
        node: MachineIndex,
        client: &mut Client,
        events: &mut Vec<ClientEvent>,
    ) -> bool {
        let machine = &self.cluster.nodes[node];
        match &machine.process {
            Some(_) if machine.is_paused => false,
            Some(process) => client.poll(process.now(), events),
            None => {
                events.push(ClientEvent::Closed);
                false
            }
        }
    }

    /// Logs an event of any client of `node`.
    ///
    /// # Errors
    /// The node has violated the protocol, or has served the client without a valid lease.
    pub fn record_and_check_client_event(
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
        if let ClientEvent::Connected { waited } = event {
            let now = self.cluster.now;
            self.accepted_at
                .entry(client_id.into())
                .or_default()
                .push(now.saturating_sub(*waited)..now);
            self.locate_sessions();
        }
        if is_persistent {
            self.check_connect_during_planned_stop(client_id, node, event);
            if *event == ClientEvent::SessionLost {
                self.sessions_begun_at.remove(client_id);
            } else if matches!(event, ClientEvent::Connected { .. }) {
                self.sessions_begun_at
                    .entry(client_id.into())
                    .or_insert(self.cluster.now);
            }
        }
        let machine = &self.cluster.nodes[node];
        // A node that relays a connection only passes on what the node with the session has sent.
        let is_relayed = || {
            let process = machine.process.as_ref();
            process.is_some_and(|process| !process.has_session(client_id))
        };
        match event {
            ClientEvent::ProtocolError(_) => Err(ViolationKind::ProtocolError.because(description)),
            ClientEvent::SessionLost if !self.rolled_back_sessions.remove(client_id) => {
                Err(ViolationKind::ProtocolError.because(description))
            }
            ClientEvent::Connected { .. }
            | ClientEvent::Acknowledged { accepted: true, .. }
            | ClientEvent::Message { .. }
            | ClientEvent::Job { .. }
            | ClientEvent::Replayed { .. }
                if machine.has_missed_lease_end && !is_relayed() =>
            {
                Err(ViolationKind::SuspendedNodeServes.because(description))
            }
            _ => Ok(()),
        }
    }

    /// Checks the response to the CONNECT of a persistent session during a planned stop.
    fn check_connect_during_planned_stop(
        &mut self,
        client_id: &str,
        node: MachineIndex,
        event: &ClientEvent,
    ) {
        let cluster = &self.cluster;
        // A node that has missed the check of new managed settings refuses all clients until it has switched to them.
        let process = cluster.nodes[node].process.as_ref();
        if process.is_some_and(|process| process.catalog().settings.is_outdated()) {
            return;
        }
        let replication = cluster.environment.settings.replication;
        let min_copies = replication.min_copies.unwrap_or(replication.copies.min(2));
        let held_at = |node| {
            cluster.copies.last_time_store_had_copies_below(
                cluster.store_of(node)?,
                min_copies,
                cluster.now,
            )
        };
        if let (Some(stop), ClientEvent::Refused { waited }) = (&cluster.planned_stop, event)
            && let Err(violation) = stop.check_refusal(
                client_id,
                node,
                *waited,
                cluster.now,
                &cluster.incidents,
                cluster.network.congested_at().max(held_at(stop.node)),
            )
        {
            self.violations.add(violation);
        }
    }

    /// Destroys a machine with all its data, and returns `true`. Does nothing and returns `false` if that could lose
    /// more than the checks can excuse, such as the last copy of a store or the Raft majority.
    pub fn lose_machine(&mut self, machine: MachineIndex) -> bool {
        let damage = self.cluster.effect_of_losing(machine);
        match damage {
            MachineLossEffect::Fatal => return false,
            // `damage` still counts the vote and the copies of the node that is being removed, so it may be too optimistic.
            _ if self.leaving.is_some() => return false,
            // With `min_copies` above 1, a store acknowledges nothing without a current replica, so the outdated
            // replica lacks no acknowledged data.
            MachineLossEffect::ChangesSince(since) if self.needs_replicas_since(since) => {}
            MachineLossEffect::ChangesSince(degraded_at) => {
                // The loss can include messages published before the replica became outdated, because incidents may
                // have kept them queued on other nodes until then. So go back to the time since which messages may have
                // been delayed.
                let since = self
                    .cluster
                    .incidents
                    .start_of_disruption_lasting_until(degraded_at);
                if self.watchers_subscribed_at.iter().any(|at| *at >= since) {
                    return false;
                }
                let stores = self
                    .cluster
                    .copies
                    .stores_with_last_copy_on(self.cluster.nodes[machine].id());
                self.roll_back(Loss::Changes, &stores, since);
                if let Some(since) = self.only_available_since(machine) {
                    // No other node has received the retained messages of that time.
                    let numbers = self.checker.rolled_back_since(since);
                    self.checker
                        .record_retained_copies_lost(&numbers, self.cluster.now);
                }
                let numbers = self.checker.rolled_back_since(degraded_at);
                let unrecorded = UnrecordedRetained::new(&self.cluster, machine, stores, numbers);
                self.unrecorded_retained.push(unrecorded);
            }
            MachineLossEffect::None => {}
        }
        self.checker.counts.add(match damage {
            MachineLossEffect::None => "machines lost",
            _ => "machines lost without a current replica",
        });
        let replication = self.cluster.environment.settings.replication;
        if (replication.copies, replication.min_copies) == (3, None) {
            let mut others = self.cluster.nodes.iter().filter(|it| it.machine != machine);
            self.checker.counts.add(if others.any(|it| it.is_paused) {
                "machines lost with default settings while another hangs"
            } else {
                "machines lost with default settings"
            });
        }
        // Queues and streams only move when their node is removed, so runs that have them remove the lost node more often
        // than they replace it.
        let is_removed = self.rng.one_in(4) != self.cluster.environment.settings.features.has_feeds;
        self.cluster.lose_machine(machine, is_removed);
        true
    }

    /// Returns whether stores may have acknowledged nothing without a replica since `time`.
    fn needs_replicas_since(&self, time: SimTime) -> bool {
        match self.cluster.environment.settings.replication.min_copies {
            Some(count) => count > 1,
            None => self.cluster.copies.is_large_since(time),
        }
    }

    /// Returns the time since which all nodes on other machines are marked as down, or `None` if one of them is not.
    fn only_available_since(&self, machine: MachineIndex) -> Option<SimTime> {
        let state = self.cluster.state()?;
        let mut since = None;
        for node in &self.cluster.nodes {
            if node.machine == machine {
                continue;
            }
            if state.is_up(node.id()) {
                return None;
            }
            since = since.max(Some(node.marked_down_at));
        }
        since
    }

    /// Tells the checks that stores continue from outdated replicas.
    pub fn roll_back(&mut self, loss: Loss, stores: &[StoreId], since: SimTime) {
        self.locate_sessions();
        let clients = self.session_stores.clients(stores, since);
        let rollback = Rollback {
            loss,
            since,
            clients,
        };
        self.cluster.log(|| format!("{rollback:?}"));
        self.checker.roll_back(&rollback);
        self.devices
            .roll_back(&rollback, WATCHER_COUNT, &self.cluster.incidents);
        self.feeds.roll_back(&rollback);
        for (client_id, begun_at) in &self.sessions_begun_at {
            if loss == Loss::Changes
                && *begun_at >= since
                && rollback.clients.contains(client_id.as_str())
            {
                self.rolled_back_sessions.insert(client_id.clone());
            }
        }
        self.rollbacks.push(rollback);
    }

    /// Returns whether any store has continued from an outdated replica since `time`, or in a disruption that lasted
    /// until then.
    pub fn may_be_rolled_back(&self, time: SimTime) -> bool {
        let incidents = &self.cluster.incidents;
        let mut rollbacks = self.rollbacks.iter();
        // `since` is `GRACE_TIME` before the first incident of the disruption.
        rollbacks.any(|rollback| incidents.settled_after(rollback.since) >= time)
    }

    /// Records the stores that currently have each session.
    pub fn locate_sessions(&mut self) {
        let processes = self
            .cluster
            .nodes
            .iter()
            .filter_map(|node| node.process.as_ref());
        let sessions = processes.flat_map(|process| {
            let store = process.node.store_id();
            let sessions = process.router.list_sessions(usize::MAX).into_iter();
            let loaded = sessions.map(|session| session.client_id.clone());
            let client_ids = loaded.chain(process.unloaded_client_ids());
            client_ids.filter_map(move |client_id| Some((store?, client_id)))
        });
        self.session_stores.update(sessions, self.cluster.now);
    }

    /// Tells the checks whose messages the nodes have dropped. Without a small disk budget, no drop is excused.
    pub fn observe_drops(&mut self) {
        let environment = &self.cluster.environment;
        if !environment.settings.features.has_quotas {
            return;
        }
        for recipient in self.drops.observe(environment) {
            self.cluster.log(|| format!("drop for {recipient}"));
            if Partition::strip_from(&recipient) == "$stream.jobs" {
                self.checker.counts.add("drops for the stream of jobs");
            }
            self.checker.record_drop(&recipient);
            self.devices.record_drop(&recipient, WATCHER_COUNT);
            self.feeds.record_drop(&recipient);
        }
    }

    /// Tells the checks which retained messages of lost machines have ended with the last process that had them.
    pub fn observe_unrecorded_retained(&mut self) {
        self.unrecorded_retained.retain_mut(|unrecorded| {
            let fate = unrecorded.observe(&self.cluster);
            if fate == Fate::Lost {
                let numbers = &unrecorded.numbers;
                self.cluster
                    .log(|| format!("all nodes that had the messages {numbers:?} have ended"));
                self.checker
                    .record_retained_copies_lost(numbers, unrecorded.lost_at);
            }
            fate == Fate::InMemory
        });
    }

    /// Tells the checks which nodes have published wills in the latest step of the cluster.
    pub fn observe_wills(&mut self) {
        for &(node, number) in &self.cluster.published_wills {
            self.devices.will_published(number, node, self.cluster.now);
        }
    }

    /// Returns the clients whose messages may be refused now.
    pub fn clients_that_may_be_refused(&self) -> ClientIds {
        let mut clients = self.clients_with_full_disk();
        clients.extend(self.clients_with_full_budget());
        clients
    }

    /// Returns the clients whose messages may be refused because of the disk budget or a quota. Declared queues and the
    /// queues for other nodes refuse messages when they reach the space that is promised to tenants.
    pub fn clients_with_full_budget(&self) -> ClientIds {
        if !self.cluster.environment.settings.features.has_quotas {
            return ClientIds::new();
        }
        let nodes = self.cluster.nodes.iter();
        let mut stores = nodes.filter_map(|node| node.process.as_ref()?.store());
        let promised: u64 = QUOTA_BYTES.iter().sum();
        let is_short = stores.any(|store| {
            let space = store.backlog_space();
            space.used + promised >= space.full_threshold_bytes()
        });
        let may_be_refused = |client_id: &&String| match tenant::of(client_id) {
            Some(tenant) => tenant != TENANTS[0],
            None => is_short,
        };
        let clients = self.accepted_at.keys().filter(may_be_refused);
        clients.map(|client_id| client_id.as_str().into()).collect()
    }

    /// Returns the clients whose messages are refused, because their session is on a full disk.
    fn clients_with_full_disk(&self) -> ClientIds {
        let now = self.cluster.now;
        let incidents = self.cluster.incidents.during(now, now);
        let full = incidents.filter(|incident| incident.kind == IncidentKind::FullDisk);
        let stores: Vec<_> = full
            .filter_map(|incident| self.cluster.store_of(incident.node))
            .collect();
        self.session_stores.clients(&stores, now)
    }

    /// Lets machines join the cluster, if possible through a node that is ready.
    pub fn join_machines(&mut self) {
        for node in 0..self.max_members {
            if self.cluster.can_join(node)
                && let Some(via) = self.random_seed_machine()
            {
                self.cluster.join(node, via);
            }
        }
    }

    /// Returns a machine that a new machine can ask to add it to the cluster. Falls back to a node that is not ready: if a
    /// lost machine had the only other copy of a store with a torn log, it is possible that no node becomes ready until that
    /// machine is replaced. A restored node is also asked while it starts.
    fn random_seed_machine(&mut self) -> Option<MachineIndex> {
        self.random_ready_machine().or_else(|| {
            let cluster = &self.cluster;
            let may_be_asked = |node: &MachineIndex| {
                let process = cluster.nodes[*node].running();
                process.is_some_and(|process| {
                    process.is_store_copier_process()
                        || process.is_start_overdue()
                        || process.awaits_import()
                })
            };
            let unready: Vec<_> = (0..cluster.machines.len()).filter(may_be_asked).collect();
            (!unready.is_empty()).then(|| self.rng.pick(&unready))
        })
    }

    pub fn is_ready(&self, node: MachineIndex) -> bool {
        let process = self.cluster.nodes[node].running();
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
