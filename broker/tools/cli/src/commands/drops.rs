//! `dunlin drops`: lists refused logins and refused or dropped messages.

use dunlin_api::messages::Drops;

use crate::arguments::{ApiOptions, DropFilter};
use crate::commands::api_client::{ApiClient, with_query};
use crate::commands::live::time_of_day;
use crate::commands::output::{cell, missing_nodes, name_cell, node_cell, show, topic_cell};
use crate::commands::table::format_table;
use crate::error::Result;

/// Runs `dunlin drops`. Prints one line per reason, with the time of its latest occurrence.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn drops(options: &ApiOptions, filter: &DropFilter) -> Result<()> {
    let parameters = [
        ("client", filter.client.as_deref()),
        ("reason", filter.reason.as_deref()),
        ("node", filter.node.as_deref()),
        ("limit", filter.limit.as_deref()),
    ];
    let answer = ApiClient::new(options)?.get(&with_query("drops", &parameters))?;
    show(options, &answer, |answer| describe(answer, filter))
}

fn describe(answer: Drops, filter: &DropFilter) -> String {
    let rows = answer.drops.into_iter().map(|drop| {
        [
            time_of_day(drop.at),
            name_cell(drop.client_id),
            topic_cell(drop.topic),
            cell(drop.count),
            cell(drop.reason),
            name_cell(drop.user),
            cell(drop.address),
            node_cell(drop.node),
            cell(drop.text),
        ]
    });
    let rows: Vec<_> = rows.collect();
    let titles = [
        "TIME", "CLIENT", "TOPIC", "COUNT", "WHAT", "USER", "ADDRESS", "NODE", "WHY",
    ];
    let mut out = if !rows.is_empty() {
        format_table(titles, &rows)
    } else if filter.client.is_some() || filter.reason.is_some() {
        "No entry matches the filter.\n".to_owned()
    } else {
        "Nothing was dropped or refused.\n".to_owned()
    };
    let shown = rows.len() as u64;
    if let Some(total) = answer.total.filter(|total| *total > shown) {
        out += &format!(
            "{shown} of {total} shown; use --limit to show more, or --client and --reason to filter\n"
        );
    }
    if let omitted @ 1.. = answer.omitted {
        out += &format!("The list is full: {omitted} occurrences are not listed.\n");
    }
    out + &missing_nodes("response", &answer.missing)
}
