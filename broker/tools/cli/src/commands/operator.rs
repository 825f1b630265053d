//! `dunlin status`, `ready`, `disconnect`, `purge`, `retained`, `reload` and `drain`:
//! manage a running broker.

pub mod access;

use std::time::{Duration, Instant};

use dunlin_api::ApiRequest;
use dunlin_api::clients::{DISCONNECT, PURGE, Purged};
use dunlin_api::cluster::{DRAIN, NODES, Node, Nodes, RESUME};
use dunlin_api::messages::{DELETE_RETAINED, LIST_RETAINED, RetainedMessages};
use serde_json::json;

use crate::arguments::{ApiOptions, Confirmation, OperatorCommand};
use crate::commands::api_client::ApiClient;
use crate::commands::api_client::calls::call_and_show;
use crate::commands::clients;
use crate::commands::output::{cell, count, node_state_cell, print, show, topic_cell};
use crate::commands::reload::reload;
use crate::commands::table::{Column, format_items, format_table};
use crate::error::Result;

/// Time between the requests of `dunlin ready --wait`.
const READY_INTERVAL: Duration = Duration::from_millis(500);

const NODE_COLUMNS: [Column<Node>; 9] = [
    ("NODE", |it| cell(&it.name)),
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
        OperatorCommand::Status(api) => call_and_show(api, NODES, node_table),
        OperatorCommand::Ready { wait, api } => ready(api, Duration::from_secs((*wait).into())),
        OperatorCommand::Clients { filter, api } => clients::list(api, filter),
        OperatorCommand::Client { id, api } => clients::details(api, id),
        OperatorCommand::Disconnect {
            id: None,
            conditions,
            state,
            session,
            confirmation,
            api,
        } => clients::disconnect_matching(api, conditions, state, *session, *confirmation),
        OperatorCommand::Disconnect {
            id: Some(id),
            session,
            confirmation,
            api,
            ..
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
            purge(api, PURGE.request().with("id", id))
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

/// Formats the output of `dunlin status`.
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
    ApiClient::new(options)?.ask(DISCONNECT.at(client_id).with_flag("session", session))?;
    print(&if session {
        format!("{client_id}: disconnected and session deleted.\n")
    } else {
        format!("{client_id}: disconnected.\n")
    })
}

/// Empties a queue with this request.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn purge(options: &ApiOptions, request: ApiRequest<(), Purged>) -> Result<()> {
    call_and_show(options, request, |Purged { purged, .. }| {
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
    let request = LIST_RETAINED.request().with_optional("filter", filter);
    let answer = api.pages(&request, "retained", usize::MAX)?;
    if delete {
        let messages = answer.parse()?.retained;
        if !messages.is_empty() {
            confirmation.ask(&format!(
                "Delete {}?",
                count(messages.len(), "retained message")
            ))?;
        }
        let mut deleted = 0;
        for message in messages {
            // The retained message may have expired or been deleted by another client.
            let was_deleted = api.delete(DELETE_RETAINED.at(&message.topic))?;
            deleted += u32::from(was_deleted);
        }
        return print(&format!("{deleted} retained messages deleted.\n"));
    }
    let answer = json!({ "retained": answer.json["retained"] });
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
    let operation = if resume { RESUME } else { DRAIN };
    ApiClient::new(options)?.ask(operation.at(node))?;
    print(&if resume {
        format!("{node} accepts clients again.\n")
    } else {
        format!(
            "{node} redirects its clients to other nodes within 10 s and accepts none until \
             `dunlin drain --resume {node}`.\n"
        )
    })
}
