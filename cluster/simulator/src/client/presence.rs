//! Client events, as a subscriber reads them.

use dunlin_router::PresenceRecord;

/// The fields of a client event or state that the checks need.
#[derive(Debug, PartialEq, Eq)]
pub struct PresenceEvent {
    pub client_id: String,
    pub tenant: Option<String>,
    pub is_connected: bool,
    pub seq: u64,
}

impl PresenceEvent {
    /// Decodes a presence event or state. Returns `None` if the payload is another kind of message.
    pub fn decode(payload: &[u8]) -> Option<Self> {
        let record: PresenceRecord = serde_json::from_slice(payload).ok()?;
        Some(PresenceEvent {
            client_id: record.clientid,
            tenant: record.tenant,
            is_connected: record.connected,
            seq: record.seq,
        })
    }
}
