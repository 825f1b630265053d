//! The plugin `sparkplug`.

use dunlin_codec::{Qos, ReasonCode, Version};
use dunlin_testkit::fleet::Device;
use dunlin_testkit::{Client, Daemon, LISTENER, tenants};

use crate::rules::rules;
use crate::web_sink::WebSink;
use crate::{outcome, plugin};

const BIRTH_TOPIC: &str = "spBv1.0/g/DBIRTH/n/d";
const DATA_TOPIC: &str = "spBv1.0/g/DDATA/n/d";
/// Payload with the timestamp 5, in which the alias 7 has the value 251.
const DATA: &[u8] = b"\x08\x05\x12\x05\x10\x07\x50\xfb\x01";
const VALUES: &str =
    "{ filter = 'spBv1.0/+/DDATA/#', topic = 'values', payload = '{sparkplug.values}' }";

/// Returns a birth that gives the alias 7 a name and the type Int8.
fn birth(name: u8, timestamp: u8) -> [u8; 11] {
    [0x08, timestamp, 0x12, 7, 0x0a, 1, name, 0x10, 7, 0x20, 1]
}

fn sparkplug() -> String {
    plugin(
        "sparkplug",
        "grants.broker = true\nlimits.deadline = \"5s\"",
    )
}

#[test]
fn the_last_births_of_each_mount_point_are_retained() {
    const BIRTHS: [&str; 2] = ["spBv1.0/g/NBIRTH/n", "spBv1.0/g/DBIRTH/n/d"];
    let sparkplug = sparkplug();
    let mut daemon = Daemon::start(&format!("{LISTENER}{}{sparkplug}", tenants::LISTENERS));
    let connect = |daemon: &Daemon, n: u8| {
        Client::clean(&daemon.listener(n.into()), Version::Mqtt5, &format!("c{n}"))
    };
    let certificate = |birth| format!("$sparkplug/certificates/{birth}");
    for listener in 0..3 {
        let mut node = connect(&daemon, listener);
        for birth in BIRTHS {
            node.publish(birth, b"outdated", Qos::AtMostOnce);
            node.publish(birth, &[0xff, listener], Qos::AtMostOnce);
            assert_eq!(
                outcome(&mut node, &certificate(birth)),
                ReasonCode::NotAuthorized
            );
        }
        node.publish("spBv1.0/g/NDATA/n", b"data", Qos::AtLeastOnce);
    }
    daemon.signal(rustix::process::Signal::TERM);
    daemon.wait();
    daemon.start_again();
    for listener in 0..3 {
        let mut host = connect(&daemon, listener);
        // Neither the births themselves nor data messages are retained.
        host.subscribe("spBv1.0/#", Qos::AtMostOnce);
        host.subscribe(&certificate("+/+/NDATA/#"), Qos::AtMostOnce);
        for topic in BIRTHS.map(certificate) {
            host.subscribe(&topic, Qos::AtMostOnce);
            assert!(
                host.expect_message(&topic, &[0xff, listener])
                    .publish()
                    .retain
            );
        }
    }
}

#[test]
fn rules_use_the_current_birth_of_their_mount_point_or_tenant() {
    let plugins = sparkplug() + &rules(VALUES);
    let daemon = Daemon::start(&format!(
        "tenants = [{{ name = 't' }}]{LISTENER}{}{plugins}",
        tenants::LISTENERS
    ));
    for device in [
        Device::new("plain", ""),
        Device::new("mounted", "").on(1),
        Device::new("c", "ada@t"),
    ] {
        let mut node = device.connect(&daemon);
        node.subscribe("values", Qos::AtMostOnce);
        for (birth, expected) in [
            (None, r#"{"7":251}"#),
            (Some(birth(b'a', 4)), r#"{"a":-5}"#),
            (None, r#"{"a":-5}"#),
            (Some(birth(b'b', 6)), r#"{"7":251}"#),
            (Some(birth(b'c', 5)), r#"{"c":-5}"#),
        ] {
            birth.inspect(|it| node.publish(BIRTH_TOPIC, it, Qos::AtMostOnce));
            node.publish(DATA_TOPIC, DATA, Qos::AtMostOnce);
            node.expect_message("values", expected.as_bytes());
        }
    }
}

#[test]
fn webhooks_connectors_and_maps_use_births() {
    let sink = WebSink::start();
    let keys = |more| format!("topics = ['{DATA_TOPIC}', '$tenant/t/{DATA_TOPIC}']\n{more}");
    let daemon = Daemon::start(
        &[
            "tenants = [{ name = 't' }]",
            LISTENER,
            &sparkplug(),
            &rules(VALUES),
            &sink.webhook("app", &keys("body_template = '[1,{sparkplug.values}]'")),
            &sink.webhook("mapped", &keys("map = 'rules'")),
            &sink.connector(&keys("config.fields.v = '{sparkplug.metrics[0].value}'")),
        ]
        .concat(),
    );
    for (user, name, expected) in [
        ("", b'a', &[r#"[1,{"a":-5}]"#, r#"{\"a\":-5}"#, "v=-5"][..]),
        ("ada@t", b'b', &[r#"[1,{"b":-5}]"#, "v=-5"]),
    ] {
        let mut node = Device::new("c", user).connect(&daemon);
        node.publish(BIRTH_TOPIC, &birth(name, 4), Qos::AtMostOnce);
        node.publish(DATA_TOPIC, DATA, Qos::AtLeastOnce);
        sink.expect(expected);
    }
}

#[test]
fn rules_read_compressed_payloads_and_named_metrics_from_before_the_birth() {
    let birth = include_bytes!("../../../sdk/tests/sdk/sparkplug/birth-deflate.bin");
    let data = include_bytes!("../../../sdk/tests/sdk/sparkplug/data-gzip.bin");
    let daemon = Daemon::start(&format!("{LISTENER}{}{}", sparkplug(), rules(VALUES)));
    let mut node = daemon.client("node");
    node.subscribe("values", Qos::AtMostOnce);
    node.publish(DATA_TOPIC, data, Qos::AtMostOnce);
    node.expect_message("values", br#"{"7":65531,"Levels":"/wI="}"#);

    node.publish(BIRTH_TOPIC, birth, Qos::AtMostOnce);
    node.publish_retained(DATA_TOPIC, data, Qos::AtMostOnce);
    node.expect_message("values", br#"{"Hall/Temperature":-5,"Levels":[-1,2]}"#);
    let (_, list) = daemon.http(
        "GET",
        &format!("/api/v1/topics/list?filter={DATA_TOPIC}"),
        "",
    );
    assert!(list.contains("Hall/Temperature"), "{list}");

    let older = b"\x08\x01\x12\x16\x0a\x10Hall/Temperature\x50\xfb\xff\x03";
    node.publish(DATA_TOPIC, older, Qos::AtMostOnce);
    node.expect_message("values", br#"{"Hall/Temperature":-5}"#);
}
