//! Counts the bytes that each tenant has in the backlogs of the queues for other nodes.

use std::collections::BTreeMap;

use dunlin_session::{Message, MessageId, SessionId};
use dunlin_topic::tenant;

use super::stored_message::StoredMessage;
use crate::feed_index::count_for_tenant;
use crate::{IdMap, Page, SessionRecord};

/// Prefix of the client ID of the session that queues messages for another node.
pub const NODE_CLIENT_ID_PREFIX: &str = "$node.";

/// Size of each tenant's messages in one backlog.
type BytesPerTenant = BTreeMap<Box<str>, u64>;

/// Shares of the tenants in all queues for other nodes. They are derived from the sessions, and not stored.
#[derive(Debug, Default)]
pub struct NodeQueues(BTreeMap<SessionId, BytesPerTenant>);

impl NodeQueues {
    /// Returns the size of each tenant's messages in the backlog of a session, if it is a queue for another node.
    pub fn get(&self, session: SessionId) -> Option<&BytesPerTenant> {
        self.0.get(&session)
    }

    /// Returns the sessions of all queues for other nodes.
    pub fn sessions(&self) -> impl Iterator<Item = SessionId> + '_ {
        self.0.keys().copied()
    }

    /// Returns the size of a tenant's messages in the backlogs of all queues for other nodes.
    pub fn bytes_of(&self, tenant: &str) -> u64 {
        let all = self.0.values();
        all.filter_map(|shares| shares.get(tenant)).sum()
    }

    /// Starts to count the bytes of each tenant in a session, if it is a queue for another node.
    pub(super) fn add(
        &mut self,
        session: SessionId,
        record: &SessionRecord,
        messages: &IdMap<MessageId, StoredMessage>,
    ) {
        if !record.client_id.starts_with(NODE_CLIENT_ID_PREFIX) {
            return;
        }
        self.0.insert(session, BytesPerTenant::new());
        let Some(backlog) = &record.backlog else {
            return;
        };
        for page in backlog.pages.iter() {
            self.adjust_tenant_bytes_by_page(session, page, 1);
        }
        let tail = backlog.tail.iter().filter_map(|entry| entry.message);
        for message in tail.filter_map(|id| messages.get(&id)?.message.as_ref()) {
            self.count_message(session, message, 1);
        }
    }

    pub(super) fn remove(&mut self, session: SessionId) {
        self.0.remove(&session);
    }

    /// Updates the bytes of a message's tenant. `sign` is 1 if the message is added to the session's tail, and -1 if it
    /// is removed.
    pub(super) fn count_message(&mut self, session: SessionId, message: &Message, sign: i64) {
        if message.topic_bytes().starts_with(b"$")
            && let Some(name) = tenant::of(message.topic())
        {
            self.count(session, name, sign * message.memory_bytes() as i64);
        }
    }

    /// Updates the bytes of the tenants in a page. `sign` is 1 if the page is added to the session's backlog, and -1 if
    /// it is removed.
    pub(super) fn adjust_tenant_bytes_by_page(
        &mut self,
        session: SessionId,
        page: &Page,
        sign: i64,
    ) {
        for (name, bytes) in page.tenants() {
            self.count(session, name, sign * i64::from(*bytes));
        }
    }

    fn count(&mut self, session: SessionId, name: &str, bytes: i64) {
        if let Some(shares) = self.0.get_mut(&session) {
            count_for_tenant(shares, name, bytes);
        }
    }
}
