//! Tests of the admin server over real sockets: metrics, health checks, the API and the dashboard.

mod alarms;
mod audit;
mod backup;
mod bans;
mod client_filters;
mod client_rates;
mod clients;
mod commands;
mod deleted_tenants;
mod deleted_users;
mod explain;
mod feeds;
mod https;
mod logins;
mod managed_settings;
mod managed_tokens;
mod many_sessions;
mod metrics;
mod mqtt;
mod opentelemetry;
mod permissions;
mod problems;
mod publish_denied;
mod publish_limits;
mod publish_replies;
mod refused;
mod report;
mod requests;
mod retained;
mod revocation;
mod scheduled_backups;
mod schema;
mod session_owners;
mod sign_in;
mod sparkplug;
mod stored_tenants;
mod streams;
mod templates;
mod tenant_admins;
mod tenant_users;
mod tokens;
mod topics;
mod user_changes;
mod user_import;
mod user_import_emqx;
mod user_life_cycle;
mod users;
mod users_role;
mod verdicts;

use std::io::{Read, Write};
use std::net::TcpListener;
use std::process::Command;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::{Daemon, LISTENER, binary, dial};
use rustix::process::Signal;

fn json(text: &str) -> serde_json::Value {
    serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

#[test]
fn metrics_are_exported_for_prometheus() {
    let daemon = Daemon::with("");
    let mut client = daemon.client("one");
    client.subscribe("a/+", Qos::AtMostOnce);
    client.publish_retained("a/b", b"x", Qos::AtLeastOnce);
    let (status, head, text) = daemon.http_with("GET", "/metrics", "", "");
    assert_eq!(status, 200);
    assert!(head.contains("text/plain; version=0.0.4"), "{head}");
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let (name, value) = line.rsplit_once(' ').expect("a name and a value");
        let is_ours = name.starts_with("dunlin_") || name.starts_with("process_");
        assert!(is_ours, "{line}");
        assert!(value.parse::<f64>().is_ok(), "{line}");
    }
    for (name, expected) in [
        ("connections_opened_total", 1),
        ("clients_connected", 1),
        ("sessions", 1),
        ("subscriptions", 1),
        ("publishes_received_total", 1),
        ("publishes_sent_total", 1),
    ] {
        assert_eq!(daemon.metric(name), expected, "{name}");
    }
    assert!(daemon.metric("resident_memory_bytes") > 1_000_000);
    assert!(daemon.metric("retained_messages") >= 1);
}

#[test]
fn store_metrics_follow_commits() {
    let mut daemon = Daemon::with("sys.interval = \"0s\"\n");
    let before = daemon.metric("store_syncs_total");
    let mut client = daemon.client("one");
    for n in 0..5 {
        client.publish_retained(&format!("kept/{n}"), &[b'x'; 1000], Qos::AtLeastOnce);
    }
    // The store needed one commit for each of the five messages, because no other client was publishing. A sixth commit
    // may contain the current time.
    for name in ["store_commits_total", "store_records_total"] {
        let count = daemon.metric(name);
        assert!((5..=6).contains(&count), "{name}: {count}");
    }
    assert!(daemon.metric("store_syncs_total") >= before + 5);
    let written = daemon.metric("store_written_bytes_total");
    assert!((5000..20_000).contains(&written), "{written}");
    let live = daemon.metric("store_live_bytes");
    assert!((5000..10_000).contains(&live), "{live}");
    assert!(daemon.metric("store_bytes") >= live);
    assert_eq!(daemon.metric("store_segments"), 1);
    assert_eq!(daemon.metric("store_messages"), 5);
    assert_eq!(daemon.metric("store_waiting_bytes"), 0);
    assert_eq!(daemon.metric("short_of_storage"), 0);
    client.publish_retained("kept/0", b"", Qos::AtLeastOnce);
    assert_eq!(daemon.metric("store_messages"), 4);
    daemon.crash();
    daemon.start_again();
    assert_eq!(daemon.metric("store_commits_total"), 0, "since the start");
    assert_eq!(daemon.metric("store_messages"), 4);
    let (_, text) = daemon.http("GET", "/metrics", "");
    let seconds = text
        .lines()
        .find_map(|line| line.strip_prefix("dunlin_store_recovery_seconds "))
        .and_then(|seconds| seconds.parse::<f64>().ok());
    assert!(
        seconds.is_some_and(|seconds| 0.0 < seconds && seconds < 10.0),
        "{text}"
    );
    // The API path `stats` returns the same values as `/metrics`, and integers without a decimal point.
    let (_, stats) = daemon.http("GET", "/api/v1/stats", "");
    let stats: serde_json::Value = serde_json::from_str(&stats).expect("JSON");
    assert_eq!(stats["gauges"]["store_messages"], 4);
    assert_eq!(stats["counters"]["store_commits_total"], 0);
}

#[test]
fn a_store_in_memory_has_no_metrics() {
    let daemon = Daemon::with("store = \"memory\"\n");
    let (_, text) = daemon.http("GET", "/metrics", "");
    assert!(!text.contains("dunlin_store_"), "{text}");
    assert!(!daemon.file("dunlin-data").exists());
}

#[test]
fn the_broker_is_ready_until_it_stops() {
    let mut daemon = Daemon::with("drain_timeout = \"20s\"\n");
    for path in ["/livez", "/readyz", "/startupz"] {
        assert_eq!(daemon.http("GET", path, ""), (200, "ok\n".into()), "{path}");
    }
    let mut client = daemon.client("slow");
    daemon.signal(Signal::TERM);
    client.expect_end(ReasonCode::ServerShuttingDown);
    // While it shuts down, the broker waits for the client to close its socket, and `/readyz` reports that it is not
    // ready.
    assert_eq!(
        daemon.http("GET", "/readyz", ""),
        (503, "stopping\n".into())
    );
    assert_eq!(daemon.http("GET", "/livez", "").0, 200);
    drop(client);
    assert!(daemon.wait().success());
}

#[test]
fn an_operator_publishes_messages() {
    let daemon = Daemon::with("");
    let mut client = daemon.client("one");
    client.subscribe("api/#", Qos::ExactlyOnce);
    let publish = |body: &str| daemon.http("POST", "/api/v1/publish", body);
    let (status, text) = publish(r#"{"topic": "api/a", "payload": "hé", "qos": 2}"#);
    assert_eq!(
        (status, text.as_str()),
        (200, r#"{"dropped":0,"matched":1,"reason_code":0}"#)
    );
    client.expect_message("api/a", "hé".as_bytes());
    assert_eq!(
        publish(r#"{"topic": "api/b", "payload_base64": "AAE="}"#).0,
        200
    );
    client.expect_message("api/b", &[0, 1]);
    let null = r#"{"topic": "api/c", "payload": null, "payload_base64": null}"#;
    assert_eq!(publish(null).0, 200);
    client.expect_message("api/c", b"");
    for bad in [
        "",
        "{}",
        r#"{"topic": "a/#"}"#,
        r#"{"topic": ""}"#,
        r#"{"topic": "$SYS/x"}"#,
        r#"{"topic": "a", "qos": 3}"#,
        r#"{"topic": "a", "colour": "red"}"#,
        r#"{"topic": "a", "payload": "x", "payload_base64": "AAE="}"#,
        r#"{"topic": "a", "payload_base64": "*"}"#,
    ] {
        let (status, text) = publish(bad);
        assert_eq!(status, 400, "{bad}: {text}");
        assert!(text.contains(r#""code":"invalid_request""#), "{text}");
    }
    let huge = format!(
        r#"{{"topic": "a", "payload": "{}"}}"#,
        "x".repeat(3 * 1024 * 1024)
    );
    assert_eq!(publish(&huge).0, 413);
    client.ping();
}

#[test]
fn a_reload_returns_the_changes() {
    let daemon = Daemon::with("limits.connections = 10\n");
    let reload = || daemon.http("POST", "/api/v1/reload", "");
    daemon.configure(&format!(
        "limits.connections = 20\nlimits.sessions = 5\n{}",
        LISTENER
    ));
    let config = |key: &str| {
        let config = json(&daemon.http("GET", "/api/v1/config", "").1);
        let mut settings = config["settings"].as_array().expect("a list").iter();
        let found = settings.find(|setting| setting["key"] == key).cloned();
        found.expect("a setting")
    };
    let connections = config("limits.connections");
    assert_eq!(
        (&connections["value"], &connections["next"]),
        (&"10".into(), &"20".into())
    );
    assert_eq!(connections["when"], "at once");
    let (status, text) = reload();
    let reloaded = json(&text);
    assert_eq!(status, 200, "{text}");
    assert_eq!(reloaded["changed"][0], "limits.connections: 10 -> 20");
    assert_eq!(
        reloaded["changes_at_restart"][0],
        "limits.sessions: \"auto\" -> 5"
    );
    assert_eq!(
        config("limits.connections")["next"],
        serde_json::Value::Null
    );
    let sessions = config("limits.sessions");
    assert_eq!(
        (&sessions["value"], &sessions["next"]),
        (&"\"auto\"".into(), &"5".into())
    );
    assert_eq!(sessions["when"], "at the next start");
    daemon.configure("limits.connexions = 20\n");
    let (status, text) = reload();
    assert_eq!(status, 422);
    assert!(text.contains("did you mean"), "{text}");
}

#[test]
fn cross_origin_requests_and_foreign_host_names_are_rejected() {
    let daemon = Daemon::with("");
    let status = |method, path, headers| daemon.http_with(method, path, headers, "{}").0;
    let json = "Content-Type: application/json\r\n";
    let foreign = format!("{json}Origin: https://example.org\r\n");
    let own = format!("{json}Origin: http://{}\r\n", daemon.admin());
    assert_eq!(status("POST", "/api/v1/reload", &foreign), 403);
    assert_eq!(status("DELETE", "/api/v1/clients/x", &foreign), 403);
    assert_eq!(status("POST", "/api/v1/reload", ""), 415);
    assert_eq!(status("POST", "/api/v1/reload", &own), 200);
    // Without a token, an unknown name in the Host header is refused, because an attacker's host name may resolve to this
    // machine (DNS rebinding).
    for (headers, expected) in [
        ("Host: example.org:9883\r\nAuthorization: none\r\n", 401),
        ("Via: proxy\r\nAuthorization: none\r\n", 401),
        ("Host: localhost:9883\r\nAuthorization: none\r\n", 200),
        ("Host: example.org:9883\r\n", 200),
    ] {
        assert_eq!(status("GET", "/metrics", headers), expected, "{headers}");
    }
}

#[test]
fn everything_except_health_checks_requires_the_token() {
    let daemon =
        Daemon::with("admin.address = \"127.0.0.1:0\"\nadmin.token = \"0123456789abcdef\"\n");
    let status = |path, headers| daemon.http_with("GET", path, headers, "").0;
    let good = "Authorization: Bearer 0123456789abcdef\r\nHost: broker.example.org\r\n";
    let bad = "Authorization: Bearer 0123456789abcdeX\r\n";
    for path in ["/metrics", "/api/v1/stats", "/api/v1/nothing"] {
        assert_eq!(status(path, ""), 401, "{path}");
        assert_eq!(status(path, bad), 401, "{path}");
    }
    assert_eq!(
        (status("/metrics", good), status("/api/v1/stats", good)),
        (200, 200)
    );
    for path in ["/livez", "/readyz", "/startupz", "/"] {
        assert_eq!(status(path, "Host: broker.example.org\r\n"), 200, "{path}");
    }
}

#[test]
fn the_dashboard_loads_nothing_from_other_hosts() {
    let daemon = Daemon::start(&format!(
        "{}[[listeners]]\naddress = \"127.0.0.1:0\"\nprotocol = \"websockets\"\n",
        LISTENER
    ));
    let (status, head, page) = daemon.http_with("GET", "/", "", "");
    assert_eq!(status, 200);
    assert!(head.contains("default-src 'none'"), "{head}");
    assert!(!page.contains("://") || page.matches("://").count() == page.matches("ws://").count());
    for file in ["/style.css", "/main.js"] {
        assert!(page.contains(&file[1..]), "{file}");
        assert_eq!(daemon.http("GET", file, "").0, 200, "{file}");
    }
    assert_eq!(daemon.http("POST", "/", "").0, 405);
    assert_eq!(daemon.http("GET", "/nothing", "").0, 404);
    // The API path `listeners` contains the address and the path of the WebSocket listener.
    let (_, text) = daemon.http("GET", "/api/v1/listeners", "");
    let listeners: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    let socket = &listeners["listeners"][1];
    assert_eq!(
        (&socket["protocol"], &socket["path"]),
        (&"websockets".into(), &"/mqtt".into())
    );
    assert_eq!(socket["address"], daemon.listener(1).to_string());
}

#[test]
fn malformed_requests_do_no_harm() {
    let daemon = Daemon::with("");
    for bytes in [
        &b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x00\x00\x00"[..],
        b"GET\r\n\r\n",
        b"\x16\x03\x01",
    ] {
        let mut stream = dial(daemon.admin());
        stream.write_all(bytes).expect("it reads");
        stream
            .shutdown(std::net::Shutdown::Write)
            .expect("a socket");
        let mut answer = Vec::new();
        // The server may answer an invalid request with status 400, or reset the connection.
        let _ = stream.read_to_end(&mut answer);
    }
    let long = format!("X: {}\r\n", "x".repeat(1_000_000));
    let mut stream = dial(daemon.admin());
    let _ = stream.write_all(format!("GET / HTTP/1.1\r\n{long}").as_bytes());
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    assert_eq!(daemon.http("GET", "/livez", "").0, 200);
}

#[test]
fn a_configured_port_in_use_is_an_error() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address");
    let directory = tempfile::tempdir().expect("a directory");
    let listener = "[[listeners]]\naddress = \"127.0.0.1:0\"\n";
    let file = directory.path().join("dunlin.toml");
    std::fs::write(&file, format!("admin.address = \"{address}\"\n{listener}")).expect("a file");
    let output = Command::new(binary())
        .arg("--config")
        .arg(&file)
        .current_dir(&directory)
        .output()
        .expect("a process");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    let expected = format!("admin.address: cannot listen on {address}");
    assert!(error.contains(&expected), "{error}");
}

#[test]
fn the_default_port_in_use_is_a_warning() {
    // Occupy the default admin port. Ignore errors, because the test also works if another process already uses the
    // port.
    let _taken = TcpListener::bind("127.0.0.1:9883");
    let daemon = Daemon::without_admin(LISTENER);
    let warning = "cannot listen on the admin address, continuing without dashboard";
    assert!(daemon.has_logged(warning));
    daemon.client("one").ping();
}
