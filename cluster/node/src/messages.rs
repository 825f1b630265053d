//! Delivery of messages between nodes, and queues for nodes that are unreachable.

pub(crate) mod barriers;
mod confirmations;
mod delayed_removals;
pub(crate) mod earlier_queues;
pub(crate) mod forwarder;
pub(crate) mod groups;
pub(crate) mod hashed_routes;
pub(crate) mod incoming;
pub(crate) mod interests;
mod lane;
pub(crate) mod large_frames;
pub(crate) mod link;
pub(crate) mod links;
pub(crate) mod pauses;
pub(crate) mod peers;
mod planning;
mod reconnects;
pub(crate) mod reroute;
pub(crate) mod retained;
pub(crate) mod routes;
pub(crate) mod routing_table;
mod sparse_publishers;
mod split_lane;
mod window;
