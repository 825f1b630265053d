//! Plugin manifest.

use std::{collections::BTreeSet, time::Duration};

use serde_json::{Map, Value, json};

/// Description of a plugin, returned by [`Plugin::describe`](crate::Plugin::describe).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    name: String,
    version: String,
    imports: Vec<Import>,
    pub(crate) topics: Vec<String>,
    observed_topics: Vec<String>,
    /// Keys of the manifest that are `true`.
    pub(crate) flags: BTreeSet<&'static str>,
    /// Keys and values of the manifest's `limits`.
    limits: Map<String, Value>,
    schema: Option<String>,
}

/// Import that the configuration must grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Import {
    /// Functions of [`crate::random`].
    Random,
    /// Functions of [`crate::crypto`].
    Crypto,
    /// Functions of [`crate::http`], only for [`Auth`](crate::Auth) and
    /// [`Connector`](crate::Connector) plugins.
    Http,
    /// Functions of [`crate::broker`], not for [`Connector`](crate::Connector) plugins.
    Broker,
    /// Connections of [`crate::tcp`], only for [`Auth`](crate::Auth) and
    /// [`Connector`](crate::Connector) plugins.
    Tcp,
}

impl Manifest {
    /// Creates a manifest without grants. The name may only contain `a-z`, `0-9` and `-`.
    pub fn new(name: impl Into<String>, version: impl Into<String>) -> Self {
        Manifest {
            name: name.into(),
            version: version.into(),
            imports: Vec::new(),
            topics: Vec::new(),
            observed_topics: Vec::new(),
            flags: BTreeSet::new(),
            limits: Map::new(),
            schema: None,
        }
    }

    /// Adds required imports.
    #[must_use]
    pub fn needs(mut self, imports: impl IntoIterator<Item = Import>) -> Self {
        self.imports.extend(imports);
        self
    }

    /// Adds topic filters that select the messages for a [`Filter`](crate::Filter) plugin.
    #[must_use]
    pub fn topics<T: Into<String>>(mut self, filters: impl IntoIterator<Item = T>) -> Self {
        self.topics.extend(filters.into_iter().map(T::into));
        self
    }

    /// Declares that [`Filter::configured_topics`](crate::Filter::configured_topics) replaces the topics of the
    /// manifest.
    #[must_use]
    pub fn configures_topics(mut self) -> Self {
        self.flags.insert("configures_topics");
        self
    }

    /// Declares topic filters on which a [`Filter`](crate::Filter) plugin only observes messages,
    /// and neither changes nor drops them. If the plugin fails on such a message, the broker by
    /// default delivers the message anyway. With [`derives_messages`](Self::derives_messages), it
    /// refuses messages with QoS 1 or 2 instead, so that their publishers repeat them. If `$SYS/#`
    /// is declared, the plugin can also be configured to receive the connect and disconnect events
    /// of clients.
    #[must_use]
    pub fn observed_topics<T: Into<String>>(
        mut self,
        filters: impl IntoIterator<Item = T>,
    ) -> Self {
        self.observed_topics
            .extend(filters.into_iter().map(T::into));
        self
    }

    /// Declares that a [`Filter`](crate::Filter) plugin drops messages because of their payloads. Publishers then
    /// receive "Payload format invalid" instead of "Not authorized".
    #[must_use]
    pub fn checks_payloads(mut self) -> Self {
        self.flags.insert("checks_payloads");
        self
    }

    /// Declares that MQTT 5 publishers may receive the reason in [`Verdict::Drop`](crate::Verdict::Drop) as Reason
    /// String.
    #[must_use]
    pub fn explains_drops(mut self) -> Self {
        self.flags.insert("explains_drops");
        self
    }

    /// Declares that a [`Filter`](crate::Filter) plugin sees and sets topics without the publisher's mount point, so
    /// that one configuration serves all tenants.
    #[must_use]
    pub fn uses_client_topics(mut self) -> Self {
        self.flags.insert("uses_client_topics");
        self
    }

    /// Declares that the messages that a [`Filter`](crate::Filter) plugin
    /// [publishes](crate::broker::publish) are derived from the filtered message. They have no rate
    /// limit, stay within the publisher's mount point, and are only published if the filtered
    /// message is accepted. The publisher's acknowledgement waits for them.
    #[must_use]
    pub fn derives_messages(mut self) -> Self {
        self.flags.insert("derives_messages");
        self
    }

    /// Asks for more memory per instance than the default of 16 MiB, up to 64 MiB. `limits.memory` in the broker's
    /// configuration takes precedence.
    #[must_use]
    pub fn memory_bytes(mut self, bytes: usize) -> Self {
        self.limits.insert("memory_bytes".into(), json!(bytes));
        self
    }

    /// Asks for more time per call of an [`Acl`](crate::Acl) or [`Filter`](crate::Filter) plugin than the default of
    /// 1 ms, up to 10 ms. `limits.deadline` in the broker's configuration takes precedence.
    #[must_use]
    pub fn deadline(mut self, deadline: Duration) -> Self {
        let ms = u32::try_from(deadline.as_micros().div_ceil(1_000)).unwrap_or(u32::MAX);
        self.limits.insert("deadline_ms".into(), json!(ms));
        self
    }

    /// Sets the JSON Schema of the configuration. Without a schema, only `{}` is accepted.
    #[must_use]
    pub fn schema(mut self, schema: impl Into<String>) -> Self {
        self.schema = Some(schema.into());
        self
    }

    /// Returns whether the plugin requires an import.
    pub fn has(&self, import: Import) -> bool {
        self.imports.contains(&import)
    }

    /// Returns the manifest as JSON text for the broker.
    ///
    /// # Panics
    /// If the schema is not valid JSON. The first test of the plugin detects this.
    pub fn to_json(&self) -> String {
        let mut json = Map::new();
        json.insert("name".into(), json!(self.name));
        json.insert("version".into(), json!(self.version));
        if !self.imports.is_empty() {
            let names = self.imports.iter().map(|import| import.name()).collect();
            json.insert("grants".into(), names);
        }
        if !self.topics.is_empty() {
            json.insert("topics".into(), json!(self.topics));
        }
        if !self.observed_topics.is_empty() {
            json.insert("observed_topics".into(), json!(self.observed_topics));
        }
        for &flag in &self.flags {
            json.insert(flag.into(), json!(true));
        }
        if !self.limits.is_empty() {
            json.insert("limits".into(), Value::Object(self.limits.clone()));
        }
        if let Some(schema) = &self.schema {
            match serde_json::from_str(schema) {
                Ok(schema) => json.insert("schema".into(), schema),
                Err(error) => panic!("the schema of {} is not JSON: {error}", self.name),
            };
        }
        Value::Object(json).to_string()
    }
}

impl Import {
    fn name(self) -> &'static str {
        match self {
            Import::Random => "random",
            Import::Crypto => "crypto",
            Import::Http => "http",
            Import::Broker => "broker",
            Import::Tcp => "tcp",
        }
    }
}

/// Creates a [`Manifest`] with the name and version of the crate.
#[macro_export]
macro_rules! manifest {
    () => {
        $crate::Manifest::new(
            env!("CARGO_PKG_NAME").replace('_', "-"),
            env!("CARGO_PKG_VERSION"),
        )
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_fields_are_omitted() {
        let manifest = Manifest::new("some", "1.0.0");
        assert_eq!(manifest.to_json(), r#"{"name":"some","version":"1.0.0"}"#);

        let manifest = manifest
            .needs([Import::Http])
            .topics(["a/#"])
            .memory_bytes(32 << 20)
            .deadline(Duration::from_micros(4_500))
            .schema(r#"{"type": "object"}"#);
        let read: Value = serde_json::from_str(&manifest.to_json()).unwrap();
        assert_eq!(
            read,
            json!({
                "name": "some", "version": "1.0.0", "grants": ["http"], "topics": ["a/#"],
                "limits": {"memory_bytes": 33_554_432, "deadline_ms": 5},
                "schema": {"type": "object"},
            })
        );
        assert!(manifest.has(Import::Http) && !manifest.has(Import::Crypto));
    }

    #[test]
    #[should_panic(expected = "not JSON")]
    fn the_schema_must_be_json() {
        let _ = Manifest::new("some", "1.0.0").schema("{").to_json();
    }

    #[test]
    fn the_macro_uses_the_name_of_the_crate() {
        let manifest = crate::manifest!();
        assert!(manifest.to_json().contains(r#""name":"dunlin-sdk""#));
    }
}
