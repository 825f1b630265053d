//! The plugin `filter-schema`.

use std::process::Command;

use dunlin_codec::{Connect, Packet, Property, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, LISTENER, binary, properties, tenants};

use crate::plugin;
use crate::rules::message;

const SCHEMA: &str = r##"{"properties": {"celsius": {"maximum": 200, "multipleOf": 0.1}}, "additionalProperties": false, "items": {"$ref": "#"}}"##;

#[test]
fn publishers_and_operators_learn_the_path_of_a_violation() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("sensor.json");
    let utf_16 = [0xfeff].into_iter().chain(SCHEMA.encode_utf16());
    std::fs::write(&file, Vec::from_iter(utf_16.flat_map(u16::to_le_bytes))).expect("a file");
    let config = format!(
        "limits.deadline = \"5s\"\nconfig.schemas = [{{ topics = [\"t\"], schema.from_file = {file:?} }}]"
    );
    let daemon = Daemon::start(&format!(
        "{}{}",
        tenants::LISTENERS,
        plugin("filter-schema", &config)
    ));
    let mut watcher = daemon.client("watcher");
    watcher.subscribe("t", Qos::AtMostOnce);
    watcher.publish("unchecked", b"x", Qos::AtLeastOnce);
    let calls = daemon.metric("plugin_calls_total{plugin=\"filter-schema\"}");
    assert_eq!(calls, 0);
    let (hot, violation) = (r#"[{"celsius": 201}]"#, "/0/celsius: must be <= 200");
    let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
    let small = Property::MaximumPacketSize(100.try_into().expect("not zero"));
    for (property, payload, expected) in [
        (None, hot, Some(violation)),
        (
            None,
            r#"[{"celsius": 21.4}, {"celsius": 21.45}]"#,
            Some("/1/celsius: must be a multiple of 0.1"),
        ),
        (Some(Property::RequestProblemInformation(false)), hot, None),
        (
            Some(small),
            &format!("{{\"{}\": 1}}", "x".repeat(100)),
            None,
        ),
        (
            None,
            r#"{"a\u0000\uffffb": 1}"#,
            Some("/a  b: is not allowed"),
        ),
        (
            None,
            &nested(127),
            Some("payload: is nested more than 32 levels deep"),
        ),
    ] {
        let wishes = properties(property.as_slice());
        let connect = Connect {
            version: Version::Mqtt5,
            client_id: "c",
            clean_start: true,
            properties: wishes.as_properties(),
            ..Connect::default()
        };
        let mut client = Client::accepted(&daemon, &connect);
        client.send(&Packet::Publish(message("t", payload.as_bytes())));
        let answer = client.receive();
        let Packet::Puback(ack) = answer.packet() else {
            panic!("no PUBACK for {payload}");
        };
        assert_eq!(
            (ack.reason, ack.properties.reason_string()),
            (ReasonCode::PayloadFormatInvalid, expected)
        );
        client.disconnect();
    }
    daemon
        .client("valid")
        .publish("t", nested(32).as_bytes(), Qos::AtLeastOnce);
    watcher.expect_message("t", nested(32).as_bytes());
    let (_, drops) = daemon.http("GET", "/api/v1/drops", "");
    assert!(drops.contains(violation), "{drops}");
}

#[test]
fn a_syntax_error_in_a_schema_names_its_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let entries =
        [("valid.json", "{}"), ("comma.json", "{\"maximum\": 1,\n}")].map(|(name, text)| {
            let file = directory.path().join(name);
            std::fs::write(&file, text).expect("a file");
            format!("{{ topics = ['t'], schema.from_file = {file:?} }}")
        });
    let config = format!("config.schemas = [{}]", entries.join(", "));
    let toml = format!("{LISTENER}{}", plugin("filter-schema", &config));
    std::fs::write(directory.path().join("dunlin.toml"), toml).expect("a file");
    let check = Command::new(binary())
        .args(["check", "--config", "dunlin.toml"])
        .current_dir(&directory)
        .output();
    let output = String::from_utf8(check.expect("a process").stderr).expect("text");
    for expected in ["comma.json", "trailing comma at line 2"] {
        assert!(output.contains(expected), "{output}");
    }
    assert!(!output.contains("from_file"), "{output}");
}
