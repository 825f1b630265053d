//! `dunlin explain` and `trace`: live views and diagnostics of a running broker.

use dunlin_api::ApiRequest;
use dunlin_api::explain::{EXPLAIN, Explanation};
use dunlin_api::messages::{Missed, MissingNodes, Packet, Payload, TRACE, TraceEvent};
use dunlin_api::operation::Events;
use dunlin_text::printable::printable;
use dunlin_text::timestamps::time_of_day;
use serde::de::DeserializeOwned;

use crate::arguments::{ApiOptions, ExplainQuestion, TraceTarget};
use crate::commands::api_client::ApiClient;
use crate::commands::api_client::calls::call_and_show;
use crate::commands::output::{cell, missing_nodes, print};
use crate::error::{Result, bail};

/// Runs `dunlin explain`. Prints one line per check, and the lines of the ACL file around a rule
/// that decides.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn explain(options: &ApiOptions, question: &ExplainQuestion) -> Result<()> {
    let (client, topic) = question.client_and_topic();
    let action = if question.receive {
        "receive"
    } else {
        "publish"
    };
    let request = EXPLAIN
        .request()
        .with("client", client)
        .with("topic", topic)
        .with("action", action)
        .with_optional("user", question.user.as_ref())
        .with_optional("listener", question.listener.as_ref());
    call_and_show(options, request, describe_explanation)
}

fn describe_explanation(answer: Explanation) -> String {
    let mut output = String::new();
    let mut is_stopped = false;
    for step in answer.steps {
        if is_stopped {
            output += &format!("-     {}: not reached\n", cell(step.title));
            continue;
        }
        is_stopped = !step.passed;
        let mark = match (is_stopped, step.warning) {
            (true, _) => "STOP",
            (false, Some(true)) => "WARN",
            (false, _) => "ok  ",
        };
        output += &format!("{mark}  {}: {}\n", cell(step.title), cell(step.text));
        let excerpt = step.excerpt.unwrap_or_default();
        let file = cell(excerpt.file);
        for (number, line) in (excerpt.from..).zip(excerpt.lines) {
            let arrow = if excerpt.line == number { ">" } else { " " };
            output += &format!("      {arrow} {file}:{number}  {}\n", cell(line));
        }
    }
    output + &missing_nodes("response", &answer.missing.unwrap_or_default())
}

/// Runs `dunlin trace`. Prints one line per packet.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn trace(options: &ApiOptions, target: &TraceTarget) -> Result<()> {
    let request = TRACE
        .request()
        .with_optional("client", target.client.as_ref())
        .with_optional("topic", target.topic.as_ref())
        .with_flag("payloads", target.payloads);
    let api = ApiClient::new(options)?;
    follow(&api, &request, options.json, |event| match event {
        TraceEvent::Packet(packet) => print(&describe_packet(*packet)),
        TraceEvent::Missed(Missed { packets }) => {
            print(&format!("{packets} packets skipped, output too slow\n"))
        }
        TraceEvent::Missing(MissingNodes { missing }) if missing.is_empty() => {
            print("All nodes respond again.\n")
        }
        TraceEvent::Missing(MissingNodes { missing }) => {
            print(&missing_nodes("response", &missing))
        }
    })
}

fn describe_packet(packet: Packet) -> String {
    let arrow = if packet.direction == "in" { "->" } else { "<-" };
    let (time, client) = (time_of_day(packet.at), cell(packet.client_id));
    let parts = [
        Some(format!("{time} {client} {arrow} {}", cell(packet.packet))),
        packet.packet_id.map(|id| format!("id {id}")),
        packet.qos.map(|qos| format!("QoS {qos}")),
        packet.topic.map(|topic| format!("topic {}", cell(topic))),
        Some(format!("bytes {}", packet.bytes)),
        packet.note.map(cell),
        Some(format_payload_on_one_line(&packet.content)),
    ];
    let line = parts.into_iter().flatten().collect::<Vec<_>>().join("  ");
    line.trim_end().to_owned() + "\n"
}

/// Prints the events of a stream as JSON, or else passes the known ones to `handle`. Returns an error when
/// the stream ends.
pub(super) fn follow<E: DeserializeOwned>(
    api: &ApiClient,
    request: &ApiRequest<(), Events<E>>,
    json: bool,
    mut handle: impl FnMut(E) -> Result<()>,
) -> Result<()> {
    for event in api.subscribe(request)? {
        let event = event?;
        if json {
            print(&format!("{event}\n"))?;
        } else if let Ok(event) = E::deserialize(event) {
            handle(event)?;
        }
    }
    bail!(
        "the broker stopped sending live updates, because it is shutting down or because it ends every live view \
         after one hour; run the command again to continue"
    )
}

/// Formats a payload on a single line. JSON payloads often contain newlines.
pub(super) fn format_payload_on_one_line(content: &Payload) -> String {
    let payload = content.payload.as_ref().or(content.payload_base64.as_ref());
    let payload = payload.map_or("", String::as_str);
    printable(&payload.replace(['\n', '\r', '\t'], " ")).into_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn control_characters_in_payloads_are_escaped() {
        let message = json!({ "payload": "{\n\t\"a\": 1\x1b\r}" });
        let message = serde_json::from_value(message).expect("a payload");
        assert_eq!(format_payload_on_one_line(&message), r#"{  "a": 1\u{1b} }"#);
    }

    #[test]
    fn times_are_formatted() {
        assert_eq!(time_of_day(1_797_547_224_223), "22:40:24");
    }
}
