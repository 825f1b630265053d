//! Detects a remote broker that ignores QoS 2, as AWS IoT does.

use std::time::Duration;

use dunlin_time::Monotonic;

use crate::client::connection::Connection;

/// Number of connections in a row that the broker must end without answering a PUBREL, before the bridge stops sending
/// PUBREL packets to release the packet IDs of a previous process.
const MAX_RELEASE_FAILURES: u8 = 3;

/// Waits for the first answer of the remote broker to a packet of a QoS 2 exchange.
#[derive(Default)]
pub(super) struct Qos2SupportDetector {
    /// Whether the broker has ever answered a packet of a QoS 2 exchange.
    is_supported: bool,
    wait: Option<PendingAnswer>,
    release_failures: u8,
}

#[derive(Clone, Copy)]
enum PendingAnswer {
    /// A packet of a QoS 2 exchange was sent, and its answer is due at this time.
    DueAt(Monotonic),
    /// The answer to a QoS 2 packet is overdue. If the broker answers the PINGREQ with this number, the connection
    /// works and the broker ignores QoS 2.
    Ping(u64),
}

impl Qos2SupportDetector {
    /// Notes that a packet of a QoS 2 exchange was sent.
    pub fn on_sent(&mut self, now: Monotonic, timeout: Duration) {
        if !self.is_supported {
            self.wait.get_or_insert(PendingAnswer::DueAt(now + timeout));
        }
    }

    /// Stops waiting, because the connection has ended or the packet was not sent after all.
    pub fn cancel(&mut self) {
        self.wait = None;
    }

    /// Sends a PINGREQ if the answer to a QoS 2 packet is overdue. Returns `true` if the broker answers only the
    /// PINGREQ, which shows that it ignores QoS 2.
    pub fn detect_ignored_qos_2(&mut self, now: Monotonic, to: &mut Connection) -> bool {
        self.is_supported |= to.has_answered_qos_2();
        if self.is_supported || to.client.unacknowledged() == 0 && to.has_released_ids() {
            self.wait = None;
        }
        match self.wait {
            Some(PendingAnswer::DueAt(due)) if due <= now => {
                self.wait = Some(PendingAnswer::Ping(to.ping()))
            }
            Some(PendingAnswer::Ping(number)) => return to.has_answered_ping(number),
            _ => {}
        }
        false
    }

    /// Notes that a connection has ended before the broker answered any of the PUBREL packets that free old packet IDs.
    /// `broker_stayed_silent` is set if the bridge closed the connection for lack of an answer, and is `false` if the
    /// broker closed it.
    pub fn on_pubrel_unanswered(&mut self, broker_stayed_silent: bool) {
        let weight = if broker_stayed_silent {
            MAX_RELEASE_FAILURES
        } else {
            1
        };
        self.release_failures = self.release_failures.saturating_add(weight);
    }

    /// Whether the broker rejects PUBREL packets. It then doesn't support QoS 2, and holds no packet IDs that need to
    /// be released.
    pub fn rejects_pubrel(&self) -> bool {
        !self.is_supported && self.release_failures >= MAX_RELEASE_FAILURES
    }

    pub fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Returns when [`Qos2SupportDetector::detect_ignored_qos_2`] must be called.
    pub fn deadline(&self) -> Option<Monotonic> {
        match self.wait? {
            PendingAnswer::DueAt(due) => Some(due),
            PendingAnswer::Ping(_) => None,
        }
    }
}
