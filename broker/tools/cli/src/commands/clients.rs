//! `dunlin clients` and `dunlin client`: list clients with their rates, and describe one of them.

use std::iter;
use std::time::SystemTime;

use dunlin_api::clients::{Client, Clients, LIST, SHOW};
use dunlin_text::timestamps::{format_utc, unix_millis};
use serde_json::Value;

use super::api_client::ApiClient;
use super::output::{age, cell, name_cell, print, rate_cell, topic_cell};
use super::table::{Column, format_fields, format_items, format_table};
use crate::arguments::{ApiOptions, ClientColumn, ClientFilter};
use crate::error::Result;

const COLUMNS: [Column<Client>; 11] = [
    ("CLIENT", |it| name_cell(&it.client_id)),
    ("STATE", state_cell),
    ("NODE", |it| cell(&it.node)),
    ("USER", |it| name_cell(&it.user)),
    ("ADDRESS", |it| cell(&it.address)),
    ("FILTERS", |it| cell(it.subscription_count)),
    ("QUEUED", |it| cell(it.queued_messages)),
    ("IN/S", |it| rate_cell(it.received_per_second)),
    ("BYTES-IN/S", |it| rate_cell(it.received_bytes_per_second)),
    ("OUT/S", |it| rate_cell(it.sent_per_second)),
    ("BYTES-OUT/S", |it| rate_cell(it.sent_bytes_per_second)),
];

/// Runs `dunlin clients`. Prints a table of the clients.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn list(options: &ApiOptions, filter: &ClientFilter) -> Result<()> {
    let (sort, is_descending) = sort_field(filter.sort.unwrap_or(ClientColumn::Client));
    let is_ascending = is_descending == filter.reverse;
    let order = if is_ascending { "asc" } else { "desc" };
    let state = filter.state.as_deref();
    let state = state.map(|state| if state == "offline" { "away" } else { state });
    let request = LIST
        .request()
        .with_optional("search", filter.search.as_ref())
        .with_optional("state", state)
        .with_optional("node", filter.node.as_ref())
        .with("sort", sort)
        .with("order", order);
    let answer = ApiClient::new(options)?.pages(&request, "clients", filter.limit)?;
    answer.show(options, describe_list)
}

fn describe_list(answer: Clients) -> String {
    let mut out = format_items(COLUMNS, &answer.clients);
    if answer.next.is_some() {
        let (shown, total) = (answer.clients.len(), answer.total);
        out +=
            &format!("{shown} of {total} shown; use --limit to show more or --search to filter\n");
    }
    for node in &answer.missing {
        out += &format!("No response from {}.\n", cell(node));
    }
    out
}

/// Runs `dunlin client`. Prints the details of a client.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn details(options: &ApiOptions, client_id: &str) -> Result<()> {
    let client = ApiClient::new(options)?.ask(SHOW.at(client_id))?;
    if options.json {
        return print(&format!("{}\n", client.json));
    }
    let now = unix_millis(SystemTime::now());
    let line = |name: &str, text: String| (name.to_owned(), text);
    let mut fields = Vec::new();
    // All simple fields are listed, including those of later releases.
    for (name, value) in client.json.as_object().into_iter().flatten() {
        let field = match (name.as_str(), value) {
            // The field `state` contains the same information as `connected`.
            ("connected", _) | (_, Value::Null | Value::Array(_) | Value::Object(_)) => continue,
            ("node", node) => line("node", cell(node)),
            ("since_at", at) => line("since", format_time_and_age(at.as_u64(), now)),
            ("queue_dropped_at", at) => {
                line("queue dropped last", format_time_and_age(at.as_u64(), now))
            }
            (
                "queue_age_seconds" | "queue_full_in_seconds" | "queue_drained_in_seconds",
                seconds,
            ) => {
                let name = name.trim_end_matches("_seconds").replace('_', " ");
                line(&name, cell(seconds.as_u64().map(age)))
            }
            (name, value) => line(&name.replace('_', " "), cell(value)),
        };
        fields.push(field);
    }
    let details = client.parse()?;
    if let Some(will) = details.session.will {
        fields.push(line("will", cell(will.topic)));
    }
    let mut out = format_fields(&[&fields]);
    let filters = iter::zip(details.subscriptions, details.subscription_details);
    let filters = Vec::from_iter(filters.map(|(filter, it)| [topic_cell(filter), cell(it.qos)]));
    if !filters.is_empty() {
        out += &format!("\n{}", format_table(["SUBSCRIPTION", "QOS"], &filters));
    }
    for disconnect in details.session.disconnects {
        let (cause, at) = (
            cell(disconnect.cause),
            format_time_and_age(Some(disconnect.at), now),
        );
        out += &format!("\nprevious disconnect: {cause}, {at}");
    }
    print(&(out.trim_end().to_owned() + "\n"))
}

/// Returns the field of the API for a column, and whether it is sorted in descending order by default.
fn sort_field(column: ClientColumn) -> (&'static str, bool) {
    match column {
        ClientColumn::In => ("received_per_second", true),
        ClientColumn::BytesIn => ("received_bytes_per_second", true),
        ClientColumn::Out => ("sent_per_second", true),
        ClientColumn::BytesOut => ("sent_bytes_per_second", true),
        ClientColumn::Queued => ("queued_messages", true),
        ClientColumn::Filters => ("subscription_count", true),
        ClientColumn::Since => ("since_at", true),
        ClientColumn::Client => ("client_id", false),
        ClientColumn::User => ("user", false),
        ClientColumn::Node => ("node", false),
    }
}

fn state_cell(client: &Client) -> String {
    if client.remote_connected == Some(Some(false)) {
        "remote-down".into()
    } else {
        cell(&client.state)
    }
}

/// Formats a time in milliseconds since 1970 as a date, followed by its age at `now`.
fn format_time_and_age(at: Option<u64>, now: u64) -> String {
    let Some(at) = at.filter(|at| *at > 0) else {
        return "unknown".into();
    };
    let age = age(now.saturating_sub(at) / 1000);
    format!("{} UTC ({age} ago)", format_utc(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_shown_as_dates() {
        let at = 1_798_098_901_000_u64;
        assert_eq!(
            format_time_and_age(Some(at), at + 300_000),
            "2026-12-24 07:55:01 UTC (5 min ago)"
        );
        assert_eq!(format_time_and_age(Some(0), at), "unknown");
    }
}
