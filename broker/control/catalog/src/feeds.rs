//! Queues and streams. `queue/NAME` or `stream/NAME` has the [`FeedSettings`]. After a deletion, the same key with the
//! prefix `deleted/` has the version of the catalog that deleted it, until its messages are gone.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_config::parse_feed;
use dunlin_queues::{Definition, FeedId, FeedKind};
use serde_json::{Map, Value};

use crate::catalog::{Catalog, DELETED, QUEUE, STREAM};

/// Settings of a queue or stream as an operator has written them, with the keys of the configuration.
pub type FeedSettings = Map<String, Value>;

impl Catalog {
    /// Returns the queues and streams, including invalid ones.
    pub fn feed_ids(&self) -> impl Iterator<Item = FeedId> {
        let ranges = [QUEUE, STREAM].map(|prefix| self.entries.positions_within(prefix));
        let entries = ranges
            .into_iter()
            .flat_map(|range| self.entries.range(range));
        entries.filter_map(|(key, _)| parse_key(key))
    }

    pub fn has_feed(&self, id: &FeedId) -> bool {
        self.entries.get(&key_of(id)).is_some()
    }

    pub fn feed_settings(&self, id: &FeedId) -> Option<FeedSettings> {
        self.read(&key_of(id))
    }

    pub fn feed(&self, id: &FeedId) -> Option<Definition> {
        parse_feed(id, &self.feed_settings(id)?).ok()
    }

    /// Returns the definitions of the valid queues and streams.
    pub fn feeds(&self) -> dunlin_queues::Catalog {
        let valid = self.feed_ids().filter_map(|id| self.feed(&id));
        valid
            .map(|feed| (feed.id.clone(), Arc::new(feed)))
            .collect()
    }

    /// Returns the version that has deleted a queue or stream, if its messages may still be stored.
    pub fn pending_deletion(&self, id: &FeedId) -> Option<u64> {
        self.read(&deletion_key(id))
    }

    /// Returns the deleted queues and streams whose messages may still be stored, each with the version that deleted it.
    pub fn pending_deletions(&self) -> BTreeMap<FeedId, u64> {
        let deletions = self.read_all(DELETED);
        deletions
            .filter_map(|(key, version)| Some((parse_key(key)?, version)))
            .collect()
    }

    /// Records that the messages of a deleted queue or stream are gone.
    pub fn finish_deletion(&mut self, id: &FeedId) {
        self.entries.set(&deletion_key(id), "");
    }

    pub(crate) fn set_feed(&mut self, id: &FeedId, settings: &FeedSettings) {
        self.write(&key_of(id), settings);
    }

    /// Removes the definition of a queue or stream, but not its messages.
    pub(crate) fn undeclare_feed(&mut self, id: &FeedId) {
        self.entries.set(&key_of(id), "");
    }

    /// Removes a queue or stream, and records that its messages have to be deleted.
    pub(crate) fn delete_feed(&mut self, id: &FeedId) {
        self.undeclare_feed(id);
        self.entries
            .set(&deletion_key(id), &self.version.to_string());
    }
}

/// Returns the queue or stream that a key names.
pub(crate) fn parse_key(key: &str) -> Option<FeedId> {
    let (kind, name) = key.split_once('/')?;
    let mut kinds = [FeedKind::Queue, FeedKind::Stream].into_iter();
    FeedId::new(kinds.find(|it| it.as_str() == kind)?, name).ok()
}

pub(crate) fn key_of(id: &FeedId) -> String {
    format!("{}/{}", id.kind().as_str(), id.name())
}

fn deletion_key(id: &FeedId) -> String {
    format!("{DELETED}{}", key_of(id))
}
