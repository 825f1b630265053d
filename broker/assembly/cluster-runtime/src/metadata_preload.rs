//! The part of the metadata log that a process has read before it starts its node.

#[cfg(all(feature = "cluster", target_os = "linux"))]
pub use dunlin_node::MetadataPreload;

/// Placeholder for a preloaded metadata log, which this build never has.
#[cfg(not(all(feature = "cluster", target_os = "linux")))]
pub enum MetadataPreload {}
