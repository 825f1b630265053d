//! `dunlin explain` and `trace`: live views and diagnostics of a running broker.

use dunlin_text::printable::printable;
use serde_json::Value;

use crate::arguments::{ApiOptions, ExplainQuestion, TraceTarget};
use crate::commands::api_client::{ApiClient, Event, with_query};
use crate::commands::output::{cell, missing_nodes, print};

/// Runs `dunlin explain`. Prints one line per check, and the lines of the ACL file around a rule
/// that decides.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn explain(options: &ApiOptions, question: &ExplainQuestion) -> Result<(), String> {
    let (client, topic) = question.client_and_topic();
    let action = if question.receive {
        "receive"
    } else {
        "publish"
    };
    let parameters = [
        ("client", Some(client)),
        ("topic", Some(topic)),
        ("action", Some(action)),
        ("user", question.user.as_deref()),
        ("listener", question.listener.as_deref()),
    ];
    let answer = ApiClient::new(options)?.get(&with_query("explain", &parameters))?;
    if options.json {
        return print(&format!("{answer}\n"));
    }
    let mut output = String::new();
    let mut is_stopped = false;
    for step in answer["steps"].as_array().into_iter().flatten() {
        if is_stopped {
            output += &format!("-     {}: not reached\n", cell(&step["title"]));
            continue;
        }
        is_stopped = step["passed"] != true;
        let mark = match (is_stopped, step["warning"] == true) {
            (true, _) => "STOP",
            (false, true) => "WARN",
            (false, false) => "ok  ",
        };
        output += &format!(
            "{mark}  {}: {}\n",
            cell(&step["title"]),
            cell(&step["text"])
        );
        let excerpt = &step["excerpt"];
        let lines = excerpt["lines"].as_array().into_iter().flatten();
        for (number, line) in (excerpt["from"].as_u64().unwrap_or(1)..).zip(lines) {
            let arrow = if excerpt["line"] == number { ">" } else { " " };
            output += &format!(
                "      {arrow} {}:{number}  {}\n",
                cell(&excerpt["file"]),
                cell(line)
            );
        }
    }
    print(&(output + &missing_nodes(&answer)))
}

/// Runs `dunlin trace`. Prints one line per packet.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn trace(options: &ApiOptions, target: &TraceTarget) -> Result<(), String> {
    let parameters = [
        ("client", target.client.as_deref()),
        ("topic", target.topic.as_deref()),
        ("payloads", target.payloads.then_some("true")),
    ];
    follow(
        &ApiClient::new(options)?,
        &with_query("trace", &parameters),
        options.json,
        |event| {
            let packet = &event.data;
            if event.name == "missed" {
                return Ok(Some(format!(
                    "{} packets skipped, output too slow\n",
                    packet["packets"]
                )));
            }
            let arrow = if packet["direction"] == "in" {
                "->"
            } else {
                "<-"
            };
            let (time, client) = (time_of_day(&packet["at"]), cell(&packet["client_id"]));
            let mut line = format!("{time} {client} {arrow} {}", cell(&packet["packet"]));
            for (name, key) in [
                ("id", "packet_id"),
                ("QoS", "qos"),
                ("topic", "topic"),
                ("bytes", "bytes"),
            ] {
                if !packet[key].is_null() {
                    line += &format!("  {name} {}", cell(&packet[key]));
                }
            }
            if packet["note"].is_string() {
                line += &format!("  {}", cell(&packet["note"]));
            }
            Ok(Some(
                format!("{line}  {}\n", payload(packet))
                    .trim_end()
                    .to_owned()
                    + "\n",
            ))
        },
    )
}

/// Prints the events of a stream, either as JSON or formatted by `format`. Returns an error when
/// the stream ends.
pub(super) fn follow(
    api: &ApiClient,
    path: &str,
    json: bool,
    mut format: impl FnMut(Event) -> Result<Option<String>, String>,
) -> Result<(), String> {
    for event in api.events(path)? {
        let event = event?;
        let text = if json {
            let line = serde_json::json!({ "event": event.name, "data": event.data });
            Some(format!("{line}\n"))
        } else {
            format(event)?
        };
        if let Some(text) = text {
            print(&text)?;
        }
    }
    Err("the broker closed the stream because it is stopping or the limit of one hour was reached; run the command again".into())
}

/// Formats a payload on a single line. JSON payloads often contain newlines.
pub(super) fn payload(message: &Value) -> String {
    let payload = message["payload"]
        .as_str()
        .or(message["payload_base64"].as_str());
    let payload = payload.unwrap_or_default();
    printable(&payload.replace(['\n', '\r', '\t'], " ")).into_owned()
}

/// Formats a timestamp as UTC time of day.
pub(super) fn time_of_day(at: &Value) -> String {
    let second = at.as_u64().unwrap_or(0) / 1000 % 86_400;
    format!(
        "{:02}:{:02}:{:02}",
        second / 3600,
        second / 60 % 60,
        second % 60
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn control_characters_in_payloads_are_escaped() {
        let message = json!({ "payload": "{\n\t\"a\": 1\x1b\r}" });
        assert_eq!(payload(&message), r#"{  "a": 1\u{1b} }"#);
    }

    #[test]
    fn times_are_formatted() {
        assert_eq!(time_of_day(&json!(1_797_547_224_223_u64)), "22:40:24");
    }
}
