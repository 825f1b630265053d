//! Services for other nodes: relayed clients, ended sessions, wills and queued messages.

pub(crate) mod evictions;
pub(crate) mod exchange;
pub(crate) mod holding;
mod offline_clients;
mod orphans;
pub(crate) mod queued_clients;
pub(crate) mod queues;
mod refusals;
pub(crate) mod relay;
mod revocations;
pub(crate) mod tasks;
mod tenants;
mod wills;
