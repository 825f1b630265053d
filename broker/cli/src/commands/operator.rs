//! `dunlin status`, `ready`, `disconnect`, `retained`, `reload` and `drain`:
//! manage a running broker.

pub mod access;

use std::time::{Duration, Instant};

use dunlin_text::percent::encode;
use serde_json::Value;

use crate::arguments::{ApiOptions, OperatorCommand};
use crate::commands::api_client::{ApiClient, with_query};
use crate::commands::clients;
use crate::commands::output::{cell, missing_nodes, node_state_cell, print, topic_cell};
use crate::commands::table::format_table;

/// Time between the requests of `dunlin ready --wait`.
const READY_INTERVAL: Duration = Duration::from_millis(500);

/// Runs one of the commands that manage a running broker, and prints the result.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn run(command: &OperatorCommand) -> Result<(), String> {
    let output = match command {
        OperatorCommand::Status(api) => status(api),
        OperatorCommand::Ready { wait, api } => ready(api, Duration::from_secs((*wait).into())),
        OperatorCommand::Clients { filter, api } => clients::list(api, filter),
        OperatorCommand::Client { id, api } => clients::details(api, id),
        OperatorCommand::Disconnect { id, session, api } => disconnect(api, id, *session),
        OperatorCommand::Retained {
            filter,
            delete,
            api,
        } => retained(api, filter.as_deref(), *delete),
        OperatorCommand::Reload(api) => reload(api),
        OperatorCommand::Drain { node, resume, api } => drain(api, node, *resume),
    };
    print(&output?)
}

/// Runs `dunlin dashboard`. Prints a link that logs the browser in.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn dashboard(options: &ApiOptions) -> Result<(), String> {
    let link = ApiClient::new(options)?.dashboard_url()?;
    if options.json {
        return print(&format!("{}\n", serde_json::json!({ "url": link })));
    }
    print(&format!("{link}\n"))
}

/// Runs `dunlin status`. Returns a table of the nodes.
///
/// # Errors
/// The broker cannot be reached or returned an error.
fn status(options: &ApiOptions) -> Result<String, String> {
    let answer = ApiClient::new(options)?.get("nodes")?;
    if options.json {
        return Ok(format!("{answer}\n"));
    }
    let rows = rows(&answer, "nodes", |node| {
        [
            cell(&node["name"]),
            node_state_cell(node),
            cell(&node["role"]),
            cell(&node["clients"]),
            cell(&node["sessions"]),
            cell(&node["queued_messages"]),
            cell(&node["cpu_percent"]),
            mebibytes(&node["memory_bytes"]),
            cell(
                node.get("error")
                    .filter(|it| it.is_string())
                    .unwrap_or(&node["unready_reason"]),
            ),
        ]
    });
    let titles = [
        "NODE",
        "STATE",
        "ROLE",
        "CLIENTS",
        "SESSIONS",
        "QUEUED",
        "CPU %",
        "MEMORY MIB",
        "ERROR",
    ];
    Ok(format_table(titles, &rows))
}

/// Runs `dunlin ready`. Returns the text of `/readyz`.
///
/// # Errors
/// The node is still unreachable or not ready after `wait`.
fn ready(options: &ApiOptions, wait: Duration) -> Result<String, String> {
    let api = ApiClient::for_one_node(options)?;
    let deadline = Instant::now() + wait;
    loop {
        match api.readiness() {
            Ok(text) if options.json => {
                return Ok(format!("{}\n", serde_json::json!({ "status": text })));
            }
            Ok(text) => return Ok(format!("{text}\n")),
            Err(error) if Instant::now() >= deadline => return Err(error),
            Err(_) => std::thread::sleep(READY_INTERVAL),
        }
    }
}

/// Runs `dunlin disconnect`.
///
/// # Errors
/// The broker cannot be reached or returned an error.
fn disconnect(options: &ApiOptions, client_id: &str, session: bool) -> Result<String, String> {
    let path = format!("clients/{}", encode(client_id));
    let path = with_query(&path, &[("session", session.then_some("true"))]);
    ApiClient::new(options)?.request("DELETE", &path, None)?;
    Ok(if session {
        format!("{client_id}: disconnected and session deleted.\n")
    } else {
        format!("{client_id}: disconnected.\n")
    })
}

/// Runs `dunlin retained`. Returns a table, or deletes the messages.
///
/// # Errors
/// The broker cannot be reached or returned an error.
fn retained(options: &ApiOptions, filter: Option<&str>, delete: bool) -> Result<String, String> {
    let api = ApiClient::new(options)?;
    let mut messages = Vec::new();
    let mut after = None;
    loop {
        let parameters = [
            ("filter", filter),
            ("limit", Some("1000")),
            ("after", after.as_deref()),
        ];
        let mut page = api.get(&with_query("retained", &parameters))?;
        if let Value::Array(more) = page["retained"].take() {
            messages.extend(more);
        }
        after = page["next"].as_str().map(str::to_owned);
        if after.is_none() {
            break;
        }
    }
    if delete {
        let mut deleted = 0;
        for topic in messages.iter().filter_map(|it| it["topic"].as_str()) {
            // The retained message may have expired or been deleted by another client.
            let was_deleted = api.delete(&format!("retained/{}", encode(topic)))?;
            deleted += u32::from(was_deleted);
        }
        return Ok(format!("{deleted} retained messages deleted.\n"));
    }
    let answer = serde_json::json!({ "retained": messages });
    if options.json {
        return Ok(format!("{answer}\n"));
    }
    let rows = rows(&answer, "retained", |message| {
        [
            topic_cell(&message["topic"]),
            cell(&message["bytes"]),
            cell(&message["qos"]),
        ]
    });
    Ok(format_table(["TOPIC", "BYTES", "QOS"], &rows))
}

/// Runs `dunlin reload`. Reloads the configuration on all nodes.
///
/// # Errors
/// The broker cannot be reached or returned an error. Also returns errors in the configuration.
fn reload(options: &ApiOptions) -> Result<String, String> {
    let answer = ApiClient::new(options)?.post("reload")?;
    if options.json {
        return Ok(format!("{answer}\n"));
    }
    let mut out = String::new();
    for (name, when) in [
        ("changed", "changed"),
        ("changes_at_restart", "changes after a restart"),
    ] {
        for change in answer[name].as_array().into_iter().flatten() {
            out += &format!("{when}: {}\n", cell(change));
        }
    }
    if out.is_empty() {
        out = "The settings have not changed. Referenced files were reloaded.\n".into();
    }
    Ok(out + &missing_nodes(&answer))
}

/// Runs `dunlin drain`, which redirects the clients of a node to other nodes. `resume` ends the
/// drain.
///
/// # Errors
/// The broker cannot be reached or returned an error.
fn drain(options: &ApiOptions, node: &str, resume: bool) -> Result<String, String> {
    let what = if resume { "resume" } else { "drain" };
    ApiClient::new(options)?.post(&format!("nodes/{}/{what}", encode(node)))?;
    Ok(if resume {
        format!("{node} accepts clients again.\n")
    } else {
        format!(
            "{node} redirects its clients to other nodes within 10 s and accepts none until \
             `dunlin drain --resume {node}`.\n"
        )
    })
}

fn rows<const N: usize>(
    answer: &Value,
    list: &str,
    row: impl Fn(&Value) -> [String; N],
) -> Vec<[String; N]> {
    let entries = answer[list].as_array();
    entries.into_iter().flatten().map(row).collect()
}

fn mebibytes(value: &Value) -> String {
    let bytes = value.as_u64();
    bytes.map_or("-".into(), |bytes| (bytes >> 20).to_string())
}
