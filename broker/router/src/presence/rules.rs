//! Interface for deriving messages from client events.

use dunlin_metrics::WorkerCounters;
use dunlin_session::Message;

use crate::presence::record::PresenceRecord;

/// Rules for the events and states of clients.
pub trait EventRules: Send + Sync {
    /// Returns the messages to publish with `event`, whose payload is `record`. No rules apply to them.
    fn derive(
        &self,
        record: &PresenceRecord,
        event: &Message,
        counters: &WorkerCounters,
    ) -> Vec<Message>;
}
