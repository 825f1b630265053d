//! End of the entries that this node's sessions have in the metadata log.
//!
//! A persistent session needs its entry before CONNACK, but an entry is still visible for a while after its end was
//! proposed. Two rules keep a connection from relying on such an entry:
//!
//! - This node only proposes the end of an entry that no session uses and no connection has pinned.
//! - A connection pins the entry first. Unless a session uses the entry, it then waits for a proposal of its own, which
//!   follows any earlier end in the log.

use std::sync::Arc;

use dunlin_meta::{ClientHash, Command, Generation};

use super::SessionPlacer;

/// Keeps this node from ending a client's entry. Dropping the last pin ends the entry, unless a session uses it.
pub(crate) struct EntryPin {
    placer: Arc<SessionPlacer>,
    client_id: Box<str>,
    client: ClientHash,
}

impl Drop for EntryPin {
    fn drop(&mut self) {
        let end = || self.placer.propose_end(&self.client_id, self.client);
        self.placer.directory.unpin(self.client, end);
    }
}

impl SessionPlacer {
    /// Pins the entry that a client has or will get in this node's store.
    pub fn pin(self: &Arc<Self>, client_id: &str, client: ClientHash) -> EntryPin {
        self.directory.pin(client);
        EntryPin {
            placer: self.clone(),
            client_id: client_id.into(),
            client,
        }
    }

    /// Proposes the end of a client's entry in this node's store, unless it is pinned or in use.
    pub fn end_unused_entry(&self, client_id: &str, client: ClientHash) {
        let end = || self.propose_end(client_id, client);
        self.directory.unless_pinned(client, end);
    }

    /// Ends a client's entry like [`Self::end_unused_entry`], and waits until it is gone. If the entry is pinned, only
    /// waits for an end that was proposed before.
    pub async fn remove_unused_entry(&self, client_id: &str, client: ClientHash) {
        if self.unused_entry(client_id, client).is_some() {
            self.end_unused_entry(client_id, client);
            self.catch_up(client).await;
        }
    }

    /// Returns whether a client's entry is pinned or in use.
    pub fn is_entry_needed(&self, client_id: &str, client: ClientHash) -> bool {
        let is_used = || self.is_entry_used(client_id, client);
        let is_used = self.directory.unless_pinned(client, is_used);
        is_used.unwrap_or(true)
    }

    /// Returns the generation of a client's entry if it is in this node's store, and nothing here uses it.
    pub(super) fn unused_entry(&self, client_id: &str, client: ClientHash) -> Option<Generation> {
        // The entry is read first, because a session that moves here exists before its entry does.
        let entry = self.directory.session(client)?;
        let is_here = Some(entry.store) == self.directory.own_store();
        (is_here && !self.is_entry_used(client_id, client)).then_some(entry.generation)
    }

    fn is_entry_used(&self, client_id: &str, client: ClientHash) -> bool {
        // Without a router, the process is stopping, and its stored sessions keep their entries.
        let Some(router) = self.router.upgrade() else {
            return true;
        };
        let session = router.session(client_id);
        session.is_some_and(|session| session.is_stored() || session.is_persistent())
            || self.directory.has_bridge(client)
    }

    /// Proposes the end of an unused entry. The caller must keep connections from pinning it meanwhile.
    fn propose_end(&self, client_id: &str, client: ClientHash) {
        if let Some(generation) = self.unused_entry(client_id, client) {
            let end = Command::EndSession { client, generation };
            self.metadata.propose_detached(end);
        }
    }
}
