//! A tenant with sessions, retained messages and messages in a queue, and an operator who deletes it during faults.

use std::cell::Cell;
use std::rc::Rc;
use std::task::Poll;

use dunlin_api::tenants::TenantDeleted;
use dunlin_codec::Qos;
use dunlin_topic::tenant;
use tokio::sync::oneshot;

use super::roaming::RoamingClient;
use super::workload::Workload;
use crate::bug::Bug;
use crate::checker::Retain;
use crate::features::LEAVING_TENANT;
use crate::incidents::MachineIndex;
use crate::process::Response;
use crate::rng::Rng;
use crate::run::world::World;
use crate::violation::{Violation, ViolationKind};

const TOPICS: [&str; 3] = ["leftover/a", "leftover/b", "leftover/c"];
/// Number of messages after which the tenant leaves.
const MESSAGES: u64 = 12;

/// Takes the results of all nodes for one pass to the node that runs the deletion.
type PassSender = oneshot::Sender<Result<Vec<TenantDeleted>, String>>;

pub struct LeavingTenant {
    /// A publisher and a subscriber.
    clients: [RoamingClient; 2],
    published: u64,
    state: State,
    /// Number of the run's rollbacks before the clients have left. Later ones may bring deleted data back.
    rollbacks: usize,
}

enum State {
    /// The clients use the cluster.
    Active,
    /// The clients have left, and the operator has to start or repeat the deletion.
    Left,
    Deleting(Deletion),
    Deleted,
    /// The cluster has recovered, and these searches for remaining data have no result yet.
    Searching(Vec<Response<Result<Option<String>, String>>>),
    Verified,
}

struct Deletion {
    via: MachineIndex,
    response: Response<Result<TenantDeleted, String>>,
    /// Set by the node `via` to begin a pass.
    next_pass: Rc<Cell<Option<PassSender>>>,
    pass: Option<Pass>,
}

struct Pass {
    sender: PassSender,
    waiting: Vec<Response<Result<TenantDeleted, String>>>,
    results: Vec<Result<TenantDeleted, String>>,
}

impl LeavingTenant {
    pub fn new() -> Self {
        let client =
            |name, filter| RoamingClient::new(tenant::client_id(LEAVING_TENANT, name), filter);
        LeavingTenant {
            clients: [
                client("publisher", None),
                client("subscriber", Some("leftover/#")),
            ],
            published: 0,
            state: State::Active,
            rollbacks: 0,
        }
    }

    /// Lets the clients leave once they have all their acknowledgements, and then starts the deletion.
    fn proceed(&mut self, world: &World, rng: &mut Rng) {
        let node = rng.below(world.max_members as u64) as usize;
        match self.state {
            State::Active
                if self
                    .clients
                    .iter()
                    .all(|client| client.reason_not_yet_recovered().is_none()) =>
            {
                for client in &mut self.clients {
                    client.close(world);
                }
                self.rollbacks = world.rollbacks.len();
                self.state = State::Left;
            }
            State::Active => {
                for client in &mut self.clients {
                    client.reconnect(world, rng);
                }
            }
            State::Left if world.is_ready(node) => {
                self.state = Deletion::start(node, world).map_or(State::Left, State::Deleting);
            }
            _ => {}
        }
    }
}

impl Deletion {
    fn start(via: MachineIndex, world: &World) -> Option<Self> {
        let process = world.cluster.nodes[via].running()?;
        world
            .cluster
            .log(|| format!("operator deletes a tenant through node {via}"));
        let next_pass = Rc::<Cell<Option<PassSender>>>::default();
        let requests = next_pass.clone();
        let response = process.delete_tenant(async move || {
            let (sender, results) = oneshot::channel();
            requests.set(Some(sender));
            results.await.map_err(|_| "a node does not respond")?
        });
        Some(Deletion {
            via,
            response,
            next_pass,
            pass: None,
        })
    }

    /// Carries requests and results between the nodes, in place of the admin API.
    fn relay(&mut self, world: &World) {
        if let Some(sender) = self.next_pass.take() {
            self.pass = self.ask_all_members(world).map(|waiting| Pass {
                sender,
                waiting,
                results: Vec::new(),
            });
        }
        if let Some(Pass {
            waiting, results, ..
        }) = &mut self.pass
        {
            waiting.retain(|response| {
                let Poll::Ready(result) = response.poll() else {
                    return true;
                };
                results.push(result.unwrap_or_else(|| Err("a node has ended".into())));
                false
            });
        }
        if let Some(pass) = self.pass.take_if(|pass| pass.waiting.is_empty()) {
            // Sending fails if the node that runs the deletion has ended.
            let _ = pass.sender.send(pass.results.into_iter().collect());
        }
    }

    /// Starts a pass on all members, or returns `None` if one of them is unreachable.
    fn ask_all_members(
        &self,
        world: &World,
    ) -> Option<Vec<Response<Result<TenantDeleted, String>>>> {
        let cluster = &world.cluster;
        let own = &cluster.nodes[self.via];
        let mut processes = Vec::new();
        for member in own.running()?.state()?.members() {
            let id = member.node.id;
            let process = cluster.nodes[cluster.index_of(id)?].running()?;
            if !process.has_started() || id != own.id() && !cluster.network.is_linked(own.id(), id)
            {
                return None;
            }
            if id == own.id() || !cluster.environment.has_bug(Bug::TenantErasedOnOneNode) {
                processes.push(process);
            }
        }
        Some(
            processes
                .iter()
                .map(|process| process.erase_tenant())
                .collect(),
        )
    }
}

impl Workload for LeavingTenant {
    fn random_action(&mut self, world: &mut World, rng: &mut Rng) {
        if self.published == MESSAGES {
            if rng.one_in(4) {
                self.proceed(world, rng);
            }
            return;
        }
        for client in &mut self.clients {
            client.reconnect(world, rng);
        }
        if rng.one_in(3)
            && let Some((client, now)) = self.clients[0].connected(world)
        {
            let retain = rng.pick(&[Retain::No, Retain::Set]);
            client.publish(
                now,
                rng.pick(&TOPICS),
                Qos::AtLeastOnce,
                retain,
                self.published,
            );
            self.published += 1;
        }
    }

    fn reconnect(&mut self, world: &World, rng: &mut Rng) {
        self.proceed(world, rng);
        if matches!(self.state, State::Deleted) && world.cluster.is_settled() {
            let processes = world.cluster.nodes.iter().filter_map(|node| node.running());
            let searches = processes
                .filter(|process| process.is_ready())
                .map(|process| process.find_leftover());
            self.state = State::Searching(searches.collect());
        }
    }

    fn poll(&mut self, world: &mut World, _: &mut Rng) -> Result<bool, Violation> {
        let mut has_progress = false;
        for client in &mut self.clients {
            has_progress |= client.poll(world)?.0;
        }
        match &mut self.state {
            State::Deleting(deletion) => {
                deletion.relay(world);
                if let Poll::Ready(result) = deletion.response.poll() {
                    let error = result.map_or(Some("the node has ended".into()), Result::err);
                    world
                        .cluster
                        .log(|| format!("deletion of a tenant has ended, error: {error:?}"));
                    if error.is_none() {
                        world.checker.counts.add("tenants deleted");
                        self.state = State::Deleted;
                    } else {
                        world
                            .checker
                            .counts
                            .add("deletions of a tenant refused or interrupted");
                        self.state = State::Left;
                    }
                }
            }
            State::Searching(searches) => match searches.last().map(Response::poll) {
                None => self.state = State::Verified,
                Some(Poll::Pending) => {}
                Some(Poll::Ready(Some(Ok(Some(leftover)))))
                    if world.rollbacks.len() == self.rollbacks =>
                {
                    let description = format!("the deleted tenant still has {leftover}");
                    return Err(ViolationKind::TenantRemains.because(description));
                }
                Some(Poll::Ready(Some(Ok(_)))) => drop(searches.pop()),
                Some(Poll::Ready(_)) => self.state = State::Deleted,
            },
            _ => {}
        }
        Ok(has_progress)
    }

    fn reason_not_yet_recovered(&self, _: &World) -> Option<String> {
        (!matches!(self.state, State::Verified)).then(|| "the tenant is not deleted yet".into())
    }
}
