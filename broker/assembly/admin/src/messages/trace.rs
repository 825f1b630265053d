//! `trace`: streams the packets of a client, or the messages of a topic.

use std::collections::BTreeSet;

use dunlin_api::messages::{Missed, MissingNodes, Packet, TRACE, TraceEvent};
use dunlin_connection::{Trace, TraceFilter, TracedPacket};
use dunlin_time::ClockReading;

use super::payload::payload_preview;
use crate::call::Call;
use crate::http::reply::{self, Answer};
use crate::http::stream::{self, Sender, Stream};
use crate::peers::events::{self, Received};
use crate::peers::request::NodeRequest;
use crate::tenant_scope;

pub async fn trace(call: &Call) -> Answer<Stream<TraceEvent>> {
    let is_for_tenant = call.caller.tenant.is_some();
    let subject = match (call.text("client"), call.text("topic")) {
        (Some(id), None) => {
            tenant_scope::check_name(&call.caller, id)?;
            TraceFilter::Client(id.into())
        }
        (None, Some(filter)) if is_for_tenant => {
            TraceFilter::TenantTopic(tenant_scope::filter(&call.caller, filter)?.into())
        }
        (None, Some(filter)) => TraceFilter::Topic(filter.into()),
        _ => {
            let what = "either client or topic is required, not both";
            return Err(reply::bad_request(what));
        }
    };
    let payloads = call.flag("payloads").unwrap_or(false);
    let trace = call.admin.traces.watch(subject, payloads);
    // The parameter `node` is absent whenever other nodes are asked.
    let question = NodeRequest::on_behalf_of(&call.caller, call.repeat(TRACE));
    let is_single_node = call.caller.is_node || call.text("node").is_some();
    let clock = call.admin.router.read_clock();
    let cluster = call.admin.cluster.clone();
    Ok(stream::from_task(async move |sender| {
        if is_single_node {
            return send_packets(trace, clock, is_for_tenant, &sender).await;
        }
        let mut remote_events = events::subscribe::<TraceEvent>(question, &cluster).await;
        let remote_packets = async {
            let mut lost = BTreeSet::<String>::new();
            while let Some((node, received)) = remote_events.recv().await {
                let has_changed = match received {
                    Received::Event(event) => {
                        sender.send(&event).await;
                        continue;
                    }
                    Received::Opened => lost.remove(&node),
                    Received::Lost => lost.insert(node),
                };
                if has_changed {
                    let missing = lost.iter().cloned().collect();
                    sender
                        .send(&TraceEvent::Missing(MissingNodes { missing }))
                        .await;
                }
            }
        };
        tokio::join!(
            send_packets(trace, clock, is_for_tenant, &sender),
            remote_packets
        );
    }))
}

async fn send_packets(
    mut trace: Trace,
    clock: ClockReading,
    is_for_tenant: bool,
    sender: &Sender<TraceEvent>,
) {
    while let Some(mut packet) = trace.next().await {
        if is_for_tenant {
            packet.note = packet.note.as_deref().and_then(outcome);
        }
        let missed = trace.skipped();
        if missed > 0 {
            sender
                .send(&TraceEvent::Missed(Missed { packets: missed }))
                .await;
        }
        let packet = Box::new(describe(packet, clock));
        sender.send(&TraceEvent::Packet(packet)).await;
    }
}

/// Reduces a note to the outcome, because its details name the operator's files, plugins and queues.
fn outcome(note: &str) -> Option<String> {
    let mut outcomes = ["denied", "refused", "dropped", "no matching subscribers"].into_iter();
    outcomes
        .find(|outcome| note.starts_with(outcome))
        .map(Into::into)
}

fn describe(traced: TracedPacket, clock: ClockReading) -> Packet {
    let content = traced.payload.as_deref().map(payload_preview);
    Packet {
        at: clock.date_ms(traced.at),
        client_id: traced.client_id.to_string(),
        direction: if traced.is_incoming { "in" } else { "out" }.into(),
        packet: traced.packet.into(),
        packet_id: traced.packet_id.map(Into::into),
        topic: traced.topic,
        qos: traced.qos,
        bytes: traced.bytes,
        note: traced.note,
        content: content.unwrap_or_default(),
    }
}
