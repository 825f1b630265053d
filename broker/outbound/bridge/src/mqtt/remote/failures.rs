//! Reactions to failed and lost connections to the remote broker.

use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_session::{Outbound, SessionState};
use dunlin_time::Now;

use super::{FailureReaction, RemoteBroker};
use crate::client::capabilities::{Capabilities, Rejection};
use crate::client::error::{ConnectionError, ConnectionFailure};
use crate::mqtt::settings::StartMode;
use crate::system::life_cycle::GaveUp;

impl RemoteBroker {
    /// Handles a failed or lost connection, and schedules the next attempt. A bridge with `start = "once"` instead ends
    /// with an error if `may_give_up` is set. Pass `false` during a requested shutdown, which must not end with an
    /// error.
    pub fn on_failed(
        &mut self,
        now: Now,
        failure: ConnectionFailure,
        may_give_up: bool,
    ) -> FailureReaction {
        let ConnectionFailure { error, mut state } = failure;
        // Doesn't report refusals of the attempts that omit parts of CONNECT as a test, because they would hide the
        // original error.
        if !self.negotiation.is_testing_optional_connect_parts()
            || !error.suggests_broker_rejects_connect_option()
        {
            self.report(&error);
        }
        if let Some(rejection) = error.rejection().filter(|it| self.downgrade(*it)) {
            // Messages in flight keep their packet IDs, unless they must now be sent with QoS 0.
            let resend =
                rejection == Rejection::Qos && self.capabilities.maximum_qos == Qos::AtMostOnce;
            if resend {
                state.outbound = Outbound::default();
            }
            self.link.reconnect_at(state, now.monotonic);
            return FailureReaction::Downgrade { resend };
        }
        if let Some(pause) = self.negotiate(&error) {
            self.link.reconnect_at(state, now.monotonic + pause);
            return FailureReaction::Downgrade { resend: false };
        }
        if !self.link.was_connected {
            // Disabling protocol features has not led to a connection, so enable all again.
            self.capabilities = Capabilities::new(self.settings.version, self.settings.try_private);
        }
        if self.settings.start == StartMode::Once && may_give_up {
            self.link.set_idle(state);
            return FailureReaction::GiveUp(GaveUp(self.describe(&error)));
        }
        self.try_next_address(now, state);
        FailureReaction::Reconnect
    }

    /// Reconnects to the same address after the short `pause` instead of the normal backoff. The broker may have closed
    /// the connection to reject a message, and the bridge needs a new connection to test which message that is.
    pub fn reconnect_fast(&mut self, now: Now, failure: ConnectionFailure, pause: Duration) {
        let (address, error) = (self.address(), self.describe(&failure.error));
        self.status.set_remote_error(&address, &error);
        self.link.reconnect_at(failure.state, now.monotonic + pause);
    }

    /// Whether the error names a feature that the bridge can still turn off.
    pub fn can_downgrade(&self, error: &ConnectionError) -> bool {
        let mut capabilities = self.capabilities;
        let downgrade = |it| capabilities.downgrade(it, self.settings.try_private);
        error.rejection().and_then(downgrade).is_some()
    }

    /// Returns the text of an error for operators.
    pub fn describe(&self, error: &ConnectionError) -> String {
        error.describe(self.dialer.proxy(self.address))
    }

    fn report(&self, error: &ConnectionError) {
        let (address, error) = (self.address(), self.describe(error));
        tracing::warn!(
            bridge = self.settings.name,
            address,
            error,
            "bridge has no connection to the remote broker, retrying (only a bridge configured with start = \"once\" stops instead)"
        );
        self.status.set_remote_error(&address, &error);
    }

    /// Turns off a feature that the broker has named in a reason code. Returns whether it was on.
    fn downgrade(&mut self, rejection: Rejection) -> bool {
        let as_bridge = self.settings.try_private;
        let Some(change) = self.capabilities.downgrade(rejection, as_bridge) else {
            return false;
        };
        tracing::info!(
            bridge = self.settings.name,
            address = self.address(),
            change,
            "remote broker doesn't support the bridge's MQTT version or a feature such as its QoS, reconnecting with the reduced settings that the field `change` describes"
        );
        true
    }

    /// Returns the delay before an attempt with another CONNECT, if the broker may have rejected a part of this one.
    fn negotiate(&mut self, error: &ConnectionError) -> Option<Duration> {
        let was_accepted = self.accepted_without == Some(self.omitted_in_connect);
        if !error.suggests_broker_rejects_connect_option()
            || was_accepted && !self.negotiation.is_testing_optional_connect_parts()
        {
            self.negotiation.cancel();
            return None;
        }
        let optional = self
            .optional_connect_features()
            .without(self.omitted_in_connect);
        self.negotiation.on_refused(optional)
    }

    fn try_next_address(&mut self, now: Now, state: SessionState) {
        self.failed_addresses += 1;
        self.address = (self.address + 1) % self.dialer.address_count();
        let all_failed = self.failed_addresses >= self.dialer.address_count();
        if all_failed {
            self.failed_addresses = 0;
        }
        self.link
            .schedule_reconnect(state, now.monotonic, all_failed);
    }
}
