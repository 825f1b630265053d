//! `dunlin topics` and `dunlin topic`: topics with their rates and values.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use dunlin_text::display::format_thousands;
use serde_json::Value;

use super::api_client::{ApiClient, with_query};
use super::live::{follow, payload, time_of_day};
use super::output::{cell, name_cell, print, topic_cell};
use super::screen::Screen;
use super::table::{format_table, shorten};
use crate::arguments::{ApiOptions, TopicListOptions};

/// Maximum number of topics that the live view remembers, and that it shows if the terminal has enough lines.
const MAX_LIVE_TOPICS: usize = 10_000;
const MAX_LIVE_ROWS: usize = 200;
/// Maximum length of topics in the live view, which leaves room for values on a terminal with 80 columns.
const LIVE_TOPIC_WIDTH: usize = 50;
/// Maximum length of values in tables, in characters.
const VALUE_WIDTH: usize = 200;
/// Default number of topics in a list, and maximum number per request.
const DEFAULT_LIMIT: usize = 100;
const PAGE_LIMIT: usize = 1000;

/// Runs `dunlin topics`: a list if `list` has any option, and otherwise a live view.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn topics(
    options: &ApiOptions,
    filter: Option<&str>,
    list: &TopicListOptions,
) -> Result<(), String> {
    let api = ApiClient::new(options)?;
    if *list == TopicListOptions::default() {
        return watch(&api, filter, options.json);
    }
    let answer = fetch_list(&api, filter, list)?;
    if options.json {
        return print(&format!("{answer}\n"));
    }
    print(&(format_list(&answer) + &notes(&answer)))
}

/// Runs `dunlin topic`. Prints the rates, the retained message and the recent values of a topic.
///
/// # Errors
/// The broker cannot be reached or returned an error.
pub fn topic(options: &ApiOptions, name: &str) -> Result<(), String> {
    let path = with_query("topics/values", &[("topic", Some(name))]);
    let answer = ApiClient::new(options)?.get(&path)?;
    if options.json {
        return print(&format!("{answer}\n"));
    }
    let mut out = format!(
        "Estimated rate: {} messages/s, {} bytes/s\n",
        rate(&answer["messages_per_second"]),
        rate(&answer["bytes_per_second"])
    );
    if !answer["retained"].is_null() {
        out += &format!("Retained: {}\n", value_cell(&answer["retained"]));
    }
    let values = answer["values"].as_array().into_iter().flatten();
    let rows: Vec<_> = values
        .map(|value| {
            [
                time_of_day(&value["at"]),
                name_cell(&value["client_id"]),
                cell(&value["qos"]),
                value_cell(value),
            ]
        })
        .collect();
    out += &if rows.is_empty() {
        "No recent messages.\n".into()
    } else {
        format_table(["TIME (UTC)", "CLIENT", "QOS", "VALUE"], &rows)
    };
    print(&(out + &notes(&answer)))
}

/// On a terminal, shows the latest messages of the topics with the most messages. Otherwise prints the latest message
/// of each topic that has new ones.
fn watch(api: &ApiClient, filter: Option<&str>, json: bool) -> Result<(), String> {
    const TITLES: [&str; 3] = ["TOPIC", "MESSAGES", "LATEST"];
    let path = with_query("topics", &[("filter", filter)]);
    let screen = if json { None } else { Screen::open() };
    if let Some(screen) = &screen {
        screen.show(&format_table(TITLES, &[]))?;
    }
    let mut known: BTreeMap<String, (u64, String)> = BTreeMap::new();
    follow(api, &path, json, |event| {
        let messages = event.data.as_array().into_iter().flatten();
        let messages = messages.map(|message| (cell(&message["topic"]), message));
        let Some(screen) = &screen else {
            let sorted = messages.collect::<BTreeMap<_, _>>().into_iter();
            let lines = sorted.map(|(topic, message)| format!("{topic} {}\n", payload(message)));
            return Ok(Some(lines.collect()));
        };
        for (topic, message) in messages {
            if known.len() < MAX_LIVE_TOPICS || known.contains_key(&topic) {
                let count = message["count"].as_u64().unwrap_or(0);
                known.insert(topic, (count, value_cell(message)));
            }
        }
        let mut busiest: Vec<_> = known.iter().collect();
        busiest.sort_by_key(|(_, (count, _))| Reverse(*count));
        let rows = busiest.into_iter().take(MAX_LIVE_ROWS);
        let rows = rows.map(|(topic, (count, value))| {
            let topic = shorten(topic.clone(), LIVE_TOPIC_WIDTH);
            [topic, count.to_string(), value.clone()]
        });
        screen.show(&format_table(TITLES, &rows.collect::<Vec<_>>()))?;
        Ok(None)
    })
}

/// Requests pages of topics until the limit is reached. Returns the last response, with the topics of all pages.
fn fetch_list(
    api: &ApiClient,
    filter: Option<&str>,
    list: &TopicListOptions,
) -> Result<Value, String> {
    let route = match list.tree {
        Some(_) => "topics/tree",
        None => "topics/list",
    };
    let limit = list.limit.map_or(DEFAULT_LIMIT, |limit| limit as usize);
    let (mut topics, mut after) = (Vec::new(), None);
    loop {
        let page_limit = (limit - topics.len()).min(PAGE_LIMIT).to_string();
        let parameters = [
            ("filter", filter),
            ("search", list.search.as_deref()),
            ("prefix", list.tree.as_deref()),
            ("sort", list.sort.as_deref()),
            ("limit", Some(page_limit.as_str())),
            ("after", after.as_deref()),
        ];
        let mut page = api.get(&with_query(route, &parameters))?;
        topics.extend(page["topics"].as_array().into_iter().flatten().cloned());
        after = page["next"].as_str().map(str::to_owned);
        if after.is_none() || topics.len() >= limit {
            page["topics"] = topics.into();
            return Ok(page);
        }
    }
}

fn format_list(answer: &Value) -> String {
    let topics = answer["topics"].as_array().into_iter().flatten();
    let rows: Vec<_> = topics
        .map(|topic| {
            let mut name = topic_cell(&topic["topic"]);
            match topic["subtopics"].as_u64().unwrap_or(0) {
                0 => {}
                1 => name += "/ (1 topic)",
                count => name += &format!("/ ({} topics)", format_thousands(count)),
            }
            let is_retained = topic["retained"] == true;
            [
                name,
                rate(&topic["messages_per_second"]),
                rate(&topic["bytes_per_second"]),
                if is_retained { "yes" } else { "no" }.to_owned(),
                value_cell(&topic["value"]),
            ]
        })
        .collect();
    if rows.is_empty() {
        return "No matching topics.\n".into();
    }
    let titles = ["TOPIC", "MESSAGES/S", "BYTES/S", "RETAINED", "VALUE"];
    format!(
        "{}{} of {} shown. Rates are estimates.\n",
        format_table(titles, &rows),
        format_thousands(rows.len() as u64),
        format_thousands(answer["total"].as_u64().unwrap_or(0))
    )
}

/// Returns lines that explain why a response may be incomplete.
fn notes(answer: &Value) -> String {
    let mut notes = String::new();
    if answer["history_enabled"] == false {
        notes += "Rates and recent values are disabled (admin.topic_history_bytes).\n";
    } else if answer["history_full"] == true {
        notes += "The least recently used topics were forgotten (admin.topic_history_bytes).\n";
    }
    let missing = answer["missing"].as_array().into_iter().flatten();
    let missing: Vec<_> = missing.map(cell).collect();
    if !missing.is_empty() {
        notes += &format!("No rates and recent values from {}.\n", missing.join(", "));
    }
    notes
}

fn rate(value: &Value) -> String {
    match value.as_f64().unwrap_or(0.0) {
        rate if rate > 0.0 && rate < 10.0 => format!("{rate:.1}"),
        rate => format!("{rate:.0}"),
    }
}

/// Formats a payload for a table: summarises binary data, and cuts long text.
fn value_cell(message: &Value) -> String {
    if message.is_null() {
        return "-".into();
    }
    let bytes = message["bytes"].as_u64().unwrap_or(0);
    let is_binary = |text: &str| text.contains(|c: char| c.is_control() && !c.is_whitespace());
    let Some(text) = message["payload"].as_str().filter(|text| !is_binary(text)) else {
        let unit = if bytes == 1 { "byte" } else { "bytes" };
        return format!("({} {unit}, binary)", format_thousands(bytes));
    };
    if text.is_empty() {
        return "(empty)".into();
    }
    let line = payload(message);
    let shown: String = line.chars().take(VALUE_WIDTH).collect();
    if shown.len() < line.len() || (text.len() as u64) < bytes {
        format!("{shown}... ({} bytes)", format_thousands(bytes))
    } else {
        shown
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn binary_payloads_are_summarised_and_long_ones_cut() {
        let text = |text: &str| value_cell(&json!({ "payload": text, "bytes": text.len() }));
        assert_eq!(text("{\n\"price\":1.10}"), "{ \"price\":1.10}");
        assert_eq!(text(&"\0".repeat(900)), "(900 bytes, binary)");
        assert_eq!(text(""), "(empty)");
        let cut = format!("{}... (1,500 bytes)", "x".repeat(VALUE_WIDTH));
        assert_eq!(text(&"x".repeat(1500)), cut);
        let invalid = json!({ "payload_base64": "/w==", "bytes": 1 });
        assert_eq!(value_cell(&invalid), "(1 byte, binary)");
    }
}
