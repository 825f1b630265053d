//! Decides whether and in which form a bridge sends its next message.

use dunlin_time::Now;

use super::features::{Feature, Features};
use super::isolation::{Admission, RejectedMessageFinder};
use super::outbound::OutboundMessage;
use crate::client::connection::Connection;

/// Restrictions for the messages to the remote broker. The default value allows everything.
#[derive(Default)]
pub(super) struct SendRules<'i> {
    /// Maximum packet size in bytes.
    pub largest: Option<u32>,
    /// Optional MQTT features, such as RETAIN or QoS 2, that are turned off for all messages because the remote broker
    /// has rejected them.
    pub fallbacks: Features,
    pub isolation: Option<&'i mut RejectedMessageFinder>,
}

impl SendRules<'_> {
    /// Decides whether the next message for the remote broker is sent, held back or skipped.
    pub fn decide_whether_to_send(
        &mut self,
        now: Now,
        outbound: &OutboundMessage,
        to: &mut Connection,
    ) -> Admission {
        if outbound.is_status && self.fallbacks.contains(Feature::Status) {
            // Skipped status messages are not reported, so they need no reason.
            return Admission::Skip(String::new());
        }
        match &mut self.isolation {
            Some(isolation) => {
                isolation.decide_whether_to_send(now.monotonic, outbound, self.fallbacks, to)
            }
            None => Admission::Send(self.fallbacks),
        }
    }
}
