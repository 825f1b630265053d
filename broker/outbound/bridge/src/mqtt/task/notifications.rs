//! Publishes the connection status of a bridge on both brokers.

use dunlin_codec::ReasonCode;
use dunlin_net::client::BufferedStream;
use dunlin_session::{Message, MessageParts, SessionState};

use super::BridgeTask;
use crate::client::connection::Connection;
use crate::mqtt::features::Feature;
use crate::topics::BrokerSide;

impl BridgeTask {
    /// Publishes on the local broker whether the remote one is connected. If it is, also publishes this on the remote
    /// broker, if configured.
    pub(super) fn notify(&mut self, connected: bool) {
        self.notify_local(connected);
        // Every status that the bridge publishes to the remote broker is "1" (connected); "0" comes from its will. So
        // no new notification is needed while an identical earlier one is still queued or unacknowledged.
        if connected
            && self.publishes_status(BrokerSide::Remote)
            && !self.egress.has_unconfirmed_status()
        {
            self.egress.publish_status(&self.notification_topic, b"1");
        }
    }

    /// Publishes on the local broker whether the remote one is connected.
    pub(super) fn notify_local(&mut self, connected: bool) {
        if self.publishes_status(BrokerSide::Local) {
            let payload: &[u8] = if connected { b"1" } else { b"0" };
            self.ingress
                .publish_status(&self.notification_topic, payload);
        }
    }

    fn publishes_status(&self, side: BrokerSide) -> bool {
        let settings = &self.settings;
        let is_local_only = settings.notifications_local_only
            || self
                .remote
                .last_turned_off_features()
                .contains(Feature::Status);
        settings.notifications && !(side == BrokerSide::Remote && is_local_only)
    }

    /// Closes a connection to the remote broker in the background, and returns the session state for the next one.
    pub(super) fn close_in_background(&self, connection: Connection) -> SessionState {
        let (stream, state) = self.prepare_close(connection, BrokerSide::Remote);
        tokio::spawn(stream.close());
        state
    }

    /// Publishes that the bridge is disconnected, and sends DISCONNECT. Returns the stream, which the caller must close,
    /// and the session state for the next connection.
    pub(super) fn prepare_close(
        &self,
        mut connection: Connection,
        side: BrokerSide,
    ) -> (BufferedStream, SessionState) {
        if self.publishes_status(side) {
            // DISCONNECT discards the will, so publish its content here. QoS 0 is enough, because nothing waits for the
            // acknowledgement.
            let omits_retain = side == BrokerSide::Remote
                && self
                    .remote
                    .last_turned_off_features()
                    .contains(Feature::Retain);
            let parts = MessageParts {
                retain: connection.retain && !omits_retain,
                topic: &self.notification_topic,
                payload: b"0",
                ..MessageParts::default()
            };
            let message = Message::new(parts, &mut Vec::new());
            let now = self.context.clock.now();
            let sent = connection
                .client
                .publish(now, message, &mut connection.wire.output);
            if let Err(error) = sent {
                tracing::debug!(
                    bridge = self.settings.name,
                    ?error,
                    "bridge cannot publish its status before disconnecting"
                );
            }
        }
        let output = &mut connection.wire.output;
        let state = connection
            .client
            .disconnect(ReasonCode::Success, None, output);
        (connection.wire, state)
    }
}
