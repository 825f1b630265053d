//! Plugin manifest, which the plugin's function `describe` returns.

use dunlin_topic::{TopicFilterBuf, TopicName};
use serde::Deserialize;
use serde_json::Value;
use strum::IntoStaticStr;

use crate::{PluginClass, component::requested_limits::RequestedLimits};

/// Maximum number of topic filters in a manifest.
const MAX_TOPICS: usize = 1_024;

/// Maximum length of a plugin's name and version.
const MAX_NAME_BYTES: usize = 64;

/// Description of a plugin, returned by its `describe` function.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// Name of the plugin: 1 to 64 characters of `a-z`, `0-9` and `-`.
    pub name: String,
    /// Version of the plugin: 1 to 64 bytes.
    pub version: String,
    /// Grants that the plugin asks for. Must include those that its imports require.
    #[serde(default)]
    pub grants: Vec<GrantName>,
    /// Topic filters that select the messages for a filter plugin, at most 1,024. Empty for other
    /// plugins.
    #[serde(default)]
    pub topics: Vec<String>,
    /// Whether a filter plugin's `topics` depend on its configuration. The host then calls
    /// `describe` again after `configure`.
    #[serde(default)]
    pub configures_topics: bool,
    /// Topic filters for the messages that a filter plugin neither changes nor drops.
    #[serde(default)]
    pub observed_topics: Vec<String>,
    /// Whether a filter plugin drops messages because of their payloads.
    #[serde(default)]
    pub checks_payloads: bool,
    /// Whether publishers may learn why a filter plugin has dropped their messages.
    #[serde(default)]
    pub explains_drops: bool,
    /// Whether a filter plugin sees and sets topics without the publisher's mount point.
    #[serde(default)]
    pub uses_client_topics: bool,
    /// Whether the messages that a filter plugin publishes are derived from the filtered message,
    /// and are only published if that message is accepted.
    #[serde(default)]
    pub derives_messages: bool,
    /// Memory and time that the plugin needs beyond the defaults of its class.
    #[serde(default)]
    pub limits: RequestedLimits,
    /// JSON Schema of the configuration. `None` if the plugin has no configuration.
    #[serde(default)]
    pub schema: Option<Value>,
}

/// Permission to use one of the plugin API's interfaces. The configuration must grant it to the
/// plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, IntoStaticStr)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum GrantName {
    /// The plugin may generate random bytes.
    Random,
    /// The plugin may verify passwords and tokens, and compute HMACs.
    Crypto,
    /// The plugin may send HTTP requests to the origins in the configuration.
    Http,
    /// The connector may connect to the hosts and ports in the configuration.
    Tcp,
    /// The plugin may publish messages, disconnect clients and invalidate cached answers.
    Broker,
}

impl GrantName {
    /// Returns the name of the interface, which is also the configuration key.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Returns the grant that a plugin needs to import an interface, or `None` if it needs none.
    pub(crate) fn from_interface(name: &str) -> Option<Self> {
        serde_json::from_value(name.into()).ok()
    }
}

/// Returns the grants that a plugin needs to import these interfaces.
pub(crate) fn required_grants(imports: &[String]) -> impl Iterator<Item = GrantName> {
    imports
        .iter()
        .filter_map(|name| GrantName::from_interface(name))
}

impl Manifest {
    /// Parses the answer of `describe`.
    ///
    /// # Errors
    /// If the manifest is invalid. The message tells the plugin's author what to fix.
    pub(crate) fn parse(class: PluginClass, text: &str) -> Result<Self, String> {
        let manifest = Self::from_json(text)?;
        manifest.check(class)?;
        Ok(manifest)
    }

    /// Parses a manifest without checking its values.
    pub(crate) fn from_json(text: &str) -> Result<Self, String> {
        serde_json::from_str(text).map_err(|error| format!("invalid manifest: {error}"))
    }

    fn check(&self, class: PluginClass) -> Result<(), String> {
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        if !has_valid_length(&self.name) || !self.name.bytes().all(is_allowed) {
            return Err(format!(
                "invalid manifest: name {:?} must have 1 to {MAX_NAME_BYTES} characters of a-z, \
                 0-9 and -",
                self.name
            ));
        }
        if !has_valid_length(&self.version) {
            return Err(format!(
                "invalid manifest: version must have 1 to {MAX_NAME_BYTES} bytes"
            ));
        }
        self.check_topics(class)
    }

    fn check_topics(&self, class: PluginClass) -> Result<(), String> {
        match (class, self.topics.len()) {
            (PluginClass::Filter, 0) => {
                return Err(
                    "invalid manifest: a filter plugin needs at least one entry in `topics`".into(),
                );
            }
            (PluginClass::Filter, n) if n > MAX_TOPICS => {
                return Err(format!(
                    "invalid manifest: {n} topics, at most {MAX_TOPICS} are allowed"
                ));
            }
            (
                PluginClass::Auth | PluginClass::Acl | PluginClass::Bridge | PluginClass::Connector,
                1..,
            ) => {
                return Err("invalid manifest: only filter plugins may have `topics`".into());
            }
            _ => {}
        }
        TopicSet::parse(&self.topics)?;
        TopicSet::parse(&self.observed_topics)?;
        Ok(())
    }
}

/// Parsed topic filters of a manifest.
pub(crate) struct TopicSet(Vec<TopicFilterBuf>);

impl TopicSet {
    pub(crate) fn parse(filters: &[String]) -> Result<Self, String> {
        let parse = |filter: &String| {
            TopicFilterBuf::new(filter.as_str().into())
                .map_err(|_| format!("invalid manifest: {filter:?} is not a valid topic filter"))
        };
        filters
            .iter()
            .map(parse)
            .collect::<Result<_, _>>()
            .map(TopicSet)
    }

    pub(crate) fn matches(&self, topic: TopicName<'_>) -> bool {
        self.0
            .iter()
            .any(|filter| filter.as_filter().matches(topic))
    }

    pub(crate) fn has_sys_topics(&self) -> bool {
        self.0
            .iter()
            .any(|filter| filter.as_filter().as_str().starts_with("$SYS/"))
    }
}

fn has_valid_length(text: &str) -> bool {
    (1..=MAX_NAME_BYTES).contains(&text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn optional_fields_may_be_missing() {
        let small = Manifest::parse(PluginClass::Acl, r#"{"name":"a-1","version":"0.1.0"}"#);
        let small = small.expect("valid");
        assert!(small.grants.is_empty() && small.schema.is_none());

        let full = r#"{"name":"f","version":"1","grants":["random","crypto","http","broker"],
            "topics":["a/+","b/#"],"schema":{"type":"object"}}"#;
        let full = Manifest::parse(PluginClass::Filter, full).expect("valid");
        assert_eq!(full.grants.len(), 4);
        let topics = TopicSet::parse(&full.topics).expect("valid");
        let concerns = |topic| topics.matches(TopicName::new(topic).expect("valid"));
        assert!(concerns("a/x") && concerns("b") && concerns("b/c/d"));
        assert!(!concerns("a") && !concerns("a/x/y") && !concerns("$SYS/b"));
    }

    #[test]
    fn errors_name_the_invalid_field() {
        let long = "x".repeat(65);
        for (class, text, expected) in [
            (PluginClass::Acl, "", "EOF"),
            (PluginClass::Acl, "[]", "invalid"),
            (PluginClass::Acl, r#"{"name":"a"}"#, "version"),
            (PluginClass::Acl, r#"{"name":"A","version":"1"}"#, "name"),
            (PluginClass::Acl, r#"{"name":"","version":"1"}"#, "name"),
            (PluginClass::Acl, r#"{"name":"a","version":""}"#, "version"),
            (
                PluginClass::Acl,
                &format!(r#"{{"name":"{long}","version":"1"}}"#),
                "name",
            ),
            (
                PluginClass::Acl,
                r#"{"name":"a","version":"1","more":1}"#,
                "more",
            ),
            (
                PluginClass::Acl,
                r#"{"name":"a","version":"1","grants":["files"]}"#,
                "files",
            ),
            (
                PluginClass::Acl,
                r#"{"name":"a","version":"1","topics":["a"]}"#,
                "topics",
            ),
            (
                PluginClass::Filter,
                r#"{"name":"a","version":"1"}"#,
                "topics",
            ),
            (
                PluginClass::Filter,
                r##"{"name":"a","version":"1","topics":["a#"]}"##,
                "a#",
            ),
        ] {
            let error = Manifest::parse(class, text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
