//! `dunlin topics` and `dunlin topic`: topics with their rates and values.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use dunlin_api::messages::{Payload, Sparkplug, SparkplugMetric};
use dunlin_api::topics::{LIST, TREE, Topic, TopicEvent, TopicValues, Topics, VALUES, WATCH};
use dunlin_text::display::format_thousands;
use dunlin_text::timestamps::time_of_day;

use super::api_client::ApiClient;
use super::api_client::calls::call_and_show;
use super::live::{follow, format_payload_on_one_line};
use super::output::{cell, missing_nodes, name_cell, print, topic_cell};
use super::screen::Screen;
use super::table::{Column, format_items, format_table, shorten};
use crate::arguments::{ApiOptions, TopicListOptions};
use crate::error::Result;

/// Maximum number of topics that the live view remembers.
const MAX_LIVE_TOPICS: usize = 10_000;
/// Maximum number of topics that the live view shows, if the terminal has enough lines.
const MAX_LIVE_ROWS: usize = 200;
/// Maximum length of topics in the live view, which leaves room for values on a terminal with 80 columns.
const LIVE_TOPIC_WIDTH: usize = 50;
/// Maximum length of values in tables, in characters.
const VALUE_WIDTH: usize = 200;
/// Default number of topics in a list.
const DEFAULT_LIMIT: usize = 100;

const METRIC_COLUMNS: [Column<SparkplugMetric>; 3] = [
    ("METRIC", |it| topic_cell(it.label())),
    ("TYPE", |it| cell(&it.data_type)),
    ("VALUE", |it| shorten(cell(&it.value), VALUE_WIDTH)),
];

/// Runs `dunlin topics`: a list if `list` has any option, and otherwise a live view.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn topics(options: &ApiOptions, filter: Option<&str>, list: &TopicListOptions) -> Result<()> {
    let api = ApiClient::new(options)?;
    if *list == TopicListOptions::default() {
        return watch(&api, filter, options.json);
    }
    let request = match &list.tree {
        Some(prefix) => TREE.request().with("prefix", prefix),
        None => LIST
            .request()
            .with_optional("filter", filter)
            .with_optional("search", list.search.as_ref()),
    };
    let request = request.with_optional("sort", list.sort.as_ref());
    let limit = list.limit.map_or(DEFAULT_LIMIT, |limit| limit as usize);
    let answer = api.pages(&request, "topics", limit)?;
    answer.show(options, |answer: Topics| {
        format_list(&answer)
            + &incompleteness_notes(answer.history_enabled, answer.history_full, &answer.missing)
    })
}

/// Runs `dunlin topic`. Prints the rates, the retained message and the recent values of a topic.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn topic(options: &ApiOptions, name: &str) -> Result<()> {
    call_and_show(options, VALUES.request().with("topic", name), format_values)
}

fn format_values(answer: TopicValues) -> String {
    let [messages, bytes] = [answer.messages_per_second, answer.bytes_per_second].map(format_rate);
    let mut out = format!("Estimated rate: {messages} messages/s, {bytes} bytes/s\n");
    if let Some(value) = &answer.retained {
        out += &format!("Retained: {}\n", value_cell(&value.content, value.bytes));
    }
    // If the latest message was retained, show the Sparkplug metrics of the retained message instead, because the topic
    // history may have only the start of the payload.
    let latest = answer
        .values
        .first()
        .filter(|it| !(it.retain && answer.retained.is_some()));
    if let Some(latest) = latest.or(answer.retained.as_ref())
        && let Some(sparkplug) = &latest.content.sparkplug
    {
        out += &format!("\n{}\n", format_metrics(sparkplug));
    }
    let rows = answer.values.into_iter().map(|value| {
        [
            time_of_day(value.at.unwrap_or(0)),
            name_cell(value.client_id),
            cell(value.qos),
            value_cell(&value.content, value.bytes),
        ]
    });
    let rows: Vec<_> = rows.collect();
    out += &if rows.is_empty() {
        "No recent messages.\n".into()
    } else {
        format_table(["TIME (UTC)", "CLIENT", "QOS", "VALUE"], &rows)
    };
    out + &incompleteness_notes(answer.history_enabled, false, &answer.missing)
}

/// Formats the metrics of a topic's latest Sparkplug message.
fn format_metrics(sparkplug: &Sparkplug) -> String {
    if let Some(error) = &sparkplug.error {
        return format!("Latest message: {}\n", cell(error));
    }
    let mut out = format_items(METRIC_COLUMNS, &sparkplug.metrics);
    if sparkplug.truncated {
        out += "Only the first metrics are available.\n";
    }
    if sparkplug.metrics.iter().any(|it| it.data_type.is_none()) {
        out += "Types are missing without a birth certificate, so integers appear unsigned.\n";
    }
    out
}

/// On a terminal, shows the latest messages of the topics with the most messages. Otherwise prints the latest message
/// of each topic that has new ones.
fn watch(api: &ApiClient, filter: Option<&str>, json: bool) -> Result<()> {
    const TITLES: [&str; 3] = ["TOPIC", "MESSAGES", "LATEST"];
    let request = WATCH.request().with_optional("filter", filter);
    let screen = if json { None } else { Screen::open() };
    if let Some(screen) = &screen {
        screen.show(&format_table(TITLES, &[]))?;
    }
    let mut known: BTreeMap<String, (u64, String)> = BTreeMap::new();
    follow(api, &request, json, |TopicEvent::Topics(messages)| {
        let messages = messages.into_iter().map(|it| (cell(&it.topic), it));
        let Some(screen) = &screen else {
            let sorted = messages.collect::<BTreeMap<_, _>>().into_iter();
            let lines = sorted.map(|(topic, it)| {
                format!("{topic} {}\n", format_payload_on_one_line(&it.content))
            });
            return print(&lines.collect::<String>());
        };
        for (topic, message) in messages {
            if known.len() < MAX_LIVE_TOPICS || known.contains_key(&topic) {
                let value = value_cell(&message.content, message.bytes);
                known.insert(topic, (message.count, value));
            }
        }
        let mut busiest: Vec<_> = known.iter().collect();
        busiest.sort_by_key(|(_, (count, _))| Reverse(*count));
        let rows = busiest.into_iter().take(MAX_LIVE_ROWS);
        let rows = rows.map(|(topic, (count, value))| {
            let topic = shorten(topic.clone(), LIVE_TOPIC_WIDTH);
            [topic, count.to_string(), value.clone()]
        });
        screen.show(&format_table(TITLES, &rows.collect::<Vec<_>>()))
    })
}

fn format_list(answer: &Topics) -> String {
    let row = |topic: &Topic| {
        let mut name = topic_cell(&topic.topic);
        match topic.subtopics {
            0 => {}
            1 => name += "/ (1 topic)",
            count => name += &format!("/ ({} topics)", format_thousands(count as u64)),
        }
        let value = topic.value.as_ref();
        [
            name,
            format_rate(topic.messages_per_second),
            format_rate(topic.bytes_per_second),
            if topic.retained { "yes" } else { "no" }.to_owned(),
            value.map_or("-".into(), |it| value_cell(&it.content, it.bytes)),
        ]
    };
    let rows: Vec<_> = answer.topics.iter().map(row).collect();
    if rows.is_empty() {
        return "No matching topics.\n".into();
    }
    let titles = ["TOPIC", "MESSAGES/S", "BYTES/S", "RETAINED", "VALUE"];
    format!(
        "{}{} of {} shown. Rates are estimates.\n",
        format_table(titles, &rows),
        format_thousands(rows.len() as u64),
        format_thousands(answer.total as u64)
    )
}

/// Returns lines that explain why a response may be incomplete.
fn incompleteness_notes(has_history: bool, is_history_full: bool, missing: &[String]) -> String {
    let mut notes = String::new();
    if !has_history {
        notes += "Rates and recent values are disabled (admin.topic_history_bytes).\n";
    } else if is_history_full {
        notes += "The least recently used topics were forgotten (admin.topic_history_bytes).\n";
    }
    notes + &missing_nodes("rates and recent values", missing)
}

fn format_rate(per_second: f64) -> String {
    match per_second {
        rate if rate > 0.0 && rate < 10.0 => format!("{rate:.1}"),
        rate => format!("{rate:.0}"),
    }
}

/// Formats a payload of `bytes` bytes for a table: lists Sparkplug metrics, summarises other binary data, and cuts long text.
fn value_cell(content: &Payload, bytes: usize) -> String {
    let size = format_thousands(bytes as u64);
    let cut = |line: String, is_incomplete: bool| {
        let shown: String = line.chars().take(VALUE_WIDTH).collect();
        if shown.len() < line.len() || is_incomplete {
            format!("{shown}... ({size} bytes)")
        } else {
            shown
        }
    };
    if let Some(sparkplug) = content.sparkplug.as_ref().filter(|it| it.error.is_none()) {
        if sparkplug.metrics.is_empty() && !sparkplug.truncated {
            return "(no metrics)".into();
        }
        let pair = |it: &SparkplugMetric| format!("{}={}", it.label(), it.value);
        let pairs: Vec<_> = sparkplug.metrics.iter().map(pair).collect();
        return cut(cell(pairs.join(", ")), sparkplug.truncated);
    }
    let is_binary = |text: &str| text.contains(|c: char| c.is_control() && !c.is_whitespace());
    let Some(text) = content.payload.as_deref().filter(|text| !is_binary(text)) else {
        let unit = if bytes == 1 { "byte" } else { "bytes" };
        return format!("({size} {unit}, binary)");
    };
    if text.is_empty() {
        return "(empty)".into();
    }
    cut(format_payload_on_one_line(content), text.len() < bytes)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn binary_payloads_are_summarised_and_long_ones_cut() {
        let content = |json| serde_json::from_value(json).expect("a payload");
        let text = |text: &str| value_cell(&content(json!({ "payload": text })), text.len());
        assert_eq!(text("{\n\"price\":1.10}"), "{ \"price\":1.10}");
        assert_eq!(text(&"\0".repeat(900)), "(900 bytes, binary)");
        assert_eq!(text(""), "(empty)");
        let cut = format!("{}... (1,500 bytes)", "x".repeat(VALUE_WIDTH));
        assert_eq!(text(&"x".repeat(1500)), cut);
        let invalid = content(json!({ "payload_base64": "/w==" }));
        assert_eq!(value_cell(&invalid, 1), "(1 byte, binary)");
    }
}
