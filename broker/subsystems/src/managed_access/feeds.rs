//! Definitions of the queues and streams that operators declare while the broker runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use dunlin_config::parse_feed;
use dunlin_queues::{Catalog, FeedId, FeedKind};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::error::DocumentError;

/// Settings of a queue or stream as an operator has written them, with the keys of the configuration.
pub type FeedSettings = Map<String, Value>;

/// Settings by `queue/NAME` or `stream/NAME`, which are also their keys in the metadata log.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct ManagedFeeds(pub(super) BTreeMap<String, FeedSettings>);

impl ManagedFeeds {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns `queue/NAME` or `stream/NAME` for each definition.
    pub fn keys(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    pub fn contains(&self, id: &FeedId) -> bool {
        self.get(id).is_some()
    }

    pub fn get(&self, id: &FeedId) -> Option<&FeedSettings> {
        self.0.get(&key_of(id))
    }

    /// Returns whether a definition has a setting for partitions, which release 0.3.0 would reject.
    pub(super) fn uses_partitions(&self) -> bool {
        self.0.iter().any(|(key, settings)| {
            settings.contains_key("partitions")
                || key.starts_with("stream/") && settings.contains_key("key")
        })
    }

    pub(super) fn insert(&mut self, id: &FeedId, settings: FeedSettings) {
        self.0.insert(key_of(id), settings);
    }

    pub(super) fn remove(&mut self, id: &FeedId) -> Option<FeedSettings> {
        self.0.remove(&key_of(id))
    }

    /// Returns the definitions.
    ///
    /// # Errors
    /// A name or a setting is invalid.
    pub fn catalog(&self) -> Result<Catalog, DocumentError> {
        let parse = |(key, settings): (&String, &FeedSettings)| {
            let id = parse_key(key).ok_or_else(|| DocumentError::UnknownEntry(key.clone()))?;
            match parse_feed(&id, settings) {
                Ok(definition) => Ok((id, Arc::new(definition))),
                Err(error) => Err(DocumentError::Feed(id, error)),
            }
        };
        self.0.iter().map(parse).collect()
    }
}

/// Returns the queue or stream that a key names.
pub(super) fn parse_key(key: &str) -> Option<FeedId> {
    let (kind, name) = key.split_once('/')?;
    let mut kinds = [FeedKind::Queue, FeedKind::Stream].into_iter();
    FeedId::new(kinds.find(|it| it.as_str() == kind)?, name).ok()
}

pub(super) fn key_of(id: &FeedId) -> String {
    format!("{}/{}", id.kind().as_str(), id.name())
}
