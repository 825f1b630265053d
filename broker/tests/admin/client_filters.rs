//! Filters of `clients` by pattern, attribute and property, and the bulk disconnect.

use dunlin_codec::{Connect, Property, Qos, ReasonCode, Version};
use dunlin_testkit::fleet::Device;
use dunlin_testkit::managed::{
    delete, get, log_in, log_in_with, password_of, request, succeed, user,
};
use dunlin_testkit::{Client, Daemon, Wait, properties};
use serde_json::{Value, json};

use super::commands::dunlin;

const SETTINGS: &str = "presence.properties = [\"fw\"]\n";

/// Connects a client with a persistent session, a firmware version, and a property that the broker doesn't select.
fn charger(daemon: &Daemon, client_id: &str, firmware: &str) -> Client {
    let list = properties(&[
        Property::SessionExpiryInterval(3600),
        Property::UserProperty("fw", firmware),
        Property::UserProperty("key", "private"),
    ]);
    daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id,
        properties: list.as_properties(),
        ..Connect::default()
    })
}

fn ids(daemon: &Daemon, query: &str) -> Value {
    let page = get(daemon, &format!("clients?{query}"));
    let clients = page["clients"].as_array().expect("a list").iter();
    clients.map(|client| client["client_id"].clone()).collect()
}

#[test]
fn properties_follow_the_last_login_and_outlast_a_restart() {
    let mut daemon = Daemon::with(SETTINGS);
    let mut clients = [("cp-1", "1.2"), ("cp-2", "1.3"), ("gate", "1.2")]
        .map(|(id, firmware)| charger(&daemon, id, firmware));
    let shown = get(&daemon, "clients/cp-1");
    assert_eq!(shown["properties"], json!({ "fw": "1.2" }));
    for (query, expected) in [
        ("property=fw=1.2", json!(["cp-1", "gate"])),
        ("property=fw&property=fw=*3", json!(["cp-2"])),
        ("property=fw=1.2&client_id=cp-?", json!(["cp-1"])),
        ("address=127.0.0.0/8&client_id=g*", json!(["gate"])),
        ("address=10.0.0.0/8", json!([])),
        ("attribute=fw", json!([])),
    ] {
        assert_eq!(ids(&daemon, query), expected, "{query}");
    }
    let (status, error) = request(&daemon, "GET", "clients?property=key", &Value::Null);
    assert_eq!(status, 400);
    assert!(error.to_string().contains("presence.properties"), "{error}");

    clients[0] = charger(&daemon, "cp-1", "1.3");
    // A SUBACK means that the session is stored with its client.
    for client in &mut clients {
        client.subscribe("t", Qos::AtLeastOnce);
    }
    daemon.crash();
    daemon.start_again();
    assert_eq!(ids(&daemon, "property=fw=1.3"), json!(["cp-1", "cp-2"]));
    let (_, table) = dunlin(&daemon, &["clients", "--property", "fw=1.2"]);
    assert!(table.contains("gate") && !table.contains("cp-"), "{table}");
    for (limit, is_incomplete) in [("2", true), ("100", false)] {
        let (_, json) = dunlin(&daemon, &["clients", "--json", "--limit", limit]);
        assert_eq!(json.contains("is incomplete"), is_incomplete, "{json}");
    }
    assert!(dunlin(&daemon, &["client", "gate"]).1.contains("fw=1.2"));
}

#[test]
fn clients_have_the_current_attributes_and_passwords_of_their_users() {
    let daemon = Daemon::with("");
    for (name, site) in [("ada", "north"), ("bob", "south")] {
        let mut body = user(name);
        body["attributes"] = json!({ "site": site, "token_type": name });
        succeed(&daemon, "POST", "users", &body);
    }
    let _clients = ["ada", "bob"].map(|name| log_in(&daemon, name));
    assert_eq!(ids(&daemon, "attribute=site=n*"), json!(["ada"]));
    assert_eq!(ids(&daemon, "attribute=token_type=bob"), json!(["bob"]));
    let moved = json!({ "attributes": { "site": "north", "token_type": "bob" } });
    succeed(&daemon, "PATCH", "users/bob", &moved);
    assert_eq!(ids(&daemon, "attribute=site=n*"), json!(["ada", "bob"]));
    assert_eq!(
        get(&daemon, "clients/bob")["attributes"],
        moved["attributes"]
    );

    let rotation = json!({ "password": "the-new-password", "keep_old_seconds": 3600 });
    succeed(&daemon, "POST", "users/ada", &rotation);
    assert_eq!(ids(&daemon, "uses_old_password=true"), json!(["ada"]));
    assert_eq!(ids(&daemon, "uses_old_password=false"), json!(["bob"]));
    assert_eq!(get(&daemon, "clients/ada")["uses_old_password"], true);
    // An action finds its clients in an index of the users, and checks them again without it.
    let path = "clients?attribute=site=north&uses_old_password=false&confirm=true";
    assert_eq!(delete(&daemon, path)["disconnected"], 1);
    let (_renewed, reason) = log_in_with(&daemon, "ada", "the-new-password");
    assert_eq!(reason, ReasonCode::Success);
    assert_eq!(ids(&daemon, "uses_old_password=true"), json!([]));
}

#[test]
fn the_passwords_of_offline_sessions_outlast_a_restart() {
    let mut daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    let visit = |client_id: &str, password: &str| {
        let device = Device {
            password,
            ..Device::new(client_id, "ada")
        };
        let mut client = device.persistent().connect(&daemon);
        // A SUBACK means that the session is stored with its client.
        client.subscribe("t", Qos::AtLeastOnce);
        client.disconnect();
    };
    visit("old", &password_of("ada"));
    visit("renewed", &password_of("ada"));
    let rotation = json!({ "password": "the-new-password", "keep_old_seconds": 3600 });
    succeed(&daemon, "POST", "users/ada", &rotation);
    visit("renewed", "the-new-password");
    daemon.crash();
    daemon.start_again();
    assert_eq!(ids(&daemon, "uses_old_password=true"), json!(["old"]));
    assert_eq!(ids(&daemon, "uses_old_password=false"), json!(["renewed"]));
}

#[test]
fn clients_are_sorted_by_the_totals_of_their_connections() {
    let daemon = Daemon::with("store = \"memory\"\n");
    let [mut camera, mut meter, mut viewer] =
        ["camera", "meter", "viewer"].map(|id| daemon.client(id));
    viewer.subscribe("frames", Qos::AtMostOnce);
    camera.publish("frames", &[0; 900], Qos::AtLeastOnce);
    viewer.expect_message("frames", &[0; 900]);
    (0..3).for_each(|_| meter.publish("readings", b"12345", Qos::AtLeastOnce));
    // A connection adds up its messages at the end of its turn.
    for client in [&mut camera, &mut meter, &mut viewer] {
        client.ping();
    }
    for (field, first, total) in [
        ("received", "meter", 3),
        ("received_bytes", "camera", 900),
        ("sent", "viewer", 1),
        ("sent_bytes", "viewer", 900),
    ] {
        let page = get(&daemon, &format!("clients?sort={field}"));
        assert_eq!(page["clients"][0]["client_id"], first, "{field}");
        assert_eq!(page["clients"][0][field], total, "{field}");
    }
    let (_, table) = dunlin(&daemon, &["clients", "--sort", "total-in", "--limit", "1"]);
    assert!(
        table.contains("TOTAL-IN") && table.contains("meter"),
        "{table}"
    );
    let _again = daemon.client("meter");
    assert_eq!(get(&daemon, "clients/meter")["received"], 0);
}

#[test]
fn a_bulk_disconnect_needs_a_filter_and_a_confirmation() {
    let daemon = Daemon::with(SETTINGS);
    charger(&daemon, "away", "1.2").disconnect();
    Wait::seconds(60).until("the disconnect", || {
        get(&daemon, "clients")["connected"] == 0
    });
    let mut old = charger(&daemon, "old", "1.2");
    let mut new = charger(&daemon, "new", "1.3");
    let ask = |query: &str| request(&daemon, "DELETE", &format!("clients?{query}"), &Value::Null);
    for query in [
        "",
        "session=true",
        "search=",
        "address=127.0.0",
        "property=key",
    ] {
        assert_eq!(ask(&format!("{query}&confirm=true")).0, 400, "{query}");
    }
    let (status, preview) = ask("property=fw=1.2&session=true");
    assert_eq!(status, 428);
    assert_eq!([&preview["matched"], &preview["connected"]], [2, 1]);
    old.ping();

    assert_eq!(
        delete(&daemon, "clients?property=fw=1.2&confirm=true"),
        json!({ "matched": 2, "disconnected": 1, "deleted": 0, "failed": 0, "missing": [] })
    );
    old.expect_end(ReasonCode::AdministrativeAction);
    assert_eq!(ids(&daemon, ""), json!(["away", "new", "old"]));
    let trail = get(&daemon, "audit").to_string();
    assert!(trail.contains("DELETE clients?property=fw=1.2"), "{trail}");

    let command = ["disconnect", "--property", "fw=1.2", "--session", "--yes"];
    let (is_success, output) = dunlin(&daemon, &command[..4]);
    assert!(!is_success && output.contains("add --yes"), "{output}");
    let (is_success, output) = dunlin(&daemon, &command);
    assert!(
        is_success && output.contains("matches 2 clients"),
        "{output}"
    );
    assert!(output.contains("deleted 2 sessions"), "{output}");
    assert_eq!(ids(&daemon, ""), json!(["new"]));
    for command in [&["disconnect"][..], &["disconnect", "new", "--search", "x"]] {
        assert!(!dunlin(&daemon, command).0, "{command:?}");
    }
    new.ping();
}

#[test]
fn users_of_tenants_are_found_by_their_full_names() {
    let daemon = Daemon::with("tenants = [{ name = 'a' }, { name = 'b' }]\n");
    let _clients = ["ada@a", "ada@b"].map(|user| Device::new("pump", user).connect(&daemon));
    assert_eq!(ids(&daemon, "user_pattern=*@b"), json!(["$tenant/b/pump"]));
    assert_eq!(ids(&daemon, "client_id=*/a/*"), json!(["$tenant/a/pump"]));
}
