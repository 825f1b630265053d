//! Compares documents and the paths of templates with `serde_json`.

use dunlin_sdk::{
    connector::Message,
    document::{Document, Node},
    template::{Input, Template},
};
use serde_json::Value;

use crate::random_json::Random;

/// Returns whether the payload is valid.
fn compare(payload: &[u8]) -> bool {
    let shown = payload.escape_ascii();
    let document = Document::parse(payload);
    let expected = serde_json::from_slice(payload).ok();
    assert_eq!(document.is_some(), expected.is_some(), "{shown}");
    let Some((document, expected)) = document.zip(expected) else {
        return false;
    };
    assert_eq!(document.root().to_value(), expected, "{shown}");
    compare_lookups(document.root(), &expected);
    true
}

fn compare_lookups(node: Node<'_>, expected: &Value) {
    let json = node.json();
    let children = node.distinct_children();
    let values: Vec<Value> = children.iter().map(|child| child.to_value()).collect();
    match expected {
        Value::Object(members) => {
            assert!(values.iter().eq(members.values()), "{json}");
            for (name, value) in members {
                compare_lookups(node.member(name).expect(json), value);
            }
        }
        Value::Array(elements) => {
            assert_eq!(values, *elements);
            for (index, value) in elements.iter().enumerate() {
                compare_lookups(node.element(index).expect(json), value);
            }
        }
        _ => assert_eq!(node.to_value(), *expected),
    }
    for name in ["", "a", "0", r"\u0061"] {
        assert_eq!(
            node.member(name).is_some(),
            expected.get(name).is_some(),
            "{json}"
        );
    }
    assert_eq!(
        node.element(0).is_some(),
        expected.get(0).is_some(),
        "{json}"
    );
}

#[test]
fn random_payloads_are_read_as_by_serde_json() {
    let valid = (0..20_000).filter(|seed| compare(&Random(*seed).damaged_json(2)));
    assert!((5_000..15_000).contains(&valid.count()));
}

#[test]
fn each_byte_is_judged_at_each_position_of_a_token() {
    for token in [
        r#""abcdefghijklmnopq""#,
        "12345678901234567",
        "-0.1234567890e+10",
    ] {
        for at in 0..token.len() {
            for byte in 0..=u8::MAX {
                let mut payload = token.as_bytes().to_vec();
                payload[at] = byte;
                compare(&payload);
            }
        }
    }
}

#[test]
fn limits_are_those_of_serde_json() {
    for depth in [0, 1, 126, 127, 128, 129] {
        for (open, close) in [("[", "]"), (r#"{"a":"#, "}")] {
            let payload = format!("{}1{}", open.repeat(depth), close.repeat(depth));
            assert_eq!(Document::parse(payload.as_bytes()).is_some(), depth < 128);
            assert_eq!(serde_json::from_str::<Value>(&payload).is_ok(), depth < 128);
        }
    }
    for digits in 306..312 {
        for (first, last) in [
            ("1", ""),
            ("-1", ".5"),
            ("2", ""),
            ("0.", "1"),
            ("9", "e-9"),
        ] {
            compare(format!("{first}{}{last}", "0".repeat(digits)).as_bytes());
        }
    }
    // A value that a later member replaces must be valid, too.
    assert!(!compare(br#"{"a": 1e309, "a": 1}"#));
    assert_eq!(Document::parse(b"[{}, 1]").map(|it| it.depth()), Some(2));
}

#[test]
fn templates_find_the_same_values_with_and_without_an_index() {
    let paths = [
        "{payload.a}",
        "{payload.a.b}",
        "{payload.0}",
        "{payload[1].a}",
        "{payload.b[0]}",
    ];
    let templates = paths.map(|text| Template::parse(text).expect(text));
    for seed in 0..3_000 {
        let message = Message::new("t", Random(seed).damaged_json(3));
        let indexed = Input::new(&message);
        // Validating the payload first leaves it without an index.
        let scanned = Input::new(&message);
        _ = scanned.json();
        for template in &templates {
            assert_eq!(
                template.value(&indexed),
                template.value(&scanned),
                "seed {seed}"
            );
        }
    }
}
