//! Interface for deriving messages from client events.

use dunlin_metrics::WorkerCounters;
use dunlin_session::Message;

use crate::presence::record::PresenceRecord;

/// Rules that create additional messages from the connect and disconnect events and the online states of clients.
pub trait EventRules: Send + Sync {
    /// Returns the messages to publish with `event`, whose payload is `record`. Rules aren't applied again to the
    /// returned messages.
    fn derive_messages_from_event(
        &self,
        record: &PresenceRecord,
        event: &Message,
        counters: &WorkerCounters,
    ) -> Vec<Message>;
}
