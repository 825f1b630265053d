//! Decision which stored sessions are loaded before the first client, and which later.
//!
//! A store with more than 10,000 sessions postpones those without a will, queued messages, stream positions or shared
//! subscriptions, unless they have many, long or common filters.

use std::collections::{BTreeMap, HashSet};

use dunlin_journal::SessionRecord;
use dunlin_session::SessionId;
use dunlin_topic::tenant;

use crate::sessions::memory_limit::filter_text_bytes;
use crate::sessions::stored_index::{
    HashEntry, HashList, MAX_INDEXED_FILTER_BYTES, StoredIndex, filter_key,
};

/// Maximum number of subscriptions of a session that is loaded later.
const MAX_SUBSCRIPTIONS: usize = 32;
/// Maximum number of subscriptions with the same [`filter_key`] whose sessions are loaded later. A message for them
/// loads them all at once.
const MAX_SUBSCRIPTIONS_PER_KEY: usize = 8;

/// What a start does with each stored session.
pub struct RestorePlan {
    /// Sessions whose client has a newer session, newest first. They remain if the broker crashed before it recorded
    /// their end.
    pub replaced: Vec<SessionId>,
    /// Sessions for [`Router::restore`](crate::Router::restore), oldest first.
    pub immediate: Vec<SessionId>,
    pub(crate) ids: Vec<SessionId>,
    /// Whether each session in `ids` is loaded later.
    pub(crate) is_postponed: Vec<bool>,
    pub(crate) index: StoredIndex,
    pub(crate) usage: PostponedUsage,
}

/// What the sessions that are loaded later count towards limits, quotas and metrics.
#[derive(Default)]
pub(crate) struct PostponedUsage {
    pub sessions: usize,
    pub subscriptions: usize,
    /// Memory use of client IDs and topic filters.
    pub bytes: usize,
    /// Number of sessions of each tenant.
    pub tenants: BTreeMap<Box<str>, u64>,
}

impl RestorePlan {
    /// Makes the plan for `sessions`, which are ordered by ID. If there are at most `max_immediate`, none is postponed.
    pub fn new(sessions: &[(SessionId, &SessionRecord)], max_immediate: usize) -> Self {
        let is_large = sessions.len() > max_immediate;
        let mut is_postponed = Vec::with_capacity(sessions.len());
        let mut clients = Vec::with_capacity(sessions.len());
        let mut filters = Vec::new();
        for (position, (_, record)) in sessions.iter().enumerate() {
            clients.push(HashEntry::new(&record.client_id, position));
            let may_wait = is_large && is_plain(record);
            is_postponed.push(may_wait);
            if may_wait {
                for (filter, _) in &record.subscriptions {
                    filters.push(HashEntry::new(filter_key(filter), position));
                }
            }
        }
        let mut clients = HashList::new(clients);
        let mut filters = HashList::new(filters);
        let crowded = filters.groups_larger_than(MAX_SUBSCRIPTIONS_PER_KEY);
        for entry in crowded.chain(clients.groups_larger_than(1)).flatten() {
            is_postponed[entry.position()] = false;
        }
        let replaced = find_replaced(sessions, &clients);
        clients.retain(&is_postponed);
        filters.retain(&is_postponed);

        let mut immediate = Vec::new();
        let mut usage = PostponedUsage::default();
        for (position, (id, record)) in sessions.iter().enumerate() {
            if is_postponed[position] {
                usage.add(record);
            } else if replaced.binary_search(id).is_err() {
                immediate.push(*id);
            }
        }
        RestorePlan {
            replaced: replaced.into_iter().rev().collect(),
            immediate,
            ids: sessions.iter().map(|(id, _)| *id).collect(),
            is_postponed,
            index: StoredIndex { clients, filters },
            usage,
        }
    }
}

impl PostponedUsage {
    fn add(&mut self, record: &SessionRecord) {
        self.sessions += 1;
        self.subscriptions += record.subscriptions.len();
        self.bytes += record.client_id.len();
        for (filter, _) in &record.subscriptions {
            self.bytes += filter_text_bytes(filter);
        }
        if let Some(name) = tenant::of(&record.client_id) {
            if let Some(count) = self.tenants.get_mut(name) {
                *count += 1;
            } else {
                self.tenants.insert(name.into(), 1);
            }
        }
    }
}

/// Returns whether a session is quick to load, and has no effect until its client or a message for it arrives.
fn is_plain(record: &SessionRecord) -> bool {
    let client_id = &*record.client_id;
    // The client IDs of the broker's own sessions start with `$`.
    let is_client = !client_id.starts_with('$') || tenant::of(client_id).is_some();
    let is_indexable =
        |filter: &str| filter.len() <= MAX_INDEXED_FILTER_BYTES && !filter.starts_with("$share/");
    let mut subscriptions = record.subscriptions.iter();
    is_client
        && record.will.is_none()
        && record.queue.is_empty()
        && record.backlog.is_none()
        && record.progress.is_none()
        && record.subscriptions.len() <= MAX_SUBSCRIPTIONS
        && subscriptions.all(|(filter, _)| is_indexable(filter))
}

/// Returns the sessions whose client has a newer session, in ascending order.
fn find_replaced(sessions: &[(SessionId, &SessionRecord)], clients: &HashList) -> Vec<SessionId> {
    let mut replaced = Vec::new();
    for group in clients.groups_larger_than(1) {
        let mut client_ids = HashSet::new();
        for entry in group.iter().rev() {
            let (id, record) = sessions[entry.position()];
            let is_newest = client_ids.insert(&*record.client_id);
            if !is_newest {
                replaced.push(id);
            }
        }
    }
    replaced.sort_unstable();
    replaced
}
