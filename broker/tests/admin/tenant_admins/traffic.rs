//! Clients, messages and diagnosis.

use std::num::NonZeroU16;

use std::net::TcpStream;

use dunlin_codec::{
    Packet, Properties, Qos, ReasonCode, Subscribe, SubscribeFiltersBuf, SubscriptionOptions,
};
use dunlin_testkit::fleet::{Device, offer};
use dunlin_testkit::{Client, Daemon, Events, Wait};
use serde_json::{Value, json};

use super::{ACME, ACME2, OPERATOR, expect_only, header, secret, start};
use crate::commands::dunlin;
use crate::mqtt;

/// Connects a client outside the tenants, one of `acme2`, and one of `acme`. Each retains its user name on `t`.
fn connect(broker: &Daemon) -> [Client; 3] {
    ["private", "ada@acme2", "ada@acme"].map(|user| {
        let mut client = Device::new("pump", user).persistent().connect(broker);
        client.subscribe("orders", Qos::AtLeastOnce);
        client.publish_retained("t", user.as_bytes(), Qos::AtLeastOnce);
        client
    })
}

#[test]
fn a_bulk_disconnect_stays_within_the_tenant() {
    let broker = start("", None);
    let [mut private, mut other, mut own] = connect(&broker);
    let request = "DELETE clients?client_id=*&session=true";
    assert_eq!(
        ACME.expect(&broker, 428, request, &Value::Null)["matched"],
        1
    );
    let done = ACME.expect(
        &broker,
        200,
        &format!("{request}&confirm=true"),
        &Value::Null,
    );
    assert_eq!(done["deleted"], 1);
    own.expect_end(ReasonCode::AdministrativeAction);
    private.ping();
    other.ping();
}

#[test]
fn lists_and_commands_show_only_the_tenant() {
    let broker = start("", None);
    let _clients = connect(&broker);
    for path in [
        "tenants",
        "clients",
        "clients?search=pump",
        "clients/$tenant/acme/pump",
        "subscriptions",
        "presence",
        "retained",
        "retained/$tenant/acme/t",
        "topics/list",
        "topics/list?search=$tenant",
        "topics/tree?prefix=$tenant/",
        "topics/values?topic=$tenant/acme/t",
    ] {
        expect_only(&ACME.get(&broker, path), "acme");
    }
    assert_eq!(ACME.get(&broker, "clients")["total"], 1);
    assert_eq!(ACME.get(&broker, "topics/tree")["total_topics"], 1);
    // The entries of `acme2` sort between the others.
    for list in ["clients", "subscriptions", "retained", "topics/list"] {
        let page = ACME2.get(&broker, &format!("{list}?limit=1"));
        assert!(
            page["next"].is_null() && page.to_string().contains("acme2"),
            "{page}"
        );
    }
    for command in [
        "tenants list",
        "clients",
        "client $tenant/acme/pump",
        "topic $tenant/acme/t",
        "bans list",
        "audit",
        "retained",
        "topics --limit 5",
        "drops",
        "users list",
        "acl list",
        "queues list",
        "streams list",
        "dashboard",
    ] {
        let line = format!("{command} --admin-token {}", secret("acme"));
        let (is_success, output) = dunlin(&broker, &Vec::from_iter(line.split(' ')));
        assert!(
            is_success && !output.contains("acme2"),
            "{command}: {output}"
        );
    }
}

#[test]
fn foreign_names_are_refused_whether_or_not_they_exist() {
    let broker = start("", None);
    let [mut outside, mut other, mut own] = connect(&broker);
    for name in [
        "pump",
        "t",
        "$tenant/acme2/pump",
        "$tenant/acme2/t",
        "$tenant/none/t",
        "$tenant/acme",
        "$tenant/acme:t",
    ] {
        for request in [
            "GET clients/",
            "DELETE clients/",
            "GET client?id=",
            "DELETE client?id=",
            "POST client/purge?id=",
            "GET subscriptions?client=",
            "GET retained/",
            "DELETE retained/",
            "GET topics/values?topic=",
            "GET trace?client=",
        ] {
            let refusal = ACME.expect(&broker, 403, &format!("{request}{name}"), &Value::Null);
            assert!(refusal.to_string().contains("$tenant/acme/"), "{refusal}");
        }
        ACME.expect(&broker, 403, "POST publish", &json!({ "topic": name }));
    }
    for filter in ["%2B", "$tenant/%2B/t", "$tenant/acme2/%23", "$SYS/%23"] {
        for path in [
            "retained?filter",
            "topics?filter",
            "topics/list?filter",
            "trace?topic",
        ] {
            ACME.expect(&broker, 403, &format!("GET {path}={filter}"), &Value::Null);
        }
    }
    ACME.expect(
        &broker,
        403,
        "GET topics/tree?prefix=$tenant/acme2",
        &Value::Null,
    );
    let request = json!({ "topic": "$tenant/acme/orders", "response_topic": "$tenant/acme2/t" });
    ACME.expect(&broker, 400, "POST publish", &request);

    ACME.expect(
        &broker,
        200,
        "POST publish",
        &json!({ "topic": "$tenant/acme/orders" }),
    );
    own.expect_message("orders", b"");
    ACME.expect(
        &broker,
        200,
        "POST client/purge?id=$tenant/acme/pump",
        &Value::Null,
    );
    for request in [
        "DELETE retained/$tenant/acme/t",
        "DELETE clients/$tenant/acme/pump",
    ] {
        ACME.expect(&broker, 204, request, &Value::Null);
    }
    own.expect_end(ReasonCode::AdministrativeAction);
    other.ping();
    outside.ping();
}

#[test]
fn live_views_and_refusals_omit_other_tenants_and_files() {
    let broker = start("", Some("pattern readwrite t\npattern read orders\n"));
    let open = |path| Events::open_with(&broker, path, &header("acme"));
    let mut topics = open("topics");
    let mut trace = open("trace?topic=%23&payloads=true");
    for mut client in connect(&broker) {
        assert_eq!(offer(&mut client, "closed", b""), ReasonCode::NotAuthorized);
    }
    expect_only(&topics.next("topics"), "ada@acme");
    expect_only(&trace.next("packet"), "ada@acme");
    assert_eq!(trace.next("packet")["note"], "denied");
    let drops = ACME.get(&broker, "drops");
    expect_only(&drops, "Publish denied");
    assert_eq!(drops["total"], 1);
    assert_eq!(
        OPERATOR.get(&broker, "drops?reason=private.acl")["total"],
        3
    );
    assert_eq!(ACME.get(&broker, "drops?reason=private.acl")["total"], 0);

    let _others = ["topics"; 6].map(open);
    ACME.expect(&broker, 429, "GET topics", &Value::Null);
    Events::open_with(&broker, "topics", &header("acme2"));
}

#[test]
fn idle_connections_do_not_end_the_live_view_of_a_tenant() {
    let broker = start("", None);
    let mut trace = Events::open_with(&broker, "trace?topic=%23", &header("acme"));
    let _idle = [broker.admin(); 200].map(|address| TcpStream::connect(address).unwrap());
    // The broker accepts connections in order, so it has seen all of the idle ones after this request.
    OPERATOR.get(&broker, "stats");
    for mut client in connect(&broker) {
        offer(&mut client, "t", b"");
    }
    expect_only(&trace.next("packet"), "$tenant/acme/pump");
}

#[test]
fn publishing_counts_towards_the_storage_quota() {
    let broker = start(", max_stored_bytes = 1024", None);
    let retain = |topic: &str, bytes: usize| {
        let message = json!({ "topic": topic, "retain": true, "payload": "x".repeat(bytes) });
        ACME.expect(&broker, 200, "POST publish", &message)["reason_code"] != 0x97
    };
    let mut client = Device::new("pump", "ada@acme")
        .persistent()
        .connect(&broker);
    client.subscribe("t", Qos::AtLeastOnce);
    client.disconnect();
    let message = json!({ "topic": "$tenant/acme/t", "qos": 1, "payload": "x".repeat(600) });
    Wait::seconds(10).until("the tenant is full", || {
        ACME.expect(&broker, 200, "POST publish", &message)["reason_code"] == 0x97
    });
    assert!(!retain("$tenant/acme/a", 1));
    assert!(retain("$tenant/acme/a", 0));
}

#[test]
fn publishing_counts_towards_the_rate_limits() {
    let broker = start(", bytes_per_second = 1024", None);
    let message = json!({ "topic": "$tenant/acme/t", "payload": "x".repeat(100_000) });
    ACME.expect(&broker, 200, "POST publish", &message);
    ACME.expect(&broker, 429, "POST publish", &message);
    OPERATOR.expect(&broker, 200, "POST publish", &message);
}

#[test]
fn metrics_are_closed_and_mqtt_delivers_only_the_tenants_messages() {
    let broker = start("", None);
    assert_eq!(
        broker.http_with("GET", "/metrics", &header("acme"), "").0,
        403
    );
    let (_, mut page) = mqtt::upgrade(&broker, "Host: localhost\r\n");
    assert_eq!(
        mqtt::connect(&mut page, &secret("acme")),
        ReasonCode::Success
    );
    let mut filters = SubscribeFiltersBuf::new();
    for filter in ["#", "$tenant/#", "$tenant/acme2/#", "$tenant/acme/#"] {
        filters
            .push(filter, SubscriptionOptions::default())
            .expect("a filter");
    }
    let subscribe = Subscribe {
        packet_id: NonZeroU16::MIN,
        properties: Properties::EMPTY,
        filters: filters.as_filters(),
    };
    mqtt::exchange(&mut page, &Packet::Subscribe(subscribe));
    let _clients = connect(&broker);
    assert_eq!(mqtt::receive(&mut page).publish().topic, "$tenant/acme/t");
}
