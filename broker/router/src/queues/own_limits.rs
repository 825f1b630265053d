//! Queue limits of sessions that have their own: remote systems, declared queues and streams.

use std::collections::BTreeMap;

use parking_lot::RwLock;

use super::limits::QueueLimits;

/// Queue limits by client ID. They are kept outside the sessions, so that sessions stay small and limits can be set
/// before their session exists.
#[derive(Default)]
pub struct LimitsByClientId {
    // Bounded by the number of names in the configuration. No other lock is taken while it is held.
    by_client_id: RwLock<BTreeMap<Box<str>, QueueLimits>>,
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

    /// Returns the limits of the session with this client ID, if it has its own.
    pub fn get(&self, client_id: &str) -> Option<QueueLimits> {
        self.by_client_id.read().get(client_id).copied()
    }
}
