//! `dunlin bridges`: lists bridges and webhooks, or restarts one.

use std::time::SystemTime;

use serde_json::{Value, json};

use crate::cli::ApiOptions;
use crate::commands::api_client::ApiClient;
use crate::commands::output::{cell, missing_nodes, print};
use crate::commands::table::format_table;
use crate::text::percent::encode;
use crate::text::timestamps::unix_millis;

/// Runs `dunlin bridges`. Restarts the bridge or webhook named `reconnect`, or else prints a table.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn bridges(options: &ApiOptions, reconnect: Option<&str>) -> Result<(), String> {
    let api = ApiClient::new(options)?;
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
    let rows: Vec<_> = bridges.map(|bridge| row(bridge, now)).collect();
    let titles = [
        "NAME",
        "KIND",
        "NODE",
        "STATE",
        "QUEUED",
        "DROPPED",
        "LAST SUCCESS",
        "ERROR",
    ];
    let out = if rows.is_empty() {
        "No bridges, webhooks or connectors are running.\n".to_owned()
    } else {
        format_table(titles, &rows)
    };
    print(&(out + &missing_nodes(&answer)))
}

/// Formats a bridge. Nodes of version 0.1 report no kind, state, queue or time.
fn row(bridge: &Value, now: u64) -> [String; 8] {
    let is_connected = bridge["connected"] == true;
    let state = if is_connected { "working" } else { "failing" };
    let queue = bridge["queued_messages"].as_u64();
    let queue = queue.zip(bridge["queue_limit"].as_u64());
    let dropped = ["out", "in"].map(|way| bridge[way]["dropped"].as_u64().unwrap_or(0));
    let dropped = bridge["dropped"].as_u64().unwrap_or(dropped.iter().sum());
    let error = Some(&bridge["last_error"]).filter(|_| !is_connected);
    [
        cell(&bridge["name"]),
        cell(&bridge["kind"]),
        cell(&bridge["node"]),
        bridge["state"].as_str().unwrap_or(state).to_owned(),
        queue.map_or("-".into(), |(queued, limit)| {
            match queued.saturating_sub(limit) {
                0 => format!("{queued} of {limit}"),
                more => format!("{limit} of {limit} + {more} in flight"),
            }
        }),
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
