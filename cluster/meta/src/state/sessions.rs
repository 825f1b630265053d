//! Persistent sessions of all clients.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use crate::ids::{ClientHash, Generation, StoreId};
use crate::refusal::Refusal;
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
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SessionTable {
    rows: Table<ClientHash, PackedSession>,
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
        self.rows.get(&client).map(|session| session.unpack())
    }

    /// Returns all clients with their sessions.
    pub fn iter(&self) -> impl Iterator<Item = (ClientHash, PersistentSession)> {
        let rows = self.rows.iter();
        rows.map(|(client, session)| (*client, session.unpack()))
    }

    /// Returns all clients with their sessions, in the order of [`SessionTable::iter`].
    pub(crate) fn into_rows(self) -> impl Iterator<Item = (ClientHash, PersistentSession)> {
        let rows = self.rows.into_rows();
        rows.map(|(client, session)| (client, session.unpack()))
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
        let replaced = self.rows.insert(client, PackedSession::new(session));
        self.count_added(session.store);
        self.count_removed(replaced);
    }

    /// Sets a session like [`SessionTable::insert`], but much faster if sessions are added in the order of the table.
    pub(crate) fn append(&mut self, client: ClientHash, session: PersistentSession) {
        let replaced = self.rows.append(client, PackedSession::new(session));
        self.count_added(session.store);
        self.count_removed(replaced);
    }

    /// Removes the persistent session of a client, if it has one.
    pub fn remove(&mut self, client: ClientHash) {
        let removed = self.rows.remove(&client);
        self.count_removed(removed);
    }

    /// Keeps the sessions in the stores for which `keep` returns `true`.
    pub fn retain_stores(&mut self, keep: impl Fn(&StoreId) -> bool) {
        // A store is usually empty when it is removed, so no session needs to be visited.
        if !self.counts.keys().all(&keep) {
            self.rows.retain(|_, session| keep(&session.store));
            self.counts.retain(|store, _| keep(store));
        }
    }

    /// Returns a table that has only the numbers of sessions.
    pub(crate) fn counts_only(&self) -> Self {
        SessionTable {
            rows: Table::default(),
            counts: self.counts.clone(),
        }
    }

    fn count_added(&mut self, store: StoreId) {
        *self.counts.entry(store).or_default() += 1;
    }

    fn count_removed(&mut self, session: Option<PackedSession>) {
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

/// All persistent sessions of the cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Sessions {
    pub by_client: SessionTable,
    /// Persistent sessions that ended while no node accepted clients for their session store, so that the store may
    /// still contain them. An owner of the store deletes them before it accepts clients. An entry is removed when such
    /// an owner later goes down, or when the client gets a new session in the store.
    pub ended: Table<(StoreId, ClientHash), ()>,
    /// Duplicates of sessions that arise when a session moves between stores: in the target store before the move takes
    /// effect, and in the source store afterwards. An entry is removed when the store has deleted the duplicate. If the
    /// store's owner goes down first, the entry counts as an ended session, which the next owner deletes.
    pub copies: Table<(StoreId, ClientHash), ()>,
    /// Hashes of the durable topic filters of queues and streams. An entry moves and ends with its session.
    pub durable_filters: Arc<BTreeMap<ClientHash, Vec<u64>>>,
}

impl Sessions {
    /// Creates the persistent session of a client, which must not have one.
    pub fn begin(&mut self, client: ClientHash, session: PersistentSession) -> Result<(), Refusal> {
        if let Some(PersistentSession { store, generation }) = self.by_client.get(client) {
            return Err(Refusal::SessionExists { store, generation });
        }
        self.assign(client, session);
        Ok(())
    }

    /// Sets the persistent session of a client.
    pub fn assign(&mut self, client: ClientHash, session: PersistentSession) {
        self.ended.remove(&(session.store, client));
        self.copies.remove(&(session.store, client));
        self.by_client.insert(client, session);
    }

    /// Sets the durable topic filters of a session.
    pub fn set_durable_filters(&mut self, client: ClientHash, filters: Vec<u64>) {
        if !filters.is_empty() {
            Arc::make_mut(&mut self.durable_filters).insert(client, filters);
        } else if self.durable_filters.contains_key(&client) {
            Arc::make_mut(&mut self.durable_filters).remove(&client);
        }
    }

    /// Marks the copies in some stores as ended, because the process that would have deleted them is gone.
    pub fn mark_duplicate_sessions_as_ended(&mut self, is_affected: impl Fn(&StoreId) -> bool) {
        for (key, ()) in self
            .copies
            .iter()
            .filter(|((store, _), ())| is_affected(store))
        {
            self.ended.insert(*key, ());
        }
        self.copies.retain(|(store, _), ()| !is_affected(store));
    }

    /// Ends a session and returns its store.
    pub fn end(&mut self, client: ClientHash, generation: Generation) -> Result<StoreId, Refusal> {
        match self.by_client.get(client) {
            Some(session) if session.generation == generation => {
                let store = session.store;
                self.by_client.remove(client);
                self.set_durable_filters(client, Vec::new());
                Ok(store)
            }
            _ => Err(Refusal::NoSuchSession),
        }
    }

    /// Removes all sessions in session stores for which `exists` returns `false`.
    pub fn remove_stores(&mut self, exists: impl Fn(&StoreId) -> bool) {
        self.by_client.retain_stores(&exists);
        let filters = Arc::make_mut(&mut self.durable_filters);
        filters.retain(|client, _| self.by_client.get(*client).is_some());
        self.ended.retain(|(store, _), ()| exists(store));
        self.copies.retain(|(store, _), ()| exists(store));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_is_stored_unchanged_in_26_bytes() {
        assert_eq!(size_of::<(ClientHash, PackedSession)>(), 26);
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
