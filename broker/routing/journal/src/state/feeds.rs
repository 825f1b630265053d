//! Keeps an index for each declared queue and stream.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_session::{MessageId, SessionId};

use super::stored_message::StoredMessage;
use crate::{FeedIndex, IdMap, SessionRecord, TenantMeter};

/// Each new [`FeedIndex`] numbers its messages starting at the next multiple of this value. If a session's index is
/// rebuilt, the new message positions are thus above all earlier ones, with room for inserting messages in front.
const MESSAGE_POSITIONS_PER_FEED_INDEX: u64 = 1 << 36;

/// The [`FeedIndex`] (in-memory lookup structure for messages) of each declared queue and stream, by session.
#[derive(Debug, Default)]
pub struct FeedIndexes {
    /// Whether indexes are built and kept up to date. Set only for the state of a running store. Other code that uses a
    /// `StoreState` changes its sessions directly, which would make the indexes wrong.
    pub(super) is_enabled: bool,
    by_session: BTreeMap<SessionId, FeedIndex>,
    created: u64,
    meter: Option<Arc<dyn TenantMeter>>,
}

impl FeedIndexes {
    pub fn get(&self, session: SessionId) -> Option<&FeedIndex> {
        self.by_session.get(&session)
    }

    pub fn is_empty(&self) -> bool {
        self.by_session.is_empty()
    }

    /// Sets the meter that is notified when the stored bytes of a tenant change, and reports the current sizes to it.
    pub fn set_meter(&mut self, meter: Arc<dyn TenantMeter>) {
        for index in self.by_session.values_mut() {
            index.set_meter(meter.clone());
        }
        self.meter = Some(meter);
    }

    pub(super) fn get_mut(&mut self, session: SessionId) -> Option<&mut FeedIndex> {
        self.by_session.get_mut(&session)
    }

    /// Builds the [`FeedIndex`] for looking up the messages of a declared queue or stream, unless its session already
    /// has one or indexes are disabled.
    pub(super) fn add(
        &mut self,
        session: SessionId,
        record: &SessionRecord,
        messages: &IdMap<MessageId, StoredMessage>,
    ) {
        if !self.is_enabled || self.by_session.contains_key(&session) {
            return;
        }
        self.created += 1;
        let first = self.created * MESSAGE_POSITIONS_PER_FEED_INDEX;
        let backlog = record.backlog.as_deref();
        let index = FeedIndex::new(&record.client_id, backlog, first, self.meter.clone());
        self.by_session.insert(session, index);
        let ids = record.entries().filter_map(|entry| entry.message);
        self.adjust_tenant_bytes(session, ids, messages, 1);
    }

    pub(super) fn remove(&mut self, session: SessionId) {
        if let Some(index) = self.by_session.remove(&session) {
            index.close();
        }
    }

    /// Updates the bytes per tenant in the session's [`FeedIndex`], if it has one, by the sizes of the messages `ids`.
    /// `sign` is 1 if the messages are added to memory, and -1 if they are removed.
    pub(super) fn adjust_tenant_bytes(
        &mut self,
        session: SessionId,
        ids: impl IntoIterator<Item = MessageId>,
        messages: &IdMap<MessageId, StoredMessage>,
        sign: i64,
    ) {
        let Some(index) = self.get_mut(session) else {
            return;
        };
        let stored = ids.into_iter().filter_map(|id| messages.get(&id));
        for message in stored.filter_map(|stored| stored.message.as_ref()) {
            index.count_message(message, sign);
        }
    }
}
