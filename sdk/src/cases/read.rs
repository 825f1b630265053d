//! Conversion of test case inputs from JSON.

use std::{collections::VecDeque, time::Duration};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::server::RecordedServer;
use crate::{
    Action, Client, Message, Property, Qos, Question, Request, auth::Certificate, bridge,
    certificate::NameType, connector::PollLimits, http::Response,
};

type Read<T> = Result<T, String>;

/// Time of messages without `timestamp_ms`: 2026-01-01T00:00:00Z.
const DEFAULT_TIMESTAMP_MS: u64 = 1_767_225_600_000;

/// Arguments of a connector's `deliver`.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub messages: Vec<Queued>,
    pub settled: Vec<u32>,
    pub attempt: u32,
}

/// Message for a connector, with its metadata.
#[derive(Clone, Debug)]
pub struct Queued {
    pub message: bridge::Message,
    pub timestamp_ms: u64,
    pub message_id: Option<String>,
    pub client_id: Option<String>,
    pub username: Option<String>,
}

/// Parts of a client certificate that plugins get from the interface `client-certificate`.
#[derive(Clone, Debug, Default)]
pub struct CertificateDetails {
    pub alternative_names: Vec<(NameType, String)>,
    pub fingerprint: Option<String>,
}

/// Returns the test cases of a file with their line numbers.
pub fn lines(file: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(file.lines().map(str::trim));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with("//"))
}

pub fn request(json: &Value) -> Read<Request> {
    let known = [
        "client_id",
        "username",
        "password",
        "address",
        "listener",
        "certificate",
        "user_properties",
        "method",
        "data",
    ];
    fields(json, "authenticate", &known)?;
    let certificate = match &json["certificate"] {
        Value::Null => None,
        names => {
            let known = [
                "common_name",
                "subject",
                "dns",
                "email",
                "uri",
                "ip",
                "fingerprint",
            ];
            fields(names, "certificate", &known)?;
            Some(Certificate {
                common_name: text(names, "common_name")?,
                subject: text(names, "subject")?.unwrap_or_default(),
            })
        }
    };
    Ok(Request {
        client_id: text(json, "client_id")?.unwrap_or_default(),
        username: text(json, "username")?,
        password: optional_bytes(&json["password"])?,
        address: text(json, "address")?,
        listener: text(json, "listener")?.unwrap_or_default(),
        certificate,
        user_properties: properties(&json["user_properties"])?,
        method: text(json, "method")?,
        data: bytes(&json["data"])?,
    })
}

/// Parses the alternative names and the fingerprint in the field `certificate` of a request.
pub fn certificate_details(request: &Value) -> Read<CertificateDetails> {
    let json = &request["certificate"];
    let mut alternative_names = Vec::new();
    for (field, name_type) in [
        ("dns", NameType::Dns),
        ("email", NameType::Email),
        ("uri", NameType::Uri),
        ("ip", NameType::Ip),
    ] {
        let names: Vec<String> = optional(json, field, Vec::new())?;
        alternative_names.extend(names.into_iter().map(|name| (name_type, name)));
    }
    let fingerprint = text(json, "fingerprint")?;
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if let Some(digits) = &fingerprint
        && (digits.len() != 64 || !digits.bytes().all(is_digit))
    {
        return Err("`fingerprint` must be 64 lower-case hexadecimal digits without colons".into());
    }
    Ok(CertificateDetails {
        alternative_names,
        fingerprint,
    })
}

pub fn client(json: &Value) -> Read<Client> {
    let known = ["client_id", "username", "attributes", "address", "listener"];
    fields(json, "client", &known)?;
    Ok(Client {
        client_id: text(json, "client_id")?.unwrap_or_default(),
        username: text(json, "username")?,
        attributes: properties(&json["attributes"])?,
        address: text(json, "address")?,
        listener: text(json, "listener")?.unwrap_or_default(),
    })
}

pub fn questions(json: &Value) -> Read<Vec<Question>> {
    let questions = json.as_array().ok_or("`questions` must be an array")?;
    questions.iter().map(question).collect()
}

fn question(json: &Value) -> Read<Question> {
    let known = ["action", "topic", "qos", "retain", "user_properties"];
    fields(json, "question", &known)?;
    Ok(Question {
        action: match json["action"].as_str() {
            Some("publish") => Action::Publish,
            Some("receive") => Action::Receive,
            Some("subscribe") => Action::Subscribe,
            _ => {
                let action = &json["action"];
                return Err(format!(
                    "`action` must be `publish`, `receive` or `subscribe`, not {action}"
                ));
            }
        },
        topic: text(json, "topic")?.ok_or("a question needs a topic")?,
        qos: qos(&json["qos"])?,
        retain: optional(json, "retain", false)?,
        user_properties: properties(&json["user_properties"])?,
    })
}

pub fn message(json: &Value) -> Read<Message> {
    let known = [
        "topic",
        "payload",
        "qos",
        "retain",
        "user_properties",
        "content_type",
    ];
    fields(json, "message", &known)?;
    Ok(Message {
        topic: text(json, "topic")?.ok_or("a message needs a topic")?,
        payload: bytes(&json["payload"])?,
        qos: qos(&json["qos"])?,
        retain: optional(json, "retain", false)?,
        user_properties: properties(&json["user_properties"])?,
        content_type: text(json, "content_type")?,
    })
}

/// Parses the bridge's name and its batch of messages.
pub fn batch(json: &Value) -> Read<(String, Vec<bridge::Message>)> {
    fields(json, "egress or ingress", &["bridge", "batch"])?;
    let batch = json["batch"].as_array().ok_or("`batch` must be an array")?;
    let batch: Read<Vec<_>> = batch.iter().map(bridge_message).collect();
    Ok((text(json, "bridge")?.unwrap_or_default(), batch?))
}

fn bridge_message(json: &Value) -> Read<bridge::Message> {
    let known = [
        "topic",
        "payload",
        "qos",
        "retain",
        "expires_in",
        "text",
        "content_type",
        "response_topic",
        "correlation_data",
        "user_properties",
    ];
    fields(json, "message", &known)?;
    Ok(bridge::Message {
        topic: text(json, "topic")?.ok_or("a message needs a topic")?,
        payload: bytes(&json["payload"])?,
        qos: qos(&json["qos"])?,
        retain: optional(json, "retain", false)?,
        expires_in: optional(json, "expires_in", None)?,
        text: optional(json, "text", false)?,
        content_type: text(json, "content_type")?,
        response_topic: text(json, "response_topic")?,
        correlation_data: optional_bytes(&json["correlation_data"])?,
        user_properties: properties(&json["user_properties"])?,
    })
}

pub fn delivery(json: &Value) -> Read<Delivery> {
    fields(json, "deliver", &["batch", "settled", "attempt"])?;
    let mut position = 0;
    let messages: Vec<_> = list(json, "batch", |message| {
        position += 1;
        queued(message, position)
    })?;
    if messages.is_empty() {
        return Err("a batch must have at least one message".into());
    }
    let settled: Vec<u32> = optional(json, "settled", Vec::new())?;
    let in_range = settled
        .iter()
        .all(|&index| (index as usize) < messages.len());
    if !in_range || !settled.is_sorted_by(|a, b| a < b) {
        return Err("`settled` must contain ascending indexes of the batch".into());
    }
    Ok(Delivery {
        messages,
        settled,
        attempt: optional(json, "attempt", 0)?,
    })
}

/// Parses a message for a connector. Its default ID is its position in the batch, from 1.
fn queued(json: &Value, position: usize) -> Read<Queued> {
    let mut common = json.clone();
    if let Some(fields) = common.as_object_mut() {
        for name in ["timestamp_ms", "message_id", "client_id", "username"] {
            fields.remove(name);
        }
    }
    Ok(Queued {
        message: bridge_message(&common)?,
        timestamp_ms: optional(json, "timestamp_ms", DEFAULT_TIMESTAMP_MS)?,
        message_id: match json.get("message_id") {
            Some(_) => text(json, "message_id")?,
            None => Some(format!("{position:032x}")),
        },
        client_id: text(json, "client_id")?,
        username: text(json, "username")?,
    })
}

pub fn limits(json: &Value) -> Read<PollLimits> {
    fields(json, "poll", &["max_messages", "max_bytes", "wait_ms"])?;
    let default = PollLimits::default();
    Ok(PollLimits {
        max_messages: optional(json, "max_messages", default.max_messages)?,
        max_bytes: optional(json, "max_bytes", default.max_bytes)?,
        wait: Duration::from_millis(optional(json, "wait_ms", 0)?),
    })
}

/// Parses the server for each TCP connection of a test case.
pub fn servers(case: &Value) -> Read<VecDeque<RecordedServer>> {
    list(case, "tcp", |json| {
        if json.is_array() {
            return server(&json!({"replies": json}));
        }
        server(json)
    })
}

fn server(json: &Value) -> Read<RecordedServer> {
    fields(json, "tcp", &["greeting", "replies", "close"])?;
    Ok(RecordedServer {
        readable: bytes(&json["greeting"])?.into(),
        replies: list(json, "replies", bytes)?,
        closes: optional(json, "close", false)?,
    })
}

/// Parses the field `then` of a test case, which lists the client's responses to the challenges of
/// an enhanced authentication.
pub fn then(case: &Value) -> Read<Vec<Vec<u8>>> {
    list(case, "then", bytes)
}

/// Parses the responses to the HTTP requests of a test case.
pub fn responses(case: &Value) -> Read<VecDeque<Response>> {
    list(case, "http", response)
}

fn response(json: &Value) -> Read<Response> {
    fields(json, "http", &["status", "headers", "body"])?;
    let status = json["status"]
        .as_u64()
        .and_then(|status| status.try_into().ok());
    Ok(Response {
        status: status.ok_or("an HTTP response needs a status")?,
        headers: properties(&json["headers"])?,
        body: bytes(&json["body"])?,
    })
}

/// Decodes a string or `{"base64": "..."}`.
pub(super) fn decode(json: &Value) -> Option<Vec<u8>> {
    match json.as_str() {
        Some(text) => Some(text.as_bytes().to_vec()),
        None => BASE64_STANDARD.decode(json["base64"].as_str()?).ok(),
    }
}

/// Parses binary data that is empty by default.
fn bytes(json: &Value) -> Read<Vec<u8>> {
    Ok(optional_bytes(json)?.unwrap_or_default())
}

fn optional_bytes(json: &Value) -> Read<Option<Vec<u8>>> {
    match decode(json) {
        None if !json.is_null() => Err(format!("expected a string or base64, got {json}")),
        bytes => Ok(bytes),
    }
}

fn qos(json: &Value) -> Read<Qos> {
    match json.as_u64() {
        None if json.is_null() => Ok(Qos::AtMostOnce),
        Some(0) => Ok(Qos::AtMostOnce),
        Some(1) => Ok(Qos::AtLeastOnce),
        Some(2) => Ok(Qos::ExactlyOnce),
        _ => Err(format!("invalid QoS: {json}")),
    }
}

fn properties(json: &Value) -> Read<Vec<Property>> {
    match json {
        Value::Null => Ok(Vec::new()),
        json => serde_json::from_value(json.clone())
            .map_err(|error| format!("properties must be arrays of two strings: {error}")),
    }
}

pub fn text(json: &Value, name: &str) -> Read<Option<String>> {
    match &json[name] {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text.clone())),
        other => Err(format!("`{name}` must be a string, not {other}")),
    }
}

fn optional<T: DeserializeOwned>(json: &Value, name: &str, default: T) -> Read<T> {
    match &json[name] {
        Value::Null => Ok(default),
        value => T::deserialize(value).map_err(|error| format!("`{name}`: {error}")),
    }
}

/// Parses an array that is empty by default.
fn list<T, C: FromIterator<T> + Default>(
    json: &Value,
    name: &str,
    item: impl FnMut(&Value) -> Read<T>,
) -> Read<C> {
    match &json[name] {
        Value::Null => Ok(C::default()),
        Value::Array(items) => items.iter().map(item).collect(),
        _ => Err(format!("`{name}` must be an array")),
    }
}

/// Checks that `json` is an object without unknown fields.
pub fn fields(json: &Value, what: &str, known: &[&str]) -> Read<()> {
    let object = json.as_object();
    let object = object.ok_or_else(|| format!("`{what}` must be an object"))?;
    match object.keys().find(|key| !known.contains(&key.as_str())) {
        Some(key) => Err(format!("unknown field `{key}` in `{what}`")),
        None => Ok(()),
    }
}
