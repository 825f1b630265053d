//! Records which clients each store has served, so that a rollback of one store only exempts its own clients from the
//! checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dunlin_meta::StoreId;

use crate::time::SimTime;

pub type ClientIds = BTreeSet<Arc<str>>;

/// Kind of data that a store loses when it continues from an outdated replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The store only forgets the packet IDs of the QoS 2 messages that it was receiving from clients and other nodes,
    /// so those messages may be delivered twice.
    PacketIds,
    /// The store loses all changes that the outdated replica had not received, including messages, subscriptions and
    /// sessions.
    Changes,
}

/// The effect of an outdated replica on the guarantees.
#[derive(Debug)]
pub struct Rollback {
    pub loss: Loss,
    /// Start of the period whose messages, subscriptions and sessions may be lost or duplicated by the fallback to the
    /// outdated replica.
    pub since: SimTime,
    /// Clients that the store has served from `since` on.
    pub clients: ClientIds,
}

/// For each store and client, the time until which the store has had the session. `SimTime::MAX` while it has.
#[derive(Default)]
pub struct SessionStores(BTreeMap<(StoreId, Arc<str>), SimTime>);

impl SessionStores {
    /// Records all sessions that exist now.
    pub fn update(&mut self, sessions: impl Iterator<Item = (StoreId, Arc<str>)>, now: SimTime) {
        for until in self.0.values_mut() {
            *until = now.min(*until);
        }
        self.0.extend(sessions.map(|key| (key, SimTime::MAX)));
    }

    /// Returns the clients whose sessions were in one of `stores` at any time from `since` on.
    pub fn clients(&self, stores: &[StoreId], since: SimTime) -> ClientIds {
        let all = self.0.iter();
        let recent = all.filter(|((store, _), until)| stores.contains(store) && **until >= since);
        recent.map(|((_, client), _)| client.clone()).collect()
    }
}
