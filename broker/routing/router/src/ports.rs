//! Interfaces to storage, access rules and other cluster nodes, implemented by other crates.

mod access;
mod acks;
mod cluster;
mod forwarder;
pub(crate) mod recipients;
mod remote_plan;
mod store;

pub use access::{PluginTime, ReadAccess, ReadDecision, ReadRequest};
pub use acks::PendingAcks;
pub use cluster::{
    Barrier, Cluster, Flush, LocalSubscriptionAnnouncement, RemoteMembers, WorkerLinks,
};
pub use forwarder::{Forwarded, Forwarder, ShareOutcome};
pub use remote_plan::{
    GroupDelivery, GroupDestination, LocalMembers, MemberCounts, OfflineDestination, PlanRequest,
    RemotePlan, StoreAction, StoreDelivery,
};
pub use store::{Commit, Durability, NoStore, Store, StoreError, Urgency};
