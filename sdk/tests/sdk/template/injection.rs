//! Property tests: no message changes the structure of a result, and the JSON scanner agrees with serde_json.

use dunlin_sdk::{
    connector::Message,
    template::{Escape, Input, Template},
};
use proptest::{collection::vec, prelude::*, sample::select};
use serde_json::{Value, json};

use super::render;

/// Generates concatenations of some tokens.
fn tokens(tokens: &'static str, most: usize) -> impl Strategy<Value = String> {
    let tokens: Vec<_> = tokens.split('¦').collect();
    vec(select(tokens), 0..=most).prop_map(|tokens| tokens.concat())
}

/// Generates text with characters that are special in some kind of result.
fn text() -> impl Strategy<Value = String> {
    tokens(
        "a¦ä¦😀¦\"¦\\¦\n¦\r¦\0¦\u{85}¦ ¦.¦..¦/¦%2e¦?¦&¦#¦+¦$¦{¦}¦,",
        4,
    )
}

fn json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        text().prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::from),
            vec((text(), inner), 0..4).prop_map(Value::from_iter),
        ]
    })
}

fn percent_decode(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).expect("two digits"));
        bytes.extend(part[2..].bytes());
    }
    bytes
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn the_scanner_accepts_the_same_json_as_serde(
        payload in tokens("{¦}¦[¦]¦,¦:¦\"¦\"a\"¦\"a\":¦\\¦\\ud83d¦\\ude00¦0¦1¦-¦.¦e-¦null¦ ¦\n", 7),
    ) {
        let is_json = serde_json::from_str::<Value>(&payload).is_ok();
        prop_assert_eq!(Input::new(&Message::new("t", payload)).json().is_ok(), is_json);
    }

    #[test]
    fn the_scanner_agrees_with_serde_on_damaged_json(value in json(), at in any::<usize>()) {
        let mut payload = value.to_string().into_bytes();
        payload.remove(at % payload.len());
        let is_json = serde_json::from_slice::<Value>(&payload).is_ok();
        prop_assert_eq!(Input::new(&Message::new("t", payload)).json().is_ok(), is_json);
    }

    #[test]
    fn json_values_arrive_unchanged_on_one_line(value in json(), name in text(), topic in text()) {
        let payload = json!({ &name: [0, value], "other": 1 });
        let message = Message::new(&topic, format!("{payload:#}"));
        let field = format!("{{payload[{}][1]}}", json!(name));
        let template = format!(r#"{{"\"": "<{{topic}}>", "field": {field}, "all": {{payload}}, "text": "{{payload}}"}}"#);
        let rendered = render(&template, Escape::Json, &message).unwrap();
        prop_assert!(!rendered.contains(['\n', '\r']));
        let expected = json!({"\"": format!("<{topic}>"), "field": value, "all": payload, "text": format!("{payload:#}")});
        prop_assert_eq!(serde_json::from_str::<Value>(&rendered).unwrap(), expected);
    }

    #[test]
    fn url_values_stay_in_their_segment(value in text()) {
        let result = render("/a/{payload}/b?c={payload}", Escape::Url, &Message::new("t", value.as_str()));
        prop_assert_eq!(result.is_err(), ["", ".", ".."].contains(&value.as_str()));
        if let Ok(url) = result {
            let parts: Vec<_> = url.split(['/', '?', '&', '=', '#', ' ']).map(percent_decode).collect();
            prop_assert_eq!(parts, ["", "a", &value, "b", "c", &value].map(Vec::from));
        }
    }

    #[test]
    fn url_values_and_literals_form_no_dot_segment(one in tokens(".¦a", 2), other in tokens(".¦a", 2)) {
        let is_dots = ["", "."].contains(&format!("{one}{other}").as_str());
        for template in ["/{topic}.{payload}", "/%2E{topic}{payload}/a", "/{topic}{payload}.?a"] {
            let result = render(template, Escape::Url, &Message::new(&one, other.as_str()));
            prop_assert_eq!(result.is_err(), is_dots);
        }
    }

    #[test]
    fn headers_have_no_control_characters(value in text()) {
        let result = render("{payload}", Escape::Header, &Message::new("t", value.as_str()));
        prop_assert_eq!(result.ok(), Some(value).filter(|it| !it.contains(char::is_control)));
    }

    #[test]
    fn payloads_are_one_ordinary_topic_level(value in text()) {
        let result = render("{payload}/{topic}", Escape::Topic, &Message::new("a/b", value.as_str()));
        let is_level = !value.contains(['/', '+', '#', '\0']) && !value.starts_with('$');
        prop_assert_eq!(result.ok(), is_level.then(|| format!("{value}/a/b")));
    }

    #[test]
    fn every_accepted_json_template_renders_json(
        template in tokens("{¦{{¦}¦[¦]¦\"¦\\¦\\u00¦,¦:¦1¦ä¦\n¦{topic}¦{payload}¦{payload[¦|default:", 6),
        value in text(),
    ) {
        let checked = Template::parse(&template).and_then(|it| it.check(Escape::Json));
        if checked.is_ok() {
            let message = Message::new(&value, json!(value).to_string());
            let rendered = render(&template, Escape::Json, &message).unwrap();
            let mut values = serde_json::Deserializer::from_str(&rendered).into_iter::<Value>();
            prop_assert!(values.all(|value| value.is_ok()), "{}", rendered);
        }
    }
}
