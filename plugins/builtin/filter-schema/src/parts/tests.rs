use dunlin_json_schema::{Formats, Schema};
use dunlin_sdk::document::Document;
use serde_json::json;

use super::*;
use crate::violation;

#[path = "../../../../../sdk/tests/sdk/random_json.rs"]
mod random_json;

use random_json::Random;

fn random_schema(random: &mut Random, depth: usize) -> Value {
    if depth == 0 {
        return random.pick(&[json!(true), json!(false), json!({"type": "string"})]);
    }
    let keyword = |random: &mut Random| {
        let name = random.pick(&["a", "b", "c"]);
        let mut inner = || random_schema(random, depth - 1);
        let (one, other) = (inner(), inner());
        match random.below(12) {
            0..3 => ("properties", json!({name: one, "": other})),
            3 => ("required", json!([name])),
            4 => ("type", json!(random.pick(&["object", "array", "integer"]))),
            5 => (
                random.pick(&["allOf", "anyOf", "oneOf"]),
                json!([one, other]),
            ),
            6..8 => (random.pick(&["items", "not", "if", "then", "else"]), one),
            8 => (
                random.pick(&["minItems", "maxItems", "minLength", "maximum", "multipleOf"]),
                json!(2),
            ),
            9 => (
                random.pick(&["additionalProperties", "propertyNames", "contains"]),
                one,
            ),
            10 => random.pick(&[("format", json!("email")), ("pattern", json!("^a"))]),
            _ => random.pick(&[
                ("const", json!({})),
                ("enum", json!([1, []])),
                ("minProperties", json!(2)),
                ("uniqueItems", json!(true)),
                ("dependentRequired", json!({"a": ["b"]})),
                ("$ref", json!("#/$defs/named")),
            ]),
        }
    };
    random.some(4, keyword).into_iter().collect()
}

#[test]
fn parts_have_the_same_violation_as_the_whole() {
    for seed in 0..300 {
        let random = &mut Random(seed);
        let mut json = random_schema(random, 3);
        json["$defs"] = json!({"named": {"required": ["ab"]}});
        if random.below(3) == 0 {
            json["$schema"] = json!("http://json-schema.org/draft-07/schema#");
        }
        let parts = Parts::read_by(&json);
        let schema = Schema::compile(json.clone(), Formats::Enforced).unwrap();
        let judge = |value: Value| schema.violations(&value).map(|it| violation::describe(&it));
        for _ in 0..30 {
            let payload = random.json(3);
            let document = Document::parse(payload.as_bytes()).unwrap();
            let expected = judge(serde_json::from_str(&payload).unwrap());
            assert_eq!(
                judge(parts.select(document.root())),
                expected,
                "{json} {payload}"
            );
        }
    }
}

#[test]
fn only_what_the_schema_reads_is_decoded() {
    let schema = json!({
        "required": ["a"],
        "properties": {"b": {"items": {"required": ["c"]}}, "e": {"maxProperties": 1}},
    });
    let payload = br#"{"a": {"x": 1}, "b": [{"c": 2, "x": 3}], "d": 4, "e": {"x": [5]}}"#;
    let document = Document::parse(payload).unwrap();
    let expected = json!({"a": {}, "b": [{"c": 2}], "e": {"x": [5]}});
    assert_eq!(Parts::read_by(&schema).select(document.root()), expected);
}
