//! Converts the configuration of a webhook into the settings of the bridge crate.

use dunlin_bridge::{BatchSettings, Qos, RestartDelay, WebhookSettings};
use serde_json::Value;

use super::config::{BodyFormat, HttpMethod, WebhookConfig};
use crate::remote_systems::system_config::{
    SystemError, local_client_id, pending_bytes_per_partition,
};
use crate::schema::setting::Setting;
use crate::schema::tree;

/// Converts the configuration of a webhook into [`WebhookSettings`].
///
/// # Errors
/// A header is not text, or its file or environment variable is missing.
pub fn webhook_settings(config: &WebhookConfig) -> Result<WebhookSettings, SystemError> {
    let qos = Qos::from_u8(config.qos).unwrap_or(Qos::ExactlyOnce);
    let bytes = |size: u64| usize::try_from(size).unwrap_or(usize::MAX);
    let topics = config.topics.iter().map(|filter| (filter.clone(), qos));
    Ok(WebhookSettings {
        url: config.url.clone(),
        headers: headers(config)?,
        path_template: config.path_template.clone(),
        header_templates: header_templates(config)?,
        body_template: config.body_template.clone(),
        body_format: match config.body_format {
            BodyFormat::Array => dunlin_bridge::BodyFormat::Array,
            BodyFormat::Lines => dunlin_bridge::BodyFormat::Lines,
            BodyFormat::Elasticsearch => dunlin_bridge::BodyFormat::Elasticsearch,
            BodyFormat::Single => dunlin_bridge::BodyFormat::Single,
            BodyFormat::Raw => dunlin_bridge::BodyFormat::Raw,
        },
        content_type: config.content_type.clone(),
        method: match config.method {
            HttpMethod::Post => dunlin_bridge::HttpMethod::Post,
            HttpMethod::Put => dunlin_bridge::HttpMethod::Put,
            HttpMethod::Patch => dunlin_bridge::HttpMethod::Patch,
        },
        timeout: config.timeout,
        authorities: config.authorities.clone(),
        proxy: None,
        batches: BatchSettings {
            // No size limit, because the broker would drop messages above it after acknowledging them to the publisher.
            max_incoming_packet_bytes: u32::MAX,
            name: config.name.clone(),
            topics: topics.collect(),
            batch_messages: config.batch_messages,
            batch_bytes: bytes(config.batch_bytes.0),
            batch_delay: config.batch_delay,
            concurrency: config.concurrency,
            restart: RestartDelay {
                base: config.restart_pause,
                cap: Some(config.restart_pause_max),
            },
            local_client_id: Some(local_client_id(&config.name)),
            local_username: config.local_username.clone(),
            pending_bytes: bytes(pending_bytes_per_partition(
                config.pending_bytes.0,
                config.batch_bytes.0,
                config.partitions,
            )),
            dead_letter_topic: config.dead_letter_topic.clone(),
            ..BatchSettings::default()
        },
    })
}

/// Returns the names and templates of the headers. `from_file` and `from_env` are refused here: they usually contain
/// secrets, and a secret must not be parsed as a template.
fn header_templates(config: &WebhookConfig) -> Result<Vec<(String, String)>, SystemError> {
    let Some(tree::Value::Table(entries)) = config.header_templates.value() else {
        return Ok(Vec::new());
    };
    let header = |(name, node): (String, tree::Node)| match node.value {
        tree::Value::Text(text) | tree::Value::Raw(text)
            if name != "from_file" && name != "from_env" =>
        {
            Ok((name, text))
        }
        _ => Err(SystemError::HeaderTemplate(name)),
    };
    entries.into_iter().map(header).collect()
}

fn headers(config: &WebhookConfig) -> Result<Vec<(String, String)>, SystemError> {
    let Value::Object(headers) = config.headers.resolve("headers")? else {
        return Err(SystemError::HeadersNotTable);
    };
    let header = |(name, value): (String, Value)| match value {
        Value::String(value) => Ok((name, value)),
        _ => Err(SystemError::Header(name)),
    };
    headers.into_iter().map(header).collect()
}
