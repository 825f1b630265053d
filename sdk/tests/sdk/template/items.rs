//! Placeholders for the elements of an array.

use dunlin_sdk::{
    connector::Message,
    template::{Escape, Input, RenderError, Scope, Template},
};

use crate::sparkplug::BIRTH;

/// Renders a template for each element of an array in the payload.
fn split(
    payload: &[u8],
    array: &str,
    text: &str,
    escape: Escape,
) -> Result<Vec<String>, RenderError> {
    let array = Template::parse(array).expect("a valid template");
    let scope = Scope::default().with_filter("a/+").with_item();
    let template = Template::parse_in(text, scope).expect("a valid template");
    let message = Message::new("a/b", payload);
    let input = Input::new(&message);
    let items = array.json_in(&input)?.elements().expect("an array");
    let results = items.enumerate().map(|(index, item)| {
        let mut result = Vec::new();
        template.render(&input.for_item(index, &item), escape, &mut result)?;
        Ok(String::from_utf8_lossy(&result).into_owned())
    });
    results.collect()
}

#[test]
fn items_keep_their_type_and_have_paths() {
    let payload = br#"[ {"t":[1.50]} , "{\"t\":[2]}", null ]"#;
    let text = "[{index},{1},{item},{item.t[0]|default:0}]";
    let expected = [
        r#"[0,"b",{"t":[1.50]},1.50]"#,
        r#"[1,"b","{\"t\":[2]}",0]"#,
        r#"[2,"b",null,0]"#,
    ];
    assert_eq!(
        split(payload, "{payload}", text, Escape::Json).unwrap(),
        expected
    );
    assert_eq!(split(b"[ ]", "{payload}", text, Escape::Json), Ok(vec![]));
}

#[test]
fn values_add_topic_levels_only_with_the_filter_levels() {
    let topics = |text| split(BIRTH, "{sparkplug.metrics}", text, Escape::Topic);
    assert!(topics("{item.name}").is_err());
    let allowed = topics("{sparkplug.seq}/{item.name|levels}");
    assert_eq!(allowed.unwrap(), ["0/Hall/Temperature", "0/Levels"]);
    for payload in [br#"["$SYS/#"]"#, br#"["\u0000"]"#] {
        assert!(split(payload, "{payload}", "{item|levels}", Escape::Topic).is_err());
    }
}

#[test]
fn the_filter_levels_encodes_wildcards() {
    let topics = |text| {
        split(
            br#"["Pump #1", "hall/+"]"#,
            "{payload}",
            text,
            Escape::Topic,
        )
    };
    assert_eq!(topics("{item|levels}").unwrap(), ["Pump %231", "hall/%2B"]);
    assert!(topics("{item}").is_err());
}

#[test]
fn items_must_be_enabled_and_leave_the_names_of_a_plugin_alone() {
    assert!(Template::parse("{item}").is_err() && Template::parse("{index}").is_err());
    let own = Template::parse_with_names("{index}{sparkplug}", &["index", "sparkplug"]).unwrap();
    let (message, values) = (Message::new("t", ""), [Some(&b"a"[..]), Some(b"b")]);
    let input = Input::new(&message).with_named(&values);
    assert_eq!(own.text(&input).unwrap(), "ab");
}
