//! API routes for the cluster and its nodes.

pub mod condition;
pub mod nodes;
pub mod status;
