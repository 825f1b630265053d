//! `dunlin alarms` and `dunlin history`: past problems and statistics of a running broker.

use std::time::SystemTime;

use dunlin_text::timestamps::{format_utc, unix_millis};
use serde_json::Value;

use crate::arguments::ApiOptions;
use crate::commands::api_client::{ApiClient, with_query};
use crate::commands::output::{cell, print, unmeasured_delay};
use crate::commands::table::format_table;

/// Runs `dunlin alarms`. Lists active alarms, followed by cleared ones unless `is_active_only` is set.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn alarms(options: &ApiOptions, is_active_only: bool, limit: u16) -> Result<(), String> {
    let limit = limit.to_string();
    let parameters = [
        ("state", is_active_only.then_some("active")),
        ("limit", Some(limit.as_str())),
    ];
    let answer = ApiClient::new(options)?.get(&with_query("alarms", &parameters))?;
    if options.json {
        return print(&format!("{answer}\n"));
    }
    let now = unix_millis(SystemTime::now());
    let row = |alarm: &Value| {
        let (start, end) = (
            alarm["raised_at"].as_u64().unwrap_or(now),
            alarm["cleared_at"].as_u64(),
        );
        [
            if end.is_some() { "cleared" } else { "active" }.to_owned(),
            format_utc(start),
            duration(end.unwrap_or(now).saturating_sub(start) / 1000),
            names(&alarm["nodes"]),
            cell(&alarm["title"]),
        ]
    };
    let rows: Vec<_> = entries(&answer["alarms"]).map(row).collect();
    let mut output = if rows.is_empty() {
        "No alarms.\n".to_owned()
    } else {
        format_table(
            ["STATE", "RAISED (UTC)", "DURATION", "REPORTED BY", "ALARM"],
            &rows,
        )
    };
    if answer["total"] != rows.len() {
        let (shown, total) = (rows.len(), &answer["total"]);
        output += &format!("{shown} of {total} shown; use --limit to show more\n");
    }
    print(&(output + &missing(&answer)))
}

/// Runs `dunlin history`. Prints one line for each step of the range that has data, followed by the outages of nodes.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn history(options: &ApiOptions, range: &str) -> Result<(), String> {
    let answer = ApiClient::new(options)?.get(&with_query("history", &[("range", Some(range))]))?;
    if options.json {
        return print(&format!("{answer}\n"));
    }
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    let (from_at, step_ms) = (
        number(&answer["from_at"]),
        number(&answer["step_seconds"]) * 1000,
    );
    let steps = entries(&answer["clients"]).enumerate();
    let rows = steps
        .filter(|(_, clients)| !clients.is_null())
        .map(|(step, _)| {
            let value = |name: &str, decimals: usize| {
                let value = answer[name][step].as_f64();
                value.map_or("-".to_owned(), |value| format!("{value:.decimals$}"))
            };
            let delay = |name: &str| {
                let unmeasured = answer[name][step].as_f64().and_then(unmeasured_delay);
                unmeasured.unwrap_or_else(|| value(name, 2))
            };
            [
                format_utc(from_at + step as u64 * step_ms),
                value("in", 0),
                value("out", 0),
                value("clients", 0),
                delay("p50_ms"),
                delay("p99_ms"),
            ]
        });
    let titles = ["TIME (UTC)", "IN/S", "OUT/S", "CLIENTS", "P50 MS", "P99 MS"];
    let mut output = format_table(titles, &rows.collect::<Vec<_>>());
    for outage in entries(&answer["outages"]) {
        let (node, start) = (
            cell(&outage["node"]),
            format_utc(number(&outage["from_at"])),
        );
        output += &match outage["until_at"].as_u64() {
            Some(end) => format!("Outage of {node} from {start} to {}.\n", format_utc(end)),
            None => format!("Outage of {node} since {start}.\n"),
        };
    }
    print(&(output + &missing(&answer)))
}

fn entries(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn names(list: &Value) -> String {
    entries(list).map(cell).collect::<Vec<_>>().join(", ")
}

fn missing(answer: &Value) -> String {
    match names(&answer["missing"]).as_str() {
        "" => String::new(),
        names => format!("No current data from {names}.\n"),
    }
}

fn duration(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        _ => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
    }
}
