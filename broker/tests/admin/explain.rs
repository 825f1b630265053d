//! The API path `explain`, which reports whether a client's message would be delivered, and the reason.

mod deliveries;

use dunlin_codec::{Connect, Properties, Qos, ReasonCode, SubscriptionOptions};
use dunlin_testkit::fleet::Device;
use dunlin_testkit::managed::{get, succeed};
use dunlin_testkit::{Daemon, LISTENER};
use serde_json::{Value, json};

use crate::commands::dunlin;
use crate::mqtt;

const ACL: &str =
    "# Everybody here is a pump.\ntopic readwrite water/#\ntopic deny water/valve\n\nuser ada\n";

fn daemon() -> Daemon {
    with_acl(ACL, LISTENER)
}

fn with_acl(acl: &str, toml: &str) -> Daemon {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("acl"), acl).expect("a file");
    Daemon::prepared(directory, &format!("access.acl_file = \"acl\"\n{toml}"))
}

fn explain(daemon: &Daemon, query: &str) -> Value {
    let (status, text) = daemon.http("GET", &format!("/api/v1/explain?{query}"), "");
    assert_eq!(status, 200, "{text}");
    serde_json::from_str(&text).expect("JSON")
}

/// Returns the index and text of the step in an `explain` response that prevents the delivery. If there is none,
/// returns `None` and the text of the last step.
fn outcome(explained: &Value) -> (Option<u64>, String) {
    let steps = explained["steps"].as_array().expect("steps");
    let stops_at = explained["stops_at"].as_u64();
    assert_eq!(explained["arrives"], stops_at.is_none());
    let last = stops_at.map_or(steps.last(), |at| steps.get(at as usize));
    let text = last.and_then(|step| step["text"].as_str()).expect("a text");
    (stops_at, text.to_owned())
}

#[test]
fn the_deciding_rule_is_shown_with_its_line() {
    let daemon = daemon();
    let _pump = daemon.client("pump");
    let denied = explain(&daemon, "client=pump&topic=water/valve&action=publish");
    assert_eq!(
        outcome(&denied),
        (Some(1), "Line 3 of acl denies it.".into())
    );
    let excerpt = &denied["steps"][1]["excerpt"];
    assert_eq!((&excerpt["from"], &excerpt["line"]), (&json!(1), &json!(3)));
    assert_eq!(excerpt["lines"][2], "topic deny water/valve");
    let who = denied["steps"][0]["text"].as_str().expect("a text");
    assert!(
        who.starts_with("Connected from 127.0.0.1") && who.ends_with("without a user name."),
        "{who}"
    );
    let (at, text) = outcome(&explain(&daemon, "client=pump&topic=oil"));
    assert_eq!(at, Some(1));
    assert!(
        text.starts_with("acl: no rule allows clients without a user name to write it"),
        "{text}"
    );
}

#[test]
fn only_bridge_states_may_be_published_below_sys() {
    let daemon = daemon();
    let _bridge = daemon.client("site");
    let text_for =
        |topic: &str| outcome(&explain(&daemon, &format!("client=site&topic={topic}"))).1;
    let own = "Topics below $SYS/ are reserved for the broker.";
    assert_eq!(text_for("$SYS/broker/uptime"), own);
    assert_eq!(text_for("$SYS/broker/connection/other/state"), own);
    let state = text_for("$SYS/broker/connection/site/state");
    assert!(state.starts_with("acl: no rule"), "{state}");
}

#[test]
fn topic_limits_are_explained() {
    let daemon = Daemon::with("limits.topic_levels = 200\nlimits.topic_length = 1000\n");
    let mut pump = daemon.client("pump");
    pump.subscribe("#", Qos::AtMostOnce);
    let publish = |topic: &str| outcome(&explain(&daemon, &format!("client=pump&topic={topic}")));
    let immediately = "Delivered immediately.".to_owned();
    assert_eq!(publish(&"a/".repeat(199)), (None, immediately));
    let too_deep = "The topic exceeds limits.topic_levels.".to_owned();
    assert_eq!(publish(&"a/".repeat(200)), (Some(1), too_deep));
    let too_long = "The topic exceeds limits.topic_length.".to_owned();
    assert_eq!(publish(&"a".repeat(1001)), (Some(1), too_long));
}

#[test]
fn the_sys_rule_applies_below_the_mount_point() {
    let daemon = Daemon::start(&format!("{LISTENER}mount_point = \"tenant/\"\n"));
    let mut pump = daemon.client("pump");
    pump.subscribe("a", Qos::AtMostOnce);
    let publish = |topic: &str| outcome(&explain(&daemon, &format!("client=pump&topic={topic}")));
    let reserved = "Topics below $SYS/ are reserved for the broker.".to_owned();
    assert_eq!(publish("$SYS/broker/uptime"), (Some(1), reserved));
    let immediately = "Delivered immediately.".to_owned();
    assert_eq!(publish("a"), (None, immediately));
}

#[test]
fn subscribers_and_their_queues_are_explained() {
    let daemon = daemon();
    let _pump = daemon.client("pump");
    let publish = || outcome(&explain(&daemon, "client=pump&topic=water/flow"));
    assert_eq!(
        publish(),
        (Some(2), "No subscriptions match this topic.".into())
    );
    let mut wall = daemon.client("wall");
    wall.subscribe("water/+", Qos::AtMostOnce);
    assert_eq!(publish(), (None, "Delivered immediately.".into()));
    let receive = |topic| {
        outcome(&explain(
            &daemon,
            &format!("client=wall&topic={topic}&action=receive"),
        ))
    };
    assert_eq!(
        receive("water/flow"),
        (None, "Delivered immediately.".into())
    );
    assert_eq!(receive("water/valve").0, Some(1));
    let (at, text) = receive("water/flow/north");
    assert_eq!(at, Some(2));
    assert_eq!(
        text,
        "The client's only subscription, water/+, does not match this topic."
    );
    // `explain` has published no message: the subscriber receives only the PINGRESP.
    wall.ping();
}

#[test]
fn refused_connections_are_explained() {
    let daemon = daemon();
    let (at, text) = outcome(&explain(&daemon, "client=nobody&topic=a"));
    assert_eq!(
        (at, text.contains("No client with this ID")),
        (Some(0), true)
    );
    let (_, reason) = daemon.ask(&Connect {
        client_id: "$bridge.x",
        ..Connect::default()
    });
    assert_eq!(reason, ReasonCode::ClientIdentifierNotValid);
    let (at, text) = outcome(&explain(&daemon, "client=$bridge.x&topic=a"));
    assert_eq!(
        (
            at,
            text.contains(
                "are reserved for bridges, nodes, queues, streams and tenants of this broker"
            )
        ),
        (Some(0), true),
        "{text}"
    );
    for bad in [
        "client=a",
        "topic=a",
        "client=a&topic=a/%23",
        "client=a&topic=a&action=buy",
    ] {
        assert_eq!(
            daemon.http("GET", &format!("/api/v1/explain?{bad}"), "").0,
            400,
            "{bad}"
        );
    }
}

#[test]
fn rules_are_explained_without_a_session() {
    let directory = tempfile::tempdir().expect("a directory");
    let acl = "user ada\ntopic write orders\npattern readwrite devices/%c/#\n";
    std::fs::write(directory.path().join("acl"), acl).expect("a file");
    let toml = format!(
        "access.acl_file = \"acl\"\n{LISTENER}{LISTENER}name = \"b\"\nmount_point = \"b/\"\n"
    );
    let daemon = Daemon::prepared(directory, &toml);
    let expect = |arguments: &str, expected: &str| {
        let words: Vec<_> = ["explain"]
            .into_iter()
            .chain(arguments.split(' '))
            .collect();
        let (is_success, output) = dunlin(&daemon, &words);
        assert!(
            is_success && output.contains(expected),
            "{arguments}: {output}"
        );
    };
    expect(
        "--user ada orders",
        "ok    Permission: Line 2 of acl allows it.",
    );
    expect("--user bob orders", "STOP  Permission");
    expect("--user ada orders --receive", "STOP  Permission");
    expect(
        "pump --receive devices/pump/x --user bob",
        "WARN  Subscriptions",
    );
    expect("--user ada --listener b orders", "STOP  Permission");
    expect(
        "--user ada --listener c orders",
        "STOP  Client: No listener is named c.",
    );
    expect("a devices/b/x", "Give a user name");

    let mut client = daemon.client("a");
    client.publish("devices/b/x", b"x", Qos::AtLeastOnce);
    client.disconnect();
    daemon.expect_status("/api/v1/clients/a", 404);
    expect("a devices/b/x", "STOP  Permission: acl: no rule");
    expect("a devices/a/x", "Line 3 of acl allows it.");
}

#[test]
fn the_rule_that_refuses_a_subscription_is_named() {
    let acl = "topic readwrite plant/#\nsubscribe deny plant/valve/cmd\nsubscribe deny-wildcards\n";
    let daemon = with_acl(acl, LISTENER);
    let mut wall = daemon.client("wall");
    let filters = ["plant/valve/cmd", "plant/+"].map(|it| (it, SubscriptionOptions::default()));
    let reasons = wall.subscribe_all(&filters, Properties::EMPTY);
    assert_eq!(reasons, [ReasonCode::NotAuthorized; 2]);
    let exact = explain(&daemon, "client=wall&action=receive&topic=plant/valve/cmd");
    let (at, text) = outcome(&exact);
    assert!(
        at == Some(1) && text.starts_with("Line 2 of acl denies it."),
        "{exact}"
    );
    assert_eq!(exact["steps"][1]["excerpt"]["line"], 2);
    let (_, text) = outcome(&explain(
        &daemon,
        "client=wall&action=receive&topic=plant/flow",
    ));
    assert!(
        text.contains("Its subscription to plant/+ was refused: acl:3:"),
        "{text}"
    );
}

#[test]
fn the_topic_of_a_refusal_is_explained_behind_a_mount_point() {
    let acl = "topic readwrite site/#\ntopic deny site/valve\n";
    let daemon = with_acl(acl, &format!("{LISTENER}mount_point = \"site/\"\n"));
    let mut pump = daemon.client("pump");
    pump.publish("valve", b"open", Qos::AtLeastOnce);
    assert_eq!(get(&daemon, "drops")["drops"][0]["topic"], "site/valve");
    let rule = |query: &str| explain(&daemon, query)["steps"][1]["text"].take();
    let denied = "Line 2 of acl denies it.";
    assert_eq!(rule("client=pump&topic=site/valve&mounted=true"), denied);
    assert_eq!(rule("client=pump&topic=valve"), denied);
    // A client can repeat its mount point in a topic.
    assert_eq!(
        rule("client=pump&topic=site/valve"),
        "Line 1 of acl allows it."
    );
}

#[test]
fn the_dashboard_is_no_recipient() {
    let daemon = Daemon::with("");
    let _pump = daemon.client("pump");
    let (_, mut page) = mqtt::upgrade(&daemon, "Host: localhost\r\n");
    let token = daemon.admin_token().expect("a token");
    assert_eq!(mqtt::connect(&mut page, &token), ReasonCode::Success);
    assert_eq!(
        mqtt::subscribe(&mut page, "#"),
        ReasonCode::granted(Qos::AtLeastOnce)
    );
    assert_eq!(
        outcome(&explain(&daemon, "client=pump&topic=a")),
        (Some(2), "No subscriptions match this topic.".into())
    );
}

#[test]
fn an_offline_client_misses_what_it_would_get_with_qos_0() {
    for is_queued in [false, true] {
        let daemon = Daemon::with(&format!("sessions.queue_qos0 = {is_queued}\n"));
        let mut wall = Device::new("wall", "ada").persistent().connect(&daemon);
        wall.subscribe("a", Qos::AtMostOnce);
        wall.disconnect();
        daemon.expect_metric("clients_connected", 0);
        let _pump = daemon.client("pump");
        for query in ["client=pump&topic=a", "client=wall&topic=a&action=receive"] {
            let (at, text) = outcome(&explain(&daemon, query));
            assert_eq!(at.is_none(), is_queued, "{text}");
            assert_eq!(text.contains("misses the message"), !is_queued, "{text}");
        }
    }
}

#[test]
fn a_worker_with_qos_0_gets_nothing_from_a_queue() {
    let daemon = Daemon::with("");
    let mut worker = daemon.client("worker");
    worker.subscribe("$queue/jobs", Qos::AtMostOnce);
    succeed(
        &daemon,
        "PUT",
        "queues/jobs",
        &json!({ "topics": ["jobs/#"] }),
    );
    let (at, text) = outcome(&explain(
        &daemon,
        "client=worker&action=receive&topic=jobs/1",
    ));
    assert!(at.is_some() && text.contains("allow_qos0"), "{text}");
}
