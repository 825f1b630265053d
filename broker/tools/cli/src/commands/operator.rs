//! `dunlin status`, `ready`, `disconnect`, `purge`, `retained`, `reload` and `drain`:
//! manage a running broker.

pub mod access;

use std::time::{Duration, Instant};

use dunlin_api::clients::Purged;
use dunlin_api::cluster::{Node, Nodes};
use dunlin_api::messages::RetainedMessages;
use dunlin_text::percent::encode;
use serde_json::json;

use crate::arguments::{ApiOptions, Confirmation, OperatorCommand};
use crate::commands::api_client::{ApiClient, with_query};
use crate::commands::clients;
use crate::commands::output::{
    cell, count, node_cell, node_state_cell, parse, print, show, topic_cell,
};
use crate::commands::reload::reload;
use crate::commands::table::{Column, format_items, format_table};
use crate::error::Result;

/// Time between the requests of `dunlin ready --wait`.
const READY_INTERVAL: Duration = Duration::from_millis(500);

const NODE_COLUMNS: [Column<Node>; 9] = [
    ("NODE", |it| node_cell(&it.name)),
    ("STATE", node_state_cell),
    ("ROLE", |it| cell(&it.role)),
    ("CLIENTS", |it| cell(it.clients)),
    ("SESSIONS", |it| cell(it.sessions)),
    ("QUEUED", |it| cell(it.queued_messages)),
    ("CPU %", |it| cell(it.cpu_percent)),
    ("MEMORY MIB", |it| cell(it.memory_bytes.map(|n| n >> 20))),
    ("ERROR", error_cell),
];

/// Runs one of the commands that manage a running broker, and prints the result.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn run(command: &OperatorCommand) -> Result<()> {
    match command {
        OperatorCommand::Status(api) => status(api),
        OperatorCommand::Ready { wait, api } => ready(api, Duration::from_secs((*wait).into())),
        OperatorCommand::Clients { filter, api } => clients::list(api, filter),
        OperatorCommand::Client { id, api } => clients::details(api, id),
        OperatorCommand::Disconnect {
            id,
            session,
            confirmation,
            api,
        } => {
            if *session {
                confirmation.ask(&format!(
                    "Delete the session of {} with its queued messages?",
                    cell(id)
                ))?;
            }
            disconnect(api, id, *session)
        }
        OperatorCommand::Purge {
            id,
            confirmation,
            api,
        } => {
            confirmation.ask(&format!("Delete all queued messages of {}?", cell(id)))?;
            purge(api, &with_query("client/purge", &[("id", Some(id))]))
        }
        OperatorCommand::Retained {
            filter,
            delete,
            confirmation,
            api,
        } => list_or_delete_retained_messages(api, filter.as_deref(), *delete, *confirmation),
        OperatorCommand::Reload { dry_run, api } => reload(api, *dry_run),
        OperatorCommand::Drain { node, resume, api } => drain(api, node, *resume),
    }
}

/// Runs `dunlin dashboard`. Prints a link that logs the browser in.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn dashboard(options: &ApiOptions) -> Result<()> {
    let link = ApiClient::new(options)?.dashboard_url()?;
    if options.json {
        return print(&format!("{}\n", json!({ "url": link })));
    }
    print(&format!("{link}\n"))
}

/// Runs `dunlin status`. Prints a table of the nodes.
///
/// # Errors
/// The broker cannot be reached or returned an error.
fn status(options: &ApiOptions) -> Result<()> {
    let answer = ApiClient::new(options)?.get("nodes")?;
    show(options, &answer, node_table)
}

fn node_table(answer: Nodes) -> String {
    format_items(NODE_COLUMNS, &answer.nodes)
}

fn error_cell(node: &Node) -> String {
    let unready_reason = node.unready_reason.as_ref().and_then(Option::as_ref);
    cell(node.error.as_ref().or(unready_reason))
}

/// Runs `dunlin ready`. Prints the text of `/readyz`.
///
/// # Errors
/// The node is still unreachable or not ready after `wait`.
fn ready(options: &ApiOptions, wait: Duration) -> Result<()> {
    let api = ApiClient::for_one_node(options)?;
    let deadline = Instant::now() + wait;
    loop {
        match api.readiness() {
            Ok(text) if options.json => {
                return print(&format!("{}\n", json!({ "status": text })));
            }
            Ok(text) => return print(&format!("{text}\n")),
            Err(error) if Instant::now() >= deadline => return Err(error),
            Err(_) => std::thread::sleep(READY_INTERVAL),
        }
    }
}

/// Runs `dunlin disconnect`.
///
/// # Errors
/// The broker cannot be reached or returned an error.
fn disconnect(options: &ApiOptions, client_id: &str, session: bool) -> Result<()> {
    let path = format!("clients/{}", encode(client_id));
    let path = with_query(&path, &[("session", session.then_some("true"))]);
    ApiClient::new(options)?.request("DELETE", &path, None)?;
    print(&if session {
        format!("{client_id}: disconnected and session deleted.\n")
    } else {
        format!("{client_id}: disconnected.\n")
    })
}

/// Empties a queue with a request to this path of the API.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn purge(options: &ApiOptions, path: &str) -> Result<()> {
    let answer = ApiClient::new(options)?.post(path)?;
    show(options, &answer, |Purged { purged, .. }| {
        format!("{purged} queued messages deleted.\n")
    })
}

/// Runs `dunlin retained`. Prints a table, or deletes the messages.
///
/// # Errors
/// The broker cannot be reached or returned an error.
fn list_or_delete_retained_messages(
    options: &ApiOptions,
    filter: Option<&str>,
    delete: bool,
    confirmation: Confirmation,
) -> Result<()> {
    let api = ApiClient::new(options)?;
    let answer = api.pages("retained", &[("filter", filter)], "retained", usize::MAX)?;
    if delete {
        let messages = parse::<RetainedMessages>(&answer)?.retained;
        if !messages.is_empty() {
            confirmation.ask(&format!(
                "Delete {}?",
                count(messages.len(), "retained message")
            ))?;
        }
        let mut deleted = 0;
        for message in messages {
            // The retained message may have expired or been deleted by another client.
            let was_deleted = api.delete(&format!("retained/{}", encode(&message.topic)))?;
            deleted += u32::from(was_deleted);
        }
        return print(&format!("{deleted} retained messages deleted.\n"));
    }
    let answer = json!({ "retained": answer["retained"] });
    show(options, &answer, |answer: RetainedMessages| {
        let rows = answer.retained.into_iter();
        let rows = rows.map(|it| [topic_cell(it.topic), cell(it.bytes), cell(it.qos)]);
        format_table(["TOPIC", "BYTES", "QOS"], &rows.collect::<Vec<_>>())
    })
}

/// Runs `dunlin drain`, which redirects the clients of a node to other nodes. `resume` ends the
/// drain.
///
/// # Errors
/// The broker cannot be reached or returned an error.
fn drain(options: &ApiOptions, node: &str, resume: bool) -> Result<()> {
    let what = if resume { "resume" } else { "drain" };
    ApiClient::new(options)?.post(&format!("nodes/{}/{what}", encode(node)))?;
    print(&if resume {
        format!("{node} accepts clients again.\n")
    } else {
        format!(
            "{node} redirects its clients to other nodes within 10 s and accepts none until \
             `dunlin drain --resume {node}`.\n"
        )
    })
}
