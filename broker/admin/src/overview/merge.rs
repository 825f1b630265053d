//! Merges the overviews of several nodes.

use serde_json::Value;

use super::members;
use crate::clients::busiest;
use crate::peers::replies::NodeReply;

/// Fields of the overview that are summed over all nodes.
const SUMMED_FIELDS: [&str; 5] = [
    "sessions",
    "subscriptions",
    "queued_messages",
    "dropped_today",
    "memory_bytes",
];

/// Merges the overviews of the nodes that replied. Fields that can't be merged, such as `version`, are those of the
/// first node in `given`.
pub fn merge(given: Vec<NodeReply>, missing: Vec<String>) -> Value {
    let mut values = given.into_iter().map(|answer| answer.value);
    let mut whole = values.next().unwrap_or_default();
    for part in values {
        for name in SUMMED_FIELDS {
            let sum = whole[name].as_u64().unwrap_or(0) + part[name].as_u64().unwrap_or(0);
            whole[name] = sum.into();
        }
        for name in ["nodes", "attention"] {
            // Several nodes may report the same problem, which is then listed once.
            let of = |value: &Value| value[name].as_array().cloned().unwrap_or_default();
            let (mut all, more) = (of(&whole), of(&part));
            for entry in more {
                if !all.iter().any(|known| is_same(known, &entry)) {
                    all.push(entry);
                }
            }
            whole[name] = all.into();
        }
        busiest::merge(&mut whole["busiest_clients"], &part["busiest_clients"]);
        add_history(&mut whole["figures"], &part["figures"]);
    }
    members::mark_missing(&mut whole, &missing);
    whole["missing"] = missing.into();
    whole
}

/// Returns whether two entries of a list describe the same item. Nodes may word the same problem differently, and those
/// of version 0.1 don't report its kind and subject.
fn is_same(one: &Value, other: &Value) -> bool {
    if one["kind"].is_string() && other["kind"].is_string() {
        one["kind"] == other["kind"] && one["subject"] == other["subject"]
    } else {
        one == other
    }
}

/// Merges a node's value of a statistic (second argument) into the value for the whole cluster (first argument).
pub type MergeValue = fn(&mut Value, &Value);

/// Names of the statistics that are sampled every second, and functions that merge the values of several nodes.
pub const SAMPLED_FIELDS: [(&str, MergeValue); 5] = [
    ("in", add),
    ("out", add),
    ("clients", add),
    ("p50_ms", keep_longer),
    ("p99_ms", keep_longer),
];

/// Merges another node's samples of the last minutes into `whole`, second by second, starting with the newest. If the
/// numbers of samples differ, the older samples in `whole` stay unchanged, and those in `part` are ignored.
fn add_history(whole: &mut Value, part: &Value) {
    for (name, merge) in SAMPLED_FIELDS {
        let (Some(all), Some(more)) = (whole[name].as_array_mut(), part[name].as_array()) else {
            continue;
        };
        for (one, other) in all.iter_mut().rev().zip(more.iter().rev()) {
            merge(one, other);
        }
    }
}

/// Keeps the longer delivery time of two nodes, so that fast nodes don't hide a slow one.
fn keep_longer(one: &mut Value, other: &Value) {
    if other.as_f64() > one.as_f64() {
        *one = other.clone();
    }
}

fn add(one: &mut Value, other: &Value) {
    *one = match (one.as_u64(), other.as_u64()) {
        (Some(one), Some(other)) => (one + other).into(),
        _ => (one.as_f64().unwrap_or(0.0) + other.as_f64().unwrap_or(0.0)).into(),
    };
}

#[cfg(test)]
mod tests {
    use hyper::StatusCode;
    use serde_json::json;

    use super::*;

    #[test]
    fn problems_are_identified_by_kind_and_subject() {
        let problem =
            |subject, text| json!({ "kind": "disk_full", "subject": subject, "text": text });
        assert!(is_same(&problem("a", "1 MiB"), &problem("a", "2 MiB")));
        assert!(!is_same(&problem("a", "1 MiB"), &problem("b", "1 MiB")));
    }

    #[test]
    fn overviews_of_nodes_are_merged() {
        let node = |name: &str, clients: [u64; 2], rates: &[f64]| NodeReply {
            node: name.into(),
            status: StatusCode::OK,
            value: json!({
                "nodes": [{ "name": name, "clients": clients[1] }],
                "attention": [{ "title": "c is away" }],
                "sessions": clients[1],
                "retained": 3,
                "figures": { "from": 1, "in": rates, "out": rates, "clients": clients, "p99_ms": [null, rates[0]] },
            }),
        };
        let given = vec![node("a", [1, 2], &[10.0, 20.0]), node("b", [5, 5], &[1.5])];
        let whole = merge(given, vec!["c".into()]);
        assert_eq!(whole["attention"], json!([{ "title": "c is away" }]));
        assert_eq!(
            (&whole["sessions"], &whole["retained"]),
            (&json!(7), &json!(3))
        );
        assert_eq!(whole["nodes"].as_array().map(Vec::len), Some(2));
        assert_eq!(whole["figures"]["in"], json!([10.0, 21.5]));
        assert_eq!(whole["figures"]["clients"], json!([6, 7]));
        assert_eq!(whole["figures"]["p99_ms"], json!([null, 10.0]));
        assert_eq!(whole["missing"], json!(["c"]));
    }
}
