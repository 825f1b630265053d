//! Decodes the Sparkplug B payloads in responses.

use std::collections::HashMap;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_api::messages::{Payload, Sparkplug, SparkplugMetric};
use dunlin_plugin_loader::births::certificate_topic;
use dunlin_router::Router;
use dunlin_sdk::sparkplug::{self, Birth};
use dunlin_sdk::template::Value;
use dunlin_topic::TopicName;
use serde_json::json;

/// Maximum size of the birth certificates, and of the decoded payloads, for one response. Decoding blocks the main
/// thread, and a short payload can refer to long names.
const BUDGET_BYTES: usize = 8 << 20;
/// Number of bytes deducted from [`BUDGET_BYTES`] when decoding fails after an unknown amount of work.
const FAILURE_BYTES: usize = BUDGET_BYTES / 4;

/// Decoder for the payloads of one response.
pub struct Decoder<'r> {
    router: &'r Router,
    /// Birth certificates by their topic.
    births: HashMap<String, Option<Birth>>,
    birth_bytes: usize,
    json_bytes: usize,
}

impl<'r> Decoder<'r> {
    pub fn new(router: &'r Router) -> Self {
        Decoder {
            router,
            births: HashMap::new(),
            birth_bytes: 0,
            json_bytes: 0,
        }
    }

    /// Adds the decoded metrics to `content` if `topic` is a Sparkplug B topic. `content` contains the start of a
    /// payload whose full size is `payload_bytes`.
    pub fn annotate(&mut self, topic: &str, content: &mut Payload, payload_bytes: usize) {
        let Some(certificate) = certificate_topic(topic).filter(|_| payload_bytes > 0) else {
            return;
        };
        let decoded = self.decode(certificate, content, payload_bytes);
        content.sparkplug = Some(decoded.unwrap_or_else(|error| Sparkplug {
            error: Some(error),
            ..Sparkplug::default()
        }));
    }

    fn decode(
        &mut self,
        certificate: String,
        content: &Payload,
        payload_bytes: usize,
    ) -> Result<Sparkplug, String> {
        if self.json_bytes >= BUDGET_BYTES {
            return Err("not decoded, because the response has too many Sparkplug metrics".into());
        }
        let start = match &content.payload_base64 {
            Some(base64) => BASE64_STANDARD
                .decode(base64)
                .map_err(|it| it.to_string())?,
            None => content.payload.clone().unwrap_or_default().into_bytes(),
        };
        let truncated = start.len() < payload_bytes;
        let payload = if truncated {
            sparkplug::decompress_prefix(&start)
        } else {
            sparkplug::decompress(&start)
        };
        let payload = payload.map_err(|error| self.count_and_describe_decode_error(error))?;
        self.json_bytes += payload.len().saturating_sub(start.len());
        if payload.is_empty() {
            return Err("the start of the payload has no complete Sparkplug metric".into());
        }
        // Decode without the birth certificate first. The work for that is proportional to the payload size, so a
        // malformed payload needn't be charged to the decoding budget.
        let mut json = sparkplug::to_json(&payload, None).map_err(|error| match error {
            sparkplug::Error::TooLong => self.count_and_describe_decode_error(error),
            _ => error.to_string(),
        })?;
        if let Some(birth) = self.birth(certificate) {
            let completed = sparkplug::to_json_with_latest(&payload, Some(birth));
            json = completed.map_err(|error| self.count_and_describe_decode_error(error))?;
        }
        self.json_bytes += json.len();
        let decoded = Value::Json(&json);
        Ok(Sparkplug {
            seq: integer(&decoded, "seq"),
            metrics: metrics(&decoded).unwrap_or_default(),
            truncated,
            error: None,
        })
    }

    fn count_and_describe_decode_error(&mut self, error: sparkplug::Error) -> String {
        self.json_bytes += FAILURE_BYTES;
        error.to_string()
    }

    fn birth(&mut self, topic: String) -> Option<&Birth> {
        let birth = self.births.entry(topic).or_insert_with_key(|topic| {
            let topic = TopicName::new_bounded(topic, usize::MAX).ok()?;
            let message = self.router.retained_message(topic)?;
            if self.birth_bytes + message.payload().len() > BUDGET_BYTES {
                return None;
            }
            let content = sparkplug::decompress(message.payload());
            self.birth_bytes += content.as_deref().map_or(FAILURE_BYTES, <[u8]>::len);
            Birth::decode(&content.ok()?).ok()
        });
        birth.as_ref()
    }
}

/// Returns the metrics of a decoded payload or template, and `None` for other values.
fn metrics(parent: &Value<'_>) -> Option<Vec<SparkplugMetric>> {
    let describe = |metric: Value<'_>| SparkplugMetric {
        name: text(&metric, "name"),
        alias: integer(&metric, "alias"),
        data_type: text(&metric, "type"),
        value: value_text(&member(&metric, "value").unwrap_or(Value::Null)),
        historical: member(&metric, "is_historical").is_some(),
    };
    Some(
        member(parent, "metrics")?
            .elements()?
            .map(describe)
            .collect(),
    )
}

/// Returns a value as JSON, and a template as an object with the values of its members.
fn value_text(value: &Value<'_>) -> String {
    match (value, metrics(value)) {
        (_, Some(members)) => {
            let entry = |it: &SparkplugMetric| format!("{}:{}", json!(it.label()), it.value);
            let entries: Vec<_> = members.iter().map(entry).collect();
            format!("{{{}}}", entries.join(","))
        }
        (Value::Text(text), _) => json!(text).to_string(),
        _ => value.as_str().unwrap_or_default().into(),
    }
}

fn member<'a>(object: &Value<'a>, name: &str) -> Option<Value<'a>> {
    let (_, value) = object.members()?.find(|(key, _)| key == name)?;
    (value != Value::Null).then_some(value)
}

fn text(object: &Value<'_>, name: &str) -> Option<String> {
    member(object, name)?.as_str().map(Into::into)
}

fn integer(object: &Value<'_>, name: &str) -> Option<u64> {
    member(object, name)?.as_str()?.parse().ok()
}
