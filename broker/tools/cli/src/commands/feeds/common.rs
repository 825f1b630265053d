//! Requests and output that `dunlin queues` and `dunlin streams` share. `kind` is `queue` or `stream`.

use std::time::SystemTime;

use dunlin_api::feeds::{Deleted, Partition, Summary};
use dunlin_api::operation::Operation;
use dunlin_text::display::{capitalize, format_bytes};
use dunlin_text::timestamps::unix_millis;
use serde::Serialize;
use serde_json::json;

use crate::arguments::{Deletion, FeedTarget};
use crate::commands::api_client::calls::call_and_show;
use crate::commands::output::{age, cell, count};
use crate::commands::table::{Column, format_fields, format_items};
use crate::error::Result;

/// Deletes a queue or stream.
pub fn delete(
    kind: &str,
    operation: Operation<(), Deleted>,
    deletion: &Deletion,
    fetch_message_count: fn(&FeedTarget) -> Result<String>,
) -> Result<()> {
    let Deletion {
        target,
        confirmation,
    } = deletion;
    let name = &target.name;
    if confirmation.should_prompt_user() {
        let contents = fetch_message_count(target)?;
        confirmation.ask(&format!("{contents} Delete it with all messages?"))?;
    }
    call_and_show(
        &target.api,
        operation.at(name),
        |Deleted { deleted, pending }| {
            let kind = capitalize(kind);
            if pending == Some(true) {
                format!(
                    "{kind} {name} deleted. Its messages are removed as soon as their node or its failover instance is up.\n"
                )
            } else {
                format!(
                    "{kind} {name} deleted with {}.\n",
                    count(deleted as usize, "message")
                )
            }
        },
    )
}

/// Returns a sentence about the stored messages, for a question before they are deleted.
pub fn describe_message_count(kind: &str, summary: &Summary, dead_letters: u64) -> String {
    let contents = describe_contents(summary, dead_letters);
    format!("{} {} has {contents}.", capitalize(kind), summary.name)
}

/// Describes what a deletion would remove, including what can't be counted now.
fn describe_contents(summary: &Summary, dead_letters: u64) -> String {
    if summary.node.is_none() {
        return "its messages on a node that is unavailable".into();
    }
    let mut contents = count(summary.messages as usize, "message");
    if dead_letters > 0 {
        contents += &format!(" and {}", count(dead_letters as usize, "dead letter"));
    }
    let partitions = summary.partitions.iter().flatten();
    let uncounted = partitions
        .filter(|partition| partition.node.is_none())
        .count();
    if uncounted > 0 {
        contents += &format!(
            ", not counting {}",
            count(uncounted, "unavailable partition")
        );
    }
    contents
}

/// Formats the fields of `summary`, `figures` and the settings in `definition`, one per line.
pub fn details(
    summary: &Summary,
    figures: &[(&str, String)],
    definition: impl Serialize,
) -> String {
    let common = [
        ("name", cell(&summary.name)),
        ("state", cell(&summary.state)),
        ("source", cell(&summary.source)),
        ("node", cell(&summary.node)),
        ("messages", cell(summary.messages)),
        ("size", size_cell(summary)),
        ("oldest message", oldest_cell(summary)),
        ("delivered", cell(summary.delivered)),
        ("dropped", cell(summary.dropped)),
    ];
    let state = [&common[..], figures].concat();
    let definition = json!(definition);
    let mut settings = Vec::new();
    for (name, value) in definition.as_object().into_iter().flatten() {
        let values = value
            .as_array()
            .map_or(std::slice::from_ref(value), |it| it);
        settings.push((
            name.as_str(),
            Vec::from_iter(values.iter().map(cell)).join(", "),
        ));
    }
    let mut out = format_fields(&[&state, &settings]);
    if let Some(partitions) = &summary.partitions {
        out += "\n";
        out += &partition_table(partitions);
    }
    out.extend(summary.partition_bytes.map(describe_share));
    out
}

/// Returns a line with the part of `max_bytes` that each partition has.
pub fn describe_share(bytes: u64) -> String {
    let share = format_bytes(bytes);
    format!("Each partition has a share of {share} of max_bytes.\n")
}

fn partition_table(partitions: &[Partition]) -> String {
    const COLUMNS: [Column<Partition>; 6] = [
        ("PARTITION", |partition| partition.index.to_string()),
        ("NODE", |partition| cell(&partition.node)),
        ("MESSAGES", |partition| cell(partition.messages)),
        ("SIZE", |partition| format_bytes(partition.bytes)),
        ("FIRST OFFSET", |partition| cell(partition.first_offset)),
        ("NEXT OFFSET", |partition| cell(partition.next_offset)),
    ];
    if partitions
        .iter()
        .any(|partition| partition.next_offset.is_some())
    {
        return format_items(COLUMNS, partitions);
    }
    let [without_offsets @ .., _, _] = COLUMNS;
    format_items(without_offsets, partitions)
}

pub fn size_cell(summary: &Summary) -> String {
    let size = format_bytes(summary.bytes);
    match summary.limit_bytes {
        Some(limit) => format!("{size} of {}", format_bytes(limit)),
        None => size,
    }
}

pub fn oldest_cell(summary: &Summary) -> String {
    let now = unix_millis(SystemTime::now());
    cell((summary.oldest_at).map(|at| age(now.saturating_sub(at) / 1000)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prompt_names_the_partitions_that_it_cannot_count() {
        let on = |node: Option<&str>| Partition {
            node: node.map(String::from),
            ..Partition::default()
        };
        let mut summary = Summary {
            node: Some("a".into()),
            messages: 2,
            partitions: Some(vec![on(Some("a")), on(Some("a"))]),
            ..Summary::default()
        };
        assert_eq!(describe_contents(&summary, 0), "2 messages");
        summary.partitions = Some(vec![on(Some("a")), on(None)]);
        assert_eq!(
            describe_contents(&summary, 1),
            "2 messages and 1 dead letter, not counting 1 unavailable partition"
        );
    }
}
