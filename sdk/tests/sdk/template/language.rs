//! Placeholders, filters, errors and limits.

use dunlin_sdk::{
    connector::{Batch, Message, Metadata},
    mock,
    template::{Escape, Input, Reason, Segment, Template, Value, split},
};

use super::render;

fn message() -> Message {
    let payload = r#" {"n": 1.50e+3, "a b": "\u00e4\ud83d\ude00", "list": [true, {"x": null}], "d": 1, "\u0064": 2} "#;
    Message {
        timestamp_ms: 1_709_210_096_007,
        content_type: Some("text/x".into()),
        correlation_data: Some(vec![0xff, 0]),
        user_properties: vec![("a.b".into(), "1".into()), ("a.b".into(), "2".into())],
        ..Message::new("a/b/c", payload)
    }
}

#[test]
fn placeholders_and_filters_have_the_documented_values() {
    for (template, expected) in [
        ("{topic} {topic.1} {topic.-1} {topic.2..}", "a/b/c a c b/c"),
        ("{payload.n} {payload[\"a b\"]}", "1.50e+3 ä😀"),
        ("{payload.list[0]} {payload.list[1].x}", "true null"),
        ("{payload.list[1]} {payload.d}", "{\"x\": null} 2"),
        ("{qos} {retain} {content_type}", "1 false text/x"),
        ("{property.a.b} {property[\"a.b\"]}", "1 1"),
        (
            "{correlation_data|hex} {correlation_data|base64}",
            "ff00 /wA=",
        ),
        ("{topic.1|base64} {topic.2..|base64}", "YQ== Yi9j"),
        (
            "{timestamp} {timestamp|seconds}",
            "1709210096007 1709210096",
        ),
        ("{timestamp|rfc3339}", "2024-02-29T12:34:56.007Z"),
        ("{payload.d|date}", "1970-01-01"),
        (
            "{payload.z|default:253402300799999|rfc3339}",
            "9999-12-31T23:59:59.999Z",
        ),
        (
            "{topic.4|default:\"}|\"} {payload.list[1].x|default:0}",
            "}| 0",
        ),
        ("{payload.n|date|default:null}", "null"),
        ("{{topic} {{{topic.1}} {} { x }}", "{topic} {a} {} { x }}"),
    ] {
        assert_eq!(
            render(template, Escape::None, &message()).unwrap(),
            expected
        );
    }
}

#[test]
fn single_placeholders_are_typed() {
    let message = message();
    let input = Input::new(&message);
    for (template, expected) in [
        ("{payload.n}", Value::Number("1.50e+3".into())),
        ("{payload.n} ", Value::Text("1.50e+3 ".into())),
        ("{timestamp}", Value::Number("1709210096007".into())),
        ("{retain}", Value::Bool(false)),
        ("{payload.list[1]}", Value::Json("{\"x\": null}")),
        ("{payload.z|default:null|hex}", Value::Null),
        ("{correlation_data}", Value::Bytes(vec![0xff, 0].into())),
    ] {
        assert_eq!(
            Template::parse(template).unwrap().value(&input),
            Ok(expected)
        );
    }
    let members = input.json().unwrap().members().unwrap();
    let names: Vec<_> = members.map(|(name, _)| name).collect();
    assert_eq!(names, ["n", "a b", "list", "d", "d"]);
    assert!(Value::Json("[]").members().is_none());
}

#[test]
fn messages_that_do_not_fit_are_errors() {
    let (deep, large) = (vec![b'['; 1 << 20], vec![0; 3 << 20]);
    for (template, payload, expected) in [
        ("{payload.a}", &b"{}"[..], Reason::Missing),
        ("{payload[0]}", b"[]", Reason::Missing),
        ("{payload.a}", b"[\"a\", 1]", Reason::Missing),
        ("{topic.2..}", b"", Reason::Missing),
        ("{payload}", b"", Reason::NotJson),
        ("{payload}", b"1 2", Reason::NotJson),
        ("{payload}", b"\"\\ud800\"", Reason::NotJson),
        ("{payload}", &deep, Reason::TooDeep),
        ("\"{payload}\"", b"\xff", Reason::NotUtf8),
        ("{payload|date}", b"253402300800000", Reason::NotTime),
        ("{payload|from_seconds}", b"-1", Reason::NotSeconds),
        ("{payload|from_seconds}", b"nan", Reason::NotSeconds),
        (
            "{payload|from_seconds}",
            b"1798300000000",
            Reason::NotSeconds,
        ),
        ("{client_id|default:null}", b"", Reason::NoMetadata),
        ("\"{payload}\"", &large, Reason::TooLong(16 << 20)),
    ] {
        let error = render(template, Escape::Json, &Message::new("t", payload)).unwrap_err();
        assert_eq!(error.reason, expected, "{template}");
    }
}

#[test]
fn json_may_be_nested_128_levels_deep() {
    for (depth, is_valid) in [(128, true), (129, false)] {
        let payload = format!(
            "{{\"a\":{}1{}}}",
            "[".repeat(depth - 1),
            "]".repeat(depth - 1)
        );
        let result = render("{payload}", Escape::Json, &Message::new("t", payload));
        let error = result.err().map(|error| error.to_string());
        let expected = "{payload}: JSON must not be nested more than 128 levels deep";
        assert_eq!(error.as_deref(), (!is_valid).then_some(expected));
    }
}

#[test]
fn errors_point_to_their_position() {
    let error = Template::parse("1\nä {topic.x}").unwrap_err();
    let expected = "expected a number at line 2, column 10:\n  ä {topic.x}\n           ^\n";
    assert_eq!(error.to_string(), expected);
    for (text, escape, column) in [
        ("{topc}", Escape::None, 2),
        ("{topic", Escape::None, 7),
        ("{1}", Escape::None, 2),
        ("{topic|upper}", Escape::None, 8),
        ("{topic|default:x}", Escape::None, 16),
        ("{payload.}", Escape::None, 10),
        (r#""\{topic}""#, Escape::Json, 3),
        (r#""\u00{topic}""#, Escape::Json, 6),
        ("[{qos}{qos}]", Escape::Json, 7),
        ("1{qos}", Escape::Json, 2),
        ("{ {topic}: 1}", Escape::Json, 3),
        ("/%2{topic}", Escape::Url, 4),
        ("/{topic|urlencode}", Escape::Url, 2),
        ("a/+/{topic}", Escape::Topic, 3),
    ] {
        let result = Template::parse(text).and_then(|template| template.check(escape));
        assert_eq!(result.unwrap_err().column, column, "{text}");
    }
}

#[test]
fn statements_are_split_at_placeholders() {
    let expected = [
        Segment::Literal("VALUES ('{a}', ".into()),
        Segment::Placeholder(Template::parse("{topic.1}").unwrap()),
        Segment::Literal(")".into()),
    ];
    assert_eq!(split("VALUES ('{{a}', {topic.1})").unwrap(), expected);
}

#[test]
fn a_default_does_not_hide_the_fields_of_damaged_json() {
    let deep = format!("{{\"a\": 1, \"b\": {}", "[".repeat(200));
    for (payload, expected) in [
        (r#" {"a":17.1,"b":nan}"#, Err(Reason::NotJson)),
        (r#"{"a":17.1"#, Err(Reason::NotJson)),
        (&deep, Err(Reason::TooDeep)),
        ("\u{feff}{\"a\":17.1}", Ok("17.1")),
        ("{}", Ok("null")),
        ("ON", Ok("null")),
        ("[INFO] started", Ok("null")),
        ("", Ok("null")),
    ] {
        let message = Message::new("t", payload);
        let result = render("{payload.a|default:null}", Escape::Json, &message);
        let result = result.as_deref().map_err(|error| error.reason);
        assert_eq!(result, expected, "{payload}");
    }
}

#[test]
fn seconds_are_converted_to_milliseconds() {
    for (payload, expected) in [
        ("1798300000", "1798300000000 2026-12-26T15:46:40.000Z"),
        ("1798300000.52", "1798300000520 2026-12-26T15:46:40.520Z"),
        ("1.7983e9", "1798300000000 2026-12-26T15:46:40.000Z"),
    ] {
        let template = "{payload|from_seconds} {payload|from_seconds|rfc3339}";
        let result = render(template, Escape::None, &Message::new("t", payload));
        assert_eq!(result.unwrap(), expected);
    }
}

#[test]
fn values_in_forms_can_be_percent_encoded() {
    let message = Message::new("t", &b"Tank A&B=1+\xff~"[..]);
    let form = render("message={payload|urlencode}", Escape::None, &message);
    assert_eq!(form.unwrap(), "message=Tank%20A%26B%3D1%2B%FF~");
}

#[test]
fn messages_of_a_batch_have_their_id_and_publisher() {
    mock::metadata([
        (0, Metadata::MessageId, "0a"),
        (1, Metadata::MessageId, "0b"),
        (1, Metadata::ClientId, "pump"),
        (1, Metadata::Username, "alice"),
    ]);
    let batch = Batch::new([message(), message()]);
    let text = r#"{message_id} {client_id|default:"-"} {username|default:"-"}"#;
    let template = Template::parse(text).unwrap();
    let rendered = [0, 1].map(|index| template.text(&Input::from_batch(&batch, index)).unwrap());
    assert_eq!(rendered, ["0a - -", "0b pump alice"]);
    let given = Input::new(&batch.messages[0]).with_metadata(Some("1"), Some("c"), Some("u"));
    assert_eq!(template.text(&given).unwrap(), "1 c u");
    assert_eq!(template.check_no_timestamp().unwrap_err().column, 1);
}

#[test]
fn own_placeholders_of_a_plugin_hide_metadata() {
    let template = Template::parse_with_names("{client_id}", &["client_id"]).unwrap();
    let (message, values) = (message(), [Some(&b"own"[..])]);
    let input = Input::new(&message).with_named(&values);
    assert_eq!(template.text(&input).unwrap(), "own");
    assert_eq!(template.check_no_metadata(), Ok(()));
}
