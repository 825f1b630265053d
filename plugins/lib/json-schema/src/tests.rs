use serde_json::json;

use super::*;

fn compile(schema: Value) -> Schema {
    Schema::compile(schema, Formats::Enforced).unwrap()
}

fn accepts(schema: &Schema, json: &str) -> bool {
    schema
        .violations(&serde_json::from_str(json).unwrap())
        .is_none()
}

#[test]
fn multiples_agree_with_integer_arithmetic() {
    let schemas = [1, 7, 10, 25, 100, 1_000].map(|cents| {
        (
            cents,
            compile(json!({"multipleOf": f64::from(cents) / 100.0})),
        )
    });
    for number in -100..4_000 {
        for (cents, schema) in &schemas {
            assert_eq!(
                accepts(schema, &format!("{number}e-2")),
                number % cents == 0,
                "{number} / {cents}"
            );
        }
    }
}

#[test]
fn multiples_have_no_tolerance_and_do_not_overflow() {
    for (divisor, number, expected) in [
        (json!(0.1), "0.30000000000000004", false),
        (json!(0.1), "1e-300", false),
        (json!(0.1), "\"text\"", true),
        (json!(0.5), "1e308", true),
        (json!(3), "1e22", false),
        (json!(2), "9007199254740993", false),
        (json!(5), "18446744073709551615", true),
        (json!(100.0), "1200", true),
        (json!(100), "0", true),
    ] {
        let schema = compile(json!({"multipleOf": divisor}));
        assert_eq!(accepts(&schema, number), expected, "{number} / {divisor}");
    }
}

#[test]
fn multiples_are_exact_everywhere_in_a_schema() {
    let tenth = json!({"multipleOf": 0.1});
    let draft_4 = "http://json-schema.org/draft-04/schema#";
    for (schema, valid, invalid) in [
        (json!({"not": tenth}), "0.35", "0.3"),
        (
            json!({"oneOf": [tenth, {"multipleOf": 0.15}]}),
            "21.4",
            "0.3",
        ),
        (json!({"if": tenth, "else": false}), "0.3", "0.35"),
        (
            json!({"$ref": "#/$defs/enum", "$defs": {"enum": tenth}}),
            "0.3",
            "0.35",
        ),
        (
            json!({"$ref": "#/components/a", "components": {"a": tenth}}),
            "0.3",
            "0.35",
        ),
        (
            json!({"$schema": draft_4, "items": [tenth]}),
            "[0.3]",
            "[0.35]",
        ),
        (
            json!({"multipleOf": 0.1, "allOf": [{"maximum": 1}]}),
            "0.3",
            "2",
        ),
        (
            json!({"properties": {"const": tenth}}),
            r#"{"const": 0.3}"#,
            r#"{"const": 0.35}"#,
        ),
        (json!({"const": tenth}), r#"{"multipleOf": 0.1}"#, "{}"),
    ] {
        let compiled = compile(schema.clone());
        assert!(accepts(&compiled, valid), "{schema}");
        assert!(!accepts(&compiled, invalid), "{schema}");
    }
}

#[test]
fn invalid_and_too_many_divisors_are_refused() {
    let with_divisors = |count| {
        let items: Vec<_> = (1..=count)
            .map(|divisor| json!({"multipleOf": divisor}))
            .collect();
        json!({"prefixItems": items})
    };
    let numbers = json!(Vec::from_iter(1..=MAX_DIVISORS));
    assert!(
        compile(with_divisors(MAX_DIVISORS))
            .violations(&numbers)
            .is_none()
    );
    for schema in [
        with_divisors(MAX_DIVISORS + 1),
        json!({"multipleOf": 0}),
        json!({"multipleOf": -1}),
    ] {
        let error = Schema::compile(schema, Formats::Enforced).err().unwrap();
        assert!(error.to_string().contains("multipleOf"), "{error}");
    }
}

#[test]
fn email_addresses_need_both_parts() {
    for format in ["email", "idn-email"] {
        let schema = compile(json!({"format": format}));
        assert!(accepts(&schema, r#""ada@example.com""#));
        for invalid in [
            "@example.com",
            "ada@",
            "a..b@example.com",
            "\"\n\"@example.com",
        ] {
            assert!(
                schema.violations(&json!(invalid)).is_some(),
                "{format} {invalid}"
            );
        }
    }
}

#[test]
fn the_draft_can_decide_whether_formats_are_enforced() {
    for (draft, expected) in [("draft-07", false), ("draft/2020-12", true)] {
        let schema =
            json!({"$schema": format!("https://json-schema.org/{draft}/schema"), "format": "uuid"});
        let schema = Schema::compile(schema, Formats::ByDraft).unwrap();
        assert_eq!(accepts(&schema, "\"text\""), expected);
    }
}
