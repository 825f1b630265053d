//! Declared queues and streams, together called *feeds*.
//!
//! ```text
//!  publishers ─▶ router ─▶ stored session ─▶ host ══ link ══▶ connection ─▶ consumer
//!                          `$queue.NAME`      │   ◀═ answers ═      (on any node)
//!                          `$stream.NAME`     └─▶ `$dead.NAME`
//! ```
//!
//! A feed is a stored session without a client, so the router and the store fill, replicate and back it up like any other. The
//! node with that session runs the feed's *host*: it leases the messages of a queue to consumers, or reads those of a stream.
//! Consumers and operators reach the host over a [`Link`], which works the same on one node and across nodes.
//!
//! Each [partition](dunlin_router::Partition) has its own session and host. `queue/merger.rs` combines those of a queue for a
//! consumer, while the reader of a stream has one link and position for each.
//!
//! Bridges, webhooks and connectors keep their dead letters here too; see `remote_systems.rs`.
//!
//! This crate doesn't speak MQTT and knows no access rules: `dunlin-connection` does both for consumers. The cluster is
//! behind [`Placement`].
//!
//! Start reading at [`Definition`] and `link.rs`, then `queue/schedule.rs` and `stream.rs`. `memory.rs` bounds the memory of
//! all hosts together.

#![forbid(unsafe_code)]

mod active_topics;
mod address;
mod annotation;
mod claiming;
mod commands;
mod dead_letter;
mod definition;
mod excerpt;
mod failures;
mod feeds;
mod freshness;
mod history;
mod host;
mod link;
mod management;
mod memory;
mod placement;
mod queue;
mod remote;
mod remote_systems;
mod routing;
mod start;
mod stream;
mod supervisor;
mod threads;
mod wire;

pub use address::Address;
pub use annotation::{
    Annotator, DELIVERY_COUNT_PROPERTY, OFFSET_PROPERTY, PARTITION_PROPERTY, TIME_PROPERTY,
};
pub use commands::STATUS_TIMEOUT;
pub use definition::{
    Catalog, Definition, FeedId, FeedKind, InvalidKey, InvalidName, Key, QueueSettings, Settings,
    topic_warning,
};
pub use dunlin_journal::Cursor;
pub use failures::{FailedDelivery, explain_failure};
pub use feeds::Feeds;
pub use history::HistoryReader;
pub use host::TOPIC_REMOVAL_DELAY;
pub use link::{
    Answer, ClientProgress, Consumer, FrameToConsumer, Item, Link, Opened, Outcome, Request,
    packet_id_of_delivery,
};
pub use management::{ConsumerStatus, DeadLetter, FeedStatus, ManageError, Selection, Totals};
pub use memory::MAX_READS;
pub use placement::{MoveRequest, Placement, SingleNode};
pub use queue::MAX_DRAIN_TIME;
pub use remote_systems::NotStored;
pub use start::{InvalidStart, START_PROPERTY, Start, Starts};
pub use stream::MAX_PREFETCHED_BATCHES;
pub use supervisor::supervise;
