//! Tenants are separate, and their quotas affect no other tenant.

use std::process::Command;

use dunlin_codec::{Connect, Properties, Qos, ReasonCode, SubscriptionOptions, Version, Will};
use dunlin_testkit::fleet::{Device, offer};
use dunlin_testkit::managed::{delete, get, password_of, succeed, user};
use dunlin_testkit::{Client, Daemon, LISTENER, Program, Wait, binary};
use rustix::process::Signal;
use serde_json::json;

/// Returns the tenants `a` with these quotas and `b`, each with a listener. Tests add a third listener without a tenant.
fn tenants(quotas: &str) -> String {
    format!(
        "[[tenants]]\nname = 'a'\n{quotas}\n[[tenants]]\nname = 'b'\n\
         [[listeners]]\nname = 'a'\naddress = '127.0.0.1:0'\ntenant = 'a'\n\
         [[listeners]]\nname = 'b'\naddress = '127.0.0.1:0'\ntenant = 'b'\n"
    )
}

#[test]
fn equal_client_ids_and_topics_stay_separate_through_a_crash() {
    let mut broker = Daemon::with(&tenants(""));
    let gateway = Device::new("gateway", "ada").persistent();
    for mut client in [0, 1, 2].map(|it| gateway.on(it).connect(&broker)) {
        client.subscribe("orders", Qos::AtLeastOnce);
        client.subscribe("$share/g/jobs", Qos::AtLeastOnce);
        client.disconnect();
    }
    for listener in 0..3 {
        let mut shop = Device::new("shop", "ada").on(listener).connect(&broker);
        shop.publish("orders", &[listener as u8], Qos::AtLeastOnce);
        shop.publish_retained("jobs", &[listener as u8], Qos::AtLeastOnce);
    }
    broker.crash();
    broker.start_again();
    for listener in 0..3 {
        let mut client = gateway.on(listener).connect(&broker);
        client.expect_message("orders", &[listener as u8]);
        client.expect_message("jobs", &[listener as u8]);
        client.subscribe("#", Qos::AtLeastOnce);
        client.expect_message("jobs", &[listener as u8]);
        client.ping();
    }
}

#[test]
fn the_brokers_names_lead_into_no_tenant() {
    let broker = Daemon::with(&tenants(""));
    let [mut own, mut other, mut outside] =
        [0, 1, 2].map(|it| Device::new("c", "").on(it).connect(&broker));
    own.subscribe("#", Qos::AtLeastOnce);
    assert_eq!(
        offer(&mut other, "$tenant/a/x", b""),
        ReasonCode::NoMatchingSubscribers
    );
    assert_eq!(
        offer(&mut outside, "$tenant/a/x", b""),
        ReasonCode::NotAuthorized
    );
    let filters =
        ["$tenant/#", "$share/g/$tenant/a/x"].map(|it| (it, SubscriptionOptions::default()));
    assert_eq!(
        outside.subscribe_all(&filters, Properties::EMPTY),
        [ReasonCode::NotAuthorized; 2]
    );
    let impostor = Device::new("$tenant/a/c", "");
    assert_eq!(
        impostor.on(2).ask(&broker).1,
        ReasonCode::ClientIdentifierNotValid
    );
    assert_eq!(
        impostor.on(1).ask(&broker).1,
        ReasonCode::ClientIdentifierNotValid
    );
    own.ping();
}

#[test]
fn mqtt_4_7_2_1_wildcards_of_a_tenant_skip_topics_that_start_with_a_dollar() {
    let broker = Daemon::with(&tenants(""));
    let (mut subscriber, mut publisher) = (broker.client("s"), broker.client("p"));
    subscriber.subscribe("#", Qos::AtLeastOnce);
    assert_eq!(
        offer(&mut publisher, "$app/x", b"1"),
        ReasonCode::NoMatchingSubscribers
    );
    subscriber.subscribe("$share/g/$app/#", Qos::AtLeastOnce);
    publisher.publish("$app/x", b"2", Qos::AtLeastOnce);
    subscriber.expect_message("$app/x", b"2");
    assert_eq!(
        offer(&mut publisher, "$SYS/clients/p/state", b"{}"),
        ReasonCode::NotAuthorized
    );
}

#[test]
fn assigned_client_ids_and_wills_belong_to_the_tenant() {
    let broker = Daemon::with(&tenants(""));
    let mut watcher = broker.client("watcher");
    watcher.subscribe("gone", Qos::AtLeastOnce);
    let will = Some(Will {
        topic: "gone",
        ..Will::default()
    });
    let connect = Connect {
        version: Version::Mqtt5,
        clean_start: true,
        will,
        ..Connect::default()
    };
    let (mut first, frame) = Client::request_over(broker.dial(), &connect);
    broker.client(
        frame
            .connack()
            .properties
            .assigned_client_identifier()
            .expect("an ID"),
    );
    first.expect_end(ReasonCode::SessionTakenOver);
    watcher.expect_message("gone", b"");
}

#[test]
fn users_and_rules_apply_within_their_tenant() {
    let broker = Daemon::with(&tenants("users = ['pump']"));
    for name in ["ada@a", "ada@b", "ada@gone", "pump", "operator"] {
        succeed(&broker, "POST", "users", &user(name));
    }
    let ask = |listener, user, owner| {
        Device {
            password: &password_of(owner),
            ..Device::new("c", user).on(listener)
        }
        .ask(&broker)
    };
    for (listener, user, owner, expected) in [
        (1, "ada", "ada@a", ReasonCode::BadUserNameOrPassword),
        (1, "ada@a", "ada@a", ReasonCode::NotAuthorized),
        (1, "operator", "operator", ReasonCode::NotAuthorized),
        (2, "ada@gone", "ada@gone", ReasonCode::NotAuthorized),
        (0, "pump", "pump", ReasonCode::Success),
    ] {
        let (client, reason) = ask(listener, user, owner);
        assert_eq!(reason, expected, "{user} on {listener}");
        // The next user needs the client ID.
        client.lose();
    }
    for rule in [
        json!({ "clients": "all", "access": "write", "topic": "%u/%c" }),
        json!({ "clients": "user", "user": "ada@a", "access": "write", "topic": "extra" }),
        json!({ "clients": "user", "user": "operator", "access": "read", "topic": "$tenant/#" }),
    ] {
        succeed(&broker, "POST", "acl?confirm=true", &rule);
    }
    let (mut a, mut b, mut operator) = (
        ask(0, "ada", "ada@a").0,
        ask(2, "ada@b", "ada@b").0,
        ask(2, "operator", "operator").0,
    );
    operator.subscribe("$tenant/#", Qos::AtLeastOnce);
    assert_eq!(offer(&mut b, "extra", b""), ReasonCode::NotAuthorized);
    offer(&mut b, "ada/c", b"");
    operator.expect_message("$tenant/b/ada/c", b"");
    offer(&mut a, "extra", b"");
    operator.expect_message("$tenant/a/extra", b"");

    delete(&broker, "users/ada@a");
    a.expect_end(ReasonCode::NotAuthorized);
    b.ping();
}

#[test]
fn removing_a_tenant_disconnects_its_clients() {
    let broker = Daemon::with("tenants = [{ name = 'a' }, { name = 'b' }]\n");
    let [mut a, mut b] = ["ada@a", "ada@b"].map(|user| Device::new("c", user).connect(&broker));
    broker.configure(&format!("tenants = [{{ name = 'b' }}]\n{LISTENER}"));
    broker.signal(Signal::HUP);
    a.expect_end(ReasonCode::NotAuthorized);
    b.ping();
}

#[test]
fn connections_and_sessions_are_limited() {
    let broker = Daemon::with(&tenants("max_connections = 2\nmax_sessions = 1"));
    let [one, two, three] = ["1", "2", "3"].map(|it| Device::new(it, ""));
    let _first = one.persistent().connect(&broker);
    assert_eq!(two.persistent().ask(&broker).1, ReasonCode::QuotaExceeded);
    let second = two.connect(&broker);
    assert_eq!(three.ask(&broker).1, ReasonCode::QuotaExceeded);
    let _others = [one.persistent(), three.on(1)].map(|it| it.connect(&broker));
    second.disconnect();
    three.connect(&broker);
    broker.expect_metric("tenant_connections_refused_total{tenant=\"a\"}", 2);
}

#[test]
fn a_full_tenant_is_refused_and_loses_nothing() {
    let mut broker = Daemon::with(&tenants("max_stored_bytes = 100000"));
    let (sink, payload) = (Device::new("sink", "").persistent(), [b'x'; 10_000]);
    for listener in [0, 1] {
        let mut client = sink.on(listener).connect(&broker);
        client.subscribe("t", Qos::AtLeastOnce);
        client.disconnect();
    }
    broker
        .client("p")
        .publish_retained("r", &payload, Qos::AtLeastOnce);
    let accepted = |broker: &Daemon, listener| {
        let mut client = Device::new("p", "").on(listener).connect(broker);
        (0..20)
            .filter(|_| offer(&mut client, "t", &payload) != ReasonCode::QuotaExceeded)
            .count()
    };
    assert_eq!([accepted(&broker, 0), accepted(&broker, 1)], [9, 20]);
    broker.expect_log("max_stored_bytes");
    broker.crash();
    broker.start_again();
    assert_eq!(accepted(&broker, 0), 0);

    broker
        .client("p")
        .publish_retained("r", b"", Qos::AtLeastOnce);
    let mut client = sink.connect(&broker);
    (0..9).for_each(|_| drop(client.expect_message("t", &payload)));
    Device::new("sink", "").on(1).connect(&broker);
    for at in [0, 1] {
        let read = || get(&broker, "tenants")["tenants"][at].clone();
        Wait::seconds(10).matching(read, |it| {
            it["queued_bytes"] == 0 && it["retained_bytes"] == 0 && it["sessions"] == 1 - at
        });
    }
    assert_eq!(
        offer(&mut broker.client("p"), "t", &payload),
        ReasonCode::Success
    );
}

/// Starts a broker whose tenant `a` has filled its quota with the retained topic `old`.
fn with_full_tenant() -> Daemon {
    let broker = Daemon::with(&tenants("max_stored_bytes = 10000"));
    broker
        .client("p")
        .publish_retained("old", &[b'x'; 10_000], Qos::AtLeastOnce);
    broker
}

#[test]
fn wills_of_a_full_tenant_are_published_unless_they_add_a_retained_topic() {
    let broker = with_full_tenant();
    let mut watcher = broker.client("watcher");
    watcher.subscribe("#", Qos::AtLeastOnce);
    watcher.expect_message("old", &[b'x'; 10_000]);
    for (topic, retain) in [("new", true), ("plain", false), ("old", true)] {
        let will = Some(Will {
            topic,
            retain,
            payload: b"gone",
            qos: Qos::AtLeastOnce,
            ..Will::default()
        });
        broker
            .client_with(&Connect {
                version: Version::Mqtt5,
                client_id: "c",
                clean_start: true,
                will,
                ..Connect::default()
            })
            .lose();
    }
    watcher.expect_message("plain", b"gone");
    watcher.expect_message("old", b"gone");
}

#[test]
fn dunlin_pub_prints_the_reason_string_of_a_refusal() {
    let broker = with_full_tenant();
    let port = broker.listener(0).port().to_string();
    for qos in ["1", "2"] {
        let mut command = Command::new(binary());
        command.args([
            "pub",
            "-h",
            "127.0.0.1",
            "-p",
            &port,
            "-t",
            "t",
            "-m",
            "m",
            "-q",
            qos,
        ]);
        let output = Program::start(&mut command).fail();
        assert!(
            output.contains("has reached its max_stored_bytes"),
            "{output}"
        );
    }
}

#[test]
fn tenants_get_only_their_messages_from_queues_and_streams() {
    let topics = "topics = ['$tenant/+/jobs/#', 'jobs/#']";
    let broker = Daemon::with(&format!(
        "{}[[queues]]\nname = 'jobs'\n{topics}\n[[streams]]\nname = 'log'\n{topics}\n",
        tenants("")
    ));
    for listener in 0..3 {
        let mut shop = Device::new("shop", "").on(listener).connect(&broker);
        shop.publish("jobs/1", &[listener as u8], Qos::AtLeastOnce);
    }
    for filter in [
        "$stream/log@earliest",
        "$stream/log@earliest/jobs/+",
        "$queue/jobs",
    ] {
        for listener in [1, 2, 0] {
            let mut reader = Device::new("reader", "").on(listener).connect(&broker);
            reader.subscribe(filter, Qos::AtLeastOnce);
            reader.expect_message("jobs/1", &[listener as u8]);
            reader.ping();
        }
    }
}
