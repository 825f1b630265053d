//! Tells a broker that rejects one message from one that temporarily rejects all, for example because its disk is full.
//!
//! If the broker has accepted the status message of the bridge, this message is repeated before a trial. After it has
//! failed, the next trial does without it, so that the status can't block other messages. That trial doesn't count.

use crate::client::connection::Connection;
use crate::mqtt::features::{Feature, Features};

/// The status message of a bridge, used to check that the remote broker accepts messages at all before a suspected
/// message is sent alone.
#[derive(Default)]
pub(super) struct StatusProbe {
    topic: String,
    /// Whether the broker has ever accepted the status message.
    pub was_accepted: bool,
    /// Whether the broker closed the connection when the bridge last published its status message as a probe. The next
    /// message that is suspected of ending connections is then sent without a probe before it.
    pub has_failed: bool,
}

impl StatusProbe {
    pub fn new(topic: String) -> Self {
        StatusProbe {
            topic,
            ..StatusProbe::default()
        }
    }

    /// Publishes the status message to check that the broker accepts messages, unless the broker has never accepted it,
    /// the last check has failed, or status messages are turned off. Returns whether it was published.
    pub fn try_publish_status_probe(&self, turned_off: Features, to: &mut Connection) -> bool {
        let is_usable =
            self.was_accepted && !self.has_failed && !turned_off.contains(Feature::Status);
        if is_usable {
            to.publish_status_probe(&self.topic, b"1", !turned_off.contains(Feature::Retain));
        }
        is_usable
    }
}
