//! Selects one copy of each client's session, and assigns new session IDs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use dunlin_journal::{DeliveryState, QueueEntry, SessionRecord};
use dunlin_session::{MessageId, SessionId};

use super::scan::{Scan, target_store_of_node_queue};
use crate::locations::Locations;

/// Publisher ID for messages whose publisher's session is not in the new store. Like the ID of a publisher on another
/// node, it matches no session.
const OTHER_PUBLISHER: SessionId = SessionId::new(u16::MAX, 0);

/// The sessions of all parts, sorted by client ID.
pub(super) struct Sessions<'a> {
    pub list: Vec<SelectedSession<'a>>,
    /// Maps the index of a source and the ID of a selected session there to the position in `list`.
    positions: HashMap<(usize, SessionId), usize>,
}

/// The selected copy of a session.
pub(super) struct SelectedSession<'a> {
    /// ID in the new store.
    pub id: SessionId,
    pub record: &'a SessionRecord,
    /// Index of the source with this copy.
    pub source: usize,
    /// Whether the session still existed at the end of the log of the store from which it is restored. `false` if the
    /// session ended or moved away during the backup.
    pub exists_at_end_of_log: bool,
    /// IDs of all stores with a copy of the session. Messages that are queued for these stores can be meant for it.
    pub stores: Vec<u16>,
    /// Unsent messages of shared subscriptions that are queued in duplicates of this session in other stores, each with
    /// the index of that store among the merged ones. While a session moves between two stores, each such message is
    /// queued in only one of them.
    pub shared_messages_in_duplicates: Vec<(usize, &'a QueueEntry)>,
    /// Messages that the merge appends to the session's queue after those in `record`, because they were in transit
    /// between nodes or queued in a duplicate of the session. They have the message IDs of the new store.
    pub delivered: Vec<QueueEntry>,
}

/// A copy of a session in a source.
struct Candidate<'a> {
    source: usize,
    id: SessionId,
    record: &'a SessionRecord,
    exists_at_end_of_log: bool,
}

impl<'a> Sessions<'a> {
    pub fn select(scans: &'a [Scan], locations: &Locations) -> Self {
        let mut by_client = BTreeMap::<&str, Vec<Candidate<'a>>>::new();
        for (source, scan) in scans.iter().enumerate() {
            for (records, exists_at_end_of_log) in
                [(&scan.state.sessions, true), (&scan.ended, false)]
            {
                for (&id, record) in records {
                    let copies = by_client.entry(&record.client_id).or_default();
                    copies.push(Candidate {
                        source,
                        id,
                        record,
                        exists_at_end_of_log,
                    });
                }
            }
        }
        by_client.retain(|client_id, _| target_store_of_node_queue(client_id).is_none());
        let (mut list, mut positions) = (Vec::new(), HashMap::new());
        for (client_id, copies) in by_client {
            let store = |copy: &Candidate<'_>| scans[copy.source].store;
            let located = (copies.len() > 1).then(|| locations.store_of(client_id));
            let best = copies.iter().max_by_key(|copy| {
                let is_located = located == Some(Some(store(copy)));
                (
                    is_located,
                    copy.exists_at_end_of_log,
                    Reverse(copy.source),
                    copy.id,
                )
            });
            let Some(best) = best else { continue };
            let others = copies.iter().filter(|copy| copy.source != best.source);
            let entries =
                others.flat_map(|copy| copy.record.queue.iter().map(|it| (copy.source, it)));
            let shared =
                entries.filter(|(_, it)| it.group.is_some() && it.state == DeliveryState::Pending);
            positions.insert((best.source, best.id), list.len());
            list.push(SelectedSession {
                id: SessionId::new(0, list.len() as u64 + 1),
                record: best.record,
                source: best.source,
                exists_at_end_of_log: best.exists_at_end_of_log,
                stores: copies.iter().map(store).collect(),
                shared_messages_in_duplicates: shared.collect(),
                delivered: Vec::new(),
            });
        }
        Sessions { list, positions }
    }

    /// Returns source and ID of all messages in [`SelectedSession::shared_messages_in_duplicates`].
    pub fn shared_messages_in_duplicates(&self) -> impl Iterator<Item = (usize, MessageId)> {
        let entries = self
            .list
            .iter()
            .flat_map(|it| &it.shared_messages_in_duplicates);
        entries.filter_map(|(source, entry)| Some((*source, entry.message?)))
    }

    /// Returns the position in `list` of a session of a source, or `None` if that copy was not selected.
    pub fn position(&self, source: usize, id: SessionId) -> Option<usize> {
        self.positions.get(&(source, id)).copied()
    }

    /// Returns the ID that the publisher of a source's message has in the new store, so that No Local still works.
    pub fn publisher_id_in_new_store(&self, source: usize, id: SessionId) -> SessionId {
        match self.position(source, id) {
            Some(position) => self.list[position].id,
            None if id == SessionId::SERVER => id,
            None => OTHER_PUBLISHER,
        }
    }
}
