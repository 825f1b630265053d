//! Decides whether to retry a message that the destination broker has refused with a reason code.

use std::time::Duration;

use dunlin_codec::ReasonCode;
use dunlin_time::Monotonic;

use crate::mqtt::outbound::OutboundMessage;

/// Minimum number of attempts before a message may be skipped that the destination broker refuses with the reason code
/// Unspecified Error. There are more attempts if the broker refuses all other messages, too.
const MIN_ATTEMPTS: u8 = 3;
/// Minimum time between two skipped messages if the destination refuses all messages without a specific reason.
const MIN_TIME_BETWEEN_SKIPPED_MESSAGES: Duration = Duration::from_secs(60);

/// State for deciding whether a message that the destination broker has refused is retried or skipped.
#[derive(Default)]
pub(super) struct Refusals {
    /// Number of messages that the broker has accepted.
    accepted: u64,
    /// Time at which a refused message was last skipped while the broker was refusing all messages. This may be an
    /// outage rather than a fault of the message, so such skips are limited to one per
    /// [`MIN_TIME_BETWEEN_SKIPPED_MESSAGES`].
    last_skip: Option<Monotonic>,
}

impl Refusals {
    pub fn on_accepted(&mut self) {
        self.accepted += 1;
    }

    /// Whether a broker that has refused a message may accept it later. A full queue, a full disk or a failing plugin
    /// at the destination say nothing about the message, so it is retried without limit.
    pub fn is_temporary(
        &mut self,
        now: Monotonic,
        reason: ReasonCode,
        outbound: &mut OutboundMessage,
    ) -> bool {
        let accepts_others = *outbound.accepted_before.get_or_insert(self.accepted) < self.accepted;
        match reason {
            ReasonCode::QuotaExceeded | ReasonCode::ImplementationSpecificError => true,
            ReasonCode::UnspecifiedError if outbound.attempts < MIN_ATTEMPTS => true,
            ReasonCode::UnspecifiedError if !accepts_others && !outbound.is_status => {
                let is_paused = self
                    .last_skip
                    .is_some_and(|at| now - at < MIN_TIME_BETWEEN_SKIPPED_MESSAGES);
                if !is_paused {
                    self.last_skip = Some(now);
                }
                is_paused
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unspecified_errors_skip_one_message_per_minute_unless_others_are_accepted() {
        let mut refusals = Refusals::default();
        let mut messages = [(); 4].map(|()| {
            let mut outbound = OutboundMessage::status("t", b"", &mut Vec::new());
            (outbound.is_status, outbound.attempts) = (false, MIN_ATTEMPTS);
            outbound
        });
        let retries = |refusals: &mut Refusals, now, messages: &mut [OutboundMessage]| {
            let retries = |it: &mut _| refusals.is_temporary(now, ReasonCode::UnspecifiedError, it);
            messages.iter_mut().map(retries).collect::<Vec<_>>()
        };
        let (start, later) = (
            Monotonic(0),
            Monotonic(0) + MIN_TIME_BETWEEN_SKIPPED_MESSAGES,
        );
        assert_eq!(
            retries(&mut refusals, start, &mut messages),
            [false, true, true, true]
        );
        assert_eq!(
            retries(&mut refusals, later, &mut messages[1..]),
            [false, true, true]
        );
        refusals.on_accepted();
        assert_eq!(
            retries(&mut refusals, later, &mut messages[2..]),
            [false, false]
        );
    }
}
