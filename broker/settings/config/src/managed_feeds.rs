//! Definitions of queues and streams from the admin API: JSON objects with the keys, defaults and bounds of the configuration.

use dunlin_queues::{Definition, FeedId, FeedKind};
use serde_json::{Map, Value as Json};

use crate::schema::json;
use crate::schema::setting::{Reader, Setting};
use crate::schema::tree::{Node, Origin};
use crate::sections::feeds::{InvalidFeed, QueueConfig, StreamConfig, invalid};

/// Converts the settings of a queue or stream. A key with the value `null` has its default.
///
/// # Errors
/// A key is unknown or has an invalid value.
pub fn parse_feed(id: &FeedId, settings: &Map<String, Json>) -> Result<Definition, InvalidFeed> {
    let table = json::to_node(&settings.clone().into(), &Origin::Default);
    let name = id.name().to_owned();
    if table.get("name").is_some() {
        let (key, problem) = ("name".into(), "belongs into the path".into());
        return Err(InvalidFeed { key, problem });
    }
    // These settings are replicated as written. A node of 0.5.0 would take a definition with this key for invalid, and
    // stop adding messages to the queue.
    if id.kind() == FeedKind::Queue && table.get("allow_qos0").is_some() {
        return Err(invalid(
            "allow_qos0",
            "can only be set in the configuration file: declare the queue there, in `[[queues]]`",
        ));
    }
    match id.kind() {
        FeedKind::Queue => QueueConfig {
            name,
            ..read(&table)?
        }
        .definition(),
        FeedKind::Stream => StreamConfig {
            name,
            ..read(&table)?
        }
        .definition(),
    }
}

fn read<T: Setting + Default>(table: &Node) -> Result<T, InvalidFeed> {
    let mut reader = Reader::default();
    let section = T::read(table, &mut reader);
    match reader.errors.into_iter().next() {
        Some(error) => Err(InvalidFeed {
            key: error.key,
            problem: error.text,
        }),
        // `T::read` reports an error whenever it returns `None`, so the default is never used.
        None => Ok(section.unwrap_or_default()),
    }
}
