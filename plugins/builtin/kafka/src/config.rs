//! Configuration of the plugin. `broker/docs/reference/plugins/kafka.md` and `schema.json` describe the options.

use std::{collections::BTreeMap, time::Duration};

use dunlin_sdk::{
    tcp,
    template::{Escape, Template},
};
use serde::{Deserialize, Deserializer, de};

use crate::protocol::{
    compression::Compression,
    metadata::{Address, is_topic_name},
    offsets::Edge,
};

/// Additional placeholders in the templates for received records.
pub const RECORD_PLACEHOLDERS: [&str; 3] = ["key", "partition", "offset"];

/// Maximum length of client IDs and group names.
const MAX_NAME_BYTES: usize = 255;

/// Maximum duration of a call into the plugin. The host ends it after 60 s at most.
pub const MAX_CALL_TIME: Duration = Duration::from_secs(55);

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    #[serde(deserialize_with = "addresses")]
    pub brokers: Vec<Address>,
    pub tls: bool,
    pub sasl: Option<Sasl>,
    pub client_id: Option<String>,
    timeout_ms: u32,
    metadata_refresh_ms: u32,

    topic: Option<Template>,
    /// Template for the key of a record. Defaults to the MQTT topic.
    pub key: Option<Template>,
    /// Template for the value of a record. Defaults to the payload.
    pub value: Option<Template>,
    pub partition: Option<Template>,
    pub headers: BTreeMap<String, Template>,
    pub user_properties: bool,
    pub tombstones: bool,
    pub timestamp: Timestamp,
    pub compression: Compression,
    pub idempotent: bool,
    pub create_topics: bool,
    pub max_record_bytes: usize,
    unknown_topic_timeout_ms: u32,

    consume: Option<Consume>,
}

/// Source of the timestamps of produced records.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Timestamp {
    /// The time of the message, or the current time if Kafka refuses that.
    Auto,
    Message,
    Now,
}

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sasl {
    pub mechanism: Mechanism,
    pub username: String,
    pub password: String,
}

#[derive(Clone, Copy, Deserialize)]
pub enum Mechanism {
    #[serde(rename = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    ScramSha256,
    #[serde(rename = "SCRAM-SHA-512")]
    ScramSha512,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Consume {
    pub topics: Vec<String>,
    #[serde(deserialize_with = "record_template")]
    pub mqtt_topic: Template,
    pub group: Option<String>,
    #[serde(default)]
    pub start: Edge,
    #[serde(default = "default_qos")]
    pub qos: u8,
    #[serde(default)]
    pub retain: bool,
    #[serde(default)]
    pub user_properties: bool,
    #[serde(default)]
    pub skip_tombstones: bool,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            brokers: Vec::new(),
            tls: false,
            sasl: None,
            client_id: None,
            timeout_ms: 10_000,
            metadata_refresh_ms: 60_000,
            topic: None,
            key: None,
            value: None,
            partition: None,
            headers: BTreeMap::new(),
            user_properties: false,
            tombstones: false,
            timestamp: Timestamp::Auto,
            compression: Compression::default(),
            idempotent: true,
            create_topics: true,
            max_record_bytes: 8 << 20,
            unknown_topic_timeout_ms: 30_000,
            consume: None,
        }
    }
}

impl Config {
    pub fn check(&self) -> Result<(), String> {
        if self.brokers.is_empty() {
            return Err("brokers: at least one address is required".into());
        }
        check_name("client_id", self.client_id.as_deref())?;
        if let Some(topic) = self.constant_topic() {
            check_topic(topic).map_err(|error| format!("topic: {error}"))?;
        }
        if let Some(partition) = self.partition.as_ref().filter(|it| it.is_constant()) {
            parse_partition(partition.as_str()).map_err(|error| format!("partition: {error}"))?;
        }
        let headers = self
            .headers
            .values()
            .map(|header| ("headers", Some(header)));
        let parts = [("key", self.key.as_ref()), ("value", self.value.as_ref())];
        for (option, template) in headers.chain(parts) {
            let checked = template.map_or(Ok(()), |it| it.check(it.implied_escape()));
            checked.map_err(|error| format!("{option}: {error}"))?;
        }
        if let Some(Sasl {
            username, password, ..
        }) = &self.sasl
            && (username.contains('\0') || password.contains('\0'))
        {
            return Err("sasl: the user name and the password must not contain U+0000".into());
        }
        self.consume.as_ref().map_or(Ok(()), Consume::check)
    }

    pub fn topic(&self) -> Result<&Template, String> {
        let missing = "sending to Kafka needs the option `topic` in the connector's config";
        self.topic.as_ref().ok_or_else(|| missing.into())
    }

    pub fn consume_settings(&self) -> Result<&Consume, String> {
        let missing = "receiving from Kafka needs the option `consume` in the connector's config";
        self.consume.as_ref().ok_or_else(|| missing.into())
    }

    /// Returns the Kafka topic if it is the same for all messages.
    pub fn constant_topic(&self) -> Option<&str> {
        let constant = self.topic.as_ref().filter(|topic| topic.is_constant());
        constant.map(Template::as_str)
    }

    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms.into()).min(MAX_CALL_TIME)
    }

    pub fn metadata_refresh(&self) -> Duration {
        Duration::from_millis(self.metadata_refresh_ms.into())
    }

    pub fn unknown_topic_timeout(&self) -> Duration {
        Duration::from_millis(self.unknown_topic_timeout_ms.into())
    }
}

impl Consume {
    fn check(&self) -> Result<(), String> {
        if self.topics.is_empty() {
            return Err("consume.topics: at least one topic is required".into());
        }
        for topic in &self.topics {
            check_topic(topic).map_err(|error| format!("consume.topics: {error}"))?;
        }
        if self.qos > 1 {
            return Err("consume.qos: expected 0 or 1".into());
        }
        check_name("consume.group", self.group.as_deref())?;
        let checked = self.mqtt_topic.check(Escape::Topic);
        let checked = checked.and_then(|()| self.mqtt_topic.check_no_metadata());
        checked.map_err(|error| format!("consume.mqtt_topic: {error}"))
    }
}

pub fn check_topic(name: &str) -> Result<(), String> {
    if is_topic_name(name) {
        return Ok(());
    }
    Err(format!(
        "invalid Kafka topic \"{:.300}\": expected 1 to 249 of the characters a-z, A-Z, 0-9, `.`, `_` and `-`",
        name.escape_debug().to_string()
    ))
}

pub fn parse_partition(text: &str) -> Result<i32, String> {
    let number = text.parse().ok().filter(|number| *number >= 0);
    number.ok_or_else(|| "the partition must be an integer from 0 to 2147483647".into())
}

fn check_name(option: &str, name: Option<&str>) -> Result<(), String> {
    if name.is_some_and(|name| name.is_empty() || name.len() > MAX_NAME_BYTES) {
        return Err(format!("{option}: expected 1 to {MAX_NAME_BYTES} bytes"));
    }
    Ok(())
}

fn default_qos() -> u8 {
    1
}

fn addresses<'de, D: Deserializer<'de>>(json: D) -> Result<Vec<Address>, D::Error> {
    let parse = |text: &String| {
        let (host, port) = tcp::split_address(text).map_err(de::Error::custom)?;
        let host = host.to_owned();
        Ok(Address { host, port })
    };
    Vec::deserialize(json)?.iter().map(parse).collect()
}

fn record_template<'de, D: Deserializer<'de>>(json: D) -> Result<Template, D::Error> {
    Template::parse_with_names(&String::deserialize(json)?, &RECORD_PLACEHOLDERS)
        .map_err(de::Error::custom)
}
