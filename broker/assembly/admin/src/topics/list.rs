//! `topics/list` and `topics/tree`: topics with their rates and latest values, as a list or one level at a time.

use std::collections::HashMap;

use dunlin_api::operation::Operation;
use dunlin_api::topics::{LIST, TREE, Topic, TopicValue, Topics};
use dunlin_connection::topic_history::Rate;
use dunlin_session::Message;
use dunlin_topic::{TopicFilter, TopicName, tenant};
use tokio::task::yield_now;

use super::activity::{self, NodeActivity, TOPICS_PER_STEP};
use super::rows::{Page, Row, Rows};
use super::selection::Selection;
use super::value::{self, rounded};
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer};
use crate::messages::retained::{fetch, get_unexpired, scan_unexpired};
use crate::messages::sparkplug::Decoder;
use crate::peers::replies::NodeReplies;
use crate::peers::request::NodeRequest;
use crate::tenant_scope;

/// Maximum number of bytes of a retained payload in a row of the topic list.
const ROW_PAYLOAD_BYTES: usize = 1024;

pub async fn list(call: &Call) -> Answer<Topics> {
    let default = default_filter(call.text("search").unwrap_or_default());
    let filter = own_filter(call, call.text("filter").unwrap_or(&default))?;
    respond(call, LIST, &filter, None).await
}

/// Returns the topic filter for a search request that has no `filter`. `#` doesn't match topics that start with `$`, so
/// a search text that starts with `$` looks below its first level.
fn default_filter(search: &str) -> String {
    match search.split('/').next() {
        Some(level) if level.starts_with('$') && !level.contains(['+', '#']) => {
            format!("{level}/#")
        }
        _ => "#".into(),
    }
}

pub async fn tree(call: &Call) -> Answer<Topics> {
    let mut prefix = call.text("prefix").unwrap_or_default().to_owned();
    if !prefix.is_empty() && !prefix.ends_with('/') {
        prefix.push('/');
    }
    let filter = own_filter(call, &format!("{prefix}#"))?;
    respond(call, TREE, &filter, Some(&prefix)).await
}

/// Limits a filter to the caller's tenant. Its topics are below `$tenant/` in the tree, so that level is open too.
fn own_filter(call: &Call, filter: &str) -> Answer<String> {
    match filter.strip_prefix(tenant::PREFIX) {
        Some("#") if call.caller.tenant.is_some() => tenant_scope::filter(&call.caller, "#"),
        _ => tenant_scope::filter(&call.caller, filter),
    }
}

async fn respond(
    call: &Call,
    operation: Operation<(), Topics>,
    filter: &str,
    prefix: Option<&str>,
) -> Answer<Topics> {
    let filter = TopicFilter::new_bounded(filter, usize::MAX)
        .map_err(|error| reply::bad_request(&format!("invalid topic filter: {error}")))?;
    let sort = call.text("sort").unwrap_or("topic");
    let wants_all = filter.as_str() == "#" && call.text("filter").is_none();
    let selection = Selection {
        filter,
        tenants_filter: TopicFilter::new("$tenant/#").ok().filter(|_| wants_all),
        search: call.text("search").map(str::to_lowercase),
        prefix,
        sort,
        after: call.text("after").filter(|_| sort == "topic"),
        limit: call.limit(),
    };
    let admin = &*call.admin;
    let own = activity::collect(admin, &selection).await;
    if call.caller.is_node {
        // Another node gets only this node's topic history, in an internal format. `Err` bypasses the response type.
        return Err(reply::json(&own));
    }
    for filter in selection.filters() {
        fetch(&admin.router, filter.as_str()).await?;
    }
    let request = NodeRequest::on_behalf_of(&call.caller, call.repeat(operation));
    let (replies, missing) = request.send_to_all(&admin.cluster).await;
    let limit = selection.limit;
    let (mut nodes, missing) = NodeReplies {
        replies,
        missing,
        limit,
    }
    .parts_or_missing();
    nodes.insert(0, own);
    let page = merge(admin, &selection, &nodes).await;
    let latest = latest_values(&nodes);
    let rows = page.rows.iter();
    let rows = rows.map(|(name, row)| describe(admin, name, row, latest.get(&**name).copied()));
    let (mut topics, mut decoder) = (rows.collect::<Vec<_>>(), Decoder::new(&admin.router));
    for Topic { topic, value, .. } in &mut topics {
        if let Some(value) = value {
            tenant_scope::hide_foreign_client(&call.caller, &mut value.client_id);
            decoder.annotate(topic, &mut value.content, value.bytes);
        }
    }
    let has_next = page.has_more && selection.is_sorted_by_name();
    // The cursor of the next page is the name of the last row. An empty name (the first level of topics such as `/a`)
    // is not a valid cursor, so use `/` instead. That skips no row, because no other name sorts before `/`.
    let next = page.rows.last().filter(|_| has_next);
    let next = next.map(|(name, _)| if name.is_empty() { "/" } else { name.as_str() });
    Ok(Topics {
        topics,
        total: page.total_rows,
        total_topics: page.total_topics,
        next: next.map(Into::into),
        history_enabled: admin.topic_history.is_enabled(),
        history_full: nodes.iter().any(|node| node.is_full),
        missing,
    })
}

async fn merge(admin: &Admin, selection: &Selection<'_>, nodes: &[NodeActivity]) -> Page {
    let mut rows = Rows::new(selection);
    for node in nodes {
        for step in node.topics.chunks(TOPICS_PER_STEP) {
            for &(ref topic, messages, bytes) in step {
                rows.add_active(topic, Rate { messages, bytes });
            }
            yield_now().await;
        }
    }
    for filter in selection.filters() {
        add_retained(admin, filter, &mut rows).await;
    }
    rows.into_page()
}

async fn add_retained(admin: &Admin, filter: TopicFilter<'_>, rows: &mut Rows<'_>) {
    rows.start_scan();
    let mut from = None;
    loop {
        let step = scan_unexpired(&admin.router, filter, from.as_ref());
        for (topic, _) in &step.matches {
            rows.add_retained(topic);
        }
        from = step.next;
        if from.is_none() {
            return;
        }
        yield_now().await;
    }
}

/// Returns the newest value of each topic among all nodes.
fn latest_values(nodes: &[NodeActivity]) -> HashMap<&str, &TopicValue> {
    let mut values: Vec<_> = nodes.iter().flat_map(|node| &node.latest).collect();
    values.sort_by_key(|(_, value)| value.at);
    let values = values.into_iter();
    values.map(|(name, value)| (name.as_str(), value)).collect()
}

fn describe(admin: &Admin, name: &str, row: &Row, recent: Option<&TopicValue>) -> Topic {
    let topic = TopicName::new_bounded(name, usize::MAX).ok();
    let retained = topic.and_then(|topic| get_unexpired(&admin.router, topic));
    Topic {
        topic: name.into(),
        is_topic: row.is_topic,
        subtopics: row.subtopics,
        messages_per_second: rounded(row.rate.messages),
        bytes_per_second: rounded(row.rate.bytes),
        retained: retained.is_some(),
        value: current_value(recent, retained.as_ref()),
    }
}

/// Chooses the value to show for a topic: `recent`, the last message that the topic history has sampled, or else the
/// retained message. If `recent` had the retain flag but differs from the retained message, a newer message that was
/// not sampled has replaced it, so the retained message is shown.
fn current_value(recent: Option<&TopicValue>, retained: Option<&Message>) -> Option<TopicValue> {
    let retained = retained.map(|message| value::retained(message, ROW_PAYLOAD_BYTES));
    let (Some(recent), Some(retained)) = (recent, &retained) else {
        return recent.cloned().or(retained);
    };
    let is_same = recent.bytes == retained.bytes && recent.content == retained.content;
    let is_outdated = recent.retain && !is_same;
    Some(if is_outdated { retained } else { recent }.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_for_a_reserved_topic_selects_its_first_level() {
        let filters = ["", "hall7", "$aws", "$SYS/broker/up", "$+"].map(default_filter);
        assert_eq!(filters, ["#", "#", "$aws/#", "$SYS/#", "#"]);
    }
}
