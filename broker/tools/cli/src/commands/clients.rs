//! `dunlin clients` and `dunlin client`: list clients with their rates, and describe one of them. Also disconnects
//! all clients that match a filter.

use std::iter;
use std::time::SystemTime;

use dunlin_api::clients::{
    CONFIRM, Client, Clients, DISCONNECT_MATCHING, Disconnected, LIST, Preview, SHOW,
};
use dunlin_api::{ApiRequest, ErrorCode};
use dunlin_text::timestamps::{format_utc, unix_millis};
use serde_json::Value;

use super::api_client::ApiClient;
use super::output::{
    age, cell, count, missing_nodes, name_cell, parse, print, print_and_continue, rate_cell,
    topic_cell, warning_lines,
};
use super::table::{Column, format_fields, format_items, format_table};
use crate::arguments::{
    ApiOptions, ClientColumn, ClientConditions, ClientFilter, ClientState, Confirmation,
};
use crate::error::{Result, format_err};

const COLUMNS: [Column<Client>; 11] = [
    ("CLIENT", |it| name_cell(&it.client_id)),
    ("STATE", |it| cell(&it.state)),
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
/// Columns that replace the rates if the list is sorted by a total.
const TOTALS: [Column<Client>; 4] = [
    ("TOTAL-IN", |it| cell(it.received)),
    ("TOTAL-BYTES-IN", |it| cell(it.received_bytes)),
    ("TOTAL-OUT", |it| cell(it.sent)),
    ("TOTAL-BYTES-OUT", |it| cell(it.sent_bytes)),
];

/// Runs `dunlin clients`. Prints a table of the clients.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn list(options: &ApiOptions, filter: &ClientFilter) -> Result<()> {
    let (sort, is_descending) = sort_field(filter.sort.unwrap_or(ClientColumn::Client));
    let is_ascending = is_descending == filter.reverse;
    let order = if is_ascending { "asc" } else { "desc" };
    let request = with_filter(LIST.request(), &filter.conditions, &filter.state)
        .with("sort", sort)
        .with("order", order);
    let answer = ApiClient::new(options)?.pages(&request, "clients", filter.limit)?;
    // A broker of release 0.5.0 shows no attributes, and ignores the parameters that it doesn't know.
    let is_new = |name: &str| !matches!(name, "search" | "user" | "address");
    let first = &answer.json["clients"][0];
    if (filter.state.uses_old_password || filter.conditions.parameters().any(|it| is_new(it.0)))
        && first.is_object()
        && first["attributes"].is_null()
    {
        return Err(format_err!(
            "the broker cannot apply this filter: update all nodes first"
        ));
    }
    answer.show(options, describe_list)
}

/// Runs `dunlin disconnect` with a filter.
///
/// # Errors
/// The broker cannot be reached or returned an error, the user has not confirmed, or clients may be left.
pub fn disconnect_matching(
    options: &ApiOptions,
    conditions: &ClientConditions,
    state: &ClientState,
    deletes_sessions: bool,
    confirmation: Confirmation,
) -> Result<()> {
    let request = with_filter(DISCONNECT_MATCHING.request(), conditions, state);
    let request = request.with_flag("session", deletes_sessions);
    let question = if deletes_sessions {
        "Disconnect them, and delete their sessions with all queued messages?"
    } else {
        "Disconnect them?"
    };
    let api = ApiClient::new(options)?;
    preview(&api, options, request.clone(), confirmation, question)?;
    let answer = api.ask(request.with(CONFIRM.name, true))?;
    // The preview has shown the warnings.
    answer.show(options, |done: Disconnected| {
        let mut out = format!("Disconnected {}", count(done.disconnected, "client"));
        if deletes_sessions {
            out += &format!(", and deleted {}", count(done.deleted, "session"));
        }
        out + ".\n"
    })?;
    let Disconnected {
        failed, missing, ..
    } = answer.parse()?;
    if !missing.is_empty() {
        let nodes = cell(missing.join(", "));
        return Err(format_err!(
            "no response from {nodes}: run the command again"
        ));
    }
    if failed > 0 {
        let sessions = count(failed, "session");
        return Err(format_err!(
            "cannot delete {sessions} now: run the command again"
        ));
    }
    Ok(())
}

/// Sends a bulk action without its confirmation, shows how many clients match, and asks `question`. Without a
/// terminal, only `--yes` confirms, because a mistyped filter can match a whole fleet.
///
/// # Errors
/// The broker cannot be reached or returned an error, or the user has not confirmed.
pub(crate) fn preview<R>(
    api: &ApiClient,
    options: &ApiOptions,
    request: ApiRequest<(), R>,
    confirmation: Confirmation,
    question: &str,
) -> Result<()> {
    let (status, answer) = api.attempt(request)?;
    if status.as_u16() != ErrorCode::ConfirmationRequired.status() {
        return answer.unless_error().map(drop);
    }
    let preview: Preview = parse(&answer.json)?;
    let mut counts = format!(
        "The filter matches {} ({} connected).\n",
        count(preview.matched, "client"),
        preview.connected
    );
    counts += &missing_nodes("response", &preview.missing);
    counts += &warning_lines(&preview.warnings.unwrap_or_default());
    if confirmation.should_prompt_user() {
        return confirmation.ask(&(counts + question));
    }
    if !confirmation.yes {
        return Err(format_err!(
            "nothing was changed; to continue, add --yes\n{}",
            counts.trim_end()
        ));
    }
    if !options.json {
        print_and_continue(&counts)?;
    }
    Ok(())
}

fn with_filter<R>(
    request: ApiRequest<(), R>,
    conditions: &ClientConditions,
    state: &ClientState,
) -> ApiRequest<(), R> {
    let name = state.state.as_deref();
    let name = name.map(|name| if name == "offline" { "away" } else { name });
    request
        .with_all(conditions.parameters())
        .with_optional("state", name)
        .with_flag("uses_old_password", state.uses_old_password)
        .with_optional("node", state.node.as_ref())
}

fn describe_list(answer: Clients) -> String {
    let mut columns = COLUMNS;
    if ["received", "received_bytes", "sent", "sent_bytes"].contains(&answer.sort.as_str()) {
        columns[COLUMNS.len() - TOTALS.len()..].copy_from_slice(&TOTALS);
    }
    let mut out = format_items(columns, &answer.clients);
    if answer.next.is_some() {
        let (shown, total) = (answer.clients.len(), answer.total);
        out +=
            &format!("{shown} of {total} shown; use --limit to show more or --search to filter\n");
    }
    for node in &answer.missing {
        out += &format!("No response from {}.\n", cell(node));
    }
    out + &warning_lines(&answer.warnings.unwrap_or_default())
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
    let labelled = details.session.client;
    for (kind, labels) in [
        ("attribute", labelled.attributes),
        ("property", labelled.properties),
    ] {
        for (name, value) in labels.unwrap_or_default() {
            fields.push(line(kind, cell(format!("{name}={value}"))));
        }
    }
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
    let missing = missing_nodes("response", &details.missing.unwrap_or_default());
    print(&format!("{}\n{missing}", out.trim_end()))
}

/// Returns the field of the API for a column, and whether it is sorted in descending order by default.
fn sort_field(column: ClientColumn) -> (&'static str, bool) {
    match column {
        ClientColumn::In => ("received_per_second", true),
        ClientColumn::BytesIn => ("received_bytes_per_second", true),
        ClientColumn::Out => ("sent_per_second", true),
        ClientColumn::BytesOut => ("sent_bytes_per_second", true),
        ClientColumn::TotalIn => ("received", true),
        ClientColumn::TotalBytesIn => ("received_bytes", true),
        ClientColumn::TotalOut => ("sent", true),
        ClientColumn::TotalBytesOut => ("sent_bytes", true),
        ClientColumn::Queued => ("queued_messages", true),
        ClientColumn::Filters => ("subscription_count", true),
        ClientColumn::Since => ("since_at", true),
        ClientColumn::Client => ("client_id", false),
        ClientColumn::User => ("user", false),
        ClientColumn::Node => ("node", false),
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
