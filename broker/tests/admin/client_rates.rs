//! Rates of clients, the sort orders of `clients`, and the totals of the overview.

use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::{Daemon, Wait};
use serde_json::Value;

use super::commands::dunlin;

const TIMEOUT: Duration = Duration::from_secs(60);

fn get(daemon: &Daemon, path: &str) -> Value {
    let (status, text) = daemon.http("GET", &format!("/api/v1/{path}"), "");
    assert_eq!(status, 200, "{path}: {text}");
    super::json(&text)
}

fn ids(clients: &Value) -> Vec<&str> {
    let clients = clients.as_array().expect("a list").iter();
    let ids = clients.map(|client| client["client_id"].as_str().expect("an ID"));
    ids.collect()
}

/// Returns the client IDs on all pages of a list, which are requested with one client each.
fn page_by_page(daemon: &Daemon, query: &str) -> Vec<String> {
    let (mut found, mut after) = (Vec::new(), String::new());
    loop {
        let page = get(daemon, &format!("clients?limit=1&{query}&after={after}"));
        found.extend(ids(&page["clients"]).into_iter().map(str::to_owned));
        let Some(next) = page["next"].as_str() else {
            return found;
        };
        after = next.bytes().map(|byte| format!("%{byte:02X}")).collect();
    }
}

/// Attempts are repeated, because rates last only a few seconds, which a busy machine may miss.
const WAIT: Wait = Wait::up_to(TIMEOUT).every_ms(100);

#[test]
fn the_busiest_clients_are_found_until_they_fall_silent() {
    let daemon = Daemon::with("store = \"memory\"\n");
    let [mut camera, mut meter, mut viewer] =
        ["camera", "meter", "viewer"].map(|id| daemon.client(id));
    viewer.subscribe("frames", Qos::AtMostOnce);
    let mut publish = || {
        camera.publish("frames", &[0; 9000], Qos::AtLeastOnce);
        viewer.expect_message("frames", &[0; 9000]);
        (0..20).for_each(|_| meter.publish("readings", b"12345", Qos::AtLeastOnce));
    };
    for (sort, expected) in [
        ("received_per_second", ["meter", "camera", "viewer"]),
        ("received_bytes_per_second", ["camera", "meter", "viewer"]),
        ("sent_per_second", ["viewer", "camera", "meter"]),
        (
            "sent_bytes_per_second&order=asc",
            ["camera", "meter", "viewer"],
        ),
    ] {
        WAIT.until(sort, || {
            publish();
            ids(&get(&daemon, &format!("clients?sort={sort}"))["clients"]) == expected
        });
    }
    WAIT.until("the overview", || {
        publish();
        ids(&get(&daemon, "overview")["busiest_clients"]) == ["meter", "camera"]
    });
    WAIT.until("five bytes per message", || {
        publish();
        let meter = get(&daemon, "clients/meter");
        let rate = |name: &str| meter[name].as_f64().expect("a rate");
        let (messages, bytes) = (
            rate("received_per_second"),
            rate("received_bytes_per_second"),
        );
        messages >= 2.0 && (bytes - 5.0 * messages).abs() < 0.5
    });
    WAIT.until("the command", || {
        publish();
        let (_, table) = dunlin(&daemon, &["clients", "--sort", "in", "--limit", "1"]);
        let is_first = table
            .lines()
            .nth(1)
            .is_some_and(|row| row.starts_with("meter "));
        is_first && table.contains("BYTES-IN/S") && table.contains("1 of 3 shown")
    });
    WAIT.until("silence", || {
        ids(&get(&daemon, "overview")["busiest_clients"]).is_empty()
    });
    assert_eq!(get(&daemon, "clients/meter")["received_per_second"], 0.0);
}

#[test]
fn every_order_lists_each_client_once() {
    let daemon = Daemon::with("store = \"memory\"\n");
    // The two long IDs don't fit into a URL, and differ only at the end.
    let long = ["1", "2"].map(|end| "\u{6c34}".repeat(8000) + end);
    let all = ["a", "a/b", "b", &long[0], &long[1]];
    let mut clients = all.map(|id| daemon.client(id));
    for (at, filter) in [(2, "x"), (2, "y"), (0, "x")] {
        clients[at].subscribe(filter, Qos::AtMostOnce);
    }
    let document = get(&daemon, "openapi.json");
    let parameters = document["paths"]["/api/v1/clients"]["get"]["parameters"].as_array();
    let sort = parameters
        .into_iter()
        .flatten()
        .find(|it| it["name"] == "sort");
    let fields = sort.expect("a parameter")["schema"]["enum"].as_array();
    for field in fields.expect("a list").iter().filter_map(Value::as_str) {
        for order in ["asc", "desc"] {
            let mut found = page_by_page(&daemon, &format!("sort={field}&order={order}"));
            found.sort();
            assert!(found == all, "{field} {order}: {} clients", found.len());
        }
    }
    assert_eq!(
        page_by_page(&daemon, "sort=subscription_count")[..3],
        ["b", "a", "a/b"]
    );
    assert_eq!(page_by_page(&daemon, "order=desc")[2..], ["b", "a/b", "a"]);
    for bad in ["sort=colour", "order=up"] {
        let path = format!("/api/v1/clients?{bad}");
        assert_eq!(daemon.http("GET", &path, "").0, 400, "{bad}");
    }
    let (is_success, table) = dunlin(&daemon, &["clients", "--state", "connected", "--reverse"]);
    assert!(is_success && table.lines().count() == 6, "{table}");
    assert!(table.lines().all(|line| line.chars().count() < 250));
    assert!(dunlin(&daemon, &["clients", "--state", "offline"]).0);
}

#[test]
fn a_client_id_can_be_a_parameter() {
    let mut daemon = Daemon::with("store = \"memory\"\n");
    let mut client = daemon.client("..");
    assert_eq!(get(&daemon, "client?id=..")["client_id"], "..");
    assert_eq!(daemon.http("GET", "/api/v1/client?id=.", "").0, 404);
    assert_eq!(daemon.http("GET", "/api/v1/client", "").0, 400);
    assert_eq!(daemon.http("DELETE", "/api/v1/client?id=..", "").0, 204);
    client.expect_end(ReasonCode::AdministrativeAction);
    daemon.expect_log("DELETE client?id=..");
}

#[test]
fn a_bridge_is_no_client_but_can_be_addressed_by_its_id() {
    // The socket accepts the bridge's connection and never answers.
    let remote = std::net::TcpListener::bind("127.0.0.1:0").expect("a socket");
    let address = remote.local_addr().expect("an address");
    let daemon = Daemon::with(&format!(
        "bridges = [{{ name = \"cloud\", addresses = [\"{address}\"], topics = [{{ filter = \"a\", direction = \"out\" }}] }}]\n"
    ));
    let _client = daemon.client("pump");
    WAIT.until("the bridge", || {
        let (status, text) = daemon.http("GET", "/api/v1/clients/%24bridge.cloud", "");
        status == 200
            && text.contains("\"remote_connected\":false")
            && text.contains("\"connected\":true")
    });
    assert_eq!(
        get(&daemon, "clients/pump")["remote_connected"],
        Value::Null
    );
    for path in ["clients", "clients?client_id=*", "clients?sort=sent"] {
        let page = get(&daemon, path);
        assert_eq!(ids(&page["clients"]), ["pump"], "{path}");
        assert_eq!([&page["total"], &page["connected"]], [1, 1], "{path}");
    }
    let overview = get(&daemon, "overview");
    assert_eq!(
        [&overview["sessions"], &overview["nodes"][0]["clients"]],
        [1, 1]
    );
    assert_eq!(daemon.metric("sessions"), 1);
    assert_eq!(daemon.metric("clients_connected"), 1);
    let (_, text) = daemon.http(
        "DELETE",
        "/api/v1/clients?client_id=*&session=true&confirm=true",
        "",
    );
    assert_eq!(super::json(&text)["deleted"], 1, "{text}");
    assert_eq!(get(&daemon, "clients/%24bridge.cloud")["connected"], true);
}

#[test]
fn the_overview_counts_retained_system_topics_separately() {
    let daemon = Daemon::with("store = \"memory\"\n");
    let mut client = daemon.client("pump");
    for (topic, payload) in [("a", "1"), ("a", "2"), ("b", "1"), ("c", "1"), ("c", "")] {
        client.publish_retained(topic, payload.as_bytes(), Qos::AtLeastOnce);
    }
    WAIT.until("the counts of the overview and of the lists agree", || {
        let overview = get(&daemon, "overview");
        let system = get(&daemon, "retained?limit=1000&filter=%24SYS/%23");
        let system = system["retained"].as_array().expect("a list").len();
        system > 0 && overview["retained_system"] == system && overview["retained"] == system + 2
    });
}
