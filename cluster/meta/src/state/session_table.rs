//! Table with the location of each persistent session.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;

use crate::ids::{ClientHash, Generation, StoreId};
use crate::join::{difference, overlay};
use crate::state::frozen::FrozenSessions;
use crate::state::table::Table;

/// Persistent session as recorded in the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PersistentSession {
    /// Session store that has the session.
    pub store: StoreId,
    /// Distinguishes the session from earlier ones of the same client.
    pub generation: Generation,
}

/// Persistent session of each client, ordered by client hash.
///
/// A clone takes no time and shares its memory with the original, except for the parts that either changes afterwards.
#[derive(Clone, Default)]
pub struct SessionTable {
    /// Sessions in an image that other processes share. Empty unless
    /// [`ClusterState::rebase`](crate::ClusterState::rebase) was used.
    base: FrozenSessions,
    /// Sessions that differ from `base`, with `None` for those that have ended.
    changes: Table<ClientHash, Option<PackedSession>>,
    /// Number of sessions in each store that has any.
    counts: BTreeMap<StoreId, usize>,
}

/// [`PersistentSession`] without padding, because every node has one for each client.
#[derive(Clone, Copy, Debug, PartialEq)]
struct PackedSession {
    store: StoreId,
    generation: [u8; 8],
}

impl SessionTable {
    /// Returns the persistent session of a client.
    pub fn get(&self, client: ClientHash) -> Option<PersistentSession> {
        match self.changes.get(&client) {
            Some(change) => change.map(PackedSession::unpack),
            None => self.get_from_base(client),
        }
    }

    /// Returns all clients with their sessions.
    pub fn iter(&self) -> impl Iterator<Item = (ClientHash, PersistentSession)> {
        let changes = self.changes.iter().copied().map(unpack_change);
        overlay(frozen_rows(self.base.clone()), changes)
    }

    /// Returns all clients with their sessions, in the order of [`SessionTable::iter`].
    pub(crate) fn into_rows(self) -> impl Iterator<Item = (ClientHash, PersistentSession)> {
        let changes = self.changes.into_rows().map(unpack_change);
        overlay(frozen_rows(self.base), changes)
    }

    /// Returns the number of sessions.
    pub fn len(&self) -> usize {
        self.counts.values().sum()
    }

    /// Returns whether there are no sessions.
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Returns the number of sessions in a store.
    pub fn count_in(&self, store: StoreId) -> usize {
        self.counts.get(&store).copied().unwrap_or(0)
    }

    /// Sets the persistent session of a client.
    pub fn insert(&mut self, client: ClientHash, session: PersistentSession) {
        self.set(client, Some(session));
    }

    /// Sets a session like [`SessionTable::insert`], but much faster if sessions are added in the order of the table.
    pub(crate) fn append(&mut self, client: ClientHash, session: PersistentSession) {
        let replaced = match self
            .changes
            .append(client, Some(PackedSession::new(session)))
        {
            Some(change) => change.map(PackedSession::unpack),
            None => self.get_from_base(client),
        };
        self.count_added(session.store);
        self.count_removed(replaced);
    }

    /// Removes the persistent session of a client, if it has one.
    pub fn remove(&mut self, client: ClientHash) {
        self.set(client, None);
    }

    /// Keeps the sessions in the stores for which `keep` returns `true`.
    pub fn retain_stores(&mut self, keep: impl Fn(&StoreId) -> bool) {
        // A store is usually empty when it is removed, so no session needs to be visited.
        if self.counts.keys().all(&keep) {
            return;
        }
        for (client, session) in std::mem::take(self).into_rows() {
            if keep(&session.store) {
                self.append(client, session);
            }
        }
    }

    /// Returns a table that has only the numbers of sessions.
    pub(crate) fn counts_only(&self) -> Self {
        SessionTable {
            counts: self.counts.clone(),
            ..SessionTable::default()
        }
    }

    /// Returns an equal table that only stores its differences from `base`. Visits all sessions.
    pub(crate) fn rebased(&self, base: FrozenSessions) -> Self {
        let mut changes = Table::default();
        for (client, session) in difference(frozen_rows(base.clone()), self.iter()) {
            changes.append(client, session.map(PackedSession::new));
        }
        SessionTable {
            base,
            changes,
            counts: self.counts.clone(),
        }
    }

    /// Continues with the memory of `rebased`, which is equal to `earlier`, an earlier clone of this table. Visits only
    /// the pages that have changed since.
    pub(crate) fn adopt(&mut self, earlier: &Self, rebased: &Self) {
        if !self.base.is_same(&earlier.base) {
            return;
        }
        let before = earlier.changes.rows_not_shared_with(&self.changes);
        let now = self.changes.rows_not_shared_with(&earlier.changes);
        let mut next = rebased.clone();
        for (client, _) in difference(before.copied(), now.copied()) {
            next.set(client, self.get(client));
        }
        debug_assert_eq!(next.counts, self.counts);
        *self = next;
    }

    /// Returns the number of rows that aren't in the base.
    pub(crate) fn private_rows(&self) -> usize {
        self.changes.len()
    }

    fn get_from_base(&self, client: ClientHash) -> Option<PersistentSession> {
        let (_, store, generation) = self.base.row(self.base.find(client)?);
        Some(PersistentSession { store, generation })
    }

    fn set(&mut self, client: ClientHash, session: Option<PersistentSession>) {
        let in_base = self.get_from_base(client);
        let change = if session == in_base {
            self.changes.remove(&client)
        } else {
            self.changes.insert(client, session.map(PackedSession::new))
        };
        if let Some(session) = session {
            self.count_added(session.store);
        }
        self.count_removed(change.map_or(in_base, |change| change.map(PackedSession::unpack)));
    }

    fn count_added(&mut self, store: StoreId) {
        *self.counts.entry(store).or_default() += 1;
    }

    fn count_removed(&mut self, session: Option<PersistentSession>) {
        if let Some(session) = session
            && let Entry::Occupied(mut count) = self.counts.entry(session.store)
        {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

/// Tables are equal if their sessions are, wherever they are stored.
impl PartialEq for SessionTable {
    fn eq(&self, other: &Self) -> bool {
        self.counts == other.counts && self.iter().eq(other.iter())
    }
}

impl fmt::Debug for SessionTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl PackedSession {
    fn new(session: PersistentSession) -> Self {
        PackedSession {
            store: session.store,
            generation: session.generation.0.to_le_bytes(),
        }
    }

    fn unpack(self) -> PersistentSession {
        PersistentSession {
            store: self.store,
            generation: Generation(u64::from_le_bytes(self.generation)),
        }
    }
}

fn unpack_change(
    (client, change): (ClientHash, Option<PackedSession>),
) -> (ClientHash, Option<PersistentSession>) {
    (client, change.map(PackedSession::unpack))
}

fn frozen_rows(base: FrozenSessions) -> impl Iterator<Item = (ClientHash, PersistentSession)> {
    (0..base.len()).map(move |position| {
        let (client, store, generation) = base.row(position);
        (client, PersistentSession { store, generation })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_is_stored_unchanged_in_26_bytes() {
        assert_eq!(size_of::<(ClientHash, Option<PackedSession>)>(), 26);
        let client = ClientHash([1; 16]);
        let session = PersistentSession {
            store: StoreId::new(StoreId::MAX).unwrap(),
            generation: Generation(u64::MAX - 1),
        };
        let mut table = SessionTable::default();
        table.insert(client, session);
        assert_eq!(table.get(client), Some(session));
        assert!(table.iter().eq([(client, session)]));
    }

    #[test]
    fn the_counts_follow_additions_moves_and_removals() {
        let stores = [1, 2, 3].map(|number| StoreId::new(number).unwrap());
        let mut table = SessionTable::default();
        for step in 0..2_000 {
            let [client, store, action, ..] = crate::hash::mix(step).to_le_bytes();
            let client = ClientHash([client % 16; 16]);
            let store = stores[usize::from(store) % stores.len()];
            let generation = Generation(step);
            match action {
                0..8 => table.retain_stores(|other| *other != store),
                8..100 => table.remove(client),
                _ => table.insert(client, PersistentSession { store, generation }),
            }
            for store in stores {
                let sessions = table.iter().filter(|(_, session)| session.store == store);
                assert_eq!(table.count_in(store), sessions.count());
            }
            assert_eq!(table.len(), table.iter().count());
            assert_eq!(table.is_empty(), table.iter().next().is_none());
        }
    }
}
