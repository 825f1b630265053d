//! Tests of all clients with a proxy on loopback that forwards nothing, and answers in place of the targets.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use dunlin_http_client::{Error, Waiter};
use dunlin_net::client::{Authority, DirectHosts, Host};

use crate::test_server::{
    ServerAction, TEST_TIMEOUT, TestCa, TestServer, ok_response, redirect_response,
};
use crate::{
    Cancellation, ClientTls, ConnectorHttpClient, HttpClient, HttpError, KeySetSettings, KeySets,
    KeySource, OutboundProxy, Request, TcpClient, TcpError, TcpGrants,
};

const OPENED: &str = "HTTP/1.1 200 OK\r\n\r\n";

/// Starts a proxy that accepts every tunnel, and sends `answer` for each request in it.
fn answering(answer: Vec<u8>) -> TestServer {
    TestServer::new(move |request| {
        if request.head.starts_with("CONNECT") {
            ServerAction::Send(OPENED.into())
        } else {
            ServerAction::Send(answer.clone())
        }
    })
}

fn settings(server: &TestServer) -> OutboundProxy {
    let address = Authority::of_proxy(&server.address.to_string()).unwrap();
    OutboundProxy::new(address).with_login("ada", "hunter2")
}

fn tcp(server: &TestServer, cancellation: &Cancellation) -> TcpClient {
    let grants = TcpGrants::new(&["db.test:5432".into()]).unwrap();
    let tls = TestCa::new(&["db.test"]).client(false);
    TcpClient::new(Arc::new(grants), tls, cancellation.clone()).with_proxy(Some(&settings(server)))
}

fn get(url: &str) -> Request {
    Request {
        method: "GET".into(),
        url: url.into(),
        headers: Vec::new(),
        body: Vec::new(),
    }
}

fn deadline() -> Instant {
    Instant::now() + TEST_TIMEOUT
}

#[test]
fn the_proxy_gets_the_name_and_the_target_may_speak_first() {
    let proxy = TestServer::new(|_| ServerAction::Send(format!("{OPENED}hello").into()));
    let client = tcp(&proxy, &Cancellation::new());
    let mut connection = client.connect("DB.test.", 5432, deadline()).unwrap();
    assert_eq!(connection.read(100, deadline()).unwrap(), b"hello");
    let request = proxy.next_request();
    assert!(
        request
            .head
            .starts_with("CONNECT db.test:5432 HTTP/1.1\r\n")
    );
    assert_eq!(
        request.field("proxy-authorization"),
        Some("Basic YWRhOmh1bnRlcjI=")
    );
}

#[test]
fn tcp_grants_apply_to_the_target_and_the_proxy_gives_none() {
    let proxy = answering(Vec::new());
    let client = tcp(&proxy, &Cancellation::new());
    for (host, port) in [
        ("other.test", 5432),
        ("db.test", 22),
        ("127.0.0.1", proxy.address.port()),
    ] {
        let result = client.connect(host, port, deadline());
        assert!(matches!(result, Err(TcpError::NotGranted(_))), "{host}");
    }
    assert!(client.connect("db.test\r\nX: y", 5432, deadline()).is_err());
    assert_eq!(proxy.connections(), 0);
}

#[test]
fn forbidden_addresses_are_not_sent_to_the_proxy() {
    let proxy = answering(Vec::new());
    let client = tcp(&proxy, &Cancellation::new());
    let waiter = Waiter::new(Cancellation::new());
    for host in [
        "169.254.0.1",
        "169.254.0.1.",
        "[::ffff:a9fe:1]",
        "64:ff9b::a9fe:1",
        "0.0.0.0",
    ] {
        // This function opens no connection.
        let target = Host::parse_canonical(host).unwrap();
        let route = waiter.run(client.route(&target, 80, deadline()));
        assert!(matches!(route, Err(Error::Denied(_))), "{host}");
    }
    assert_eq!(proxy.connections(), 0);
}

#[test]
fn the_deadline_and_cancellation_end_the_wait_for_the_proxy() {
    let proxy = TestServer::new(|_| ServerAction::Stall(Vec::new()));
    let cancellation = Cancellation::new();
    let client = tcp(&proxy, &cancellation);
    let soon = Instant::now() + Duration::from_millis(300);
    let error = client
        .connect("db.test", 5432, soon)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("outbound proxy") && error.contains("timed out"),
        "{error}"
    );

    let proxy = TestServer::new(|_| ServerAction::Stall(Vec::new()));
    let client = tcp(&proxy, &cancellation);
    thread::scope(|scope| {
        let waiting = scope.spawn(|| client.connect("db.test", 5432, deadline()).unwrap_err());
        proxy.next_request();
        cancellation.cancel();
        assert_eq!(
            waiting.join().unwrap().to_string(),
            "the connector is stopping"
        );
    });
}

#[test]
fn redirects_need_a_grant_and_targets_get_no_password() {
    let proxy = answering(redirect_response(302, "http://other.test/"));
    let origins = ["http://api.test".to_owned()];
    let settings = settings(&proxy);
    let tls = TestCa::new(&["api.test"]).client(false);
    let plugin = HttpClient::new(&origins, &tls, Some(&settings)).unwrap();
    let connector =
        ConnectorHttpClient::new(&origins, tls, 100, Cancellation::new(), Some(&settings)).unwrap();
    let request = get("http://api.test/a");
    for result in [
        plugin.send(&request, deadline()),
        connector.send(&request, deadline()),
    ] {
        assert!(
            matches!(result, Err(HttpError::NotGranted(_))),
            "{result:?}"
        );
        assert!(
            proxy
                .next_request()
                .head
                .starts_with("CONNECT api.test:80 ")
        );
        let inner = proxy.next_request();
        assert!(inner.head.starts_with("GET /a ") && !inner.has_field("proxy-authorization"));
    }
    assert!(proxy.received_nothing());
}

#[test]
fn exempt_hosts_are_reached_directly() {
    let proxy = answering(Vec::new());
    let server = TestServer::with_body("direct");
    let direct = vec![DirectHosts::parse("127.0.0.0/8").unwrap()];
    let settings = settings(&proxy).with_exceptions(direct, true);
    let client =
        HttpClient::for_configured_url(&server.url("/"), &ClientTls::default(), Some(&settings))
            .unwrap();
    assert_eq!(
        client
            .send(&get(&server.url("/")), deadline())
            .unwrap()
            .body,
        b"direct"
    );
    assert_eq!(proxy.connections(), 0);
}

#[test]
fn key_sets_are_fetched_through_the_proxy() {
    let proxy = answering(ok_response("{}"));
    let set = KeySetSettings {
        name: "devices".into(),
        source: KeySource::Url("http://id.test/keys".into()),
        issuers: Vec::new(),
        audiences: vec!["mqtt".into()],
        algorithms: Vec::new(),
    };
    let _sets = KeySets::new(&[set], &ClientTls::default(), Some(&settings(&proxy))).unwrap();
    assert!(proxy.next_request().head.starts_with("CONNECT id.test:80 "));
    assert!(proxy.next_request().head.starts_with("GET /keys "));
}
