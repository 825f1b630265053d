//! The cluster and its nodes.

use dunlin_text::display::instance_label;

use crate::operation::{Operation, Role};
use crate::parameter::{NODE, Parameter, ParameterType};
use crate::response::Nothing;

pub const NODES: Operation<(), Nodes> =
    Operation::get("list_nodes", "nodes", "Nodes and their state")
        .parameters(&[NODE])
        .on_all_nodes();

pub const DRAIN: Operation<(), Nothing> = Operation::post(
    "drain_node",
    "nodes/{node}/drain",
    "Gradually move all clients of a node to other nodes",
);

pub const SHED: Operation<(), Shed> = Operation::post(
    "shed_clients",
    "nodes/{node}/shed/{count}",
    "Gradually move some clients of a node to other nodes, and their sessions with them; 0 only moves relayed sessions",
);

pub const RESUME: Operation<(), Nothing> = Operation::post(
    "resume_node",
    "nodes/{node}/resume",
    "Let a drained node accept clients again",
);

pub const STATUS: Operation<(), Cluster> =
    Operation::get("get_cluster", "cluster", "State and members of the cluster");

pub const CREATE_TOKEN: Operation<(), JoinToken> = Operation::post(
    "create_join_token",
    "cluster/token",
    "Create a token that lets nodes join within a day",
)
.role(Role::Admin)
.parameters(&[TOKEN_NODES]);

pub const REMOVE: Operation<(), Nothing> = Operation::post("remove_node", "cluster/remove/{member}",
    "Remove a node permanently, by name or ID, after copying its data if it is reachable; continues after a 504",
)
.role(Role::Admin)
.parameters(&[BACKGROUND]);

pub const CANCEL_REMOVAL: Operation<(), Nothing> = Operation::post(
    "cancel_removal",
    "cluster/cancel-removal/{member}",
    "Keep a node whose removal still waits for copies",
)
.role(Role::Admin);

pub const PROMOTE: Operation<(), Nothing> = Operation::post(
    "promote_replica",
    "cluster/promote/{member}",
    "Serve the sessions of a node that is down from an outdated replica; later changes are lost",
)
.role(Role::Admin);

pub const TRANSFER_LEADER: Operation<(), Nothing> = Operation::post(
    "transfer_leader",
    "cluster/transfer-leader",
    "Transfer leadership to another node",
)
.role(Role::Admin);

pub const ROTATE_CA: Operation<(), Nothing> = Operation::post(
    "rotate_ca",
    "cluster/rotate-ca/{overlap}",
    "Replace the cluster's certificate authority; both are trusted for the given time, such as 7d",
)
.role(Role::Admin);

pub const SET_VOTERS: Operation<(), Nothing> = Operation::post(
    "set_voters",
    "cluster/voters/{voters}",
    "Set the number of voters: 1, 3 or 5",
)
.role(Role::Admin);

/// Maximum number of nodes that one join token admits.
pub const MAX_TOKEN_NODES: u16 = 100;
const TOKEN_NODES: Parameter = Parameter::new(
    "nodes",
    ParameterType::Count(MAX_TOKEN_NODES as u64),
    "Number of nodes that may join with the token; default 1",
);
const BACKGROUND: Parameter = Parameter::flag(
    "background",
    "Respond at once; the node is `leaving` until its data has enough copies, even if it is down",
);

responses! {
    /// Nodes of the cluster, or the single broker.
    pub struct Nodes {
        /// Nodes sorted by name, including those that didn't reply.
        pub nodes: Vec<Node>,
        /// State of the metadata log; null without a cluster.
        pub cluster: Option<Log>,
        /// Nodes that didn't reply.
        pub missing: Vec<String>,
    }

    /// Node with its load. The figures are null if it didn't reply.
    pub struct Node {
        /// Name of the node.
        pub name: String,
        /// ID of the node; null without a cluster.
        pub id: Option<String>,
        /// Whether this is the node that has answered the API request.
        pub this: bool,
        /// `ready`, `starting`, `draining`, `short` of memory or disk space, or `away`.
        pub state: String,
        /// `leader`, `voter`, `learner`, or `alone` without a cluster.
        pub role: String,
        /// Value of `cluster.zone`; null without a cluster.
        pub zone: Option<String>,
        /// Release of the node.
        pub version: Option<String>,
        /// Time since the start of the node.
        pub uptime_seconds: Option<u64>,
        /// CPU usage of the process; 100 is one fully used core.
        pub cpu_percent: Option<f64>,
        /// Resident memory of the process.
        pub memory_bytes: Option<u64>,
        /// Memory that the node may use.
        pub memory_limit_bytes: Option<u64>,
        /// Number of connected clients.
        pub clients: Option<usize>,
        /// Number of sessions.
        pub sessions: Option<usize>,
        /// Number of subscriptions.
        pub subscriptions: Option<u64>,
        /// Number of retained messages.
        pub retained: Option<usize>,
        /// Number of messages in the queues of clients and bridges.
        pub queued_messages: Option<usize>,
        /// Index of the last entry of the metadata log that the node has applied.
        pub applied: Option<u64>,
        /// Round-trip times to the other nodes.
        pub round_trips: Vec<RoundTrip>,
        /// Messages that wait on this node to be forwarded, with one entry for each destination node.
        pub waiting_for: Vec<NodeQueue>,
        /// Reason why there is no link to the node.
        pub error: Option<String>,
    } optional {
        /// Number of clients that are connected to this node, and whose sessions are on other nodes.
        pub relayed: Option<u64>,
        /// Git commit from which the node's program was built; null if unknown. The field is absent if the node didn't
        /// report it.
        pub commit: Option<Option<String>>,
        /// First entry of `replicas`; null if there is none.
        pub copy: Option<Option<String>>,
        /// Nodes that have a current replica of this node's sessions.
        pub replicas: Option<Vec<String>>,
        /// `ready`, `unready`, `starting`, `unreachable` or `down`.
        pub status: Option<String>,
        /// Reason why the node is not ready.
        pub unready_reason: Option<Option<String>>,
        /// Whether this is a process that serves the sessions of a failed node.
        pub failover_instance: Option<bool>,
        /// For a failover instance, the ID of the node that runs it.
        pub parent_id: Option<String>,
        /// For a failover instance, the ID of the node whose sessions it serves, unless that node was removed.
        pub failed_node_id: Option<String>,
    }

    /// Round-trip time to another node.
    pub struct RoundTrip {
        /// Name of the other node.
        pub node: String,
        /// Round-trip time.
        pub seconds: f64,
    }

    /// Queue for another node.
    pub struct NodeQueue {
        /// Name of the other node.
        pub node: String,
        /// Number of queued messages.
        pub messages: usize,
        /// Size of the queued messages.
        pub bytes: usize,
    }

    /// State of the metadata log.
    pub struct Log {
        /// Name of the leader; null if there is none.
        pub leader: Option<String>,
        /// Raft term.
        pub term: u64,
        /// Index of the last applied entry.
        pub index: u64,
        /// Number of voters.
        pub voters: usize,
    }

    /// Result of moving clients to other nodes.
    pub struct Shed {
        /// Number of clients that the node is going to disconnect.
        pub clients: usize,
    }

    /// State of the cluster as one node sees it.
    pub struct Cluster {
        /// Raft term.
        pub term: u64,
        /// Index of the last applied entry of the metadata log.
        pub index: u64,
        /// Number of voters.
        pub voters: usize,
        /// Members of the cluster.
        pub nodes: Vec<Member>,
        /// Descriptions of the current problems.
        pub troubles: Vec<String>,
        /// Current problems.
        pub problems: Vec<ClusterProblem>,
        /// Session stores that no running node serves.
        pub unavailable_stores: Vec<UnavailableStore>,
        /// Session stores of removed nodes that another node takes over but doesn't serve yet.
        pub moving: Vec<MovingStore>,
        /// Whether all nodes run on one machine.
        pub on_one_host: bool,
        /// Version of the formats that all nodes understand.
        pub cluster_version: u16,
        /// Time at which nodes stop trusting the previous certificate authority, in seconds since 1970.
        pub overlap_ends_at: Option<u64>,
    } optional {
        /// Number of further nodes that can fail now while the others serve all sessions.
        pub spare_nodes: Option<usize>,
        /// Number of further disks that can be lost now without the loss of acknowledged data.
        pub spare_disks: Option<usize>,
    }

    /// Member of the cluster.
    pub struct Member {
        /// ID of the node.
        pub id: String,
        /// Name of the node.
        pub name: String,
        /// Value of `cluster.zone`.
        pub zone: String,
        /// Release of the node; null before the first link to it.
        pub version: Option<String>,
        /// Commit from which the node was built.
        pub commit: Option<String>,
        /// Addresses at which other nodes reach the node.
        pub addresses: Vec<String>,
        /// `ready`, `unready`, `starting`, `unreachable` or `down`.
        pub status: String,
        /// Reason why the node is not ready.
        pub unready_reason: Option<String>,
        /// `voter` or `learner`.
        pub role: String,
        /// Whether the node is the leader.
        pub leader: bool,
        /// Whether this is a process that serves the sessions of a failed node.
        pub failover_instance: bool,
        /// Whether this is the node that has answered the API request.
        pub this: bool,
        /// Index of the last entry of the metadata log that the node has applied.
        pub applied: Option<u64>,
        /// Number of persistent sessions.
        pub sessions: Option<usize>,
        /// Number of topic filters for which the node gets messages.
        pub filters: Option<usize>,
        /// Name of one node that has a current replica of this node's sessions, the same as the first entry of
        /// `replicas`; null if there is none.
        pub copy: Option<String>,
        /// Nodes that have a current replica of this node's sessions.
        pub replicas: Vec<String>,
        /// Replicas of this node's sessions that may lack acknowledged changes, the newest first.
        pub outdated_replicas: Vec<OutdatedReplica>,
        /// Value of `cluster.copies`; null if the node serves no store on disk.
        pub wanted_copies: Option<u16>,
        /// Whether the node is removed once the remaining nodes have its data.
        pub leaving: bool,
        /// Reasons why the leaving node cannot be removed yet.
        pub removal_waits_for: Vec<String>,
        /// Round-trip time to the node in microseconds.
        pub round_trip_us: Option<u64>,
        /// Reason why there is no link to the node.
        pub error: Option<String>,
    } optional {
        /// For a failover instance, the ID of the node that runs it.
        pub parent_id: Option<String>,
        /// For a failover instance, the ID of the node whose sessions it serves, unless that node was removed.
        pub failed_node_id: Option<String>,
        /// True if the node was stopped on purpose, and has not come up since.
        pub planned_stop: Option<bool>,
    }

    /// Replica that may lack acknowledged changes.
    pub struct OutdatedReplica {
        /// Node that has the replica.
        pub node: String,
        /// Time since which the replica may lack changes, in seconds since 1970. Null if the replica became outdated
        /// because the sessions moved to another node; it then has all changes made before that move.
        pub since: Option<u64>,
    }

    /// Problem of the cluster.
    pub struct ClusterProblem {
        /// Category, such as `clock` or `voters`.
        pub kind: String,
        /// Affected node or file.
        pub subject: String,
        /// Short description.
        pub title: String,
        /// Cause and remedy.
        pub text: String,
    }

    /// Session store that no running node serves.
    pub struct UnavailableStore {
        /// ID of the store.
        pub store: u16,
        /// Node that owns the store.
        pub owner: String,
        /// Node that has the replica.
        pub replica: Option<String>,
        /// Replica that `POST cluster/promote/{member}` would use.
        pub outdated_replica: Option<OutdatedReplica>,
        /// Number of persistent sessions.
        pub sessions: usize,
    }

    /// Session store that moves to another node.
    pub struct MovingStore {
        /// Node that takes the store over.
        pub to: String,
        /// Number of persistent sessions.
        pub sessions: Option<usize>,
    }

    /// Join token.
    pub struct JoinToken {
        /// Value for `cluster.token`.
        pub token: String,
    }
}

impl Cluster {
    /// Returns the member with this ID.
    pub fn member(&self, id: &str) -> Option<&Member> {
        self.nodes.iter().find(|member| member.id == id)
    }

    /// Returns the name of a member for display. A failover instance is described, because its name looks like that of
    /// an additional node.
    pub fn label(&self, member: &Member) -> String {
        let find = |id: Option<&str>| self.member(id?);
        let failed = find(member.failed_node_id.as_deref());
        let parent = find(member.parent_id.as_deref());
        match (failed, parent) {
            (Some(failed), Some(parent)) => instance_label(&failed.name, &parent.name),
            _ => member.name.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_ids_make_a_member_a_replica() {
        let status = json!({ "nodes": [
            { "id": "1", "name": "b" },
            { "id": "2", "name": "c beside b" },
            { "id": "3", "name": "x", "failover_instance": true, "failed_node_id": "2", "parent_id": "1" },
        ] });
        let cluster: Cluster = serde_json::from_value(status).expect("a status");
        let labels = Vec::from_iter(cluster.nodes.iter().map(|node| cluster.label(node)));
        assert_eq!(labels, ["b", "c beside b", "replica of c beside b on b"]);
    }
}
