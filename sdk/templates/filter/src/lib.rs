//! Filter plugin: drops messages that are too long, and sets a content type for the others.

use dunlin_sdk::{Client, Filter, Manifest, Message, Plugin, Replacement, Verdict};
use serde::Deserialize;

/// Example filter plugin that checks sensor readings. Its fields are read from `config` in
/// dunlin.toml.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Readings {
    /// Maximum payload length in bytes.
    longest: usize,
}

impl Plugin for Readings {
    fn describe() -> Manifest {
        // The broker passes only messages with these topics to the plugin.
        dunlin_sdk::manifest!().topics(["sensors/#"]).schema(
            r#"{
                "type": "object",
                "required": ["longest"],
                "properties": { "longest": { "type": "integer", "minimum": 0 } },
                "additionalProperties": false
            }"#,
        )
    }
}

impl Filter for Readings {
    fn on_publish(&mut self, _: &Client, message: &Message) -> Verdict {
        if message.payload.len() > self.longest {
            return Verdict::Drop(format!("over {} bytes", self.longest));
        }
        if message.content_type.is_some() {
            return Verdict::Pass;
        }
        Verdict::Replace(Replacement {
            content_type: Some("text/plain".into()),
            ..Replacement::default()
        })
    }
}

dunlin_sdk::filter!(Readings);

#[cfg(test)]
mod tests {
    use super::*;

    /// `dunlin plugin test` runs the same test cases with the compiled component.
    #[test]
    fn test_cases_pass() {
        let config = include_str!("../config.json");
        dunlin_sdk::cases::filter::<Readings>(config, include_str!("../cases.jsonl"));
    }
}
