//! Requests and output that `dunlin queues` and `dunlin streams` share. `kind` is `queue` or `stream`.

use std::time::SystemTime;

use dunlin_api::feeds::{Declared, Deleted, Summary};
use dunlin_text::display::{capitalize, format_bytes};
use dunlin_text::percent::encode;
use dunlin_text::timestamps::unix_millis;
use serde::Serialize;
use serde_json::{Value, json};

use crate::arguments::{Declaration, Named};
use crate::commands::api_client::ApiClient;
use crate::commands::output::{age, cell, count, names, show};

/// Returns the path of a queue or stream in the API.
pub fn path(kind: &str, target: &Named) -> String {
    format!("{kind}s/{}", encode(&target.name))
}

/// Declares a queue or stream. `usage` tells the user how to get its messages.
pub fn add(
    kind: &str,
    declaration: &Declaration,
    definition: &impl Serialize,
    usage: &str,
) -> Result<(), String> {
    let target = &declaration.target;
    let path = format!("{}?replace={}", path(kind, target), declaration.replace);
    let answer = ApiClient::new(&target.api)?.request("PUT", &path, Some(&json!(definition)))?;
    show(
        &target.api,
        &answer,
        |Declared {
             created, missing, ..
         }| {
            let outcome = match (created, declaration.replace) {
                (true, _) => "created",
                (false, true) => "changed",
                (false, false) => "exists already with these settings",
            };
            let mut out = format!("{} {} {outcome}. {usage}\n", capitalize(kind), target.name);
            if !missing.is_empty() {
                out += &format!("Not yet in effect on {}.\n", names(&missing));
            }
            out
        },
    )
}

pub fn delete(kind: &str, target: &Named) -> Result<(), String> {
    let answer = ApiClient::new(&target.api)?.request("DELETE", &path(kind, target), None)?;
    show(&target.api, &answer, |Deleted { deleted, .. }| {
        let messages = count(deleted as usize, "message");
        format!(
            "{} {} deleted with {messages}.\n",
            capitalize(kind),
            target.name
        )
    })
}

/// Formats the fields of `summary`, `figures` and the settings in `definition`, one per line.
pub fn details(
    summary: &Summary,
    figures: &[(&str, String)],
    definition: impl Serialize,
) -> String {
    let common = [
        ("name", cell(&summary.name)),
        ("state", cell(&summary.state)),
        ("source", cell(&summary.source)),
        ("node", cell(&summary.node)),
        ("messages", cell(summary.messages)),
        ("size", size_cell(summary)),
        ("oldest message", oldest_cell(summary)),
        ("delivered", cell(summary.delivered)),
        ("dropped", cell(summary.dropped)),
    ];
    let line = |name: &str, value: &str| format!("{name:<16} {value}\n");
    let mut out = String::from_iter(common.iter().chain(figures).map(|it| line(it.0, &it.1)));
    if let Value::Object(settings) = json!(definition) {
        out += "\n";
        for (name, value) in settings {
            let values = value
                .as_array()
                .map_or(std::slice::from_ref(&value), |it| it);
            out += &line(&name, &Vec::from_iter(values.iter().map(cell)).join(", "));
        }
    }
    out
}

pub fn size_cell(summary: &Summary) -> String {
    let size = format_bytes(summary.bytes);
    match summary.limit_bytes {
        Some(limit) => format!("{size} of {}", format_bytes(limit)),
        None => size,
    }
}

pub fn oldest_cell(summary: &Summary) -> String {
    let now = unix_millis(SystemTime::now());
    cell((summary.oldest_at).map(|at| age(now.saturating_sub(at) / 1000)))
}
