//! `dunlin bridges`: lists bridges and webhooks, restarts one, skips the message that blocks one, or handles its dead letters.

use std::time::SystemTime;

use dunlin_api::bridges::{
    Bridge, Bridges, DEAD_LETTERS, DISCARD, LIST, PURGE, RECONNECT, RETRY, SKIP, Skipped,
};
use dunlin_text::display::format_bytes;
use dunlin_text::timestamps::{format_utc, unix_millis};
use serde_json::json;

use crate::arguments::BridgesOptions;
use crate::commands::api_client::ApiClient;
use crate::commands::api_client::calls::call_and_show;
use crate::commands::dead_letters::{self, Selected};
use crate::commands::operator;
use crate::commands::output::{age, cell, missing_nodes, print};
use crate::commands::table::{Column, format_fields, format_items_or};
use crate::error::Result;

/// Columns of `dunlin bridges`.
const COLUMNS: [Column<Bridge>; 13] = [
    ("NAME", |it| cell(&it.name)),
    ("KIND", |it| cell(&it.kind)),
    ("NODE", |it| cell(&it.node)),
    ("STATE", |it| cell(&it.state)),
    ("QUEUED", |it| cell(queued_cell(it))),
    ("QUEUE SIZE", |it| cell(size_cell(it))),
    ("OLDEST", |it| cell(it.queue_age_seconds.flatten().map(age))),
    ("FORECAST", |it| cell(forecast_cell(it))),
    ("DROPPED", |it| cell(it.dropped)),
    ("DEAD LETTERS", |it| cell(it.dead_letters)),
    ("LAST SUCCESS", last_success_cell),
    ("CLIENT ID", |it| cell(&it.remote_client_id)),
    ("ERROR", error_cell),
];

/// Runs `dunlin bridges`. Prints a table, unless an option names a bridge, webhook or connector to act on.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn bridges(options: &BridgesOptions) -> Result<()> {
    let api = &options.api;
    let confirmation = options.confirmation;
    if let Some(name) = &options.dead_letters {
        return dead_letters::list(api, DEAD_LETTERS, name, options.limit);
    }
    if let Some(name) = &options.retry {
        return selected(options, name).retry(RETRY);
    }
    if let Some(name) = &options.discard {
        return selected(options, name).discard(DISCARD, confirmation);
    }
    if let Some(name) = options.purge.as_deref() {
        confirmation.ask(&format!("Delete all queued messages of {}?", cell(name)))?;
        return operator::purge(api, PURGE.at(name));
    }
    if let Some(name) = options.skip.as_deref() {
        return call_and_show(api, SKIP.at(name), describe_skip);
    }
    if let Some(name) = options.reconnect.as_deref() {
        ApiClient::new(api)?.ask(RECONNECT.at(name))?;
        return print(&if api.json {
            format!("{}\n", json!({ "reconnecting": name }))
        } else {
            format!("Reconnecting to {name} ...\n")
        });
    }
    call_and_show(api, LIST, describe)
}

fn selected<'a>(options: &'a BridgesOptions, name: &'a str) -> Selected<'a> {
    Selected {
        api: &options.api,
        name,
        ids: &options.ids,
        all: options.all,
        owner: cell(name),
        list_command: "dunlin bridges --dead-letters",
    }
}

fn describe(Bridges { bridges, missing }: Bridges) -> String {
    let mut out = format_items_or(
        COLUMNS,
        &bridges,
        "No bridges, webhooks or connectors are running.",
    );
    for blocked in bridges.iter().filter(|bridge| is_blocked(bridge)) {
        let name = cell(&blocked.name);
        out += &format!(
            "If a message causes the error of {name}, skip it with: dunlin bridges --skip {name}\n"
        );
    }
    out + &missing_nodes("response", &missing)
}

fn describe_skip(answer: Skipped) -> String {
    if answer.searching {
        return "Still searching for the blocking message. The log will name it when it is skipped.\n".into();
    }
    let message = answer.skipped.unwrap_or_default();
    let mut fields = vec![("Topic:", cell(&message.topic))];
    if let Some(id) = message.id {
        fields.push(("ID:", id));
    }
    if let Some(at) = message.accepted_at {
        fields.push(("Accepted:", format!("{} UTC", format_utc(at))));
    }
    fields.push(("Error:", cell(&message.reason)));
    let out = format!("Skipped one message.\n{}", format_fields(&[&fields]));
    out + &match answer.dead_letter_topic {
        None if answer.kept == Some(true) => format!(
            "The message is kept. List it with: dunlin bridges --dead-letters {}\n",
            cell(&answer.name)
        ),
        None => "The message is dropped, because there is no dead_letter_topic.\n".to_owned(),
        Some(topic) => format!("The message is published on {}.\n", cell(topic)),
    }
}

/// Formats the number of queued messages. Adds the message limit if the queue will reach it before its byte limit.
fn queued_cell(bridge: &Bridge) -> Option<String> {
    let (queued, limit) = (bridge.queued_messages?, bridge.queue_limit?);
    let is_full = bridge.queue_full == Some(true);
    let full = if is_full { " (full)" } else { "" };
    if bridge.queue_limited_by.as_deref() == Some("bytes") || limit == u64::MAX {
        return Some(format!("{queued}{full}"));
    }
    Some(match queued.saturating_sub(limit) {
        0 => format!("{queued} of {limit}{full}"),
        more => format!("{limit} of {limit} + {more} in flight{full}"),
    })
}

fn size_cell(bridge: &Bridge) -> Option<String> {
    let size = format_bytes(bridge.queued_bytes?);
    Some(match bridge.queue_limit_bytes.flatten() {
        Some(limit) => format!("{size} of {}", format_bytes(limit)),
        None => size,
    })
}

fn forecast_cell(bridge: &Bridge) -> Option<String> {
    let drained = bridge.queue_drained_in_seconds.flatten();
    let full = bridge.queue_full_in_seconds.flatten().filter(|it| *it > 0);
    let drained = drained.map(|seconds| format!("drained in {}", age(seconds)));
    drained.or(full.map(|seconds| format!("full in {}", age(seconds))))
}

fn last_success_cell(bridge: &Bridge) -> String {
    let now = unix_millis(SystemTime::now());
    match bridge.last_success_at.flatten() {
        Some(at) => age(now.saturating_sub(at) / 1000) + " ago",
        None => "never".into(),
    }
}

fn error_cell(bridge: &Bridge) -> String {
    let has_error = !bridge.connected || is_blocked(bridge);
    cell(bridge.last_error.as_ref().filter(|_| has_error))
}

fn is_blocked(bridge: &Bridge) -> bool {
    matches!(bridge.blocking_message, Some(Some(_)))
}
