//! Filter plugins with clients that publish many or large messages.

use dunlin_codec::{Connect, Packet, Property, Publish, Qos, ReasonCode, Version, Will, encode};
use dunlin_testkit::fleet::{Device, offer};
use dunlin_testkit::{Daemon, LISTENER, Wait, properties, tenants};
use rustix::process::Signal;

use crate::rules::{SPLIT, message, rules};
use crate::{outcome, plugin};

fn calls(plugin: &str) -> String {
    format!("plugin_calls_total{{plugin=\"{plugin}\"}}")
}

fn zeros(count: usize) -> String {
    format!("[{}]", vec!["0"; count].join(","))
}

#[test]
fn filters_are_only_called_for_the_topics_of_their_configuration() {
    let config = |topic: &str| {
        [
            "tenants = [{ name = 't' }]",
            LISTENER,
            tenants::LISTENERS,
            &rules(&format!("{{ filter = '{topic}', topic = 'out' }}")),
            &plugin("filter-json", "config.rules = [{ topics = ['json'] }]"),
        ]
        .concat()
    };
    let daemon = Daemon::start(&config("in"));
    for device in [
        Device::new("plain", ""),
        Device::new("mounted", "").on(1),
        Device::new("c", "ada@t"),
    ] {
        let mut client = device.connect(&daemon);
        for topic in ["in", "json", "other"] {
            outcome(&mut client, topic);
        }
    }
    // `filter-json` sees topics with the mount point of their listener.
    for (name, expected) in [("rules", 3), ("filter-json", 2)] {
        assert_eq!(daemon.metric(&calls(name)), expected, "{name}");
    }

    let mut client = daemon.client("c");
    let mut watcher = daemon.client("watcher");
    watcher.subscribe("out", Qos::AtMostOnce);
    daemon.configure(&config("other"));
    daemon.signal(Signal::HUP);
    Wait::seconds(60).until("the new rule applies", || {
        outcome(&mut client, "other") == ReasonCode::Success
    });
    let before = daemon.metric(&calls("rules"));
    outcome(&mut client, "in");
    assert_eq!(daemon.metric(&calls("rules")), before);
}

#[test]
fn a_failed_rule_refuses_only_originals_that_can_be_repeated() {
    let daemon = Daemon::start(&format!("{LISTENER}{}", rules(SPLIT)));
    let mut watcher = daemon.client("watcher");
    watcher.subscribe("batch", Qos::AtMostOnce);
    // A plugin gets no message with more than 1,000 User Properties.
    let too_many = properties(&[Property::UserProperty("a", "b"); 1_001]);
    let mut client = daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "c",
        clean_start: true,
        will: Some(Will {
            topic: "batch",
            payload: b"[3]",
            qos: Qos::AtLeastOnce,
            retain: false,
            properties: too_many.as_properties(),
        }),
        ..Connect::default()
    });
    let refused = Publish {
        properties: too_many.as_properties(),
        ..message("batch", b"[1]")
    };
    client.send(&Packet::Publish(refused));
    let reason = client.receive().puback().1;
    assert_eq!(reason, ReasonCode::ImplementationSpecificError);
    client.publish_packet(&Publish {
        payload: b"[2]",
        qos: Qos::AtMostOnce,
        ..refused
    });
    client.lose();
    watcher.expect_message("batch", b"[2]");
    watcher.expect_message("batch", b"[3]");
}

#[test]
fn a_failed_rule_passes_the_original_if_the_operator_says_so() {
    let keys = format!(
        "grants.broker = true\non_failure = 'pass'\nlimits.memory = '1 MiB'\nconfig.rules = [{SPLIT}]"
    );
    let mut daemon = Daemon::start(&format!("{LISTENER}{}", plugin("rules", &keys)));
    let mut watcher = daemon.client("watcher");
    watcher.subscribe("batch", Qos::AtMostOnce);
    let mut client = daemon.client("c");
    for count in [4_000, 10_001, 200_000] {
        let batch = zeros(count);
        assert_eq!(
            offer(&mut client, "batch", batch.as_bytes()),
            ReasonCode::Success
        );
        watcher.expect_message("batch", batch.as_bytes());
    }
    daemon.expect_log("message too large for the plugin");
    daemon.expect_metric_at_least(
        "plugin_faults_total{plugin=\"rules\",kind=\"oversized\"}",
        1,
    );
}

#[test]
fn a_built_in_filter_has_enough_time_for_a_long_array() {
    let schemas = r#"
[[plugins]]
name = "schemas"
path = "builtin:filter-schema"
config.schemas = [{ topics = ["batch"], schema = { items = { maximum = 200, multipleOf = 0.1 } } }]
"#;
    let daemon = Daemon::start(&format!("{LISTENER}{schemas}"));
    let mut client = daemon.client("c");
    for count in [1, 4_000, 40_000] {
        let batch = format!("{:?}", vec![1; count]);
        assert_eq!(
            offer(&mut client, "batch", batch.as_bytes()),
            ReasonCode::NoMatchingSubscribers
        );
    }
}

#[test]
fn the_longest_array_reaches_a_subscriber() {
    let daemon = Daemon::start(&format!("{LISTENER}{}", rules(SPLIT)));
    let mut watcher = daemon.client("watcher");
    watcher.subscribe("item", Qos::AtMostOnce);
    let batch = format!("{:?}", Vec::from_iter(0..10_000));
    daemon
        .client("c")
        .publish("batch", batch.as_bytes(), Qos::AtLeastOnce);
    for item in 0..10_000 {
        watcher.expect_message("item", item.to_string().as_bytes());
    }
}

#[test]
fn only_competing_gateways_are_reported_as_throttled() {
    let mut daemon = Daemon::start(&format!(
        "workers = 1\nlimits.plugin_time = '1ms'{LISTENER}{}",
        rules(SPLIT)
    ));
    let batch = zeros(200);
    let packet = Packet::Publish(Publish {
        topic: "batch",
        payload: batch.as_bytes(),
        ..Publish::default()
    });
    let mut bytes = Vec::new();
    encode(&packet, Version::Mqtt5, &mut bytes).expect("a valid packet");
    let mut gateways = [daemon.client("a"), daemon.client("b")];
    let mut publish_from = |count: usize| {
        for gateway in &mut gateways[..count] {
            gateway.send_bytes(&bytes.repeat(50));
        }
        for gateway in &mut gateways[..count] {
            assert_eq!(outcome(gateway, "last"), ReasonCode::NoMatchingSubscribers);
        }
    };
    publish_from(1);
    assert_eq!(daemon.metric("plugin_time_exceeded_total"), 0);
    Wait::seconds(60)
        .every_ms(20)
        .until("an alarm is raised", || {
            publish_from(2);
            daemon
                .http("GET", "/api/v1/alarms", "")
                .1
                .contains("client_throttled")
        });
    assert!(daemon.metric("plugin_time_exceeded_total") > 0);
    daemon.expect_log("more than 1 ms per second for this client (limits.plugin_time)");
}
