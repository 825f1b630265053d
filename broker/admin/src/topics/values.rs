//! `topics/values`: recent values of a topic, with their times and publishers.

use std::cmp::Reverse;

use dunlin_topic::TopicName;
use serde_json::{Value, json};

use super::value::{self, rounded};
use crate::call::Call;
use crate::http::parameter::{LIMIT, Parameter, ParameterType};
use crate::http::reply::{self, Reply};
use crate::peers::replies::NodeReplies;
use crate::route::Route;

/// Number of bytes that the response contains of the retained payload.
const RETAINED_PAYLOAD_BYTES: usize = 64 * 1024;

pub const ROUTES: &[Route] = &[Route::get(
    "topics/values",
    "Recent values of a topic, newest first, with its estimated rates and its retained message",
    |call| Box::pin(async move { values(&call) }),
)
.with_parameters(&[
    Parameter::new("topic", ParameterType::Topic, "Name of the topic").required(),
    LIMIT,
])
.on_all_nodes(merge)];

fn values(call: &Call) -> Reply {
    let (admin, name) = (&call.admin, call.text("topic").unwrap_or_default());
    let table = admin.topic_history.table();
    let (entry, now) = (table.get(name), admin.router.now().wall);
    let rate = entry.map(|entry| entry.window.rate(now));
    let rate = rate.unwrap_or_default();
    let values = entry.into_iter();
    let values = values.flat_map(|entry| entry.earlier.iter().chain([&entry.latest]).rev());
    let values = values.map(|recent| value::recent(&admin.name, recent));
    // The node that merges the replies has the retained message itself.
    let topic = TopicName::new_bounded(name, usize::MAX).ok();
    let topic = topic.filter(|_| !call.caller.is_node);
    let retained = topic.and_then(|topic| admin.router.retained_message(topic));
    reply::json(&json!({
        "topic": name,
        "messages_per_second": rate.messages,
        "bytes_per_second": rate.bytes,
        "values": values.take(call.limit()).collect::<Vec<_>>(),
        "retained": retained.map(|message| value::retained(&message, RETAINED_PAYLOAD_BYTES)),
        "history_enabled": admin.topic_history.is_enabled(),
    }))
}

fn merge(answers: NodeReplies) -> Reply {
    let mut missing = answers.missing;
    let mut parts = Vec::new();
    for reply in answers.replies {
        if reply.status.is_success() && reply.value.is_object() {
            parts.push(reply.value);
        } else {
            // Nodes of version 0.1 have no topic history.
            missing.push(reply.node);
        }
    }
    missing.sort();
    let mut whole = parts.first().cloned().unwrap_or_else(|| json!({}));
    for field in ["messages_per_second", "bytes_per_second"] {
        let rates = parts.iter().filter_map(|part| part[field].as_f64());
        whole[field] = rounded(rates.sum()).into();
    }
    let lists = parts.iter().filter_map(|part| part["values"].as_array());
    let mut values: Vec<&Value> = lists.flatten().collect();
    values.sort_by_key(|value| Reverse(value["at"].as_u64()));
    values.truncate(answers.limit);
    whole["values"] = json!(values);
    whole["missing"] = missing.into();
    reply::json(&whole)
}
