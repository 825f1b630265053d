//! Clients of managed users, which must not be served with missing or revoked users and rules.
//!
//! A change *binds* a process once the process has confirmed it, or has started or been marked as down after it. Until then,
//! the response to the operator lists the node as `missing`. No node accepts a login against the changes that bind it, and no
//! client gets a message against the changes that bound all processes when the message was published.

use std::collections::BTreeMap;

use dunlin_catalog::Catalog;
use dunlin_codec::Qos;

use super::catalog_changes::{GUARDED_FILTER, Object, ObjectKind, Operator};
use super::roaming::RoamingClient;
use super::workload::Workload;
use crate::checker::Retain;
use crate::client::ClientEvent;
use crate::incidents::NodeIndex;
use crate::rng::Rng;
use crate::run::world::World;
use crate::violation::{Violation, ViolationKind};

/// Number of the most recent users and rules that clients use.
const RECENT: usize = 4;

pub struct ManagedClients {
    operator: Operator,
    /// The first login has a name that the operator never creates.
    logins: Vec<Login>,
    publisher: RoamingClient,
    /// All published messages, by their number.
    messages: Vec<Published>,
    /// Version of the catalog at the last time at which each node was marked as down.
    versions_when_down: BTreeMap<NodeIndex, u64>,
    /// The operator makes a change in one of this number of steps.
    change_rarity: u64,
}

struct Login {
    /// Number of the user's object.
    user: Option<usize>,
    client: RoamingClient,
    /// Version that bound the client's node when the client connected.
    binding_version: u64,
}

struct Published {
    /// Number of the rule that denies the topic.
    rule: Option<usize>,
    /// Version that bound all processes.
    binding_version: u64,
}

impl ManagedClients {
    pub fn new(seed: u64) -> Self {
        let stranger = Login {
            user: None,
            client: RoamingClient::of_user("stranger".into(), GUARDED_FILTER, false),
            binding_version: 0,
        };
        ManagedClients {
            operator: Operator::default(),
            logins: vec![stranger],
            publisher: RoamingClient::new("guarded-publisher".into(), None),
            messages: Vec::new(),
            versions_when_down: BTreeMap::new(),
            change_rarity: Rng::new(seed.rotate_left(40)).pick(&[2, 6, 12]),
        }
    }

    /// Returns the newest version that binds the process of a node, or `None` if no process could serve clients.
    fn version_binding(&self, world: &World, node: NodeIndex) -> Option<u64> {
        let process = world.cluster.nodes[node].process.as_ref()?;
        if process.is_store_copier_process() {
            return None;
        }
        let when_down = self.versions_when_down.get(&node).copied().unwrap_or(0);
        let confirmed = process.catalog().current().version;
        Some(confirmed.max(process.version_at_start).max(when_down))
    }

    /// Returns whether the catalog with this version refuses a user.
    fn is_locked_out(&self, user: Option<usize>, version: u64) -> bool {
        let objects = &self.operator.objects;
        let is_included = |change: Option<u64>| change.is_some_and(|change| change <= version);
        match user {
            Some(user) => is_included(objects[user].deleted),
            None => objects
                .iter()
                .any(|object| object.kind != ObjectKind::Rule && is_included(object.created)),
        }
    }

    /// Connects an offline client to a random node, which may still be starting or be cut off.
    fn connect(&mut self, index: usize, world: &World, rng: &mut Rng) {
        let node = rng.below(world.max_members as u64) as usize;
        if self.logins[index].client.is_offline()
            && world.cluster.nodes[node].is_running()
            && let Some(version) = self.version_binding(world, node)
        {
            let login = &mut self.logins[index];
            login.binding_version = version;
            login.client.connect_to(world, node);
        }
    }

    fn publish(&mut self, world: &World, rng: &mut Rng) {
        let objects = self.operator.objects.iter().rev();
        let mut rules = objects.filter(|object| object.kind == ObjectKind::Rule);
        let rule = rules.nth(rng.below(RECENT as u64) as usize);
        let topic = rule.map_or("$guarded/open".into(), Object::name);
        let nodes = 0..world.cluster.nodes.len();
        let versions = nodes.filter_map(|node| self.version_binding(world, node));
        let acknowledged = world.cluster.environment.acknowledged_version.get();
        let published = Published {
            rule: rule.map(|rule| rule.number),
            binding_version: versions.fold(acknowledged, u64::min),
        };
        if let Some((client, now)) = self.publisher.connected(world) {
            let number = self.messages.len() as u64;
            world
                .cluster
                .log(|| format!("guarded message {number} published to {topic}"));
            client.publish(now, &topic, Qos::AtLeastOnce, Retain::No, number);
            self.messages.push(published);
        }
    }

    /// Creates the clients of new users.
    fn add_logins(&mut self) {
        for object in &self.operator.objects {
            let user = Some(object.number);
            if object.kind == ObjectKind::User
                && object.created.is_some()
                && self.logins.iter().all(|login| login.user != user)
            {
                let is_persistent = object.number % 4 != 3;
                let client = RoamingClient::of_user(object.name(), GUARDED_FILTER, is_persistent);
                self.logins.push(Login {
                    user,
                    client,
                    binding_version: 0,
                });
            }
        }
    }

    fn is_promised(&self, login: &Login) -> bool {
        login
            .user
            .is_some_and(|user| self.operator.objects[user].is_promised())
    }

    fn check_event(
        &self,
        login: &Login,
        event: &ClientEvent,
        world: &mut World,
    ) -> Result<(), Violation> {
        let name = &login.client.client_id;
        let counts = &mut world.checker.counts;
        let is_locked_out = || self.is_locked_out(login.user, login.binding_version);
        let problem = match *event {
            ClientEvent::Connected { .. } if is_locked_out() => {
                format!(
                    "{name} has logged in, although version {} refuses it",
                    login.binding_version
                )
            }
            ClientEvent::Refused { .. } if is_locked_out() => {
                counts.add("logins refused by the catalog");
                return Ok(());
            }
            ClientEvent::Message { number, .. } => {
                counts.add("messages delivered to managed users");
                let message = &self.messages[number as usize];
                let version = message.binding_version;
                let rule = message.rule.map(|rule| &self.operator.objects[rule]);
                let is_denied =
                    rule.is_some_and(|rule| rule.is_promised() && rule.created <= Some(version));
                if !is_denied && !self.is_locked_out(login.user, version) {
                    return Ok(());
                }
                format!(
                    "{name} got the guarded message {number}, although version {version} denies that"
                )
            }
            _ => return Ok(()),
        };
        Err(ViolationKind::AccessNotEnforced.because(problem))
    }
}

impl Workload for ManagedClients {
    fn add_to_backup(&mut self, catalog: &mut Catalog, _: &World, rng: &mut Rng) {
        self.operator.add_to_backup(catalog, rng);
    }

    fn act_while_joining(&mut self, world: &mut World, rng: &mut Rng) {
        self.add_logins();
        for index in 0..self.logins.len() {
            self.connect(index, world, rng);
        }
    }

    fn random_action(&mut self, world: &mut World, rng: &mut Rng) {
        if rng.one_in(self.change_rarity) {
            self.operator.request_change(world, rng);
        }
        self.add_logins();
        let age = rng.below(RECENT as u64 + 1) as usize;
        let index = self.logins.len().saturating_sub(age + 1);
        let index = if rng.one_in(8) { 0 } else { index };
        if rng.one_in(4) {
            self.logins[index].client.close(world);
        }
        self.connect(index, world, rng);
        self.publisher.reconnect(world, rng);
        if rng.one_in(2) {
            self.publish(world, rng);
        }
    }

    fn reconnect(&mut self, world: &World, rng: &mut Rng) {
        self.add_logins();
        for index in 0..self.logins.len() {
            if self.is_promised(&self.logins[index]) {
                self.connect(index, world, rng);
            }
        }
    }

    fn poll(&mut self, world: &mut World, _: &mut Rng) -> Result<bool, Violation> {
        self.operator.poll(world);
        if let Some(logged) = world.cluster.state().and_then(|state| state.access()) {
            for (index, node) in world.cluster.nodes.iter().enumerate() {
                if node.is_marked_down {
                    self.versions_when_down.insert(index, logged.version);
                }
            }
        }
        let (mut has_progress, _) = self.publisher.poll(world)?;
        for index in 0..self.logins.len() {
            let may_lose_session = !self.is_promised(&self.logins[index]);
            let client = &mut self.logins[index].client;
            client.may_lose_session = may_lose_session;
            let (has_received, events) = client.poll(world)?;
            has_progress |= has_received;
            for event in &events {
                self.check_event(&self.logins[index], event, world)?;
            }
        }
        Ok(has_progress)
    }

    fn reason_not_yet_recovered(&self, world: &World) -> Option<String> {
        let mut promised = self.logins.iter().filter(|login| self.is_promised(login));
        let waiting = promised.find_map(|login| login.client.reason_not_yet_recovered());
        waiting.or_else(|| self.operator.reason_not_yet_recovered(world))
    }

    fn check(&mut self, world: &World) -> Result<(), Violation> {
        for index in 0..self.logins.len() {
            let is_locked_out = self.is_locked_out(self.logins[index].user, u64::MAX);
            let client = &mut self.logins[index].client;
            if is_locked_out && client.connected(world).is_some() {
                let description = format!("{} is still connected without a user", client.client_id);
                return Err(ViolationKind::AccessNotEnforced.because(description));
            }
        }
        self.operator.check(world)
    }
}
