//! `trace`: streams the packets of a client, or the messages of a topic.

use dunlin_connection::{Trace, TraceFilter, TracedPacket};
use dunlin_text::percent::encode;
use serde_json::{Value, json};

use super::payload::payload_preview;
use crate::call::Call;
use crate::http::parameter::{NODE, Parameter, ParameterType};
use crate::http::reply::{self, Reply};
use crate::http::stream;
use crate::peers::events::{self, NodeEvent};
use crate::peers::request::NodeRequest;
use crate::route::Route;

pub const ROUTES: &[Route] = &[Route::get(
    "trace",
    "Stream of a client's packets, or of messages by topic",
    |call| Box::pin(async move { trace(&call) }),
)
.with_parameters(&[
    Parameter::new(
        "client",
        ParameterType::Text,
        "All packets of this client ID",
    ),
    Parameter::new(
        "topic",
        ParameterType::Filter,
        "Messages of any client whose topic matches this filter",
    ),
    Parameter::new("payloads", ParameterType::Flag, "Include payloads"),
    NODE,
])];

fn trace(call: &Call) -> Reply {
    let (subject, query) = match (call.text("client"), call.text("topic")) {
        (Some(id), None) => (
            TraceFilter::Client(id.into()),
            format!("client={}", encode(id)),
        ),
        (None, Some(filter)) => (
            TraceFilter::Topic(filter.into()),
            format!("topic={}", encode(filter)),
        ),
        _ => return reply::bad_request("either client or topic is required, not both"),
    };
    let payloads = call.flag("payloads").unwrap_or(false);
    let trace = call.admin.traces.watch(subject, payloads);
    let target = format!("/api/v1/trace?{query}&payloads={payloads}");
    let question = NodeRequest::get(&call.caller, target);
    let is_single_node = call.caller.is_node || call.text("node").is_some();
    let cluster = call.admin.cluster.clone();
    stream::from_task(move |sender| async move {
        if is_single_node {
            return send_packets(trace, &sender).await;
        }
        let mut remote_events = events::subscribe(question, &cluster).await;
        let remote_packets = async {
            while let Some(NodeEvent { event, data, .. }) = remote_events.recv().await {
                sender.send(&event, &data).await;
            }
        };
        tokio::join!(send_packets(trace, &sender), remote_packets);
    })
}

async fn send_packets(mut trace: Trace, sender: &stream::Sender) {
    while let Some(packet) = trace.next().await {
        let missed = trace.skipped();
        if missed > 0 {
            sender.send("missed", &json!({ "packets": missed })).await;
        }
        sender.send("packet", &describe(&packet)).await;
    }
}

fn describe(traced: &TracedPacket) -> Value {
    let mut packet = json!({
        "at": traced.at.0,
        "client_id": &*traced.client_id,
        "direction": if traced.is_incoming { "in" } else { "out" },
        "packet": traced.packet,
        "packet_id": traced.packet_id,
        "topic": traced.topic,
        "qos": traced.qos,
        "bytes": traced.bytes,
        "note": traced.note,
    });
    if let Some(payload) = &traced.payload {
        let (key, payload) = payload_preview(payload);
        packet[key] = payload;
    }
    packet
}
