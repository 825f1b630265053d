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

/// Key of a stream's size. In stored settings, its absence means [`SIZE_UNTIL_0_5`], as it does for nodes of that release.
const MAX_BYTES: &str = "max_bytes";
/// Default size of a stream until release 0.5.0.
const SIZE_UNTIL_0_5: &str = "1 GiB";
const UNLIMITED: &str = "unlimited";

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

    /// Returns the settings of a queue or stream. Missing keys have the defaults of the configuration.
    pub fn feed_settings(&self, id: &FeedId) -> Option<FeedSettings> {
        let mut settings = self.stored_feed_settings(id)?;
        if lacks_stream_size(id, &settings) {
            settings.insert(MAX_BYTES.into(), SIZE_UNTIL_0_5.into());
        } else if id.kind() == FeedKind::Stream && settings[MAX_BYTES] == UNLIMITED {
            settings.remove(MAX_BYTES);
        }
        Some(settings)
    }

    /// Returns the settings of a queue or stream as they are stored and replicated.
    pub(crate) fn stored_feed_settings(&self, id: &FeedId) -> Option<FeedSettings> {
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
        let mut settings = settings.clone();
        if lacks_stream_size(id, &settings) {
            settings.insert(MAX_BYTES.into(), UNLIMITED.into());
        }
        self.write(&key_of(id), &settings);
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

/// Returns whether two sets of settings define the same queue or stream, however they are written.
pub(crate) fn is_same_feed(id: &FeedId, one: &FeedSettings, other: &FeedSettings) -> bool {
    one == other || parse_feed(id, one).is_ok_and(|feed| parse_feed(id, other) == Ok(feed))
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

fn lacks_stream_size(id: &FeedId, settings: &FeedSettings) -> bool {
    id.kind() == FeedKind::Stream && settings.get(MAX_BYTES).is_none_or(Value::is_null)
}

fn deletion_key(id: &FeedId) -> String {
    format!("{DELETED}{}", key_of(id))
}
