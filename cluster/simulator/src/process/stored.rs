//! Reads the sessions and stored messages of a process without affecting the course of the simulation.

use std::collections::BTreeSet;
use std::sync::Arc;

use dunlin_journal::QueuePart;
use dunlin_log::{MemoryDisk, segment_name};
use dunlin_router::Session;
use dunlin_router::ports::Store;
use dunlin_session::Message;
use dunlin_store::PageReader;

use super::Process;

impl Process {
    /// Returns all loaded sessions, including those of queues, streams and other nodes.
    pub fn sessions(&self) -> impl Iterator<Item = Arc<Session>> {
        (0..)
            .map_while(|shard| self.router.sessions_in_shard(shard))
            .flatten()
    }

    /// Returns whether the node has the persistent session of a client.
    pub fn has_persistent_session(&self, client_id: &str) -> bool {
        let session = self.router.session_if_loaded(client_id);
        session.is_some_and(|session| session.is_stored()) || self.has_unloaded_session(client_id)
    }

    /// Returns whether the node has a session of a client, persistent or not.
    pub fn has_session(&self, client_id: &str) -> bool {
        self.router.session_if_loaded(client_id).is_some() || self.has_unloaded_session(client_id)
    }

    /// Returns the client IDs of the persistent sessions on the node.
    pub fn stored_client_ids(&self) -> BTreeSet<Arc<str>> {
        let sessions = self.router.list_sessions(usize::MAX).into_iter();
        let stored = sessions.filter(|session| session.is_stored());
        let loaded = stored.map(|session| session.client_id.clone());
        loaded.chain(self.unloaded_client_ids()).collect()
    }

    /// Returns the client IDs of the stored sessions that aren't loaded yet.
    pub fn unloaded_client_ids(&self) -> Vec<Arc<str>> {
        self.router.unloaded_client_ids()
    }

    /// Returns whether a client has a stored session that isn't loaded yet.
    pub fn has_unloaded_session(&self, client_id: &str) -> bool {
        let unloaded = self.router.unloaded_client_ids();
        unloaded.iter().any(|id| **id == *client_id)
    }

    /// Returns whether a session is the copy of one that is still moving to this process.
    pub fn is_arriving_copy(&self, session: &Arc<Session>) -> bool {
        self.broker.arriving.contains(session)
    }

    /// Returns the messages of a session from the store's memory and files, or `None` if a file is damaged or not written yet.
    pub fn read_queue(&self, session: &Session) -> Option<Vec<Message>> {
        let snapshot = self.store()?.snapshot_queue(session.id)?;
        let data = self.broker.machine.data.borrow();
        let disk = &data.of(self.node.id()).store;
        // Read from a copy, because operations on the disk itself would count towards a scheduled crash.
        let copy = MemoryDisk::default();
        let mut copied = None;
        let mut messages = Vec::new();
        for part in &snapshot.parts {
            match part {
                QueuePart::Memory(delivery) => {
                    messages.extend(delivery.clone().map(|delivery| delivery.message))
                }
                QueuePart::Page(page) => {
                    if copied.replace(page.file) != Some(page.file) {
                        let name = segment_name(page.file);
                        copy.put(&name, disk.content(&name)?);
                    }
                    for entry in PageReader::default().read(&copy, page).ok()? {
                        messages.push(entry?.message);
                    }
                }
            }
        }
        Some(messages)
    }

    /// Returns whether a queue has taken messages out of the middle of a page of this session.
    pub fn has_split_page(&self, session: &Session) -> bool {
        let snapshot = self
            .store()
            .and_then(|store| store.snapshot_queue(session.id));
        let is_split = |part: &QueuePart| match part {
            QueuePart::Page(page) => {
                (page.details.as_ref()).is_some_and(|details| !details.selection.is_empty())
            }
            QueuePart::Memory(_) => false,
        };
        snapshot.is_some_and(|snapshot| snapshot.parts.iter().any(is_split))
    }
}
