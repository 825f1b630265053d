//! Compares the plugin with a simple implementation that changes a `serde_json::Value`.

use dunlin_sdk::document::{Document, Node};
use dunlin_sdk::{Client, Filter, Message, Verdict, cases};
use serde_json::{Value, json};

use super::random_json::Random;
use crate::FilterJson;

type Path = Vec<&'static str>;

fn random_path(random: &mut Random) -> Path {
    random.some(4, |random| {
        random.pick(&["a", "a", "b", "*", "*", "0", "1", "01", ""])
    })
}

fn pointer(path: &Path) -> String {
    path.iter().flat_map(|part| ["/", part]).collect()
}

fn visit(json: &mut Value, path: &[&str], action: &mut dyn FnMut(&mut Value)) {
    let Some((&part, rest)) = path.split_first() else {
        return action(json);
    };
    let children = match json {
        Value::Object(members) if part == "*" => members.values_mut().collect(),
        Value::Object(members) => Vec::from_iter(members.get_mut(part)),
        Value::Array(values) if part == "*" => values.iter_mut().collect(),
        Value::Array(values) => {
            Vec::from_iter(part.parse().ok().and_then(|at: usize| values.get_mut(at)))
        }
        _ => Vec::new(),
    };
    for child in children {
        visit(child, rest, action);
    }
}

fn keep(json: &Value, paths: &[Path]) -> Option<Value> {
    if paths.iter().any(Vec::is_empty) {
        return Some(json.clone());
    }
    let keep_child = |name: &str, value| {
        let fitting = paths
            .iter()
            .filter(|path| path[0] == name || path[0] == "*");
        keep(
            value,
            &Vec::from_iter(fitting.map(|path| path[1..].to_vec())),
        )
    };
    let kept: Value = match json {
        Value::Object(members) => members
            .iter()
            .filter_map(|(name, value)| Some((name, keep_child(name, value)?)))
            .collect(),
        Value::Array(values) => (0..values.len())
            .filter_map(|at| keep_child(&at.to_string(), &values[at]))
            .collect(),
        _ => return None,
    };
    (kept != json!({}) && kept != json!([])).then_some(kept)
}

/// Counts the values of a payload, including members with a repeated name.
fn count_values(json: Node<'_>) -> usize {
    1 + json.children().map(count_values).sum::<usize>()
}

#[test]
fn random_rules_have_the_same_results() {
    for seed in 0..10_000 {
        let random = &mut Random(seed);
        let values = [
            json!(null),
            json!(1.0),
            json!("a"),
            json!({"a": [1], "b": 1}),
        ];
        let at = random_path(random);
        let condition = json!({"at": pointer(&at), "is": random.pick(&["=", ">"]), "value": random.pick(&values[1..])});
        let kept = (random.below(2) == 0).then(|| random.some(4, random_path));
        let redactions = random.some(3, |random| (random_path(random), random.pick(&values)));
        let config = json!({"rules": [{
            "topics": ["t"],
            "drop": [condition],
            "keep": kept.as_ref().map(|paths| Vec::from_iter(paths.iter().map(pointer))),
            "redact": Vec::from_iter(redactions.iter().map(|(at, with)| json!({"at": pointer(at), "with": with}))),
        }]});
        let mut plugin: FilterJson = cases::configure(&config.to_string()).unwrap();
        let payload = random.json(3);
        let verdict = plugin.on_publish(&Client::new("c"), &Message::new("t", payload.as_str()));

        let original: Value = serde_json::from_str(&payload).unwrap();
        let mut expected = original.clone();
        let mut found = Vec::new();
        visit(&mut expected, &at, &mut |value| found.push(value.clone()));
        let is_dropped = plugin.rules[0].drop[0].holds(&Vec::from_iter(&found));
        if let Some(paths) = &kept {
            let empty = if original.is_array() {
                json!([])
            } else {
                json!({})
            };
            expected = keep(&original, paths).unwrap_or(empty);
        }
        for (at, with) in &redactions {
            visit(&mut expected, at, &mut |value| *value = with.clone());
        }
        let result = match verdict {
            Verdict::Drop(_) => None,
            Verdict::Pass => Some(original.clone()),
            Verdict::Replace(new) => {
                let new = new.payload.unwrap();
                let count = |json| count_values(Document::parse(json).unwrap().root());
                let has_lost_repeats = count(&new) < count(payload.as_bytes());
                assert!(
                    expected != original || has_lost_repeats,
                    "{config} {payload}"
                );
                Some(serde_json::from_slice(&new).unwrap())
            }
        };
        assert_eq!(
            result,
            (!is_dropped).then_some(expected),
            "{config} {payload}"
        );
    }
}
