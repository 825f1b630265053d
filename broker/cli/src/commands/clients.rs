//! `dunlin clients` and `dunlin client`: list clients with their rates, and describe one of them.

use std::time::SystemTime;

use dunlin_text::percent::encode;
use dunlin_text::timestamps::{format_utc, unix_millis};
use serde_json::Value;

use super::api_client::{ApiClient, with_query};
use super::output::{cell, name_cell, rate_cell, topic_cell};
use super::table::format_table;
use crate::arguments::{ApiOptions, ClientColumn, ClientFilter};

/// Maximum number of clients that the API returns for one request.
const PAGE_MAX: usize = 1000;

/// Runs `dunlin clients`. Returns a table of the clients.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn list(options: &ApiOptions, filter: &ClientFilter) -> Result<String, String> {
    let answer = fetch(&ApiClient::new(options)?, filter)?;
    if options.json {
        return Ok(format!("{answer}\n"));
    }
    let rows: Vec<_> = entries(&answer["clients"]).map(row).collect();
    let titles = [
        "CLIENT",
        "STATE",
        "NODE",
        "USER",
        "ADDRESS",
        "FILTERS",
        "QUEUED",
        "IN/S",
        "BYTES-IN/S",
        "OUT/S",
        "BYTES-OUT/S",
    ];
    let mut out = format_table(titles, &rows);
    if answer["next"].is_string() {
        let (shown, total) = (rows.len(), &answer["total"]);
        out +=
            &format!("{shown} of {total} shown; use --limit to show more or --search to filter\n");
    }
    for node in entries(&answer["missing"]) {
        let name = cell(node);
        out += &if entries(&answer["cannot_sort"]).any(|other| other == node) {
            format!("Without the clients of {name}, whose version cannot sort them.\n")
        } else {
            format!("No response from {name}.\n")
        };
    }
    Ok(out)
}

/// Runs `dunlin client`. Returns the details of a client.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn details(options: &ApiOptions, client_id: &str) -> Result<String, String> {
    let client = ApiClient::new(options)?.get(&format!("clients/{}", encode(client_id)))?;
    if options.json {
        return Ok(format!("{client}\n"));
    }
    let now = unix_millis(SystemTime::now());
    let line = |name: &str, text: String| format!("{name:<27}{text}\n");
    let mut out = String::new();
    for (name, value) in client.as_object().into_iter().flatten() {
        out += &match (name.as_str(), value) {
            // The field `state` contains the same information as `connected`.
            ("connected", _) | (_, Value::Null | Value::Array(_) | Value::Object(_)) => continue,
            ("since_at", at) => line("since", moment(at, now)),
            ("queue_dropped_at", at) => line("queue dropped last", moment(at, now)),
            (name, value) => line(&name.replace('_', " "), cell(value)),
        };
    }
    let will = &client["will"]["topic"];
    if will.is_string() {
        out += &line("will", cell(will));
    }
    // Brokers of version 0.1 return the subscription details in `subscriptions`.
    let subscriptions = client.get("subscription_details");
    let subscriptions = subscriptions.unwrap_or(&client["subscriptions"]);
    let filters: Vec<_> = entries(subscriptions).map(subscription_row).collect();
    if !filters.is_empty() {
        out += &format!("\n{}", format_table(["SUBSCRIPTION", "QOS"], &filters));
    }
    for disconnect in entries(&client["disconnects"]) {
        let (cause, at) = (cell(&disconnect["cause"]), moment(&disconnect["at"], now));
        out += &format!("\nprevious disconnect: {cause}, {at}");
    }
    Ok(out.trim_end().to_owned() + "\n")
}

/// Requests pages until the limit is reached or all clients are listed. Returns the last page with the clients of all
/// pages.
fn fetch(api: &ApiClient, filter: &ClientFilter) -> Result<Value, String> {
    let (sort, is_descending) = sort_field(filter.sort.unwrap_or(ClientColumn::Client));
    let order = if is_descending == filter.reverse {
        "asc"
    } else {
        "desc"
    };
    // Brokers of version 0.1 reject the parameters, so the default order is requested without them.
    let is_sorted = (sort, order) != ("client_id", "asc");
    let state = filter.state.as_deref();
    let state = state.map(|state| if state == "offline" { "away" } else { state });
    let mut clients = Vec::new();
    let mut page = Value::Null;
    while clients.len() < filter.limit {
        let limit = (filter.limit - clients.len()).min(PAGE_MAX).to_string();
        let parameters = [
            ("search", filter.search.as_deref()),
            ("state", state),
            ("node", filter.node.as_deref()),
            ("sort", is_sorted.then_some(sort)),
            ("order", is_sorted.then_some(order)),
            ("limit", Some(limit.as_str())),
            ("after", page["next"].as_str()),
        ];
        page = api.get(&with_query("clients", &parameters))?;
        clients.extend(entries(&page["clients"]).cloned());
        if page["next"].is_null() {
            break;
        }
    }
    page["clients"] = clients.into();
    Ok(page)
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

fn row(client: &Value) -> [String; 11] {
    let state = if client["remote_connected"] == false {
        "remote-down".into()
    } else {
        cell(&client["state"])
    };
    [
        name_cell(&client["client_id"]),
        state,
        cell(&client["node"]),
        name_cell(&client["user"]),
        cell(&client["address"]),
        cell(&client["subscription_count"]),
        cell(&client["queued_messages"]),
        rate_cell(&client["received_per_second"]),
        rate_cell(&client["received_bytes_per_second"]),
        rate_cell(&client["sent_per_second"]),
        rate_cell(&client["sent_bytes_per_second"]),
    ]
}

fn subscription_row(subscription: &Value) -> [String; 2] {
    let filter = subscription["filter"].as_str().unwrap_or_default();
    let filter = match subscription["shared"].as_str() {
        Some(group) => format!("$share/{group}/{filter}"),
        None => filter.to_owned(),
    };
    [topic_cell(&filter.into()), cell(&subscription["qos"])]
}

fn entries(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Formats a time in milliseconds since 1970 as a date, followed by its age at `now`.
fn moment(at: &Value, now: u64) -> String {
    let Some(at) = at.as_u64().filter(|at| *at > 0) else {
        return "unknown".into();
    };
    let age = now.saturating_sub(at) / 1000;
    let age = match age {
        0..120 => format!("{age} s"),
        120..7200 => format!("{} min", age / 60),
        7200..172_800 => format!("{} h", age / 3600),
        _ => format!("{} d", age / 86_400),
    };
    format!("{} UTC ({age} ago)", format_utc(at))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn times_are_shown_as_dates() {
        let at = 1_798_098_901_000_u64;
        assert_eq!(
            moment(&json!(at), at + 300_000),
            "2026-12-24 07:55:01 UTC (5 min ago)"
        );
        assert_eq!(moment(&json!(0), at), "unknown");
    }
}
