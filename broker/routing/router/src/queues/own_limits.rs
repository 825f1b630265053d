//! Queue limits of sessions that have their own: remote systems, declared queues and streams.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;

use super::limits::{LimitsWaivedWithDiskBacklog, QueueLimits, WhenFull};

/// Queue limits by client ID. They are kept outside the sessions, so that sessions stay small and limits can be set
/// before their session exists.
#[derive(Default)]
pub struct LimitsByClientId {
    // Bounded by the number of names in the configuration. No other lock is taken while it is held.
    by_client_id: RwLock<BTreeMap<Box<str>, QueueLimits>>,
    /// Whether the broker is starting, and has not set the limits of its remote systems yet.
    is_incomplete: AtomicBool,
}

impl LimitsByClientId {
    /// Sets or removes the limits of the session with this client ID.
    pub fn set(&self, client_id: &str, limits: Option<QueueLimits>) {
        let mut all = self.by_client_id.write();
        match limits {
            Some(limits) => all.insert(client_id.into(), limits),
            None => all.remove(client_id),
        };
    }

    pub fn set_incomplete(&self, is_incomplete: bool) {
        self.is_incomplete.store(is_incomplete, Ordering::Release);
    }

    /// Returns the limits of the session with this client ID, or else those of clients. While its own limits may still
    /// come, the session drops nothing.
    pub fn get_or(&self, client_id: &str, of_clients: QueueLimits) -> QueueLimits {
        // Read the flag first, because it is cleared after the limits are set.
        let is_incomplete = self.is_incomplete.load(Ordering::Acquire);
        match self.get(client_id) {
            Some(own) => own,
            None if is_incomplete => QueueLimits {
                when_full: WhenFull::Refuse,
                keep_qos_0: true,
                lifted: LimitsWaivedWithDiskBacklog {
                    messages: true,
                    bytes: true,
                },
                ..of_clients
            },
            None => of_clients,
        }
    }

    /// Returns the limits of the session with this client ID, if it has its own.
    pub fn get(&self, client_id: &str) -> Option<QueueLimits> {
        self.by_client_id.read().get(client_id).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_of_clients_do_not_trim_a_backlog_during_the_start() {
        let clients = QueueLimits {
            messages: 10,
            when_full: WhenFull::DropOldest,
            ..QueueLimits::default()
        };
        let all = LimitsByClientId::default();
        all.set_incomplete(true);
        let early = all.get_or("webhook", clients);
        assert!(early.when_full == WhenFull::Refuse && early.lifted.messages && early.lifted.bytes);
        all.set_incomplete(false);
        assert_eq!(
            all.get_or("webhook", clients).when_full,
            WhenFull::DropOldest
        );
    }
}
