//! Merges the pages of clients that several nodes have returned.

use hyper::StatusCode;
use serde_json::{Value, json};

use super::order::Order;
use super::public_format;
use crate::peers::replies::{NodeReplies, NodeReply, page};

/// Returns one page of the clients of all nodes.
///
/// Nodes of version 0.1 reject or ignore the parameters `sort` and `order`. They are then listed in `missing` and in
/// `cannot_sort`, because their pages don't continue at the cursor.
pub fn merge_pages(answers: NodeReplies) -> Value {
    let NodeReplies {
        replies,
        mut missing,
        limit,
    } = answers;
    let order_of =
        |reply: &NodeReply| Order::new(reply.value["sort"].as_str(), reply.value["order"].as_str());
    let order = replies.first().map_or(Order::BY_CLIENT_ID, order_of);
    let (mut entries, mut cannot_sort) = (Vec::new(), Vec::new());
    let (mut total, mut connected, mut is_cut) = (0, 0, false);
    for mut reply in replies {
        let is_ok = reply.status == StatusCode::OK;
        if !is_ok || order_of(&reply) != order {
            if is_ok || reply.status == StatusCode::BAD_REQUEST {
                cannot_sort.push(reply.node.clone());
            }
            missing.push(reply.node);
            continue;
        }
        public_format::complete_list(&mut reply);
        let value = &mut reply.value;
        total += value["total"].as_u64().unwrap_or_default();
        connected += value["connected"].as_u64().unwrap_or_default();
        is_cut |= !value["next"].is_null();
        if let Some(Value::Array(clients)) = value.get_mut("clients").map(Value::take) {
            entries.extend(clients.into_iter().map(|client| {
                let client_id = client["client_id"].as_str().unwrap_or_default();
                (order.key(&client[order.field], client_id), client)
            }));
        }
    }
    let (clients, next) = page(entries, limit, is_cut);
    missing.sort();
    json!({
        "clients": clients,
        "total": total,
        "connected": connected,
        "sort": order.field,
        "order": order.direction(),
        "next": next,
        "missing": missing,
        "cannot_sort": cannot_sort,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(replies: Vec<(&str, StatusCode, Value)>) -> Value {
        let replies = replies.into_iter().map(|(node, status, value)| NodeReply {
            node: node.into(),
            status,
            value,
        });
        merge_pages(NodeReplies {
            replies: replies.collect(),
            missing: vec!["down".into()],
            limit: 2,
        })
    }

    fn ids(page: &Value) -> Vec<&Value> {
        let clients = page["clients"].as_array().into_iter().flatten();
        clients.map(|client| &client["client_id"]).collect()
    }

    #[test]
    fn nodes_that_cannot_sort_are_named() {
        let sorted = |rates: &[(&str, f64)]| {
            let clients = rates.iter();
            let clients =
                clients.map(|(id, rate)| json!({ "client_id": id, "sent_per_second": rate }));
            let clients: Value = clients.collect();
            json!({ "clients": clients, "total": 2, "connected": 1, "sort": "sent_per_second", "order": "desc" })
        };
        let unsorted = json!({ "clients": [{ "client_id": "e" }], "total": 1 });
        let page = merged(vec![
            ("one", StatusCode::OK, sorted(&[("a", 9.5), ("b", 0.0)])),
            ("two", StatusCode::OK, sorted(&[("c", 10.0), ("d", 1.0)])),
            ("ignores", StatusCode::OK, unsorted),
            ("rejects", StatusCode::BAD_REQUEST, json!({ "error": "?" })),
        ]);
        assert_eq!(ids(&page), ["c", "a"]);
        assert_eq!((&page["total"], &page["connected"]), (&json!(4), &json!(2)));
        assert_eq!(page["cannot_sort"], json!(["ignores", "rejects"]));
        assert_eq!(page["missing"], json!(["down", "ignores", "rejects"]));
        assert!(page["next"].is_string());
    }

    #[test]
    fn the_default_order_includes_nodes_of_version_0_1() {
        let new = json!({ "clients": [{ "client_id": "b" }], "total": 1, "sort": "client_id", "order": "asc" });
        let old = json!({ "clients": [{ "client_id": "a" }, { "client_id": "c" }], "total": 5, "next": "c" });
        let page = merged(vec![
            ("new", StatusCode::OK, new),
            ("old", StatusCode::OK, old),
        ]);
        assert_eq!(ids(&page), ["a", "b"]);
        assert_eq!((&page["total"], &page["next"]), (&json!(6), &json!("b")));
        assert_eq!(page["cannot_sort"], json!([]));
    }
}
