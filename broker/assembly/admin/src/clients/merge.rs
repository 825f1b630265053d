//! Merges the pages of clients that several nodes have returned.

use dunlin_api::clients::Clients;
use serde_json::json;

use super::order::Order;
use crate::http::reply::Answer;
use crate::peers::replies::{NodeReplies, NodeReply, sort_and_take_page};

/// Returns one page of the clients of all nodes.
pub fn merge_pages(answers: NodeReplies) -> Answer<Clients> {
    let order_of = |part: &Clients| Order::new(Some(&part.sort), Some(&part.order));
    let first = answers.replies.first().and_then(NodeReply::parse);
    let order = first.as_ref().map_or(Order::BY_CLIENT_ID, order_of);
    let limit = answers.limit;
    let (parts, missing) = answers.parts_or_missing::<Clients>();
    let mut whole = Clients {
        sort: order.field.into(),
        order: order.direction().into(),
        missing,
        ..Clients::default()
    };
    let (mut entries, mut is_cut) = (Vec::new(), false);
    for part in parts {
        whole.total += part.total;
        whole.connected += part.connected;
        whole.warnings = whole.warnings.or(part.warnings);
        is_cut |= part.next.is_some();
        for client in part.clients {
            let key = order.key(&json!(client)[order.field], &client.client_id);
            entries.push((key, client));
        }
    }
    (whole.clients, whole.next) = sort_and_take_page(entries, limit, is_cut);
    Ok(whole)
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use serde_json::Value;

    use super::*;

    fn merged(replies: Vec<(&str, StatusCode, Value)>) -> Value {
        let replies = replies.into_iter().map(|(node, status, value)| NodeReply {
            node: node.into(),
            status,
            value,
        });
        let replies = NodeReplies {
            replies: replies.collect(),
            missing: vec!["down".into()],
            limit: 2,
        };
        json!(merge_pages(replies).ok())
    }

    fn ids(page: &Value) -> Vec<&Value> {
        let clients = page["clients"].as_array().into_iter().flatten();
        clients.map(|client| &client["client_id"]).collect()
    }

    #[test]
    fn a_warning_of_several_nodes_is_shown_once() {
        let warned = json!({ "warnings": ["incomplete"] });
        let page = merged(vec![
            ("one", StatusCode::OK, json!({ "total": 0 })),
            ("two", StatusCode::OK, warned.clone()),
            ("three", StatusCode::OK, warned),
        ]);
        assert_eq!(page["warnings"], json!(["incomplete"]));
    }

    #[test]
    fn pages_are_merged_in_their_order() {
        let sorted = |rates: &[(&str, f64)]| {
            let clients = rates.iter();
            let clients =
                clients.map(|(id, rate)| json!({ "client_id": id, "sent_per_second": rate }));
            let clients: Value = clients.collect();
            json!({ "clients": clients, "total": 2, "connected": 1, "sort": "sent_per_second", "order": "desc" })
        };
        let page = merged(vec![
            ("one", StatusCode::OK, sorted(&[("a", 9.5), ("b", 0.0)])),
            ("two", StatusCode::OK, sorted(&[("c", 10.0), ("d", 1.0)])),
            ("rejects", StatusCode::BAD_REQUEST, json!({ "error": "?" })),
        ]);
        assert_eq!(ids(&page), ["c", "a"]);
        assert_eq!((&page["total"], &page["connected"]), (&json!(4), &json!(2)));
        assert_eq!(page["missing"], json!(["down", "rejects"]));
        assert!(page["next"].is_string());
    }
}
