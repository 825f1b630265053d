//! The API paths `clients` and `subscriptions`.

use std::collections::HashSet;

use dunlin_codec::{Connect, Property, Qos, ReasonCode, Version, Will};
use dunlin_testkit::fleet::Device;
use dunlin_testkit::{Daemon, Wait, properties};
use serde_json::{Value, json};

fn get(daemon: &Daemon, path: &str) -> Value {
    let (status, text) = daemon.http("GET", &format!("/api/v1/{path}"), "");
    assert_eq!(status, 200, "{path}: {text}");
    super::json(&text)
}

fn ids(page: &Value) -> Vec<String> {
    let clients = page["clients"].as_array().expect("a list").iter();
    let id = |client: &Value| client["client_id"].as_str().expect("an id").to_owned();
    clients.map(id).collect()
}

#[test]
fn clients_are_listed_in_pages() {
    let daemon = Daemon::with("");
    let clients: Vec<_> = (0..5)
        .map(|n| daemon.client(&format!("page/{n}")))
        .collect();
    // Read the list of clients page by page. An empty cursor (`after`) requests the first page.
    let (mut found, mut after, mut pages) = (Vec::new(), "&after=".to_owned(), 0);
    loop {
        let page = get(&daemon, &format!("clients?limit=2{after}"));
        assert_eq!((&page["total"], &page["connected"]), (&json!(5), &json!(5)));
        found.extend(ids(&page));
        pages += 1;
        let Some(next) = page["next"].as_str() else {
            break;
        };
        after = format!("&after={}", next.replace('/', "%2F"));
    }
    assert_eq!(found, ["page/0", "page/1", "page/2", "page/3", "page/4"]);
    assert_eq!(pages, 3);
    // The last page of the client list has no cursor for a next page, even if the page is full.
    assert_eq!(get(&daemon, "clients?limit=5")["next"], Value::Null);
    for bad in ["limit=0", "limit=1001", "limit=x", "state=maybe"] {
        let path = format!("/api/v1/clients?{bad}");
        assert_eq!(daemon.http("GET", &path, "").0, 400, "{bad}");
    }
    drop(clients);
}

#[test]
fn clients_are_found_by_search_criteria() {
    let daemon = Daemon::with("");
    let connect = Connect {
        username: Some("Ada"),
        client_id: "engine",
        ..Connect::default()
    };
    let _engine = daemon.client_with(&connect);
    let expiry = properties(&[Property::SessionExpiryInterval(300)]);
    let persistent = Connect {
        version: Version::Mqtt5,
        client_id: "sleeper",
        properties: expiry.as_properties(),
        ..Connect::default()
    };
    let mut sleeper = daemon.client_with(&persistent);
    sleeper.subscribe("dreams/+", Qos::AtLeastOnce);
    sleeper.disconnect();
    daemon.expect_metric("connections_closed_total", 1);
    let mut publisher = daemon.client("publisher");
    publisher.publish("dreams/1", b"x", Qos::AtLeastOnce);
    for (query, expected) in [
        ("search=ADA", vec!["engine"]),
        ("search=ee", vec!["sleeper"]),
        ("user=Ada", vec!["engine"]),
        ("user=ada", vec![]),
        ("state=away", vec!["sleeper"]),
        ("state=queued", vec!["sleeper"]),
        ("state=connected", vec!["engine", "publisher"]),
        ("address=127.0.0.1&limit=1", vec!["engine"]),
        ("address=127.0.0.1&search=sleeper", vec!["sleeper"]),
        ("address=127.0.&user=Ada", vec!["engine"]),
        ("address=127.0.0", vec![]),
    ] {
        assert_eq!(
            ids(&get(&daemon, &format!("clients?{query}"))),
            expected,
            "{query}"
        );
    }
}

#[test]
fn client_details_are_complete() {
    let daemon = Daemon::with("");
    let expiry = properties(&[Property::SessionExpiryInterval(300)]);
    let delay = properties(&[Property::WillDelayInterval(5)]);
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "plant/1",
        username: Some("ada"),
        keep_alive: 60,
        properties: expiry.as_properties(),
        will: Some(Will {
            topic: "plant/1/gone",
            properties: delay.as_properties(),
            ..Will::default()
        }),
        ..Connect::default()
    };
    let mut client = daemon.client_with(&connect);
    client.subscribe("orders/+", Qos::AtLeastOnce);
    client.subscribe("$share/line/jobs", Qos::ExactlyOnce);
    client.publish("orders/1", b"mine", Qos::AtLeastOnce);
    client.expect_message("orders/1", b"mine");
    let one = get(&daemon, "clients/plant%2F1");
    let expected = json!({
        "client_id": "plant/1",
        "state": "connected",
        "connected": true,
        "user": "ada",
        "version": "5",
        "keep_alive_seconds": 60,
        "session_expiry_seconds": 300,
        "persistent": true,
        "received": 1,
        "sent": 1,
        "will": { "topic": "plant/1/gone", "delay_seconds": 5 },
        "subscriptions": ["$share/line/jobs", "orders/+"],
        "subscription_details": [
            { "filter": "jobs", "shared": "line", "qos": 2, "no_local": false, "retain_as_published": false },
            { "filter": "orders/+", "shared": null, "qos": 1, "no_local": false, "retain_as_published": false },
        ],
        "disconnects": [],
    });
    for (name, value) in expected.as_object().expect("an object") {
        assert_eq!(one[name], *value, "{name}");
    }
    assert!(
        one["address"]
            .as_str()
            .is_some_and(|address| address.starts_with("127.0.0.1:"))
    );
    assert!(
        one["since_at"]
            .as_u64()
            .is_some_and(|at| at > 1_600_000_000_000)
    );
    let subscriptions = get(&daemon, "subscriptions?client=plant/1");
    let filters = subscriptions["subscriptions"]
        .as_array()
        .expect("a list")
        .iter();
    let filters: HashSet<_> = filters.map(|entry| entry["filter"].as_str()).collect();
    assert_eq!(
        filters,
        HashSet::from([Some("orders/+"), Some("$share/line/jobs")])
    );
    client.disconnect();
    daemon.expect_metric("connections_closed_total", 1);
    let offline = get(&daemon, "clients/plant%2F1");
    assert_eq!(
        (&offline["state"], &offline["connected"], &offline["sent"]),
        (&json!("away"), &json!(false), &Value::Null)
    );
    assert_eq!(
        offline["disconnects"][0]["cause"],
        "the client disconnected normally"
    );
    assert_eq!(daemon.http("GET", "/api/v1/clients/nobody", "").0, 404);
}

#[test]
fn the_queue_of_an_offline_client_has_its_unacknowledged_messages_and_does_not_drain() {
    let daemon = Daemon::with("");
    let list = properties(&[
        Property::SessionExpiryInterval(300),
        Property::ReceiveMaximum(std::num::NonZero::new(2).expect("not 0")),
    ]);
    let mut slow = daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "slow",
        properties: list.as_properties(),
        ..Connect::default()
    });
    slow.subscribe("jobs", Qos::AtLeastOnce);
    let mut publisher = daemon.client("publisher");
    for _ in 0..7 {
        publisher.publish("jobs", b"x", Qos::AtLeastOnce);
    }
    for _ in 0..2 {
        slow.receive();
    }
    slow.lose();
    daemon.expect_metric("connections_closed_total", 1);
    Wait::seconds(30).until("all messages are counted", || {
        get(&daemon, "clients/slow")["queued_messages"] == 7
    });
    let offline = get(&daemon, "clients/slow");
    assert_eq!(offline["queue_drained_in_seconds"], Value::Null);
}

#[test]
fn presence_follows_the_connections_and_searches_only_client_ids() {
    let daemon = Daemon::with("presence.enabled = true\ntenants = [{ name = 'acme' }]\n");
    let states = |query: &str| {
        let page = get(&daemon, &format!("presence?{query}"));
        let clients = page["clients"].as_array().expect("a list").iter();
        Value::from_iter(clients.map(|client| json!([client["client_id"], client["state"]])))
    };
    let long_id = "x".repeat(2000);
    for (client_id, user) in [
        ("Hall/1", "ada"),
        ("meter", "ada@acme"),
        ("pump", "ada"),
        (long_id.as_str(), "ada"),
    ] {
        Device::new(client_id, user).connect(&daemon).disconnect();
    }
    Wait::seconds(30).until("all disconnects are recorded", || {
        let page = get(&daemon, "presence").to_string();
        page.matches(r#""reason":"normal""#).count() == 4
    });
    // Connections that begin now have no state, or keep the state "offline".
    let file = daemon.file("dunlin.toml");
    let settings = std::fs::read_to_string(file).expect("the configuration");
    let settings = settings.replace("presence.enabled = true", "presence.enabled = false");
    daemon.write("dunlin.toml", &settings);
    crate::deleted_users::reload(&daemon);
    let _clients = ["pump", "new"].map(|client_id| daemon.client(client_id));
    let expected = json!([
        ["$tenant/acme/meter", "offline"],
        ["Hall/1", "offline"],
        ["new", "online"],
        ["pump", "online"],
        [long_id, "offline"],
    ]);
    assert_eq!(states(""), expected);
    assert_eq!(states("search=hALL/"), json!([["Hall/1", "offline"]]));
    assert_eq!(states("search=state"), json!([]));
    assert_eq!(states("after=Hall/1&limit=1"), json!([["new", "online"]]));
    let first = get(&daemon, "presence?limit=2");
    assert_eq!(
        json!([first["connected"], first["enabled"], first["next"]]),
        json!([2, false, "Hall/1"])
    );
}

#[test]
fn an_operator_disconnects_a_client_and_ends_its_session() {
    let daemon = Daemon::with("");
    let properties = properties(&[Property::SessionExpiryInterval(300)]);
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "victim",
        properties: properties.as_properties(),
        ..Connect::default()
    };
    let mut client = daemon.client_with(&connect);
    assert_eq!(daemon.http("DELETE", "/api/v1/clients/victim", "").0, 204);
    client.expect_end(ReasonCode::AdministrativeAction);
    daemon.expect_metric("connections_closed_total", 1);
    // A request to disconnect an offline client fails, and doesn't affect the client's next connection.
    assert_eq!(daemon.http("DELETE", "/api/v1/clients/victim", "").0, 409);
    let mut again = daemon.client_with(&connect);
    again.ping();
    assert_eq!(daemon.http("DELETE", "/api/v1/clients/nobody", "").0, 404);
    let end = || {
        daemon
            .http("DELETE", "/api/v1/clients/victim?session=true", "")
            .0
    };
    assert_eq!(end(), 204);
    again.expect_end(ReasonCode::AdministrativeAction);
    assert_eq!(end(), 404);
}

#[test]
fn pages_include_new_clients_and_very_long_client_ids() {
    let daemon = Daemon::with("");
    let mut clients = vec![daemon.client("z")];
    assert_eq!(ids(&get(&daemon, "clients")), ["z"]);
    let long = (0..4).map(|n| format!("{}{n}", "m".repeat(1100)));
    let all: Vec<_> = ["a".to_owned(), "b".to_owned()]
        .into_iter()
        .chain(long)
        .collect();
    clients.extend(all.iter().map(|id| daemon.client(id)));
    let (mut found, mut after) = (Vec::new(), Some(String::new()));
    while let Some(cursor) = after {
        let page = get(&daemon, &format!("clients?limit=1&after={cursor}"));
        assert_eq!((&page["total"], &page["connected"]), (&json!(7), &json!(7)));
        found.extend(ids(&page));
        after = page["next"].as_str().map(str::to_owned);
    }
    found.sort();
    assert_eq!(found, [all, vec!["z".to_owned()]].concat());
}
