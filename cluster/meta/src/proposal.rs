//! Entries of the metadata log and the commands in them.

use std::collections::{BTreeMap, VecDeque};

use crate::ids::{
    ClientHash, ClusterIdentity, Epoch, Generation, Incarnation, NodeId, StoreId, TokenHash,
    UnixTime,
};
use crate::state::members::{NodeInfo, RaftRole};
use crate::state::routes::Interest;
use crate::state::stores::RetainedState;
use crate::wire::Wire;

/// Maximum total size of the commands in a [`Proposal::Batch`]. A batch of a single command may be larger.
pub const MAX_BATCH_BYTES: usize = 256 * 1024;

/// Entry of the metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proposal {
    /// First log entry of every cluster. `first_node` becomes the first member and voter.
    Bootstrap {
        /// Identity of the new cluster.
        cluster: ClusterIdentity,
        /// First member.
        first_node: NodeInfo,
    },
    /// Starts a new epoch, which is a period in which a member is continuously up. Proposed by a member whose process
    /// has started or whose last epoch has ended.
    Up {
        /// Current information about the member. Replaces the information that the log has about it.
        node: NodeInfo,
        /// Latest epoch of the node that the node itself knows of. The proposal is refused if the log has a later
        /// epoch, so a delayed or repeated proposal does nothing.
        previous_epoch: Epoch,
        /// Random number drawn when the process started. It distinguishes the process from earlier ones of the node,
        /// and from one that runs with a copy of the data directory.
        process: u64,
    },
    /// Commands that a node has collected since its last batch.
    Batch {
        /// ID of the proposing node.
        node: NodeId,
        /// Epoch of the proposing node.
        epoch: Epoch,
        /// Sequence number of the batch, counting from 1 in each epoch.
        sequence: u64,
        /// Commands, applied in order. A refused command does not affect the others.
        commands: Vec<Command>,
    },
    /// Marks a node as down whose lease has expired. The leader appends this entry itself. Unlike a batch, it is never
    /// passed on to a later leader, which may have renewed the lease.
    Expire {
        /// ID of the node.
        node: NodeId,
        /// The epoch to end. Later epochs are not affected.
        epoch: Epoch,
        /// Duration of the lease that the leader has waited for, in milliseconds. The entry is refused if the node has
        /// announced a longer lease in the meantime.
        lease_ms: u64,
    },
    /// Removes or replaces a member that is down. Unlike [`Proposal::Batch`], this entry is accepted from a node that
    /// is not up, because the proposing node may be unable to finish starting until the down member is removed.
    /// It can also start a failover instance, which returning nodes need if they have the only copies of each other's
    /// session stores.
    RemoveLost {
        /// ID of the proposing node.
        node: NodeId,
        /// Random number of the proposing process, by which it recognizes its entry.
        process: u64,
        /// [`Command::Remove`], [`Command::Replace`], or [`Command::StartFailover`] with the proposing node as the
        /// parent. Others are refused.
        command: Command,
    },
    /// Raises the cluster version, whatever versions the members have declared. The leader appends this entry if the
    /// version is so old that no running node can come up. A member that doesn't support the new version stays down.
    ForceVersion {
        /// The new cluster version. The entry does nothing if the cluster already has it.
        version: u16,
    },
}

impl Proposal {
    /// Returns the commands in this entry.
    pub fn commands(&self) -> &[Command] {
        match self {
            Proposal::Batch { commands, .. } => commands,
            Proposal::RemoveLost { command, .. } => std::slice::from_ref(command),
            Proposal::Bootstrap { .. }
            | Proposal::Up { .. }
            | Proposal::Expire { .. }
            | Proposal::ForceVersion { .. } => &[],
        }
    }
}

/// Change of the cluster state that a member proposes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Adds a node that has shown a join token, as a learner with a new session store.
    Join {
        /// Information about the new node.
        node: NodeInfo,
        /// Hash of the join token.
        token: TokenHash,
        /// Current time, at which the join token must not have expired.
        now: UnixTime,
    },
    /// Adds a node in place of a member that is permanently down, for example after the loss of its
    /// disk. The new node gets that member's session store if a replica exists.
    Replace {
        /// Information about the new node.
        node: NodeInfo,
        /// Hash of the join token.
        token: TokenHash,
        /// Current time, at which the join token must not have expired.
        now: UnixTime,
        /// ID of the member that the new node replaces.
        replaced: NodeId,
    },
    /// Marks the proposing node as ready to accept clients. The log must already have the node's persistent sessions
    /// and their topic filters.
    Ready,
    /// Marks a node as down that has stopped or whose lease has expired. This ends the node's epoch.
    Down {
        /// ID of the node.
        node: NodeId,
        /// The epoch to end. Later epochs are not affected.
        epoch: Epoch,
    },
    /// Removes a member permanently. Each session store that it owns is assigned to a follower, or else to the node
    /// with the newest outdated replica, or else to the member that it was created for. Otherwise, the store is
    /// removed.
    Remove {
        /// ID of the member.
        node: NodeId,
    },
    /// Begins or cancels the removal of a member. A leaving member works as before, but its copies of session stores no
    /// longer count, so the owners of these stores create additional replicas.
    SetLeaving {
        /// ID of the member.
        node: NodeId,
        /// Whether the member is going to be removed.
        is_leaving: bool,
    },
    /// Removes a leaving member like [`Command::Remove`]. Refused if any store that the member holds has too few copies
    /// on the remaining nodes. Also refused until the leader has taken away the member's Raft vote and let its lease
    /// for serving clients end, so the proposer must retry.
    CompleteRemoval {
        /// ID of the member.
        node: NodeId,
        /// Whether the member has lost its vote and its lease has ended. The leader sets this field, and the command is
        /// refused while it is `false`.
        has_stopped: bool,
    },
    /// Announces the configured number of copies of a session store that the proposer owns.
    WantCopies {
        /// ID of the session store.
        store: StoreId,
        /// Number of nodes that should store the data, including the owner.
        count: u16,
    },
    /// Records the name of a stream. A later stream with the same name must not reuse its offsets.
    NameStream {
        /// Hash of the name.
        name: u64,
    },
    /// Sets the subscriptions of a queue or stream that would survive a crash. Its routes don't show that, because they
    /// are announced at once, and may belong to other sessions. The proposer must own the session's store.
    DurableFilters {
        /// Hash of the session's client ID.
        client: ClientHash,
        /// [Hashes](crate::hash::hash) of the topic filters.
        filters: Vec<u64>,
    },
    /// Records a member as a Raft voter or learner. The command is still part of the log format, but no node proposes
    /// it or uses the recorded role, because the leader chooses the voters.
    Role {
        /// ID of the member.
        node: NodeId,
        /// New role of the member.
        role: RaftRole,
    },
    /// Sets the number of members that vote in Raft.
    Voters {
        /// Number of voters: 1, 3 or 5.
        count: u16,
    },
    /// Raises the cluster version, which allows commands introduced in that version in the log.
    Version {
        /// New cluster version, which every member must support.
        version: u16,
    },
    /// Sets the proposing node's digests of files that should be the same on all nodes.
    Digests {
        /// SHA-256 digests of ACL files, password files and plugins, by name.
        digests: BTreeMap<String, [u8; 32]>,
    },
    /// Announces the duration of the proposing node's leases, see [`ClusterState::lease`](crate::ClusterState::lease).
    /// To shorten its leases, a node must use the new duration before it proposes this command. To lengthen them, it
    /// must wait until the command is applied.
    Lease {
        /// Duration in milliseconds.
        lease_ms: u64,
    },
    /// Adds a join token, with which new nodes can join the cluster.
    AddToken {
        /// Hash of the join token.
        token: TokenHash,
        /// Current time. Expired tokens are deleted.
        now: UnixTime,
        /// Expiry of the token.
        expires: UnixTime,
    },
    /// Revokes a join token.
    RevokeToken {
        /// Hash of the join token.
        token: TokenHash,
    },
    /// Assigns a session store to an owner, which serves it, and a follower, which keeps a replica.
    AssignStore {
        /// ID of the session store.
        store: StoreId,
        /// Latest incarnation of the store that the proposer knows of. If the store has a later one, the command is
        /// refused.
        incarnation: Incarnation,
        /// Node that serves the store from now on. It must be up, unless the store was created for it.
        owner: NodeId,
        /// Member that keeps a replica of the store.
        follower: Option<NodeId>,
    },
    /// Sets the nodes with a current replica of a session store that the proposer owns. The replicas of other previous
    /// followers become outdated.
    SetFollowers {
        /// ID of the session store.
        store: StoreId,
        /// Current incarnation of the store.
        incarnation: Incarnation,
        /// Members that have all acknowledged changes, in the order in which they take the store over.
        followers: Vec<NodeId>,
        /// Whether `followers` are all the replicas that the store needs. If so, outdated replicas are forgotten,
        /// except on the node that the store was created for and on nodes that the leader has chosen for its replicas.
        are_enough: bool,
        /// Current time. For each node that this command removes from the followers, it is recorded as the moment at
        /// which the node's replica became outdated.
        now: UnixTime,
    },
    /// Sets the nodes on which a session store should have its replicas. Proposed by the leader.
    PlaceReplicas {
        /// ID of the session store.
        store: StoreId,
        /// Members that should become the followers.
        nodes: Vec<NodeId>,
    },
    /// Lets `node` serve a session store from its outdated replica, while the owner and all followers are down. If the
    /// store was originally created for `node`, that node becomes the owner immediately. Any other node has to start a
    /// failover instance for the store.
    Promote {
        /// ID of the session store.
        store: StoreId,
        /// Member with the replica.
        node: NodeId,
    },
    /// Hands a session store back from the proposing failover instance to the member that the store was created for,
    /// and removes the instance from the cluster. That member must be a follower of the store, so that it has all data.
    /// If that member has been removed from the cluster, the command is only accepted once the store has no sessions,
    /// and removes the store.
    FailBack {
        /// ID of the session store.
        store: StoreId,
    },
    /// Sets whether a session store has all retained messages of the cluster.
    Retained {
        /// ID of the session store.
        store: StoreId,
        /// New state of the store's retained messages.
        state: RetainedState,
    },
    /// Adds a failover instance as a member. When a node is down, the follower of its session store starts such an
    /// instance as a child process, which serves the store from the replica.
    StartFailover {
        /// Information about the failover instance.
        node: NodeInfo,
        /// ID of the session store.
        store: StoreId,
        /// Node with the replica of the session store, which runs the failover instance.
        parent: NodeId,
    },
    /// Sets the interest of a session store in a topic filter: the highest QoS that its sessions subscribed with. The
    /// proposer must own the store. The command contains the complete interest, not a difference, so it can be
    /// repeated.
    Route {
        /// ID of the session store.
        store: StoreId,
        /// Filter as in the SUBSCRIBE. A shared subscription keeps its prefix `$share/group/`.
        filter: Box<str>,
        /// New interest of the store in the filter. Empty after the last subscriber is gone.
        interest: Interest,
    },
    /// Like [`Command::Route`], for only the messages of one partition.
    PartitionRoute {
        /// ID of the session store.
        store: StoreId,
        /// Client ID of the partition.
        partition: Box<str>,
        /// Topic filter, or an empty text for the route that says that the store has the partition.
        filter: Box<str>,
        /// New interest of the partition in the filter.
        interest: Interest,
    },
    /// Creates a persistent session in a store that the proposer owns. If two nodes propose a session for the same
    /// client, the first proposal in the log wins, and the other one is refused with
    /// [`Refusal::SessionExists`](crate::Refusal).
    BeginSession {
        /// Hash of the client ID.
        client: ClientHash,
        /// ID of the session store.
        store: StoreId,
    },
    /// Ends a client's persistent session, unless the client has already replaced it with a new one.
    EndSession {
        /// Hash of the client ID.
        client: ClientHash,
        /// Generation of the session, which distinguishes it from other sessions of the client.
        generation: Generation,
    },
    /// Records whether a store that the proposer owns may contain duplicates of sessions that belong to another store,
    /// which arise while sessions move between stores. If the owner fails, the duplicates are listed as [ended
    /// sessions](crate::ClusterState::ended_sessions), so that the next owner deletes them.
    SetCopies {
        /// ID of the session store.
        store: StoreId,
        /// Hashes of the client IDs.
        clients: Vec<ClientHash>,
        /// Whether the store may contain duplicates of these clients' sessions. Set to `true` before the duplicates are
        /// written, and to `false` after their deletion is durable.
        are_present: bool,
    },
    /// Assigns persistent sessions to a store that the proposer owns, and sets their generation to the log index of
    /// this command. The previous store of each session is recorded as holding a [duplicate](Command::SetCopies). To
    /// cancel a move, the source store assigns the sessions to itself: the new generation makes the target's command
    /// skip them.
    MoveSessions {
        /// ID of the session store that has the sessions from now on.
        store: StoreId,
        /// Hashes of the client IDs.
        clients: Vec<ClientHash>,
        /// Log index at which the move began. A session is skipped if it was created or moved after this index. The
        /// whole command is refused if any store was restarted or changed its owner after this index.
        began_at: u64,
    },
    /// Changes the managed users and access rules, and increments their version. Of two commands with the same version,
    /// the second one is refused with [`Refusal::AccessChanged`](crate::Refusal).
    EditAccess {
        /// Version of the catalog on which the change is based.
        version: u64,
        /// New values by key. An empty value deletes the entry.
        entries: BTreeMap<String, String>,
    },
    /// Adds a part of an [`EditAccess`](Self::EditAccess) that is too large for one proposal. The change takes effect
    /// with its last part. Any other change discards the earlier parts.
    EditAccessPart {
        /// Version of the catalog on which the change is based.
        version: u64,
        /// Number of entries in the earlier parts of this change of users and rules. 0 starts a new change, and
        /// discards the parts of an unfinished one, whichever node proposed them.
        offset: u64,
        /// Number of entries in all parts.
        total: u64,
        /// New values by key. An empty value deletes the entry.
        entries: BTreeMap<String, String>,
    },
    /// Adds a part of the managed users and access rules that a node had before it belonged to this cluster. They take
    /// effect with the last part. Refused if the cluster already has managed users or rules.
    ImportAccess {
        /// Version of the imported catalog.
        version: u64,
        /// Number of entries in the earlier parts of this import of users and rules. 0 starts a new import, and
        /// discards the parts of an unfinished one, whose node may have failed.
        offset: u64,
        /// Number of entries in all parts.
        total: u64,
        /// Values by key.
        entries: BTreeMap<String, String>,
    },
}

/// Removes the next batch from the front of `waiting`: as many commands as fit into
/// [`MAX_BATCH_BYTES`], but at least one.
pub fn next_batch(waiting: &mut VecDeque<Command>) -> Vec<Command> {
    let mut bytes = Vec::new();
    let fitting = waiting.iter().take_while(|command| {
        let first = bytes.is_empty();
        command.put(&mut bytes);
        first || bytes.len() <= MAX_BATCH_BYTES
    });
    let count = fitting.count();
    waiting.drain(..count).collect()
}
