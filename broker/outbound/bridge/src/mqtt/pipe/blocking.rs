//! Finds and skips the message that blocks a pipe. Acknowledgements to the source broker are sent in order, so one
//! message that the destination never accepts stops all others when the Receive Maximum is reached.

use std::time::Duration;

use dunlin_session::Client;
use dunlin_time::{Monotonic, Now};

use super::Pipe;
use crate::mqtt::outbound::OutboundMessage;
use crate::system::blocking::{BlockingMessage, SkipOutcome};

/// Time after which a message without an answer on an open connection counts as blocking.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of connections that must end while a message is in flight, before the message counts as blocking. A single
/// lost connection is normal in any outage.
const MIN_LOST_CONNECTIONS: u8 = 2;

impl Pipe {
    /// Returns the oldest message that the destination broker refuses or doesn't answer, or on which the mapper plugin
    /// fails. `is_destination_connected` is set if the destination is connected.
    pub fn message_blocking_delivery(
        &self,
        now: Monotonic,
        is_destination_connected: bool,
    ) -> Option<BlockingMessage> {
        let failed = self
            .oldest_failed(now, is_destination_connected)
            .map(|(_, blocking)| blocking);
        failed.or_else(|| self.intake.message_blocking_delivery())
    }

    /// Skips the message that [`Pipe::message_blocking_delivery`] returns.
    pub fn skip_message_blocking_delivery(
        &mut self,
        now: Now,
        is_destination_connected: bool,
    ) -> Option<SkipOutcome> {
        let Some((sequence, blocking)) =
            self.oldest_failed(now.monotonic, is_destination_connected)
        else {
            return self.intake.skip_message_blocking_delivery(now.monotonic);
        };
        let (intake, reason) = (&mut self.intake, blocking.skip_reason());
        let mut stays = |outbound: &OutboundMessage| {
            if outbound.sequence == sequence {
                intake.skip_message(now.monotonic, outbound.skipped(), &reason);
            }
            outbound.sequence != sequence
        };
        self.pending.retain(&mut stays);
        self.deferred.retain(&mut stays);
        for outbound in self.in_flight.values_mut() {
            if !stays(outbound) {
                (outbound.is_discarded, outbound.is_skipped) = (true, true);
            }
        }
        self.pending_bytes = self.pending.iter().map(OutboundMessage::bytes).sum();
        // Retries the deferred messages now, because some may only have waited for the skipped message on their topic.
        self.retry_at = now.monotonic;
        Some(SkipOutcome::Skipped(blocking))
    }

    /// Returns when to give up the connection to the destination, if the next message still waits for its packet ID.
    pub fn id_wait_deadline(&self) -> Option<Monotonic> {
        self.relay.id_wait.map(|wait| wait.since + ANSWER_TIMEOUT)
    }

    /// Removes the skipped messages from the session of a new connection, before it retransmits them.
    pub fn forget_skipped(&mut self, client: &mut Client) {
        self.in_flight.retain(|id, outbound| {
            let is_forgotten = outbound.is_skipped && client.is_unanswered(*id);
            if is_forgotten {
                client.remove_waiting(*id);
            }
            !is_forgotten
        });
    }

    /// Returns the sequence number and a description of the oldest message that the destination hasn't accepted.
    fn oldest_failed(
        &self,
        now: Monotonic,
        is_destination_connected: bool,
    ) -> Option<(u64, BlockingMessage)> {
        let has_failed = |it: &&OutboundMessage| {
            it.refusal.is_some() || it.lost_connections >= MIN_LOST_CONNECTIONS
        };
        let is_overdue = |it: &OutboundMessage| {
            is_destination_connected && now - it.sent_at.max(self.connected_at) >= ANSWER_TIMEOUT
        };
        let waiting = self.pending.iter().chain(&self.deferred).filter(has_failed);
        // The destination has accepted the held messages, which only wait for the source.
        let in_flight = self
            .in_flight
            .iter()
            .filter(|(id, _)| !self.relay.held().contains(*id));
        let in_flight = in_flight.map(|(_, outbound)| outbound);
        let failed = waiting.chain(in_flight.filter(|it| has_failed(it) || is_overdue(it)));
        let oldest = failed
            .filter(|it| it.needs_outcome_recorded())
            .min_by_key(|it| it.sequence)?;
        let reason = match oldest.refusal {
            Some(reason) => format!("the broker refused the message: {}", reason.name()),
            None => "the broker doesn't acknowledge the message".into(),
        };
        let blocking = BlockingMessage {
            topic: oldest.skipped().topic.into(),
            messages: 1,
            reason,
            ..BlockingMessage::default()
        };
        Some((oldest.sequence, blocking))
    }
}
