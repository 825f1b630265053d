//! Persistent sessions of all clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::ids::{ClientHash, Generation, StoreId};
use crate::refusal::Refusal;
use crate::state::session_table::{PersistentSession, SessionTable};
use crate::state::table::Table;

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
