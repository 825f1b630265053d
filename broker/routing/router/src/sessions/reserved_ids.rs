//! Client IDs of the sessions that the broker creates itself.

pub use dunlin_journal::NODE_CLIENT_ID_PREFIX;

/// Prefix of the client IDs of this broker's bridges, webhooks and connectors. Listeners refuse clients that use it.
pub const BRIDGE_CLIENT_ID_PREFIX: &str = "$bridge.";

/// Prefix of the client IDs of declared queues. The name of the queue follows.
pub const QUEUE_CLIENT_ID_PREFIX: &str = "$queue.";

/// Prefix of the client IDs under which declared queues keep their dead letters.
pub const DEAD_LETTERS_CLIENT_ID_PREFIX: &str = "$dead.";

/// Prefix of the client IDs under which bridges, webhooks and connectors keep their dead letters: the client ID of their
/// queue behind [`DEAD_LETTERS_CLIENT_ID_PREFIX`]. No name of a declared queue contains `$`.
pub const BRIDGE_DEAD_LETTERS_CLIENT_ID_PREFIX: &str = "$dead.$bridge.";

/// Prefix of the client IDs of streams.
pub const STREAM_CLIENT_ID_PREFIX: &str = "$stream.";
