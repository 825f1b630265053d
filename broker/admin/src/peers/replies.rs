//! Replies of several nodes to the same API request, merged into one response.

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::StatusCode;
use serde_json::{Value, json};

use crate::http::reply::{self, Reply};

/// Reply of one node to an API request.
#[derive(Debug)]
pub struct NodeReply {
    pub node: String,
    pub status: StatusCode,
    pub value: Value,
}

/// Replies of all nodes to the same request, or of the only node that was asked.
#[derive(Debug)]
pub struct NodeReplies {
    /// Replies, starting with the one of this node if it was asked.
    pub replies: Vec<NodeReply>,
    /// Names of the nodes that didn't reply.
    pub missing: Vec<String>,
    /// Maximum number of entries on a page of the merged response.
    pub limit: usize,
}

impl NodeReply {
    /// Converts this node's own response, to merge it with the replies of other nodes. `node` is the name of this node.
    pub async fn from_reply(node: &str, reply: Reply) -> Self {
        let status = reply.status();
        let body = reply.into_body().collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        NodeReply {
            node: node.to_owned(),
            status,
            value: serde_json::from_slice(&body).unwrap_or_default(),
        }
    }

    fn reply(&self) -> Reply {
        match self.value {
            Value::Null => reply::new(self.status, "text/plain", Bytes::new()),
            _ => reply::with_json(self.status, &self.value),
        }
    }
}

impl NodeReplies {
    /// Merges the replies of all nodes: joins the lists in their field `name`, and adds up numbers. With a `key`, the
    /// merged list is sorted by that key and cut to one page. The last key becomes the cursor of the next page.
    pub fn merge_lists(self, name: &str, key: Option<fn(&Value) -> String>) -> Reply {
        let NodeReplies {
            replies,
            mut missing,
            limit,
        } = self;
        let mut replies = replies.into_iter();
        let Some(mut whole) = replies.next().filter(|own| own.status == StatusCode::OK) else {
            return reply::error(
                StatusCode::BAD_GATEWAY,
                "this node failed to handle the request",
            );
        };
        let whole = &mut whole.value;
        let mut entries = take_list(whole, name);
        for NodeReply { mut value, .. } in replies {
            entries.extend(take_list(&mut value, name));
            if !value["next"].is_null() {
                whole["next"] = value["next"].take();
            }
            add_counts(whole, &value);
        }
        if let Some(key) = key {
            let keyed = entries.into_iter().map(|entry| (key(&entry), entry));
            let is_cut = !whole["next"].is_null();
            let (page, next) = page(keyed.collect(), limit, is_cut);
            entries = page;
            if let Some(cursor) = whole.get_mut("next") {
                *cursor = next.into();
            }
        }
        missing.sort();
        whole[name] = entries.into();
        whole["missing"] = missing.into();
        reply::json(whole)
    }

    /// Returns the first successful reply. If no node was successful, returns an error, preferably other than 404.
    pub fn first_success(self) -> Reply {
        let is_success = |reply: &&NodeReply| reply.status.is_success();
        let is_found = |reply: &&NodeReply| reply.status != StatusCode::NOT_FOUND;
        let mut replies = self.replies.iter();
        let best = replies
            .clone()
            .find(is_success)
            .or_else(|| replies.clone().find(is_found));
        match (best, replies.next()) {
            (Some(best), _) => best.reply(),
            (None, Some(own)) if self.missing.is_empty() => own.reply(),
            _ => {
                let what = format!(
                    "not found on the nodes that responded; missing: {}",
                    self.missing.join(", ")
                );
                reply::not_found(&what)
            }
        }
    }
}

fn take_list(value: &mut Value, name: &str) -> Vec<Value> {
    match value.get_mut(name).map(Value::take) {
        Some(Value::Array(entries)) => entries,
        _ => Vec::new(),
    }
}

fn add_counts(whole: &mut Value, part: &Value) {
    for (name, value) in whole.as_object_mut().into_iter().flatten() {
        if let (Some(one), Some(other)) = (value.as_u64(), part[name].as_u64()) {
            *value = json!(one + other);
        }
    }
}

/// Sorts entries by key and keeps the first `limit`. Also returns the cursor of the next page: the last key of this
/// page, or `None` if no entries follow. Set `is_cut` if `entries` is incomplete, so that more entries follow in any
/// case.
///
/// Several nodes may have entries with the same key. Such entries stay on one page, which may then exceed `limit`.
pub fn page<T>(
    mut entries: Vec<(String, T)>,
    limit: usize,
    is_cut: bool,
) -> (Vec<T>, Option<String>) {
    entries.sort_by(|(one, _), (other, _)| one.cmp(other));
    let mut end = limit.min(entries.len());
    while 0 < end && end < entries.len() && entries[end].0 == entries[end - 1].0 {
        end += 1;
    }
    let is_cut = is_cut || end < entries.len();
    entries.truncate(end);
    let next = entries
        .last()
        .filter(|_| is_cut)
        .map(|(key, _)| key.clone());
    (entries.into_iter().map(|(_, entry)| entry).collect(), next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(names: &[&str], total: u64, next: Value) -> NodeReply {
        let entries: Vec<_> = names.iter().map(|name| json!({ "name": name })).collect();
        NodeReply {
            node: String::new(),
            status: StatusCode::OK,
            value: json!({ "things": entries, "total": total, "next": next, "missing": [] }),
        }
    }

    async fn joined(replies: Vec<NodeReply>, limit: usize) -> Value {
        let replies = NodeReplies {
            replies,
            missing: vec!["c".into()],
            limit,
        };
        let key = |entry: &Value| entry["name"].as_str().unwrap_or_default().to_owned();
        NodeReply::from_reply("a", replies.merge_lists("things", Some(key)))
            .await
            .value
    }

    #[tokio::test]
    async fn pages_of_all_nodes_are_merged() {
        let nodes = || {
            vec![
                reply(&["a", "d"], 2, Value::Null),
                reply(&["b", "b2", "c"], 7, json!("c")),
            ]
        };
        let page = joined(nodes(), 3).await;
        let expected = json!({
            "things": [{"name": "a"}, {"name": "b"}, {"name": "b2"}],
            "total": 9,
            "next": "b2",
            "missing": ["c"],
        });
        assert_eq!(page, expected);
        let last = joined(vec![reply(&["x"], 1, Value::Null)], 1).await;
        assert_eq!(last["next"], Value::Null);
    }

    #[test]
    fn entries_with_the_same_key_stay_on_one_page() {
        let entries = || {
            ["a", "b", "b", "c"]
                .map(|key| (key.to_owned(), ()))
                .to_vec()
        };
        let (some, next) = page(entries(), 2, false);
        assert_eq!((some.len(), next.as_deref()), (3, Some("b")));
        let (all, next) = page(entries(), 4, false);
        assert_eq!((all.len(), next), (4, None));
    }
}
