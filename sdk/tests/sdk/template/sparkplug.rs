//! Placeholders for Sparkplug payloads.

use dunlin_sdk::{
    connector::Message,
    sparkplug::Birth,
    template::{Escape, Input, Reason, Template, Value},
};

use super::render;
use crate::sparkplug::{BIRTH, DATA};

#[test]
fn paths_lead_into_the_decoded_payload() {
    for (payload, template, expected) in [
        (BIRTH, "{sparkplug.timestamp|date}", "\"2026-03-01\""),
        (BIRTH, "{sparkplug.values.Hall/Temperature|add:1}", "22"),
        (BIRTH, "{sparkplug.values[\"Levels\"]}", "[0,0]"),
        (BIRTH, "{sparkplug.values.other|default:0}", "0"),
        (DATA, "{sparkplug.metrics[0].alias}", "7"),
        (DATA, "{sparkplug.values.7}", "65531"),
        (
            b"\x18\x01",
            "{sparkplug}",
            r#"{"timestamp":null,"seq":1,"metrics":[],"values":{}}"#,
        ),
    ] {
        let result = render(template, Escape::Json, &Message::new("t", payload));
        assert_eq!(result.unwrap(), expected);
    }
}

#[test]
fn a_default_does_not_hide_a_damaged_payload() {
    let message = Message::new("t", &DATA[..12]);
    let error = render("{sparkplug.seq|default:0}", Escape::Json, &message).unwrap_err();
    assert!(matches!(error.reason, Reason::Sparkplug(_)), "{error}");
}

#[test]
fn only_objects_and_arrays_need_to_borrow_the_input() {
    let (message, birth) = (Message::new("t", DATA), Birth::decode(BIRTH).unwrap());
    let input = || Input::new(&message).with_birth(&birth);
    let scalar = Template::parse("{sparkplug.values.Hall/Temperature}").unwrap();
    let value = scalar.value(&input());
    assert_eq!(value, Ok(Value::Number("-5".into())));
    let array = Template::parse("{sparkplug.values.Levels|default:0}").unwrap();
    assert_eq!(array.value_in(&input()), Ok(Value::Json("[-1,2]")));
    assert_eq!(array.text(&input()).unwrap(), "[-1,2]");
    assert_eq!(
        array.json(&input()).unwrap_err().reason,
        Reason::BorrowsInput
    );
}
