//! Encoding of spans in the JSON format of OTLP, with OpenTelemetry's attributes for messaging systems.

use std::hash::{BuildHasher, RandomState};
use std::time::{SystemTime, UNIX_EPOCH};

use dunlin_connection::{Span, SpanOperation};
use serde_json::{Value, json};

const SPAN_KIND_PRODUCER: u8 = 4;
const SPAN_KIND_CONSUMER: u8 = 5;
const STATUS_CODE_ERROR: u8 = 2;

/// Identity of this process in traces.
pub struct Resource {
    pub service_name: String,
    pub node_name: String,
}

/// Returns a request that exports spans. `now_us` is the current time of the process clock.
pub fn encode(resource: &Resource, spans: &[Span], now_us: u64) -> Value {
    let since_1970 = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let clock_start_us = since_1970.as_micros().saturating_sub(now_us.into());
    // Span IDs have to be unique, but not secret.
    let ids = RandomState::new();
    let encode_one = |(index, span)| encode_span(span, ids.hash_one(index).max(1), clock_start_us);
    let spans: Vec<Value> = spans.iter().enumerate().map(encode_one).collect();
    let attributes = [
        text_attribute("service.name", &resource.service_name),
        text_attribute("service.instance.id", &resource.node_name),
        text_attribute("service.version", env!("CARGO_PKG_VERSION")),
    ];
    json!({ "resourceSpans": [{
        "resource": { "attributes": attributes },
        "scopeSpans": [{ "scope": { "name": "dunlin" }, "spans": spans }],
    }] })
}

fn encode_span(span: &Span, id: u64, clock_start_us: u128) -> Value {
    // Names contain no topics, because tracing systems expect few different names.
    let (operation, kind) = match span.operation {
        SpanOperation::Process { .. } => ("process", SPAN_KIND_CONSUMER),
        SpanOperation::Send => ("send", SPAN_KIND_PRODUCER),
    };
    let mut attributes = vec![
        text_attribute("messaging.system", "mqtt"),
        text_attribute("messaging.operation.name", operation),
        text_attribute("messaging.operation.type", operation),
        text_attribute("messaging.destination.name", &span.topic),
        text_attribute("messaging.client.id", &span.client_id),
        integer_attribute("messaging.message.body.size", span.payload_bytes),
        integer_attribute("messaging.mqtt.qos", span.qos as usize),
    ];
    if let SpanOperation::Process {
        recipients: Some(count),
    } = span.operation
    {
        attributes.push(integer_attribute("dunlin.recipients", count));
    }
    let nanoseconds = |us: u64| ((clock_start_us + u128::from(us)) * 1000).to_string();
    let mut encoded = json!({
        "traceId": format!("{:032x}", span.parent.trace_id),
        "spanId": format!("{id:016x}"),
        "parentSpanId": format!("{:016x}", span.parent.span_id),
        "traceState": span.parent.state,
        "name": operation,
        "kind": kind,
        "startTimeUnixNano": nanoseconds(span.start_us),
        "endTimeUnixNano": nanoseconds(span.end_us),
        "attributes": attributes,
    });
    if let Some(error) = &span.error {
        encoded["status"] = json!({ "code": STATUS_CODE_ERROR, "message": error });
    }
    encoded
}

fn text_attribute(key: &str, value: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": value } })
}

/// Returns an attribute with an integer, which OTLP encodes as a string.
fn integer_attribute(key: &str, value: usize) -> Value {
    json!({ "key": key, "value": { "intValue": value.to_string() } })
}
