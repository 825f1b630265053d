//! Part of a node's topic history that matches a request. Nodes send it to each other.

use std::ops::Bound;

use dunlin_api::topics::TopicValue;
use dunlin_connection::topic_history::Rate;
use serde::{Deserialize, Serialize};
use tokio::task::yield_now;

use super::selection::Selection;
use super::value::{self, rounded};
use crate::context::Admin;

/// Number of topics that are visited before yielding to other tasks of the main thread.
pub const TOPICS_PER_STEP: usize = 1000;

/// Selected topics in the history of one node.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NodeActivity {
    /// Name, messages per second and bytes per second of all selected topics. The names of all topics are needed to
    /// count each topic once, even if it is used on several nodes.
    pub topics: Vec<(String, f64, f64)>,
    /// Latest values of the topics that may be on the requested page.
    pub latest: Vec<(String, TopicValue)>,
    /// Whether the node has removed topics from its history for lack of space.
    pub is_full: bool,
}

/// Returns the selected topics in the history of this node.
pub async fn collect(admin: &Admin, selection: &Selection<'_>) -> NodeActivity {
    let mut activity = NodeActivity::default();
    let mut after = None;
    loop {
        after = scan(admin, selection, after.as_deref(), &mut activity);
        if after.is_none() {
            break;
        }
        yield_now().await;
    }
    let is_row = |name: &str| selection.row_name_for_topic(name) == Some(name);
    let rows = activity.topics.iter();
    let mut rows: Vec<_> = rows
        .filter(|(name, ..)| is_row(name) && selection.is_after_cursor(name))
        .collect();
    selection.keep_page(&mut rows, |row| {
        let (messages, bytes) = (row.1, row.2);
        (row.0.as_str(), Rate { messages, bytes })
    });
    let table = admin.topic_history.table();
    let latest = rows.into_iter().filter_map(|(name, ..)| {
        let latest = &table.get(name)?.latest;
        Some((
            name.clone(),
            value::from_topic_history(&admin.name, latest, admin.router.read_clock()),
        ))
    });
    activity.latest = latest.collect();
    activity.is_full = table.has_evicted();
    activity
}

/// Visits the next topics after `after`. Returns the last one, or `None` if the scan is complete.
fn scan(
    admin: &Admin,
    selection: &Selection<'_>,
    after: Option<&str>,
    activity: &mut NodeActivity,
) -> Option<String> {
    let (table, now) = (admin.topic_history.table(), admin.router.now().wall);
    let prefix = selection.prefix.unwrap_or_default();
    let topics = table.range(after.map_or(Bound::Included(prefix), Bound::Excluded));
    let topics = topics.take_while(|(name, _)| name.starts_with(prefix));
    for (visited, (name, entry)) in (1..).zip(topics) {
        if selection.matches_filter(name) && selection.row_name_for_topic(name).is_some() {
            let rate = entry.window.rate(now);
            let topic = (name.to_owned(), rounded(rate.messages), rounded(rate.bytes));
            activity.topics.push(topic);
        }
        if visited == TOPICS_PER_STEP {
            return Some(name.to_owned());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_between_nodes_is_stable() {
        const TEXT: &str = concat!(
            r#"{"topics":[["a/b",1.5,30.0]],"latest":[["a/b",{"at":7,"client_id":null,"node":null,"bytes":0,"qos":0,"#,
            r#""retain":false}]],"is_full":false}"#
        );
        let value = TopicValue {
            at: Some(7),
            ..TopicValue::default()
        };
        let activity = NodeActivity {
            topics: vec![("a/b".into(), 1.5, 30.0)],
            latest: vec![("a/b".into(), value)],
            is_full: false,
        };
        assert_eq!(serde_json::to_string(&activity).expect("JSON"), TEXT);
        assert_eq!(serde_json::from_str(TEXT).ok(), Some(activity));
    }
}
