//! Violations of the cluster's guarantees.

use std::fmt;

/// A guarantee that the cluster violated in a simulation run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub kind: ViolationKind,
    /// The affected clients, messages and nodes, as they are named in the events of the run.
    pub description: String,
}

/// The kind of a [`Violation`]. Each kind has a short, stable [name](ViolationKind::name).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ViolationKind {
    /// An assertion failed in a node or in the simulator.
    Panic,
    /// A node stopped with an error that no injected fault explains.
    NodeFailed,
    /// Two nodes have different cluster states at the same index of the Raft log.
    StateDiverged,
    /// The cluster did not start in time, or did not recover in time after all faults were repaired.
    NotRecovered,
    /// A node violated the MQTT protocol, or lost a persistent session.
    ProtocolError,
    /// Several nodes serve the same client ID.
    TwoOwners,
    /// A machine served clients after it was suspended, although the cluster had marked its node as down.
    SuspendedNodeServes,
    /// An acknowledged message did not reach a subscriber.
    MessageLost,
    /// An acknowledged message did not reach a subscriber in time, although there was no fault.
    MessageLate,
    /// A subscriber received a message twice, although its QoS forbids that.
    MessageTwice,
    /// Messages of one connection, or of one persistent session, arrived in the wrong order.
    MessageReordered,
    /// A message overtook one that was acknowledged on an earlier connection with the same client ID.
    OrderAcrossConnections,
    /// A message for the shared subscription reached no member, or too many.
    SharedDelivery,
    /// A node retains the wrong message, or a subscriber did not receive the retained message.
    RetainedWrong,
    /// The will of a connection that ended without DISCONNECT did not arrive.
    WillLost,
    /// A will arrived twice.
    WillTwice,
    /// A will arrived although a node had processed the client's DISCONNECT.
    WillAfterDisconnect,
    /// A will arrived although its connection is still open.
    WillWhileConnected,
    /// A will arrived after the "online" message of a later connection.
    WillAfterReconnect,
    /// A will replaced the retained "online" message of a later connection.
    WillRetainedAfterReconnect,
    /// A device gave up a connection attempt before CONNACK, connected again and published its "online" status. The
    /// will of the abandoned attempt arrived after that status.
    AbandonedAttemptWill,
    /// The newest connection of a client was taken over, after an earlier attempt had ended without CONNACK.
    AbandonedAttemptTakeover,
    /// The newest connection of a client was taken over, although all earlier attempts had received CONNACK.
    UnexpectedTakeover,
    /// A node accepted a message although its disk was full.
    FullDiskAccepts,
    /// A node reports a full disk as healthy, or a healthy disk as full.
    DiskStatusWrong,
    /// A client was refused although the node with its session had only stopped on purpose.
    RefusedDuringStop,
    /// No node served the store of a crashed node in time, although it had a current replica and there was no other fault.
    FailoverLate,
    /// A node received a part of a store that it already had on its disk.
    NeedlessCopy,
    /// A current copy of a log is still damaged long after the last fault, or differs from another one.
    NotRepaired,
    /// A `$SYS` event about a client's connect or disconnect is missing, or the events of one client ID don't alternate
    /// between connected and disconnected.
    PresenceWrong,
    /// A message or an event has crossed the boundary of a tenant.
    TenantsMixed,
    /// A backup cannot be restored, or lacks an undelivered message that was acknowledged before it began.
    BackupIncomplete,
    /// The planned removal of a node has left a store with too few current copies.
    RemovedTooEarly,
    /// An acknowledged message of the queue was not finished by a worker, and is no dead letter.
    JobLost,
    /// A worker got a message before the previous one with its key was finished.
    JobReordered,
    /// The dead letters of the queue are wrong: a message that all consumers reject didn't become exactly one dead
    /// letter, or a normal message became a dead letter in a run without faults.
    DeadLettersWrong,
    /// The reader of the stream has missed a message.
    StreamGap,
    /// The reader of the stream got a message again, although no acknowledgement was lost.
    StreamRepeats,
    /// An offset of the stream has had two different messages.
    OffsetChanged,
    /// The account of a tenant differs from what the node stores for it.
    AccountWrong,
    /// The backlogs of a store are far larger than the disk budget.
    BudgetExceeded,
    /// Publishers have filled a link far beyond its window, or have delayed a bystander for too long.
    Overloaded,
    /// A client has logged in, stayed connected or received a message against the users and rules that were in effect.
    AccessNotEnforced,
    /// The catalog lacks an acknowledged change, or has a change that was refused.
    CatalogWrong,
    /// A node that cannot start has taken its sessions from a working failover instance.
    FailedStartHarms,
    /// A session or message of a tenant exists after the tenant was deleted.
    TenantRemains,
}

impl ViolationKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Panic => "panic",
            Self::NodeFailed => "node-failed",
            Self::StateDiverged => "state-diverged",
            Self::NotRecovered => "not-recovered",
            Self::ProtocolError => "protocol-error",
            Self::TwoOwners => "two-owners",
            Self::SuspendedNodeServes => "suspended-node-serves",
            Self::MessageLost => "message-lost",
            Self::MessageLate => "message-late",
            Self::MessageTwice => "message-twice",
            Self::MessageReordered => "message-reordered",
            Self::OrderAcrossConnections => "order-across-connections",
            Self::SharedDelivery => "shared-delivery",
            Self::RetainedWrong => "retained-wrong",
            Self::WillLost => "will-lost",
            Self::WillTwice => "will-twice",
            Self::WillAfterDisconnect => "will-after-disconnect",
            Self::WillWhileConnected => "will-while-connected",
            Self::WillAfterReconnect => "will-after-reconnect",
            Self::WillRetainedAfterReconnect => "will-retained-after-reconnect",
            Self::AbandonedAttemptWill => "abandoned-attempt-will",
            Self::AbandonedAttemptTakeover => "abandoned-attempt-takeover",
            Self::UnexpectedTakeover => "unexpected-takeover",
            Self::FullDiskAccepts => "full-disk-accepts",
            Self::DiskStatusWrong => "disk-status-wrong",
            Self::RefusedDuringStop => "refused-during-stop",
            Self::FailoverLate => "failover-late",
            Self::NeedlessCopy => "needless-copy",
            Self::NotRepaired => "not-repaired",
            Self::PresenceWrong => "presence-wrong",
            Self::TenantsMixed => "tenants-mixed",
            Self::BackupIncomplete => "backup-incomplete",
            Self::RemovedTooEarly => "removed-too-early",
            Self::JobLost => "job-lost",
            Self::JobReordered => "job-reordered",
            Self::DeadLettersWrong => "dead-letters-wrong",
            Self::StreamGap => "stream-gap",
            Self::StreamRepeats => "stream-repeats",
            Self::OffsetChanged => "offset-changed",
            Self::AccountWrong => "account-wrong",
            Self::BudgetExceeded => "budget-exceeded",
            Self::Overloaded => "overloaded",
            Self::AccessNotEnforced => "access-not-enforced",
            Self::CatalogWrong => "catalog-wrong",
            Self::FailedStartHarms => "failed-start-harms",
            Self::TenantRemains => "tenant-remains",
        }
    }

    /// Creates a violation of this kind.
    pub(crate) fn because(self, description: impl Into<String>) -> Violation {
        Violation {
            kind: self,
            description: description.into(),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind.name(), self.description)
    }
}

/// The first violation of each kind in a simulation run.
#[derive(Default)]
pub struct Violations(Vec<Violation>);

impl Violations {
    pub fn add(&mut self, violation: Violation) {
        if self.0.iter().all(|known| known.kind != violation.kind) {
            self.0.push(violation);
        }
    }

    pub fn into_vec(self) -> Vec<Violation> {
        self.0
    }
}
