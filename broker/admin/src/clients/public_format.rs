//! JSON format in which the API describes clients.
//!
//! Nodes exchange client descriptions in the format of version 0.1, to stay compatible in mixed clusters:
//! `subscriptions` contains objects, and `connected` is missing. API clients get `connected` in addition to `state`,
//! filters as strings in `subscriptions`, and the objects in `subscription_details`.

use serde_json::Value;

use crate::peers::replies::NodeReply;

/// Converts a node's response to `GET clients` to the public format, by adding `connected` to each client.
pub fn complete_list(answer: &mut NodeReply) {
    let clients = answer.value.get_mut("clients");
    let clients = clients.and_then(Value::as_array_mut);
    clients.into_iter().flatten().for_each(add_connected);
}

/// Converts a node's response to `GET clients/{id}` to the public format, which has the additional fields `connected`
/// and `subscription_details`.
pub fn complete_one(answer: &mut NodeReply) {
    let client = &mut answer.value;
    add_connected(client);
    if let Some(details) = client.get_mut("subscriptions").map(Value::take) {
        let filters = details.as_array().into_iter().flatten().map(as_subscribed);
        client["subscriptions"] = filters.collect();
        client["subscription_details"] = details;
    }
}

fn add_connected(client: &mut Value) {
    if let Some(is_connected) = client.get("state").map(|state| state == "connected") {
        client["connected"] = is_connected.into();
    }
}

/// Returns the topic filter of a subscription as in SUBSCRIBE, including `$share/` and the group for shared
/// subscriptions.
fn as_subscribed(details: &Value) -> String {
    let filter = details["filter"].as_str().unwrap_or_default();
    match details["shared"].as_str() {
        Some(group) => format!("$share/{group}/{filter}"),
        None => filter.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use serde_json::json;

    use super::*;

    fn answer(status: StatusCode, value: Value) -> NodeReply {
        NodeReply {
            node: "b".into(),
            status,
            value,
        }
    }

    /// API clients get all public fields, even if a node of version 0.1 described the client.
    #[test]
    fn descriptions_from_old_nodes_get_the_public_fields() {
        let details = json!([
            { "filter": "x/#", "shared": null, "qos": 1 },
            { "filter": "y", "shared": "g", "qos": 0 },
        ]);
        let one = json!({ "client_id": "a", "state": "away", "subscriptions": details });
        let mut given = answer(StatusCode::OK, one);
        complete_one(&mut given);
        let expected = json!({
            "client_id": "a",
            "state": "away",
            "connected": false,
            "subscriptions": ["x/#", "$share/g/y"],
            "subscription_details": details,
        });
        assert_eq!(given.value, expected);

        let list =
            json!({ "clients": [{ "state": "connected" }, { "state": "away" }], "total": 2 });
        let mut given = answer(StatusCode::OK, list);
        complete_list(&mut given);
        let connected = given.value["clients"].as_array().into_iter().flatten();
        let connected: Vec<_> = connected.map(|client| &client["connected"]).collect();
        assert_eq!(connected, [true, false]);
    }

    #[test]
    fn errors_are_unchanged() {
        for complete in [complete_list, complete_one] {
            for value in [
                Value::Null,
                json!({ "error": "no session has this client ID" }),
            ] {
                let mut given = answer(StatusCode::NOT_FOUND, value.clone());
                complete(&mut given);
                assert_eq!(given.value, value);
            }
        }
    }
}
