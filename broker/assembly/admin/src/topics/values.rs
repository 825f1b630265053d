//! `topics/values`: recent values of a topic, with their times and publishers.

use std::cmp::Reverse;

use dunlin_api::merge::Merge;
use dunlin_api::topics::TopicValues;
use dunlin_topic::TopicName;

use super::value::{self, rounded};
use crate::call::Call;
use crate::http::reply::Answer;
use crate::messages::numbers;
use crate::messages::retained::{fetch, get_unexpired};
use crate::messages::sparkplug::Decoder;
use crate::peers::replies::NodeReplies;
use crate::tenant_scope;

/// Maximum number of bytes of the retained payload in the response.
const RETAINED_PAYLOAD_BYTES: usize = 64 * 1024;

pub async fn values(call: &Call) -> Answer<TopicValues> {
    let (admin, name) = (&call.admin, call.text("topic").unwrap_or_default());
    tenant_scope::check_name(&call.caller, name)?;
    if !call.caller.is_node {
        fetch(&admin.router, name).await?;
    }
    let table = admin.topic_history.table();
    let (entry, now) = (table.get(name), admin.router.now().wall);
    let rate = entry.map(|entry| entry.window.rate(now));
    let rate = rate.unwrap_or_default();
    let values = entry.into_iter();
    let values = values.flat_map(|entry| entry.earlier.iter().chain([&entry.latest]).rev());
    let values = values
        .map(|recent| value::from_topic_history(&admin.name, recent, admin.router.read_clock()));
    // Leave out the retained message in replies to other nodes, because the asking node adds it.
    let topic = TopicName::new_bounded(name, usize::MAX).ok();
    let topic = topic.filter(|_| !call.caller.is_node);
    let retained = topic.and_then(|topic| get_unexpired(&admin.router, topic));
    let mut retained = retained.map(|message| value::retained(&message, RETAINED_PAYLOAD_BYTES));
    let mut values: Vec<_> = values.take(call.limit()).collect();
    let mut decoder = Decoder::new(&admin.router);
    for value in retained.iter_mut().chain(&mut values) {
        tenant_scope::hide_foreign_client(&call.caller, &mut value.client_id);
        decoder.annotate(name, &mut value.content, value.bytes);
    }
    Ok(TopicValues {
        topic: name.into(),
        messages_per_second: rate.messages,
        bytes_per_second: rate.bytes,
        values,
        retained,
        history_enabled: admin.topic_history.is_enabled(),
        missing: Vec::new(),
    })
}

pub fn merge(answers: NodeReplies) -> Answer<TopicValues> {
    let limit = answers.limit;
    let (parts, missing) = answers.parts_or_missing::<TopicValues>();
    let mut parts = parts.into_iter();
    let mut whole = parts.next().unwrap_or_default();
    for part in parts {
        whole.merge(&part);
    }
    whole.messages_per_second = rounded(whole.messages_per_second);
    whole.bytes_per_second = rounded(whole.bytes_per_second);
    whole.values.sort_by_key(|value| Reverse(value.at));
    whole.values.truncate(limit);
    for value in &mut whole.values {
        value.numbers = numbers::list(&value.content, value.bytes);
    }
    Ok(TopicValues { missing, ..whole })
}
