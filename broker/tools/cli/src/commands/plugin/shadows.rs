//! `dunlin plugin shadows`: lists the requests that shadow plugins would treat differently.

use dunlin_api::operations::shadows::{LIST, Shadow, ShadowDifference, Shadows};
use dunlin_text::timestamps::format_utc;

use crate::arguments::ApiOptions;
use crate::commands::api_client::calls::call_and_show;
use crate::commands::output::{cell, count, missing_nodes, name_cell, topic_cell};
use crate::commands::table::{Column, format_items};
use crate::error::Result;

const COLUMNS: [Column<ShadowDifference>; 7] = [
    ("CLIENT", |row| name_cell(&row.client_id)),
    ("USER", |row| name_cell(&row.user)),
    ("ACTION", |row| cell(&row.action)),
    ("TOPIC", |row| topic_cell(&row.topic)),
    ("COUNT", |row| cell(row.count)),
    ("ACTIVE", |row| cell(&row.active)),
    ("SHADOW", |row| cell(&row.shadow)),
];

/// Runs `dunlin plugin shadows`.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn shadows(options: &ApiOptions) -> Result<()> {
    call_and_show(options, LIST, |answer: Shadows| {
        let mut text = Vec::from_iter(answer.shadows.iter().map(describe)).join("\n");
        if text.is_empty() {
            text += "No shadow plugin is running. Start one with `dunlin plugin deploy FILE --shadow`.\n";
        }
        text + &missing_nodes("response", &answer.missing)
    })
}

fn describe(shadow: &Shadow) -> String {
    let mut text = format!(
        "{} shadows {} on {} since {}: {} compared, {} different, {} skipped\n",
        cell(&shadow.name),
        cell(&shadow.shadows),
        count(shadow.nodes.len(), "node"),
        format_utc(shadow.since),
        shadow.compared,
        shadow.different,
        shadow.skipped,
    );
    if !shadow.differences.is_empty() {
        text += &format_items(COLUMNS, &shadow.differences);
    }
    if shadow.omitted > 0 {
        let omitted = count(shadow.omitted as usize, "more occurrence");
        text += &format!("The list has no room for {omitted}.\n");
    }
    text
}
