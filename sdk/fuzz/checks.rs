//! Properties that hold for any Sparkplug payload and template. Checked by the fuzz targets, and by tests with the seed
//! corpus.

#![allow(dead_code, reason = "each target uses one of the functions")]

use dunlin_sdk::connector::Message;
use dunlin_sdk::document::Document;
use dunlin_sdk::sparkplug::{Birth, complete_prefix, decompress_prefix, to_json};
use dunlin_sdk::template::{Escape, Input, Template};
use serde::de::IgnoredAny;

const BIRTH: &[u8] = include_bytes!("../tests/sdk/sparkplug/birth.bin");

/// Checks that a payload gives JSON or an error: without a birth, with a valid one, and as its own birth.
pub fn sparkplug(input: &[u8]) {
    let known = Birth::decode(BIRTH).expect("a valid birth");
    let own = Birth::decode(input).ok();
    let prefix = decompress_prefix(input).unwrap_or_default();
    for payload in [input, complete_prefix(&prefix)] {
        for birth in [None, Some(&known), own.as_ref()] {
            if let Ok(json) = to_json(payload, birth) {
                assert!(serde_json::from_str::<IgnoredAny>(&json).is_ok(), "{json}");
            }
        }
    }
}

/// Checks that no message breaks the structure of a result. `input` has a line with a template, a line with a topic, and
/// then the payload, which a [`Document`] must read as `serde_json` does.
pub fn template(input: &[u8]) {
    let mut parts = input.splitn(3, |byte| *byte == b'\n');
    let text = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let topic = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let topic = topic.replace(['+', '#', '\0'], "");
    let message = Message::new(topic, parts.next().unwrap_or_default());
    let document = Document::parse(&message.payload);
    let expected = serde_json::from_slice(&message.payload).ok();
    assert_eq!(document.map(|found| found.root().to_value()), expected);
    let template = match Template::parse(&text) {
        Ok(template) => template,
        Err(error) => return assert!(!error.to_string().is_empty()),
    };
    for escape in [
        Escape::None,
        Escape::Json,
        Escape::Url,
        Escape::Header,
        Escape::Topic,
    ] {
        if template.check(escape).is_err() {
            continue;
        }
        let mut rendered = Vec::new();
        match template.render(&Input::new(&message), escape, &mut rendered) {
            Ok(()) => check_result(&String::from_utf8_lossy(&rendered), escape),
            Err(error) => assert!(rendered.is_empty(), "{error}"),
        }
    }
}

fn check_result(result: &str, escape: Escape) {
    let is_valid = match escape {
        Escape::Json => {
            let mut values = serde_json::Deserializer::from_str(result).into_iter::<IgnoredAny>();
            values.all(|value| value.is_ok())
        }
        Escape::Url | Escape::Header => !result.contains(['\r', '\n', '\0']),
        Escape::Topic => !result.contains(['+', '#', '\0']),
        Escape::None => true,
    };
    assert!(is_valid, "{escape:?}: {result:?}");
}
