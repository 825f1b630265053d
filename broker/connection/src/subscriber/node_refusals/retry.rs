//! Retransmission of messages that another node has refused for lack of disk space.
//!
//! ```text
//!  refused ──▶ Wait ──▶ Probe: is there disk space? ──yes──▶ Resend all messages ──▶ done
//!               ▲                    │                               │
//!               └── longer each time ┘ no                            └─ refused again: Probe. If there is disk space,
//!                                                                       the message itself is refused and dropped
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use dunlin_codec::{AckKind, PacketId};
use dunlin_time::Monotonic;

/// Pause after another node first refuses a probe, an empty message that it refuses only if its disk is low on space.
/// The pause before the next probe doubles with each further refusal.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// Maximum time between two tests for free disk space on another node.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// Messages that another node has refused for lack of disk space. Their number is limited by its Receive Maximum.
#[derive(Debug)]
pub(crate) struct Retry {
    /// Messages to retransmit, in the order of their refusals. Within a QoS, this is the order of publication.
    refused: Vec<RefusedMessage>,
    /// Packet IDs of messages that were retransmitted because the node has free disk space again.
    retransmitted: BTreeSet<PacketId>,
    step: Step,
    pause: Duration,
    /// Whether the node that receives the messages has refused a probe, an empty message that it refuses only if its
    /// disk is low on space. Never reset during the life of this `Retry`.
    pub is_disk_low: bool,
}

/// Message that another node has refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RefusedMessage {
    /// Type of the acknowledgement that refused the message: PUBACK or PUBREC.
    pub kind: AckKind,
    pub packet_id: PacketId,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Waiting until this time to test whether the other node has free disk space.
    Wait(Monotonic),
    /// Waiting for the acknowledgement of the probe, a test message with this packet ID.
    Probe(PacketId),
    /// Waiting for the acknowledgements of retransmitted messages.
    Resent,
}

/// Next action after another node has refused messages for lack of disk space.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Nothing,
    /// Send the other node a probe, an empty message that it refuses only if its disk is low on space. Then call
    /// [`Retry::probe_sent`].
    Probe,
    /// The other node has disk space again. Retransmit the refused messages in `send`, and drop those in `give_up`,
    /// which it has refused even with free disk space.
    Resend {
        /// Refused messages to retransmit.
        send: Vec<RefusedMessage>,
        /// Messages to drop, because the node refused them in spite of free disk space.
        give_up: Vec<RefusedMessage>,
    },
    /// All refused messages were delivered or dropped: discard the [`Retry`].
    Done,
}

impl Retry {
    /// Creates an empty list of refused messages.
    pub fn new(now: Monotonic) -> Self {
        Retry {
            refused: Vec::new(),
            retransmitted: BTreeSet::new(),
            step: Step::Wait(now),
            pause: FIRST_PAUSE,
            is_disk_low: false,
        }
    }

    /// Handles a refusal from the other node: keeps the message for retransmission and returns `true`. If the refused
    /// message is the probe that tests for free disk space, only schedules the next probe and returns `false`.
    pub fn refuse(&mut self, refused: RefusedMessage, now: Monotonic) -> bool {
        match self.step {
            Step::Probe(probe) if probe == refused.packet_id => {
                self.is_disk_low = true;
                self.retransmitted.clear();
                self.step = Step::Wait(now + self.pause);
                self.pause = LONGEST_PAUSE.min(2 * self.pause);
                return false;
            }
            Step::Resent => self.step = Step::Wait(now),
            Step::Wait(_) | Step::Probe(_) => {}
        }
        self.refused.push(refused);
        true
    }

    /// Sets the packet ID of the probe, the test message for free disk space that was just sent.
    pub fn probe_sent(&mut self, probe: PacketId) {
        self.step = Step::Probe(probe);
    }

    /// Returns the next action for the refused messages. `is_open` returns whether a packet ID is still unacknowledged.
    pub fn next(&mut self, now: Monotonic, is_open: impl Fn(PacketId) -> bool) -> Action {
        match self.step {
            Step::Wait(until) if until <= now => Action::Probe,
            Step::Probe(probe) if !is_open(probe) => {
                let refused = std::mem::take(&mut self.refused).into_iter();
                let (give_up, send): (Vec<_>, Vec<_>) =
                    refused.partition(|it| self.retransmitted.remove(&it.packet_id));
                let ids = send.iter().map(|refused| refused.packet_id);
                self.retransmitted.extend(ids);
                self.step = Step::Resent;
                self.pause = FIRST_PAUSE;
                Action::Resend { send, give_up }
            }
            Step::Resent if !self.retransmitted.iter().copied().any(is_open) => Action::Done,
            _ => Action::Nothing,
        }
    }

    /// Returns when [`Retry::next`] must be called next, or `None` if it only needs to be called after an
    /// acknowledgement.
    pub fn deadline(&self) -> Option<Monotonic> {
        match self.step {
            Step::Wait(until) => Some(until),
            Step::Probe(_) | Step::Resent => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u16) -> PacketId {
        PacketId::new(number).expect("not 0")
    }

    fn refused(number: u16) -> RefusedMessage {
        RefusedMessage {
            kind: AckKind::Pubrec,
            packet_id: id(number),
        }
    }

    const PROBE: u16 = 100;

    /// Simulates a test for free disk space at `now` that fails because the node refuses the probe.
    fn probe_refused(retry: &mut Retry, now: Monotonic) {
        assert_eq!(retry.next(now, |_| true), Action::Probe);
        retry.probe_sent(id(PROBE));
        assert_eq!(retry.next(now, |_| true), Action::Nothing);
        assert!(!retry.refuse(refused(PROBE), now));
    }

    /// Simulates a test for free disk space at `now` that succeeds because the node accepts the probe.
    fn probe_accepted(retry: &mut Retry, now: Monotonic) -> Action {
        assert_eq!(retry.next(now, |_| true), Action::Probe);
        retry.probe_sent(id(PROBE));
        retry.next(now, |packet_id| packet_id != id(PROBE))
    }

    #[test]
    fn messages_are_retransmitted_in_order_when_there_is_disk_space() {
        let mut now = Monotonic(0);
        let mut retry = Retry::new(now);
        assert!(retry.refuse(refused(1), now));
        assert!(retry.refuse(refused(2), now));
        let mut pauses = Vec::new();
        for _ in 0..8 {
            probe_refused(&mut retry, now);
            let until = retry.deadline().expect("waiting with a deadline");
            assert_eq!(retry.next(now, |_| true), Action::Nothing);
            pauses.push((until - now).as_millis());
            now = until;
        }
        assert_eq!(pauses, [100, 200, 400, 800, 1_600, 3_200, 5_000, 5_000]);
        let resend = Action::Resend {
            send: vec![refused(1), refused(2)],
            give_up: Vec::new(),
        };
        assert_eq!(probe_accepted(&mut retry, now), resend);
        assert_eq!(retry.next(now, |it| it == id(2)), Action::Nothing);
        assert_eq!(retry.next(now, |_| false), Action::Done);
    }

    #[test]
    fn a_message_refused_in_spite_of_disk_space_is_dropped() {
        let now = Monotonic(0);
        let mut retry = Retry::new(now);
        retry.refuse(refused(1), now);
        retry.refuse(refused(2), now);
        probe_accepted(&mut retry, now);
        // The node refuses message 2 again. If it still has disk space, the message itself is the cause.
        retry.refuse(refused(2), now);
        let give_up = Action::Resend {
            send: Vec::new(),
            give_up: vec![refused(2)],
        };
        assert_eq!(probe_accepted(&mut retry, now), give_up);
        assert_eq!(retry.next(now, |_| false), Action::Done);
    }

    #[test]
    fn a_message_is_kept_if_disk_space_is_low_again() {
        let now = Monotonic(0);
        let mut retry = Retry::new(now);
        retry.refuse(refused(1), now);
        probe_accepted(&mut retry, now);
        retry.refuse(refused(1), now);
        probe_refused(&mut retry, now);
        let later = retry.deadline().expect("waiting with a deadline");
        let resend = Action::Resend {
            send: vec![refused(1)],
            give_up: Vec::new(),
        };
        assert_eq!(probe_accepted(&mut retry, later), resend);
    }
}
