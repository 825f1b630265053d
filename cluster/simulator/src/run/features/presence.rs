//! Checks the events and the retained states of all clients outside the tenants.

use std::collections::BTreeMap;
use std::ops::Range;

use dunlin_topic::{TopicName, tenant};

use super::roaming::RoamingClient;
use super::workload::Workload;
use crate::client::{ClientEvent, PresenceEvent};
use crate::cluster::SimulatedNode;
use crate::incidents::GRACE_TIME;
use crate::process::Process;
use crate::rng::Rng;
use crate::run::world::World;
use crate::session_stores::Loss;
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

pub struct Presence {
    observer: RoamingClient,
    subscribed_at: Option<SimTime>,
    /// When the observer has lost its connection, and when it has got the next one.
    offline: Vec<Range<SimTime>>,
    /// Marks the client events that were published while the observer was offline, and that may therefore arrive very
    /// late. For each client ID, has one pair per reconnect of the observer: the client's latest event sequence number
    /// at the reconnect, and the time at which the observer had gone offline.
    missed: BTreeMap<String, Vec<(u64, SimTime)>>,
    /// The first delivery of each event with its time, by client ID.
    events: BTreeMap<String, Vec<(SimTime, PresenceEvent)>>,
}

impl Presence {
    pub fn new() -> Self {
        Presence {
            observer: RoamingClient::new("observer".into(), Some("$SYS/brokers/+/clients/+/+")),
            subscribed_at: None,
            offline: Vec::new(),
            missed: BTreeMap::new(),
            events: BTreeMap::new(),
        }
    }

    /// Records that the observer is connected.
    fn connected(&mut self, world: &World) {
        let now = world.cluster.now;
        let Some(since) = self
            .offline
            .iter()
            .find(|it| it.end > now)
            .map(|it| it.start)
        else {
            return;
        };
        for offline in &mut self.offline {
            offline.end = offline.end.min(now);
        }
        for client_id in client_ids(world) {
            let nodes = world.cluster.regular_nodes().iter();
            let states = nodes.filter_map(|node| state_on(node.running()?, client_id));
            if let Some(seq) = states.map(|state| state.seq).max() {
                let missed = self.missed.entry(client_id.into()).or_default();
                missed.push((seq, since));
            }
        }
    }

    /// Records an event. Unless a node has failed, it must be the successor of the client's previous event.
    fn received(&mut self, world: &World, event: PresenceEvent) -> Result<(), Violation> {
        if event.tenant.is_some() {
            return Err(ViolationKind::TenantsMixed.because(format!("the observer got {event:?}")));
        }
        let events = self.events.entry(event.client_id.clone()).or_default();
        // Events have QoS 1, so duplicates are allowed.
        if events.iter().any(|(_, known)| *known == event) {
            return Ok(());
        }
        let now = world.cluster.now;
        let incidents = &world.cluster.incidents;
        if let Some((at, previous)) = events.iter().max_by_key(|(_, known)| known.seq)
            && (event.seq <= previous.seq || event.is_connected == previous.is_connected)
        {
            let mut since = earliest_time_event_was_queued(&self.offline, *at);
            let mut missed = self.missed.get(&event.client_id).into_iter().flatten();
            let older = event.seq.min(previous.seq);
            if let Some((_, offline_since)) = missed.find(|(seq, _)| *seq >= older) {
                since = since.min(*offline_since);
            }
            let mut absences = incidents
                .outages_and_planned_stops(incidents.start_of_disruption_lasting_until(since), now);
            let may_follow_drop = event.seq > previous.seq + 1
                && world.drops.latest(&self.observer.client_id) >= Some(since);
            if absences.next().is_none() && !may_follow_drop {
                let description = format!("{event:?} follows {previous:?}");
                return Err(ViolationKind::PresenceWrong.because(description));
            }
        }
        events.push((now, event));
        Ok(())
    }

    /// Checks that there is a connect event for each CONNACK from `since` on, and a disconnect event for each ended
    /// connection.
    fn check_events(&self, world: &World, client_id: &str, since: SimTime) -> Result<(), String> {
        let events = self.events.get(client_id).into_iter().flatten();
        let connects = events
            .clone()
            .filter(|(at, event)| *at >= since && event.is_connected);
        let settled = world.cluster.incidents.settled_after(since);
        // The event is published between CONNECT and CONNACK, so that of an earlier CONNECT may precede the subscription.
        let accepted = world.accepted_at[client_id]
            .iter()
            .filter(|attempt| attempt.start >= since && attempt.end > settled)
            .count();
        let reported = connects.clone().count();
        if reported < accepted {
            return Err(format!(
                "{client_id} got {accepted} CONNACKs, but has {reported} connects"
            ));
        }
        let has_ended = |connect: &PresenceEvent| {
            events
                .clone()
                .any(|(_, event)| !event.is_connected && event.seq == connect.seq + 1)
        };
        let open: Vec<_> = connects
            .filter(|(at, connect)| *at > settled && !has_ended(connect))
            .collect();
        if open.len() > usize::from(is_connected(world, client_id)) {
            return Err(format!("connects without a disconnect: {open:.3?}"));
        }
        Ok(())
    }
}

impl Workload for Presence {
    fn random_action(&mut self, world: &mut World, rng: &mut Rng) {
        self.reconnect(world, rng);
    }

    fn reconnect(&mut self, world: &World, rng: &mut Rng) {
        self.observer.reconnect(world, rng);
    }

    fn poll(&mut self, world: &mut World, _: &mut Rng) -> Result<bool, Violation> {
        let (has_progress, events) = self.observer.poll(world)?;
        for event in events {
            match event {
                ClientEvent::Subscribed { granted: true, .. } => {
                    self.subscribed_at.get_or_insert(world.cluster.now);
                }
                ClientEvent::Closed => self.offline.push(world.cluster.now..SimTime::MAX),
                ClientEvent::Connected { .. } => self.connected(world),
                ClientEvent::Presence(event) => {
                    world.checker.counts.add("client events delivered");
                    self.received(world, event)?;
                }
                _ => {}
            }
        }
        Ok(has_progress)
    }

    fn reason_not_yet_recovered(&self, world: &World) -> Option<String> {
        // The cluster has only recovered once the retained state message of every client is right. That can take long:
        // if all nodes that knew a client's connection have failed, only a periodic scan of the state messages corrects
        // it.
        let problem = self.observer.reason_not_yet_recovered();
        problem.or_else(|| client_ids(world).find_map(|client_id| wrong_state(world, client_id)))
    }

    fn check(&mut self, world: &World) -> Result<(), Violation> {
        // Any node can publish the disconnect event on behalf of a failed node, so the rollback of any store can lose such
        // an event.
        let losses = world
            .rollbacks
            .iter()
            .filter(|rollback| rollback.loss == Loss::Changes);
        let recovered =
            losses.map(|rollback| world.cluster.incidents.settled_after(rollback.since));
        let since = recovered
            .chain(self.subscribed_at)
            .chain(world.drops.latest(&self.observer.client_id))
            .max()
            .unwrap_or_default();
        let since = since.min(world.cluster.now);
        let result =
            client_ids(world).try_for_each(|client_id| self.check_events(world, client_id, since));
        result.map_err(|description| ViolationKind::PresenceWrong.because(description))
    }
}

/// Returns the time since which an event that arrived at time `at` may have been queued in the session of the observer.
fn earliest_time_event_was_queued(offline: &[Range<SimTime>], at: SimTime) -> SimTime {
    let recent = offline
        .iter()
        .find(|offline| offline.end.saturating_add(GRACE_TIME) >= at);
    recent.map_or(at, |offline| offline.start.min(at))
}

fn client_ids(world: &World) -> impl Iterator<Item = &str> {
    let all = world.accepted_at.keys().map(String::as_str);
    all.filter(|client_id| tenant::of(client_id).is_none())
}

fn is_connected(world: &World, client_id: &str) -> bool {
    world.cluster.node_with_session(client_id, false).is_some()
}

fn state_on(process: &Process, client_id: &str) -> Option<PresenceEvent> {
    let topic = format!("$SYS/clients/{client_id}/state");
    let topic = TopicName::new(&topic).expect("the topic is valid");
    PresenceEvent::decode(process.router.retained_message(topic)?.payload())
}

/// Describes the first node whose retained state of a client is wrong.
fn wrong_state(world: &World, client_id: &str) -> Option<String> {
    let is_connected = is_connected(world, client_id);
    let is_wrong = |process: &Process| {
        state_on(process, client_id).is_some_and(|state| state.is_connected) != is_connected
    };
    let mut processes = world
        .cluster
        .regular_nodes()
        .iter()
        .map(SimulatedNode::running);
    let node = processes.position(|process| process.is_some_and(is_wrong))?;
    Some(format!(
        "node {node} has the wrong state for {client_id}, which is connected: {is_connected}"
    ))
}
