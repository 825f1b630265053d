//! `dunlin status`, `ready`, `clients`, `client`, `disconnect`, `retained`, `reload` and `drain`:
//! manage a running broker.

pub mod access;

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::cli::{ApiOptions, ClientFilter, OperatorCommand};
use crate::commands::api_client::{ApiClient, with_query};
use crate::commands::output::{cell, name_cell, node_state_cell, print, topic_cell};
use crate::commands::table::format_table;
use crate::text::percent::encode;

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
        OperatorCommand::Clients { filter, api } => clients(api, filter),
        OperatorCommand::Client { id, api } => client(api, id),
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
    let api = ApiClient::new(options)?;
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

/// Runs `dunlin clients`. Requests pages until the limit is reached or all clients are listed.
///
/// # Errors
/// The broker cannot be reached or returned an error.
fn clients(options: &ApiOptions, filter: &ClientFilter) -> Result<String, String> {
    let api = ApiClient::new(options)?;
    let mut clients = Vec::new();
    let mut after = None;
    let mut last = Value::Null;
    while clients.len() < filter.limit {
        let limit = (filter.limit - clients.len()).min(1000).to_string();
        let parameters = [
            ("search", filter.search.as_deref()),
            ("state", filter.state.as_deref()),
            ("node", filter.node.as_deref()),
            ("limit", Some(limit.as_str())),
            ("after", after.as_deref()),
        ];
        last = api.get(&with_query("clients", &parameters))?;
        clients.extend(last["clients"].as_array().cloned().unwrap_or_default());
        after = last["next"].as_str().map(str::to_owned);
        if after.is_none() {
            break;
        }
    }
    let (shown, total) = (clients.len(), last["total"].clone());
    last["clients"] = clients.into();
    if options.json {
        return Ok(format!("{last}\n"));
    }
    let rows = rows(&last, "clients", |client| {
        [
            name_cell(&client["client_id"]),
            cell(&client["state"]),
            cell(&client["node"]),
            name_cell(&client["user"]),
            cell(&client["address"]),
            cell(&client["subscription_count"]),
            cell(&client["queued_messages"]),
        ]
    });
    let titles = [
        "CLIENT", "STATE", "NODE", "USER", "ADDRESS", "FILTERS", "QUEUED",
    ];
    let mut out = format_table(titles, &rows);
    if after.is_some() {
        out += &format!(
            "{shown} of {total} shown; use --limit to show more or --search to \
                         filter\n"
        );
    }
    Ok(out + &missing(&last))
}

/// Runs `dunlin client`. Returns the details of a client.
///
/// # Errors
/// The broker cannot be reached or returned an error.
fn client(options: &ApiOptions, client_id: &str) -> Result<String, String> {
    let client = ApiClient::new(options)?.get(&format!("clients/{}", encode(client_id)))?;
    if options.json {
        return Ok(format!("{client}\n"));
    }
    let mut out = String::new();
    for (name, value) in client.as_object().into_iter().flatten() {
        // Omits the field `connected`, because `state` contains the same information.
        let is_shown = !matches!(value, Value::Null | Value::Array(_) | Value::Object(_));
        if is_shown && name != "connected" {
            out += &format!("{:<24}{}\n", name.replace('_', " "), cell(value));
        }
    }
    let will = &client["will"]["topic"];
    if will.is_string() {
        out += &format!("{:<24}{}\n", "will", cell(will));
    }
    // Brokers of version 0.1 return the subscription details in `subscriptions`.
    let details = match client.get("subscription_details") {
        Some(_) => "subscription_details",
        None => "subscriptions",
    };
    let filters = rows(&client, details, |subscription| {
        let filter = cell(&subscription["filter"]);
        let group = &subscription["shared"];
        let filter = if group.is_string() {
            format!("$share/{}/{filter}", cell(group))
        } else {
            filter
        };
        [filter, cell(&subscription["qos"])]
    });
    if !filters.is_empty() {
        out += &format!("\n{}", format_table(["SUBSCRIPTION", "QOS"], &filters));
    }
    for disconnect in client["disconnects"].as_array().into_iter().flatten() {
        out += &format!("\nprevious disconnect: {}", cell(&disconnect["cause"]));
    }
    Ok(out.trim_end().to_owned() + "\n")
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
    Ok(out + &missing(&answer))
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

/// Returns a line with the nodes that did not respond, or an empty string if all did.
fn missing(answer: &Value) -> String {
    let missing = answer["missing"].as_array().into_iter().flatten();
    let missing: Vec<_> = missing.map(cell).collect();
    if missing.is_empty() {
        String::new()
    } else {
        format!("No response from {}.\n", missing.join(", "))
    }
}

fn mebibytes(value: &Value) -> String {
    let bytes = value.as_u64();
    bytes.map_or("-".into(), |bytes| (bytes >> 20).to_string())
}
