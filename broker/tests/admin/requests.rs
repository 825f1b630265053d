//! Routing, authentication and audit logging of API requests.

use std::io::{Read, Write};

use dunlin_testkit::{Daemon, dial};

const TOKENS: &str = "admin.address = \"127.0.0.1:0\"\n\
    admin.tokens = [{ name = \"wall\", token = \"wall-wall-wall-wall\" }, \
    { name = \"eve\", token = \"eve-eve-eve-eve-eve\", role = \"operate\" }, \
    { name = \"prometheus\", token = \"scrape-scrape-scrape\", role = \"metrics\" }]\n";

#[test]
fn unknown_paths_and_methods_are_rejected() {
    let daemon = Daemon::with("");
    let ask = |method: &str, path: &str| {
        let head = "Content-Type: application/json\r\n";
        daemon.http_with(method, &format!("/api/v1/{path}"), head, "")
    };
    assert_eq!(ask("GET", "clients?connected=false").0, 400);
    // Some HTTP clients add `_=1` to bypass caches.
    assert_eq!(ask("GET", "stats?_=1").0, 200);
    assert_eq!(ask("GET", "nothing").0, 404);
    let (status, head, _) = ask("PUT", "clients/x");
    assert_eq!(status, 405);
    assert!(head.contains("allow: GET, HEAD, DELETE"), "{head}");
    assert!(ask("GET", "reload").1.contains("allow: POST"));
}

#[test]
fn silent_connections_do_not_block_health_checks() {
    let daemon = Daemon::with(TOKENS);
    // Open four times as many connections as the admin server serves at the same time.
    let silent = (0..512).map(|_| dial(daemon.admin()));
    let silent: Vec<_> = silent.collect();
    assert_eq!(daemon.http("GET", "/livez", "").0, 200);
    drop(silent);
}

#[test]
fn silent_connections_take_no_slots_from_clients() {
    let daemon = Daemon::with("limits.connections = 40\n");
    let mut silent = Vec::from_iter((0..200).map(|_| dial(daemon.admin())));
    // The broker accepts connections in order, so it has seen all silent ones after this request.
    assert_eq!(daemon.http("GET", "/livez", "").0, 200);
    let _clients = Vec::from_iter((0..40).map(|number| daemon.client(&number.to_string())));
    assert_eq!(silent[0].read(&mut [0]).expect("the end"), 0);
}

#[test]
fn head_returns_the_headers_of_get() {
    let daemon = Daemon::with("");
    for path in ["/api/v1/listeners", "/metrics", "/", "/livez"] {
        let (status, head, body) = daemon.http_with("HEAD", path, "", "");
        assert_eq!((status, body.as_str()), (200, ""), "{path}");
        assert!(head.contains("content-length: "), "{path}: {head}");
    }
    assert_eq!(
        daemon.http("HEAD", "/api/v1/clients/nobody", ""),
        (404, String::new())
    );
}

#[test]
fn roles_are_enforced_and_changes_are_logged() {
    let mut daemon = Daemon::with(TOKENS);
    let ask = |method: &str, path: &str, token: &str| {
        let head = format!("Content-Type: application/json\r\nAuthorization: Bearer {token}\r\n");
        daemon.http_with(method, path, &head, "")
    };
    let (wall, eve) = ("wall-wall-wall-wall", "eve-eve-eve-eve-eve");
    assert_eq!(ask("GET", "/metrics", "wall-wall-wall-wal").0, 401);
    for token in [wall, eve] {
        assert_eq!(ask("GET", "/metrics", token).0, 200);
        assert_eq!(ask("GET", "/api/v1/clients", token).0, 200);
    }
    let (status, _, text) = ask("DELETE", "/api/v1/clients/x", wall);
    assert_eq!(status, 403);
    assert!(
        text.contains("needs a token with the role operate"),
        "{text}"
    );
    let prometheus = "scrape-scrape-scrape";
    assert_eq!(ask("GET", "/metrics", prometheus).0, 200);
    let (status, _, text) = ask("GET", "/api/v1/clients", prometheus);
    assert_eq!(status, 403);
    assert!(text.contains("needs a token with the role read"), "{text}");
    assert_eq!(ask("DELETE", "/api/v1/clients/x", eve).0, 404);
    assert_eq!(ask("POST", "/api/v1/cluster/transfer-leader", eve).0, 403);
    let line = daemon.expect_log("admin request");
    for part in [
        "caller=\"eve\"",
        "address=127.0.0.1:",
        "request=\"DELETE clients/x\" status=404",
    ] {
        assert!(line.contains(part), "{line}");
    }
}

#[test]
fn the_audit_log_contains_the_topic_of_published_messages() {
    let mut daemon = Daemon::with("");
    let message = r#"{"topic": "home/safe", "payload": "4711"}"#;
    assert_eq!(daemon.http("POST", "/api/v1/publish", message).0, 200);
    let line = daemon.expect_log("admin request");
    assert!(
        line.contains("request=\"POST publish\" topic=\"home/safe\" status=200"),
        "{line}"
    );
    assert!(!line.contains("4711"), "{line}");
}

#[test]
fn requests_are_logged_even_if_the_client_disconnects() {
    let mut daemon = Daemon::with("");
    let mut client = dial(daemon.admin());
    let host = daemon.admin();
    let token = daemon.authorization();
    let request = format!("POST /api/v1/reload HTTP/1.1\r\nHost: {host}\r\n{token}\r\n");
    client.write_all(request.as_bytes()).expect("it reads");
    drop(client);
    let line = daemon.expect_log("admin request");
    assert!(
        line.contains("request=\"POST reload\" status=200"),
        "{line}"
    );
}

#[test]
#[cfg(target_os = "linux")]
fn a_blocked_reload_delays_neither_new_clients_nor_health_checks() {
    let daemon = Daemon::with("");
    // Reading a named pipe blocks until its writer closes it, like reading from a hung disk.
    let pipe = daemon.file("pipe");
    let created = std::process::Command::new("mkfifo").arg(&pipe).status();
    assert!(created.expect("the program mkfifo").success());
    let config = daemon.file("dunlin.toml");
    std::fs::rename(pipe, &config).expect("a file");
    daemon.signal(rustix::process::Signal::HUP);
    let _writer = std::fs::File::create(&config).expect("a pipe that the broker has opened");

    daemon.client("new").ping();
    for path in ["/livez", "/readyz"] {
        assert_eq!(daemon.http("GET", path, ""), (200, "ok\n".into()));
    }
}

#[test]
fn bodies_that_would_be_huge_as_trees_are_refused_unparsed() {
    let daemon = Daemon::with("");
    let objects = format!(r#"{{"password": [{}0]}}"#, r#"{"":0},"#.repeat(60_000));
    for (method, path, limit) in [
        ("POST", "users", "65536 bytes"),
        ("POST", "publish", "556 JSON values"),
        ("PUT", "queues/jobs", "4096 JSON values"),
        ("POST", "settings", "52428 JSON objects"),
        ("POST", "access/users/import", "50001 JSON objects"),
    ] {
        let (status, text) = daemon.http(method, &format!("/api/v1/{path}"), &objects);
        assert!(status == 413 && text.contains(limit), "{path}: {text}");
    }
    let message = format!(r#"{{"topic": "t", "payload": {objects:?}}}"#);
    assert_eq!(daemon.http("POST", "/api/v1/publish", &message).0, 200);
}
