//! Handles new, lost and failed connections to the remote broker.

use dunlin_codec::Version;
use dunlin_time::Now;

use super::BridgeTask;
use crate::client::error::{ConnectionError, ConnectionFailure};
use crate::client::handshake::Established;
use crate::client::link::LinkEvent;
use crate::mqtt::remote::FailureReaction;
use crate::mqtt::settings::StartMode;
use crate::system::life_cycle::GaveUp;
use crate::topics::BrokerSide;

impl BridgeTask {
    /// Handles an event of the connection to the remote broker.
    ///
    /// # Errors
    /// The bridge gives up.
    pub(super) fn on_remote_event(&mut self, now: Now, event: LinkEvent) -> Result<(), GaveUp> {
        match event {
            LinkEvent::Connected(established) => {
                self.on_remote_connected(now, *established);
                Ok(())
            }
            LinkEvent::Failed(failure) => {
                self.isolation.on_connect_failed();
                self.ingress.relay.source_failed(&failure.error);
                self.on_remote_failed(now, failure)
            }
            LinkEvent::Ready => match self.receive(BrokerSide::Remote, now) {
                Ok(()) => Ok(()),
                Err(error) => self.on_remote_lost(now, error),
            },
            LinkEvent::Lost(error) => self.on_remote_lost(now, error),
        }
    }

    fn on_remote_connected(&mut self, now: Now, established: Established) {
        let Established {
            mut connection,
            resumed,
            too_large,
        } = established;
        self.relay_on(BrokerSide::Remote, &mut connection);
        self.ingress
            .intake
            .acknowledgements
            .source_connected(resumed);
        self.egress.destination_connected(now, resumed, &too_large);
        self.egress.forget_skipped(&mut connection.client);
        let is_fast = std::mem::take(&mut self.is_reconnecting_fast);
        let has_lost_session = std::mem::replace(&mut self.was_resumed, resumed) && !resumed;
        // A new session suggests that the remote broker has restarted and lost its retained messages, so the bridge
        // sends them again. The exception is a quick reconnect (`is_fast`) that tests which message made the broker
        // disconnect. Otherwise a broker that never resumes sessions would get a rejected retained message again after
        // each reconnect, forever.
        let may_have_restarted = !is_fast && (!resumed || connection.version == Version::Mqtt31);
        self.resend_retained |= has_lost_session || may_have_restarted;
        let Some(connection) = self.remote.close_if_only_a_connect_test(now, connection) else {
            return;
        };
        self.is_cut_off = false;
        self.has_logged_search &= is_fast;
        self.last_message = now.monotonic;
        let blocks_others = self.egress.has_several_topics();
        if let Some(pause) = self
            .isolation
            .on_connected(now.monotonic, &connection, blocks_others)
        {
            tracing::warn!(
                bridge = self.settings.name,
                address = self.remote.address(),
                ?pause,
                "remote broker closes the connection at every message, so the bridge skips one message after each pause (it becomes a dead letter): check the remote broker's quota and access rules, and set a notification_topic that it accepts, with which the bridge can tell an outage from a rejected message"
            );
        }
        self.remote
            .on_connected(now, connection, resumed, &self.topics, !is_fast);
        self.notify(true);
        self.request_retained(now);
    }

    fn on_remote_lost(&mut self, now: Now, error: ConnectionError) -> Result<(), GaveUp> {
        let Some(connection) = self.take_remote() else {
            return Ok(());
        };
        let mut pause = None;
        if self.settings.start != StartMode::Once && !self.remote.can_downgrade(&error) {
            let unanswered = self.egress.unanswered(&connection.client);
            pause = self
                .isolation
                .on_lost(now.monotonic, &error, &connection, &unanswered);
        }
        let state = connection.client.into_state();
        let failure = ConnectionFailure { error, state };
        let Some(pause) = pause else {
            return self.on_remote_failed(now, failure);
        };
        if !std::mem::replace(&mut self.has_logged_search, true) {
            tracing::warn!(
                bridge = self.settings.name,
                address = self.remote.address(),
                error = self.remote.describe(&failure.error),
                "connection to the remote broker ended with unconfirmed messages, reconnecting to send them one at a time"
            );
        }
        self.is_reconnecting_fast = true;
        self.remote.reconnect_fast(now, failure, pause);
        Ok(())
    }

    fn on_remote_failed(&mut self, now: Now, failure: ConnectionFailure) -> Result<(), GaveUp> {
        self.is_reconnecting_fast = false;
        let reaction = self.remote.on_failed(now, failure, !self.is_stopping);
        if let FailureReaction::Downgrade { resend } = reaction {
            if resend {
                self.egress.resend_in_flight();
            }
            return Ok(());
        }
        self.is_cut_off = true;
        if self.settings.is_local_clean() {
            self.egress.discard_pending();
        }
        match reaction {
            FailureReaction::GiveUp(gave_up) => Err(gave_up),
            _ => Ok(()),
        }
    }
}
