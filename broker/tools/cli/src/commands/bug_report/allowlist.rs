//! Selects the routes, fields and settings that a bug report may contain.
//!
//! Never allow a text that a client, a plugin or a remote system can influence. The error of a connector can quote a
//! payload, the URL of a webhook can contain a key, and some devices send a token as their user name.

use dunlin_api::operations::Configuration;
use dunlin_api::{
    ApiRequest, bridges, cluster, feeds, history, messages, operations, overview, scrub, settings,
    tenants,
};
use dunlin_config::reference;
use dunlin_config::schema::tree::Origin;
use serde_json::{Map, Value, json};

/// Returns the requests of a report, each with the names of its allowed texts, lists and objects, at any depth.
pub fn requests() -> Vec<(ApiRequest<(), Value>, &'static str)> {
    vec![
        (
            cluster::NODES.request().untyped(),
            "nodes name state status role version commit unready_reason copy round_trips waiting_for node cluster leader missing",
        ),
        (
            cluster::STATUS.request().untyped(),
            "nodes name status role version replicas outdated_replicas node problems kind unavailable_stores owner replica moving to",
        ),
        (
            overview::SHOW.request().untyped(),
            "version attention kind missing",
        ),
        (
            history::ALARMS.request().with("limit", 200).untyped(),
            "alarms kind nodes missing",
        ),
        (
            history::SHOW.request().with("range", "1h").untyped(),
            "in out clients p50_ms p99_ms outages node missing",
        ),
        (
            messages::DROPS.request().with("limit", 200).untyped(),
            "drops reason node missing",
        ),
        (
            operations::LISTENERS.request().untyped(),
            "listeners node protocol missing",
        ),
        (
            bridges::LIST.request().untyped(),
            "bridges name node kind state when_full fallbacks out in blocking_message partitions missing",
        ),
        (
            operations::PLUGINS.request().untyped(),
            "plugins name node class version sha256 breaker faults missing",
        ),
        (
            feeds::QUEUES.request().untyped(),
            "queues name node state partitions workers definition max_age max_bytes when_full ack_timeout retry_delay missing",
        ),
        (
            feeds::STREAMS.request().untyped(),
            "streams name node state partitions readers definition max_age max_bytes missing",
        ),
        (tenants::LIST.request().untyped(), "tenants name missing"),
        (
            scrub::STATUS.request().untyped(),
            "nodes node running last damaged missing",
        ),
        (settings::STATUS.request().untyped(), "nodes node state"),
    ]
}

/// Allowed objects of the route `stats`, which is requested for each node.
pub const STATS_FIELDS: &str = "gauges counters";

/// Beginnings of the descriptions of settings whose values are quantities.
const QUANTITIES: [&str; 3] = ["a number", "a size", "a duration"];

/// Removes all fields from a response except numbers, Booleans and those in `names`.
pub fn allowed_fields(value: Value, names: &str) -> Value {
    let is_allowed = |(name, field): &(String, Value)| {
        field.is_number() || field.is_boolean() || names.split(' ').any(|known| known == name)
    };
    match value {
        Value::Array(entries) => entries
            .into_iter()
            .map(|entry| allowed_fields(entry, names))
            .collect(),
        Value::Object(fields) => fields
            .into_iter()
            .filter(is_allowed)
            .map(|(name, field)| (name, allowed_fields(field, names)))
            .collect(),
        other => other,
    }
}

/// Returns the keys that a node has set. Only quantities and the choices that the reference lists keep their values.
pub fn allowed_settings(configuration: Configuration) -> Value {
    let rows = reference::rows();
    let default = Origin::Default.to_string();
    let mut values = Map::new();
    let mut pending = Vec::new();
    for setting in configuration.settings {
        // The reference lacks the keys that operators choose, such as those in the `config` of a plugin.
        let key = without_indices(&setting.key);
        let Some(row) = rows.iter().find(|row| row.key == key) else {
            continue;
        };
        if setting.next.is_some() {
            pending.push(setting.key.clone());
        }
        if setting.origin == default && setting.value == row.default {
            continue;
        }
        let is_quantity = QUANTITIES.iter().any(|start| row.kind.starts_with(start));
        let value = if is_quantity || row.kind.contains(&setting.value) {
            setting.value.trim_matches('"')
        } else {
            "(omitted)"
        };
        values.insert(setting.key, value.into());
    }
    json!({ "values": values, "pending": pending, "file_is_valid": configuration.error.is_none() })
}

/// Converts `listeners[0].address` to `listeners[].address`.
fn without_indices(key: &str) -> String {
    key.split_inclusive('[')
        .map(|part| part.trim_start_matches(|letter: char| letter.is_ascii_digit()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_texts_lists_and_objects_are_removed() {
        let plugin =
            json!({ "name": "a", "calls": 1, "new": "x", "values": { "x": 1 }, "list": [1] });
        assert_eq!(
            allowed_fields(json!({ "plugins": [plugin] }), "plugins name"),
            json!({ "plugins": [{ "name": "a", "calls": 1 }] })
        );
    }
}
