//! `dunlin bridges`: lists bridges and webhooks, restarts one, or skips the message that blocks one.

use std::time::SystemTime;

use dunlin_text::display::format_bytes;
use dunlin_text::percent::encode;
use dunlin_text::timestamps::{format_utc, unix_millis};
use serde_json::{Value, json};

use crate::arguments::ApiOptions;
use crate::commands::api_client::ApiClient;
use crate::commands::output::{cell, missing_nodes, print};
use crate::commands::table::format_table;

/// Runs `dunlin bridges`. Restarts the bridge or webhook named `reconnect`, skips a message of the one named `skip`, or
/// else prints a table.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn bridges(
    options: &ApiOptions,
    reconnect: Option<&str>,
    skip: Option<&str>,
) -> Result<(), String> {
    let api = ApiClient::new(options)?;
    if let Some(name) = skip {
        let answer = api.post(&format!("bridges/{}/skip", encode(name)))?;
        return print(&if options.json {
            format!("{answer}\n")
        } else {
            describe_skip(&answer)
        });
    }
    if let Some(name) = reconnect {
        let path = format!("bridges/{}/reconnect", encode(name));
        api.post(&path)?;
        return print(&if options.json {
            format!("{}\n", json!({ "reconnecting": name }))
        } else {
            format!("Reconnecting to {name} ...\n")
        });
    }
    let answer = api.get("bridges")?;
    if options.json {
        return print(&format!("{answer}\n"));
    }
    let bridges = answer["bridges"].as_array().into_iter().flatten();
    let now = unix_millis(SystemTime::now());
    let rows: Vec<_> = bridges.clone().map(|bridge| row(bridge, now)).collect();
    let titles = [
        "NAME",
        "KIND",
        "NODE",
        "STATE",
        "QUEUED",
        "QUEUE SIZE",
        "DROPPED",
        "LAST SUCCESS",
        "ERROR",
    ];
    let mut out = if rows.is_empty() {
        "No bridges, webhooks or connectors are running.\n".to_owned()
    } else {
        format_table(titles, &rows)
    };
    for blocked in bridges.filter(|bridge| bridge["blocking_message"].is_object()) {
        let name = cell(&blocked["name"]);
        out += &format!(
            "If a message causes the error of {name}, skip it with: dunlin bridges --skip {name}\n"
        );
    }
    print(&(out + &missing_nodes(&answer)))
}

fn describe_skip(answer: &Value) -> String {
    if answer["searching"] == true {
        return "Still searching for the blocking message. The log will name it when it is skipped.\n".into();
    }
    let message = &answer["skipped"];
    let mut out = format!(
        "Skipped one message.\nTopic:     {}\n",
        cell(&message["topic"])
    );
    if let Some(id) = message["id"].as_str() {
        out += &format!("ID:        {id}\n");
    }
    if let Some(at) = message["accepted_at"].as_u64() {
        out += &format!("Accepted:  {} UTC\n", format_utc(at));
    }
    out += &format!("Error:     {}\n", cell(&message["reason"]));
    out + &match &answer["dead_letter_topic"] {
        Value::Null => {
            "The message is dropped, because there is no dead_letter_topic.\n".to_owned()
        }
        topic => format!("The message is published on {}.\n", cell(topic)),
    }
}

/// Formats the number of queued messages, and their limit if it is reached before the limit in bytes.
fn queued_cell(bridge: &Value) -> Option<String> {
    let (queued, limit) = (
        bridge["queued_messages"].as_u64()?,
        bridge["queue_limit"].as_u64()?,
    );
    let full = if bridge["queue_full"] == true {
        " (full)"
    } else {
        ""
    };
    if bridge["queue_limited_by"] == "bytes" || limit == u64::MAX {
        return Some(format!("{queued}{full}"));
    }
    Some(match queued.saturating_sub(limit) {
        0 => format!("{queued} of {limit}{full}"),
        more => format!("{limit} of {limit} + {more} in flight{full}"),
    })
}

fn size_cell(bridge: &Value) -> Option<String> {
    let size = format_bytes(bridge["queued_bytes"].as_u64()?);
    Some(match bridge["queue_limit_bytes"].as_u64() {
        Some(limit) => format!("{size} of {}", format_bytes(limit)),
        None => size,
    })
}

/// Formats a bridge. Nodes of version 0.1 report no kind, state, queue or time.
fn row(bridge: &Value, now: u64) -> [String; 9] {
    let is_connected = bridge["connected"] == true;
    let state = if is_connected { "working" } else { "failing" };
    let dropped = ["out", "in"].map(|way| bridge[way]["dropped"].as_u64().unwrap_or(0));
    let dropped = bridge["dropped"].as_u64().unwrap_or(dropped.iter().sum());
    let is_blocked = bridge["blocking_message"].is_object();
    let error = Some(&bridge["last_error"]).filter(|_| !is_connected || is_blocked);
    [
        cell(&bridge["name"]),
        cell(&bridge["kind"]),
        cell(&bridge["node"]),
        bridge["state"].as_str().unwrap_or(state).to_owned(),
        queued_cell(bridge).unwrap_or_else(|| "-".into()),
        size_cell(bridge).unwrap_or_else(|| "-".into()),
        dropped.to_string(),
        match bridge.get("last_success_at").map(Value::as_u64) {
            Some(Some(at)) => age(now.saturating_sub(at) / 1000),
            Some(None) => "never".into(),
            None => "-".into(),
        },
        error.map_or("-".into(), cell),
    ]
}

fn age(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s ago"),
        120..7200 => format!("{} min ago", seconds / 60),
        7200..172_800 => format!("{} h ago", seconds / 3600),
        _ => format!("{} d ago", seconds / 86_400),
    }
}
