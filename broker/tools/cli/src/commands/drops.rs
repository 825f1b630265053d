//! `dunlin drops`: lists refused logins and refused or dropped messages.

use dunlin_api::messages::{DROPS, Drops};
use dunlin_text::timestamps::time_of_day;

use crate::arguments::{ApiOptions, DropFilter};
use crate::commands::api_client::calls::call_and_show;
use crate::commands::output::{cell, missing_nodes, name_cell, topic_cell};
use crate::commands::table::format_table;
use crate::error::Result;

/// Runs `dunlin drops`. Prints one line per reason, with the time of its latest occurrence.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn drops(options: &ApiOptions, filter: &DropFilter) -> Result<()> {
    let request = DROPS
        .request()
        .with_optional("client", filter.client.as_ref())
        .with_optional("reason", filter.reason.as_ref())
        .with_optional("node", filter.node.as_ref())
        .with_optional("limit", filter.limit.as_ref());
    call_and_show(options, request, |answer| describe(answer, filter))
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
            cell(drop.node),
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
