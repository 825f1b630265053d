//! Frames for the cluster metadata: small ones on the control channel, and large ones on the bulk
//! channel.

use dunlin_meta::{Epoch, NodeId, StoreId};
use dunlin_meta::{wire_enum, wire_struct};

/// Information that a node reports to the other nodes about itself, for the status of the cluster
/// and the placement of replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeCondition {
    /// Identity of the machine that runs the node. Empty if unknown.
    pub machine: String,
    /// Host name. Nodes in different containers on one machine have different host names.
    pub host: String,
    /// Reason why the node's readiness check fails. Empty if the node is ready.
    pub unready_reason: String,
    /// Whether the node's disk is full or has less free space than its reserve.
    pub is_disk_full: bool,
    /// Error with which the node has refused its last reload. Empty if the reload was accepted.
    pub configuration_error: String,
}

/// Memory use of a node, which it reports to the other nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeMemory {
    /// Bytes that count towards `limits.memory`, including those of failover instances.
    pub used_bytes: u64,
    /// Bytes of the node's own process. A failover instance would need about as much for the node's sessions.
    pub own_bytes: u64,
    /// Value of `limits.memory`, or `u64::MAX` without a limit.
    pub limit_bytes: u64,
}

impl NodeMemory {
    /// Share of `limits.memory` above which a node refuses new persistent sessions.
    pub(crate) const MAX_MEMORY_USE_PERCENT: u64 = 85;

    /// Returns whether the node would still accept new persistent sessions if it used `more_bytes` in addition.
    pub(crate) fn has_room_for(&self, more_bytes: u64) -> bool {
        self.used_bytes.saturating_add(more_bytes)
            <= self.limit_bytes / 100 * Self::MAX_MEMORY_USE_PERCENT
    }
}

/// State of a node's metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogStatus {
    /// Current Raft term of the node.
    pub term: u64,
    pub last_term: u64,
    pub last_index: u64,
    /// Voters according to the log, including outgoing ones. Empty if unknown.
    pub voters: Vec<NodeId>,
}

impl LogStatus {
    /// Returns the term and index of the last entry, by which Raft ranks logs.
    pub fn end(&self) -> (u64, u64) {
        (self.last_term, self.last_index)
    }
}

/// Small frames that must not be delayed, sent over the control channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ControlFrame {
    /// Message of the Raft protocol.
    Raft { message: Vec<u8> },
    /// Proposed entry of the metadata log, sent to the Raft leader. The sender repeats it until the
    /// entry is in the log, or until the log marks the sender as down or up.
    Propose { proposal: Vec<u8> },
    /// Index of the last log entry that the sender has applied, and the hash of all subscriptions
    /// that it knows.
    Applied { index: u64, routes: u64 },
    /// Requests a lease, during which the sender may serve clients. `epoch` is the sender's epoch,
    /// and `asked_at` the current time of its clock.
    Renew { epoch: Epoch, asked_at: u64 },
    /// Grants a requested lease. It starts at `asked_at`, the time of the request on the receiver's
    /// clock.
    Renewed { epoch: Epoch, asked_at: u64 },
    /// Requests the key of the cluster's certificate authority, which the sender needs as a voter.
    RequestAuthority {},
    /// Certificate and key of the certificate authority, as PEM.
    Authority { pem: Vec<u8> },
    /// Certificate authorities that the sender trusts.
    Trust { certificates: Vec<Vec<u8>> },
    /// System time of the sender, in milliseconds since 1970.
    Clock { unix_ms: u64 },
    /// Addresses of a member, for example of the current leader. The receiver may not know them yet
    /// because it is behind in the metadata log.
    Member {
        node: NodeId,
        addresses: Vec<String>,
    },
    /// Current addresses of a node, sent directly because the metadata log may contain older ones
    /// or may be unavailable.
    Address {
        node: NodeId,
        addresses: Vec<String>,
    },
    /// Current condition of the sender. It is not in the metadata log, so that it also arrives
    /// while the cluster has no majority.
    Condition { condition: NodeCondition },
    /// Tells the new leader of `term` for how long the sender has heard from no leader of an earlier term.
    LeaderSilence { term: u64, silent_ms: u64 },
    /// Current memory use of the sender.
    Memory { memory: NodeMemory },
    /// Requests the status of the receiver's metadata log, because the sender may have lost entries.
    RequestLogStatus {},
    /// Response to `RequestLogStatus`.
    LogStatus { status: LogStatus },
    /// Asks a learner to campaign, because it has a better log than the only voter.
    Campaign {},
    /// [State](dunlin_log::DiskState) of the sender's disk, repeated until the disk is healthy.
    Disk { is_slow: bool, is_stalled: bool },
    /// Description of the unrepaired damage in the files of the sender. Empty if there is none.
    Damage { text: String },
    /// Asks the receiver to end its lease, because the leader of `term` is about to remove it.
    Revoke { term: u64, number: u64 },
    /// Response to `Revoke`: the sender has stopped serving.
    Released { term: u64, number: u64 },
    /// Reports that `origin` has no link to `target`, but has `links` links to other nodes that are up. It is sent to the
    /// leader, which forwards it to `target`.
    NoLink {
        origin: NodeId,
        target: NodeId,
        links: u16,
    },
}

/// First half of the SHA-256 digest of the retained messages that one store keeps in a range of topics.
pub(crate) type BucketDigest = [u8; 16];

/// Summary of the sender's retained messages in consecutive ranges of topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RetainedDigests {
    /// Number that identifies the request.
    pub number: u64,
    /// Topic after which the first range starts. Empty in the first request.
    pub after: String,
    /// Last topic of each range, except for the last range.
    pub range_ends: Vec<String>,
    /// Last topic of the last range, or `None` if that range has no end.
    pub last: Option<String>,
    pub digests: Vec<BucketDigest>,
}

/// Retained messages of the sender that differ from those in [`RetainedDigests`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RetainedDifferences {
    /// Number of the request.
    pub number: u64,
    /// Topic up to which the messages were compared, or `None` if neither node has more.
    pub last: Option<String>,
    /// Digests in the request that the sender has too.
    pub equal: Vec<BucketDigest>,
    /// All other messages of the sender up to `last`, encoded by [`put_message`](crate::frames::messages::put_message).
    pub messages: Vec<u8>,
    /// Whether the sender has the retained messages of all stores.
    pub is_complete: bool,
    /// Store of the sender, if the sender is a failover instance that doesn't want all messages.
    pub partial_store: Option<StoreId>,
    /// Greatest stamp that the sender has seen.
    pub newest_stamp: u64,
    /// Whether a node needs all messages to serve clients, for example because a limit is near.
    pub are_all_needed: bool,
    /// Stores whose retained messages the sender has from a replica, on that node or another one.
    pub covered: Vec<StoreId>,
}

/// Retained messages and tombstones of the sender that match the topic filters of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RetainedMatches {
    /// Number of the request.
    pub number: u64,
    /// Number of filters at the start of the request that have no further matches.
    pub finished: u16,
    /// Topic with which the filter after the finished ones continues.
    pub next: Option<String>,
    /// Messages encoded by [`put_message`](crate::frames::messages::put_message).
    pub messages: Vec<u8>,
    /// Whether the sender has the retained messages of all stores. Otherwise, it sends none.
    pub is_complete: bool,
    /// Whether a node needs all messages to serve clients, for example because a limit is near.
    pub are_all_needed: bool,
}

/// Large frames that can be delayed: snapshots of the metadata, and retained messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BulkFrame {
    SnapshotChunk {
        chunk: Vec<u8>,
    },
    /// End of a metadata snapshot, with the Raft message that announces the snapshot.
    SnapshotEnd {
        message: Vec<u8>,
    },
    /// Reports that the sender dropped retained messages for the receiver because too many were
    /// waiting.
    MissedRetained {},
    /// Retained messages that the receiver may be missing, repeated until they are confirmed. With `is_last`, the receiver
    /// first commits what it has recorded.
    PushRetained {
        number: u64,
        messages: Vec<u8>,
        is_last: bool,
    },
    /// Response to `PushRetained`.
    ConfirmRetained {
        number: u64,
    },
    /// Requests the retained messages that differ from those of the sender.
    CompareRetained {
        request: RetainedDigests,
    },
    /// Response to `CompareRetained` and `RefreshRetained`.
    ComparedRetained {
        response: RetainedDifferences,
    },
    /// Replaces `CompareRetained` for the failover instance of `store`. It only compares the `topics` that the instance
    /// has, and the messages that it must have.
    RefreshRetained {
        request: RetainedDigests,
        store: StoreId,
        topics: Vec<String>,
    },
    /// Requests the retained messages that match topic filters. Each filter has the topic with which its next page starts,
    /// or an empty text for the first page.
    FetchRetained {
        number: u64,
        filters: Vec<(String, String)>,
    },
    /// Response to `FetchRetained`.
    FetchedRetained {
        response: RetainedMatches,
    },
    /// Reports that the sender has the retained messages of these stores, which no node serves. It is repeated until the
    /// receiver is ready.
    CoversRetained {
        stores: Vec<StoreId>,
    },
}

wire_struct! {
    LogStatus { term last_term last_index voters }
    NodeCondition { machine host unready_reason is_disk_full configuration_error }
    NodeMemory { used_bytes own_bytes limit_bytes }
    RetainedDigests { number after range_ends last digests }
    RetainedDifferences { number last equal messages is_complete partial_store newest_stamp are_all_needed covered }
    RetainedMatches { number finished next messages is_complete are_all_needed }
}

wire_enum! {
    ControlFrame {
        1 Raft { message }
        2 Propose { proposal }
        3 Applied { index routes }
        4 Renew { epoch asked_at }
        5 Renewed { epoch asked_at }
        6 RequestAuthority {}
        7 Authority { pem }
        8 Address { node addresses }
        9 Trust { certificates }
        10 Clock { unix_ms }
        11 Member { node addresses }
        40 Condition { condition }
        60 LeaderSilence { term silent_ms }
        61 Memory { memory }
        70 RequestLogStatus {}
        71 LogStatus { status }
        72 Campaign {}
        81 Disk { is_slow is_stalled }
        95 Damage { text }
        100 Revoke { term number }
        101 Released { term number }
        102 NoLink { origin target links }
    }
    BulkFrame {
        1 SnapshotChunk { chunk }
        2 SnapshotEnd { message }
        6 MissedRetained {}
        8 PushRetained { number messages is_last }
        9 ConfirmRetained { number }
        20 CompareRetained { request }
        21 ComparedRetained { response }
        22 RefreshRetained { request store topics }
        23 FetchRetained { number filters }
        24 FetchedRetained { response }
        25 CoversRetained { stores }
    }
}
