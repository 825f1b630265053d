//! Checks that stores fail over in time and return, and that replicas receive only what they lack.

use std::time::Duration;

use dunlin_meta::StoreId;

use crate::process::Process;
use crate::run::world::World;
use crate::time::SimTime;
use crate::violation::ViolationKind;

/// Time that a takeover may need in addition to `cluster.takeover` and to loading the store.
const TAKEOVER_MARGIN: Duration = Duration::from_secs(5);
/// Number of bytes that one replication connection may overwrite with identical bytes before that counts as needless
/// copying. A few are tolerated, because new data can match the replica's old data by chance.
const MAX_REPEATED_BYTES: u64 = 1024;

#[derive(Default)]
pub struct Stores {
    /// Time by which the store of a node that has crashed alone must be served again.
    takeover_due_at: Option<SimTime>,
}

impl Stores {
    /// Checks that a follower takes over soon after a node is marked as down, if its crash is the only fault.
    pub fn check(&mut self, world: &mut World) {
        let cluster = &world.cluster;
        // A removal can leave two voters, which survive no crash.
        let crashed = cluster
            .crashed_alone
            .filter(|_| world.leaving.is_none())
            .filter(|node| cluster.nodes[*node].is_marked_down);
        let crashed = crashed.and_then(|node| Some((node, cluster.store_of(node)?)));
        let Some((node, store)) = crashed.filter(|(node, store)| {
            !cluster.is_served(*store) && cluster.machines_with(*store).iter().any(|it| it != node)
        }) else {
            self.takeover_due_at = None;
            return;
        };
        let settings = cluster.environment.settings;
        let load_time = settings.load_time(&cluster.machines[node].machine.data.borrow().own.store);
        // Count the load time twice: the follower first gives the crashed node enough time to restart and load its
        // store, and then has to load the store itself.
        let limit = settings.takeover + 2 * load_time + TAKEOVER_MARGIN;
        if cluster.now > *self.takeover_due_at.get_or_insert(cluster.now + limit) {
            let description = format!(
                "store {store} is not served {limit:?} after node {node} was marked as down"
            );
            world
                .violations
                .add(ViolationKind::FailoverLate.because(description));
        }
    }
}

/// Returns which store has not returned to its node or lacks a replica after a recovery, or `None` if there is none.
pub fn reason_not_yet_recovered(world: &World) -> Option<String> {
    let (cluster, state) = (&world.cluster, world.cluster.state()?);
    let processes = cluster
        .nodes
        .iter()
        .filter_map(|node| node.process.as_ref());
    if !processes
        .clone()
        .all(|process| process.node.moves().is_idle())
    {
        return Some("a session is still moving".into());
    }
    if processes.clone().any(Process::is_delivering_backlog) {
        return Some("a connected client still has a backlog".into());
    }
    state.stores().find_map(|(id, _)| {
        let mut routers = processes.clone().map(|process| &process.router);
        reason_not_in_place(world, id).or_else(|| {
            routers.any(|router| router.has_messages_for(id.get())).then(|| {
                format!("store {id} has not received the messages that other nodes have queued for it")
            })
        })
    })
}

/// Returns why a store is not served by its node with all its replicas, or `None` if it is.
pub fn reason_not_in_place(world: &World, id: StoreId) -> Option<String> {
    reason_not_served_by_its_node(world, id).or_else(|| {
        let store = world.cluster.state()?.store(id)?;
        let copies = world.cluster.environment.settings.replication.copies;
        let lacks_replica = store.followers.len() + 1 < copies.min(world.max_members);
        lacks_replica.then(|| format!("store {id} has too few replicas"))
    })
}

/// Returns why a store is not served by its node, or `None` if it is.
pub fn reason_not_served_by_its_node(world: &World, id: StoreId) -> Option<String> {
    let cluster = &world.cluster;
    let state = cluster.state()?;
    let store = state.store(id)?;
    let problem = if !cluster.is_served(id) {
        "is not served"
    } else if state
        .preferred_owner(id)
        .is_some_and(|it| it.node.id != store.owner)
    {
        "has not returned to its node"
    } else {
        return None;
    };
    Some(format!("store {id} {problem}"))
}

/// Counts the replicated bytes, and checks that no stream has sent data that was on the receiver's disk.
pub fn check_transfers(world: &mut World) {
    for (index, state) in world.cluster.machines.iter().enumerate() {
        for (store, transfer) in state.machine.transfers.take() {
            let transfer = transfer.lock();
            let (bytes, repeated) = (transfer.bytes, transfer.repeated_bytes);
            world.checker.counts.add_many("bytes replicated", bytes);
            world
                .checker
                .counts
                .add_many("bytes replicated again", repeated);
            if repeated > MAX_REPEATED_BYTES {
                world.violations.add(ViolationKind::NeedlessCopy.because(format!(
                    "machine {index} received {bytes} bytes of store {store} in one stream, of which it had {repeated}"
                )));
            }
        }
    }
}
