//! Asks other nodes for data, as the schedule says.

use std::time::Duration;

use dunlin_cluster_runtime::Cluster;
use futures_util::future::join_all;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use super::schedule::{Action, Members, Peer, Policy, Schedule};
use crate::peers::request::NodeRequest;

/// Time limit for catching up with one node. The next attempt continues where this one has ended.
pub const TIMEOUT: Duration = Duration::from_secs(3);

/// A kind of data that nodes copy from each other.
pub trait Data {
    const POLICY: Policy;
    type Request;
    type Reply;

    /// Returns the request that says what this node has, or `None` if its data is unreadable.
    async fn request(&self, ask: Ask<'_>) -> Option<Self::Request>;

    /// Adds a reply to this node's data. A reply may repeat what the node has.
    async fn merge(&self, ask: Ask<'_>, reply: Self::Reply) -> Merged;

    /// Notes the members at the start of a round.
    fn note_members(&self, _others: &[Peer]) {}

    /// Notes that a node was skipped, or that its data is incomplete.
    fn note_failure(&self, _node: &str) {}
}

/// Circumstances of a request.
#[derive(Clone, Copy, Default)]
pub struct Ask<'a> {
    /// ID of the node that is asked.
    pub node: &'a str,
    pub own_id: &'a str,
    /// Whether the node should also send its copies of other nodes' data.
    pub wants_copies: bool,
    /// Whether the node should first fetch this node's new data.
    pub announces: bool,
}

/// Result of merging a reply.
pub enum Merged {
    Complete,
    /// The other node may have more.
    Partial,
    Failed,
}

/// Connection to the other nodes.
pub trait Network<D: Data> {
    /// Returns `None` outside a cluster.
    async fn members(&self) -> Option<Members>;

    /// Returns `None` if the node doesn't reply, or is still starting.
    async fn send(&self, node: &str, request: D::Request) -> Option<D::Reply>;
}

/// One node's side of the exchange of one kind of data.
pub struct Exchange<'a, D, N> {
    pub data: &'a D,
    pub network: &'a N,
}

impl<D: Data, N: Network<D>> Exchange<'_, D, N> {
    /// Asks the other nodes now, and then periodically. Calls `after_round` after each round, also outside a cluster, and
    /// uses its result as the regular interval. Never returns.
    pub async fn run(&self, mut after_round: impl FnMut() -> Duration) {
        let mut schedule = Schedule::new(D::POLICY);
        loop {
            self.round(&mut schedule, D::POLICY.asks_in_turn, false)
                .await;
            sleep(schedule.next_pause(after_round())).await;
        }
    }

    /// Fetches what this node lacks from all nodes at once. Returns the names of those that may have more.
    pub async fn catch_up(&self) -> Vec<String> {
        self.round(&mut Schedule::new(D::POLICY), false, false)
            .await
    }

    /// Makes the reachable nodes fetch this node's new data.
    pub async fn announce(&self) {
        self.round(&mut Schedule::new(D::POLICY), false, true).await;
    }

    /// Fetches what this node lacks from one node. Returns whether it has got everything.
    pub async fn fetch(&self, mut ask: Ask<'_>) -> bool {
        let copy = async {
            loop {
                let request = self.data.request(ask).await?;
                let reply = self.network.send(ask.node, request).await?;
                match self.data.merge(ask, reply).await {
                    Merged::Complete => return Some(()),
                    Merged::Partial => ask.announces = false,
                    Merged::Failed => return None,
                }
            }
        };
        matches!(timeout(TIMEOUT, copy).await, Ok(Some(())))
    }

    /// Executes the next plan of a schedule. Returns the names of the nodes that have failed.
    async fn round(&self, schedule: &mut Schedule, in_turn: bool, announces: bool) -> Vec<String> {
        let Some(members) = self.network.members().await else {
            return Vec::new();
        };
        self.data.note_members(&members.others);
        let plan = schedule.plan(&members.others);
        let own_id = members.own_id.as_str();
        let at_once = if in_turn { 1 } else { usize::MAX };
        let mut failed: Vec<&Peer> = Vec::new();
        for group in plan.chunks(at_once) {
            let visits = group.iter().map(|&(peer, action)| async move {
                let ask = Ask {
                    node: &peer.id,
                    own_id,
                    wants_copies: action == Action::AskForCopies,
                    announces,
                };
                if action != Action::Skip && self.fetch(ask).await {
                    return None;
                }
                self.data.note_failure(&peer.id);
                Some(peer)
            });
            failed.extend(join_all(visits).await.into_iter().flatten());
        }
        schedule.record(&plan, &failed);
        failed.iter().map(|peer| peer.name.clone()).collect()
    }
}

impl<D: Data<Request: Into<NodeRequest>, Reply: DeserializeOwned>> Network<D> for Cluster {
    async fn members(&self) -> Option<Members> {
        let mut members = Members {
            own_id: String::new(),
            others: Vec::new(),
        };
        for node in self.brief_status().await?.nodes {
            if node.this {
                members.own_id = node.id;
            } else {
                members.others.push(Peer {
                    id: node.id,
                    name: node.name,
                    status: node.status,
                    is_instance: node.failover_instance,
                });
            }
        }
        Some(members)
    }

    async fn send(&self, node: &str, request: D::Request) -> Option<D::Reply> {
        let request: NodeRequest = request.into();
        request.send_to(self, node).await.ok()?.parse()
    }
}
