//! Description of a cluster problem.

use strum::{IntoStaticStr, VariantArray};

/// Problem of the cluster for an operator to fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterProblem {
    pub kind: ClusterProblemKind,
    /// Name of the affected node, store or file, `authority` or `leader`.
    pub subject: String,
    /// Description for display, with the affected nodes and the solution.
    pub text: String,
}

impl ClusterProblem {
    /// Returns a short description. It contains only names, so callers without a token may see it.
    pub fn title(&self) -> String {
        let subject = &self.subject;
        match self.kind {
            ClusterProblemKind::Authority => "the certificate authority must be replaced".into(),
            ClusterProblemKind::Clock => format!("the clock of {subject} differs"),
            ClusterProblemKind::Configuration => {
                format!("{subject} has rejected its configuration")
            }
            ClusterProblemKind::Damage => format!("{subject} has damaged files"),
            ClusterProblemKind::Disk => format!("the disk of {subject} is full"),
            ClusterProblemKind::Files => format!("{subject} differs between nodes"),
            ClusterProblemKind::Leader => "the cluster has no leader".into(),
            ClusterProblemKind::Loss => format!("the sessions of {subject} are lost"),
            ClusterProblemKind::Machine => format!("{subject} and its replica share a machine"),
            ClusterProblemKind::Memory => format!("{subject} lacks memory for a failover"),
            ClusterProblemKind::Path => format!("large UDP packets do not reach {subject}"),
            ClusterProblemKind::Replica => format!("{subject} has no replica"),
            ClusterProblemKind::Routes => format!("{subject} has different subscriptions"),
            ClusterProblemKind::Sessions => format!("the sessions of {subject} are unavailable"),
            ClusterProblemKind::Stall => format!("the disk of {subject} is stalled"),
            ClusterProblemKind::Voters => format!("voter {subject} is unreachable"),
        }
    }

    /// Returns the message that is logged when the problem is solved.
    pub fn resolved_message(&self) -> String {
        let subject = &self.subject;
        match self.kind {
            ClusterProblemKind::Authority => {
                "the cluster's certificate authority was replaced".into()
            }
            ClusterProblemKind::Clock => {
                format!("the clock of {subject} matches this node's clock again")
            }
            ClusterProblemKind::Configuration => {
                format!("{subject} no longer reports a rejected configuration")
            }
            ClusterProblemKind::Damage => format!("{subject} no longer reports damaged files"),
            ClusterProblemKind::Disk => format!("{subject} no longer reports a full disk"),
            ClusterProblemKind::Files => format!("{subject} is the same on all nodes again"),
            ClusterProblemKind::Leader => "the cluster has a leader again".into(),
            ClusterProblemKind::Loss => {
                format!("the lost sessions of {subject} are no longer reported")
            }
            ClusterProblemKind::Machine => {
                format!("{subject} no longer has a replica on its own machine")
            }
            ClusterProblemKind::Memory => {
                format!("{subject} no longer reports too little memory for a failover")
            }
            ClusterProblemKind::Path => format!("large UDP packets reach {subject} again"),
            ClusterProblemKind::Replica => format!("{subject} no longer lacks a replica"),
            ClusterProblemKind::Routes => {
                format!("{subject} and this node have the same subscriptions again")
            }
            ClusterProblemKind::Sessions => {
                format!("the sessions of {subject} are on a reachable node again, or were removed")
            }
            ClusterProblemKind::Stall => format!("{subject} no longer reports a stalled disk"),
            ClusterProblemKind::Voters => {
                format!("{subject} is reachable again, or no longer a voter")
            }
        }
    }
}

/// Category of a cluster problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum ClusterProblemKind {
    /// The certificate authority of the cluster expires soon or has expired.
    Authority,
    /// The clocks of another node and of this node differ by more than a minute.
    Clock,
    /// A node has refused to reload its configuration.
    Configuration,
    /// A node has damaged files that are not repaired yet.
    Damage,
    /// The disk of a node is full.
    Disk,
    /// Files that affect clients differ between nodes.
    Files,
    /// This node has no contact to a leader.
    Leader,
    /// A store was deleted with its sessions.
    Loss,
    /// A node and its replica are on the same machine.
    Machine,
    /// A node would run short of memory if it served the stores whose replicas it keeps.
    Memory,
    /// Large UDP packets do not reach a node.
    Path,
    /// A store has no current replica, although it should have one.
    Replica,
    /// A node's routing table (the cluster's subscriptions) differs from this node's, although both have applied the
    /// same log entries.
    Routes,
    /// Neither the owner of persistent sessions nor a replica is reachable.
    Sessions,
    /// The disk of a node is stalled.
    Stall,
    /// A voter is unreachable.
    Voters,
}

impl ClusterProblemKind {
    /// All categories of problems, sorted by name.
    pub const ALL: &'static [Self] = Self::VARIANTS;

    /// Returns the name of the category in metrics and in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}
