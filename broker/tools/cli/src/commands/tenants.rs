//! `dunlin tenants`: lists tenants, or deletes the data of one.

use dunlin_api::tenants::{DELETE, LIST, Tenant, TenantDeleted, Tenants};
use dunlin_text::display::format_bytes;

use super::api_client::ApiClient;
use super::api_client::calls::call_and_show;
use super::output::{cell, count, missing_nodes, warning_lines};
use super::table::{Column, format_items};
use crate::arguments::{ApiOptions, Confirmation, TenantsCommand};
use crate::error::{Result, bail};

const REMAINING_DATA_NOTE: &str = "Backups, and the queues of bridges and of clients outside the tenant, keep their copies. Files in data_dir \
                       contain deleted data until they are compacted.\n";

const COLUMNS: [Column<Tenant>; 7] = [
    ("TENANT", |tenant| cell(&tenant.name)),
    ("CONNECTIONS", |tenant| cell(tenant.connections)),
    ("MAX", |tenant| cell(tenant.max_connections)),
    ("SESSIONS", |tenant| cell(tenant.sessions)),
    ("MAX", |tenant| cell(tenant.max_sessions)),
    ("STORED", |tenant| {
        format_bytes(tenant.queued_bytes + tenant.retained_bytes)
    }),
    ("MAX", |tenant| {
        cell(tenant.max_stored_bytes.map(format_bytes))
    }),
];

/// Runs `dunlin tenants`.
///
/// # Errors
/// The user has cancelled, or the broker cannot be reached or returned an error.
pub fn tenants(command: &TenantsCommand) -> Result<()> {
    match command {
        TenantsCommand::List(api) => list(api),
        TenantsCommand::Delete {
            name,
            confirmation,
            api,
        } => delete(name, confirmation, api),
    }
}

fn list(api: &ApiOptions) -> Result<()> {
    call_and_show(api, LIST, |all: Tenants| {
        format_items(COLUMNS, &all.tenants) + &missing_nodes("response", &all.missing)
    })
}

fn delete(name: &str, confirmation: &Confirmation, api: &ApiOptions) -> Result<()> {
    if name.is_empty() {
        bail!("the name of the tenant is empty: run `dunlin tenants delete NAME`");
    }
    let client = ApiClient::new(api)?;
    confirmation.ask(&format!(
        "Delete all users, sessions and messages of the tenant {} on all nodes?",
        cell(name)
    ))?;
    let answer = client.ask(DELETE.at(name))?;
    answer.show(api, |deleted| describe(&cell(name), &deleted))
}

fn describe(name: &str, deleted: &TenantDeleted) -> String {
    let figures = [
        (deleted.users, "user"),
        (deleted.rules, "rule"),
        (deleted.bans, "ban"),
        (deleted.sessions, "session"),
        (deleted.retained_messages, "retained message"),
    ];
    let mut lines = String::new();
    for (number, noun) in figures.into_iter().filter(|(number, _)| *number > 0) {
        lines += &format!("  {}\n", count(number as usize, noun));
    }
    for feed in deleted
        .queues_and_streams
        .iter()
        .filter(|feed| feed.messages > 0)
    {
        lines += &format!(
            "  {} in {}\n",
            count(feed.messages as usize, "message"),
            cell(&feed.name)
        );
    }
    let text = if lines.is_empty() {
        format!("Found no data of the tenant {name}.\n")
    } else {
        format!("Deleted from the tenant {name}:\n{lines}{REMAINING_DATA_NOTE}")
    };
    text + &warning_lines(&deleted.warnings)
}
