//! Frames about client IDs and wills, sent over the channel for client messages.

use dunlin_codec::Qos;
use dunlin_meta::{Epoch, NodeId, wire_enum, wire_struct};
use dunlin_session::Will;

/// Frame between nodes about the ownership of client IDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClaimFrame {
    /// Requests ownership of a client ID. `members_id` identifies the list of live nodes that the
    /// sender knows, see [`LiveMembers`](crate::clients::members::LiveMembers).
    Claim {
        request: u64,
        members_id: u64,
        client_id: String,
    },
    /// Grants a claim of a client ID, or reports that the session named in an `End` request has
    /// ended. `is_takeover` is set if a claim had to wait until an earlier owner had released the
    /// client ID.
    Granted { request: u64, is_takeover: bool },
    /// Refuses a claim because there is a newer claim of the same client ID.
    Refused { request: u64 },
    /// Requests that the receiver end its session with this client ID. A persistent session remains
    /// unless it belongs to another node according to the metadata log.
    Yield { client_id: String },
    /// Response to `Yield`: the sender's session with this client ID has ended, or remains because
    /// it is persistent.
    Yielded { client_id: String },
    /// Reports that the sender's session with this client ID has ended. `last` is the highest `request` number of the
    /// sender's `Claim` frames that the report covers: if a later claim was granted, the sender still owns the ID.
    Released { client_id: String, last: u64 },
    /// Requests that the receiver end its session with this client ID, even if the session is
    /// persistent.
    End { request: u64, client_id: String },
    /// Lists client IDs that the sender owns. A long list is split into several frames, and `is_all` is set in the last
    /// one to say that all IDs have now been sent.
    Holds {
        members_id: u64,
        client_ids: Vec<String>,
        is_all: bool,
    },
    /// Asks whether the client is still waiting, because the receiver's request would close another connection and may
    /// have been delayed. The request is a `Claim` of the client ID or, with `ends_session`, an `End` of its session.
    /// `as_of` is the coordinator's count of accepted claims (0 with `ends_session`), which `Insist` echoes to show how
    /// recent the confirmation is.
    Contested {
        request: u64,
        as_of: u64,
        client_id: String,
        ends_session: bool,
    },
    /// Confirms that the sender's client is still waiting, in response to `Contested`. Repeats the request for the
    /// client ID or, with `ends_session`, the request to end the client's session.
    Insist {
        request: u64,
        as_of: u64,
        members_id: u64,
        client_id: String,
        ends_session: bool,
    },
    /// Refuses a request to give up a client ID (`Yield`). The sender remains the owner, because messages that the
    /// client has published still wait in the sender's queues for other nodes.
    Kept { client_id: String },
    /// Response to a `Claim` or an `End`: the client must be relayed to `node`, which keeps its client ID.
    Redirect { request: u64, node: NodeId },
    /// Asks the coordinator of a client ID which node owns the ID, so that the sender can relay its new client there
    /// instead of taking over the ID. Sent in response to `Contested`, and answered with `Redirect`.
    Follow { request: u64, client_id: String },
    /// Tells a node that refused to give up a client ID (`Kept`) that another node owns the ID. The receiver must stop
    /// listing the ID as its own.
    Overruled { client_id: String },
}

wire_enum! {
    ClaimFrame {
        16 Claim { request members_id client_id }
        17 Granted { request is_takeover }
        18 Yield { client_id }
        19 Yielded { client_id }
        20 Released { client_id last }
        21 Holds { members_id client_ids is_all }
        22 End { request client_id }
        23 Refused { request }
        32 Contested { request as_of client_id ends_session }
        33 Insist { request as_of members_id client_id ends_session }
        34 Kept { client_id }
        35 Redirect { request node }
        36 Follow { request client_id }
        38 Overruled { client_id }
    }
}

/// Frame between nodes about the wills of their clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WillFrame {
    /// Requests that the receiver keep a backup of a will, with everything that it needs to adopt the will if the sender
    /// fails.
    StoreForAdoption {
        request: StoreWill,
        /// Encoded identity of the client, against which the receiver checks the will. Empty if it is unknown.
        identity: String,
        /// Node that has accepted the connection, or has adopted the will.
        sender: NodeEpoch,
        /// Backup nodes of the will that come after the receiver in the order in which nodes would take over the will.
        later_backups: Vec<NodeEpoch>,
    },
    /// Requests that the receiver keep a backup of a connection's presence record, from which it creates the disconnect
    /// event if the sender fails.
    StorePresence {
        request: StoreRecord,
        sender: NodeEpoch,
        later_backups: Vec<NodeEpoch>,
    },
    /// Response to `StoreForAdoption` and `StorePresence`, with the epoch of the node that has the backup.
    Stored { id: WillId, epoch: Epoch },
    /// Requests that the receiver delete its backup of a will, if it has one.
    Remove { id: WillId },
    /// Response to `Remove`: the sender no longer has a backup of the will.
    Forgotten { id: WillId },
}

/// Node with one of its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeEpoch {
    pub node: NodeId,
    pub epoch: Epoch,
}

/// Cluster-wide ID of the will of one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WillId {
    /// Node that has accepted the connection.
    pub owner: NodeEpoch,
    pub number: u64,
}

/// Backup of a will for another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoreWill<T = WillContent> {
    pub id: WillId,
    /// Epoch of the receiver, as far as the sender knows.
    pub receiver_epoch: Epoch,
    /// Backup nodes of the will that come before the receiver in the order in which nodes would take over the will.
    /// They already have a copy. The receiver publishes the will only if they and the sender are down.
    pub earlier_backups: Vec<NodeEpoch>,
    pub client_id: String,
    pub will: T,
}

type StoreRecord = StoreWill<Vec<u8>>;

impl<T> StoreWill<T> {
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> StoreWill<U> {
        StoreWill {
            id: self.id,
            receiver_epoch: self.receiver_epoch,
            earlier_backups: self.earlier_backups,
            client_id: self.client_id,
            will: convert(self.will),
        }
    }
}

/// Will without its delay. A backup node needs no delay, because the delay ends when the client's node fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WillContent {
    /// QoS, plus [`RETAIN`] for a retained will.
    pub flags: u8,
    /// Message expiry in seconds plus 1, or 0 for none.
    pub expiry: u64,
    pub topic: String,
    pub forwarded: Vec<u8>,
    pub payload: Vec<u8>,
}

const RETAIN: u8 = 4;

impl From<&Will> for WillContent {
    fn from(will: &Will) -> Self {
        WillContent {
            flags: will.qos as u8 | (u8::from(will.retain) * RETAIN),
            expiry: will.expiry.map_or(0, |seconds| u64::from(seconds) + 1),
            topic: will.topic.to_string(),
            forwarded: will.forwarded.to_vec(),
            payload: will.payload.to_vec(),
        }
    }
}

impl From<WillContent> for Will {
    fn from(content: WillContent) -> Self {
        let expiry = content.expiry.checked_sub(1);
        Will {
            delay: Default::default(),
            expiry: expiry.map(|seconds| u32::try_from(seconds).unwrap_or(u32::MAX)),
            qos: Qos::from_u8(content.flags & 3).unwrap_or(Qos::AtMostOnce),
            retain: content.flags & RETAIN != 0,
            topic: content.topic.into(),
            forwarded: content.forwarded.into(),
            payload: content.payload.into(),
        }
    }
}

wire_enum! {
    WillFrame {
        28 Stored { id epoch }
        29 Remove { id }
        30 Forgotten { id }
        31 StoreForAdoption { request identity sender later_backups }
        37 StorePresence { request sender later_backups }
    }
}

wire_struct! {
    NodeEpoch { node epoch }
    WillId { owner number }
    StoreWill { id receiver_epoch earlier_backups client_id will }
    StoreRecord { id receiver_epoch earlier_backups client_id will }
    WillContent { flags expiry topic forwarded payload }
}

/// Variant numbers in the encoding of [`WillFrame`].
pub(crate) const WILL_KINDS: [u8; 5] = [28, 29, 30, 31, 37];
