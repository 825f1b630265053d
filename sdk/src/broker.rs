//! Requests to the broker: publish messages, disconnect clients, invalidate cached answers.
//!
//! Needs [`Import::Broker`](crate::Import::Broker). At most 100 calls per second are accepted.

use crate::{Qos, host};

/// Publishes a message on behalf of the broker after the current call has succeeded.
/// Filters can [tie it to the filtered message](crate::Manifest::derives_messages) instead.
///
/// # Errors
/// If the topic is invalid or starts with `$`, the message is too large, or there were too many calls.
pub fn publish(
    topic: &str,
    payload: impl AsRef<[u8]>,
    qos: Qos,
    retain: bool,
) -> Result<(), String> {
    host::publish(topic, payload.as_ref(), qos, retain)
}

/// Disconnects a client with reason code 0x98 (administrative action).
pub fn disconnect(client_id: &str) {
    host::disconnect(client_id);
}

/// Invalidates all cached answers of this plugin. The broker authorizes existing subscriptions
/// again.
pub fn invalidate() {
    host::invalidate();
}
