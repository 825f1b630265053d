//! Tests of the HTTP client with servers on loopback.
//!
//! The client never gets an address of another machine, so that the tests connect to no other server
//! even if a check is missing. Tests of these checks with such addresses are in `address.rs`,
//! `allowed_origins.rs` and `guard.rs`, and use no sockets.

use std::io::{BufReader, Write};
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use dunlin_net::client::Lookup;

use super::*;
use crate::test_server::{
    ReceivedRequest, ServerAction, TEST_TIMEOUT, TestCa, TestServer, ok_response, redirect_response,
};

/// Deadline for requests that are expected to time out.
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

fn http(origins: &[&str]) -> HttpClient {
    let origins: Vec<String> = origins.iter().map(|origin| (*origin).to_owned()).collect();
    HttpClient::new(&origins, &ClientTls::default(), None).unwrap()
}

/// Creates a client for one origin that trusts the system's authorities and a test authority.
fn trusting(origin: &str, authority: &TestCa) -> HttpClient {
    let tls = ClientTls::with_more_roots(std::slice::from_ref(&authority.root_pem)).unwrap();
    HttpClient::new(&[origin.to_owned()], &tls, None).unwrap()
}

/// Creates a client for one origin with another resolver than that of the system.
fn resolving(origin: &str, lookup: Lookup) -> HttpClient {
    let names = NameResolver::new(lookup);
    HttpClient::with_resolver(&[origin.to_owned()], &ClientTls::default(), None, names).unwrap()
}

fn client_for(servers: &[&TestServer]) -> HttpClient {
    let origins: Vec<String> = servers.iter().map(|server| server.url("")).collect();
    HttpClient::new(&origins, &ClientTls::default(), None).unwrap()
}

fn get(url: &str) -> Request {
    Request {
        method: "GET".to_owned(),
        url: url.to_owned(),
        headers: Vec::new(),
        body: Vec::new(),
    }
}

fn send(http: &HttpClient, request: &Request) -> Result<Response, HttpError> {
    http.send(request, Instant::now() + TEST_TIMEOUT)
}

/// Sends a request with a short deadline and checks that the client respects it.
fn send_with_short_timeout(http: &HttpClient, url: &str) -> Result<Response, HttpError> {
    let start = Instant::now();
    let answer = http.send(&get(url), start + SHORT_TIMEOUT);
    let took = start.elapsed();
    assert!(
        took < SHORT_TIMEOUT + Duration::from_secs(3),
        "took {took:?}"
    );
    answer
}

fn is_failure(answer: Result<Response, HttpError>) -> bool {
    matches!(answer, Err(HttpError::Failed(_)))
}

fn is_denied(answer: Result<Response, HttpError>) -> bool {
    matches!(answer, Err(HttpError::NotGranted(_)))
}

/// Creates a client for one origin. Its lookups return `answers` in order, and then the last
/// answer repeatedly. Also returns the number of lookups.
fn with_dns_answers(origin: &str, answers: &[&[&str]]) -> (HttpClient, Arc<AtomicUsize>) {
    let parse = |list: &&[&str]| list.iter().map(|text| text.parse().unwrap()).collect();
    let answers: Vec<Vec<IpAddr>> = answers.iter().map(parse).collect();
    let count = Arc::new(AtomicUsize::new(0));
    let lookups = Arc::clone(&count);
    let lookup: Lookup = Arc::new(move |_| {
        let turn = lookups.fetch_add(1, Ordering::SeqCst);
        Ok(answers[turn.min(answers.len() - 1)].clone())
    });
    (resolving(origin, lookup), count)
}

#[test]
fn allowed_origins_are_requested() {
    let server = TestServer::new(|_| {
        ServerAction::Send(
            b"HTTP/1.1 418 Pot\r\nX-Tea: Green\r\nContent-Length: 2\r\n\r\nhi".to_vec(),
        )
    });
    let response = send(&client_for(&[&server]), &get(&server.url("/a?b=c"))).unwrap();
    assert_eq!(response.status, 418);
    assert_eq!(response.body, b"hi");
    assert!(
        response
            .headers
            .contains(&("x-tea".to_owned(), "Green".to_owned()))
    );
    let request = server.next_request();
    assert!(
        request.head.starts_with("GET /a?b=c HTTP/1.1\r\n"),
        "{}",
        request.head
    );
    let host = format!("host: {}\r\n", server.address);
    assert!(
        request.head.to_ascii_lowercase().contains(&host),
        "{}",
        request.head
    );
}

#[test]
fn body_and_header_fields_are_sent_unchanged() {
    let server = TestServer::with_body("");
    let http = client_for(&[&server]);
    let body: Vec<u8> = (0..1 << 20).map(|index| (index % 251) as u8).collect();
    let mut request = get(&server.url("/"));
    request.method = "POST".to_owned();
    request.headers = vec![
        ("X-Two".to_owned(), "1".to_owned()),
        ("X-Two".to_owned(), "2".to_owned()),
    ];
    request.body = body.clone();
    send(&http, &request).unwrap();
    let received = server.next_request();
    assert!(received.body == body);
    assert_eq!(
        received.head.matches("x-two: ").count(),
        2,
        "{}",
        received.head
    );

    request.body.clear();
    send(&http, &request).unwrap();
    let received = server.next_request().head.to_ascii_lowercase();
    assert!(received.contains("content-length: 0\r\n"), "{received}");
}

#[test]
fn connections_are_reused() {
    let server = TestServer::with_body("hello");
    let http = client_for(&[&server]);
    for _ in 0..5 {
        assert_eq!(send(&http, &get(&server.url("/"))).unwrap().body, b"hello");
    }
    assert_eq!(server.connections(), 1);
}

#[test]
fn other_origins_are_not_connected() {
    let listed = TestServer::with_body("");
    let other = TestServer::with_body("");
    let http = client_for(&[&listed]);
    let port = listed.address.port();
    for url in [
        other.url("/"),
        format!("https://127.0.0.1:{port}/"),
        format!("http://localhost:{port}/"),
        format!("http://[::ffff:127.0.0.1]:{port}/"),
    ] {
        assert!(is_denied(send(&http, &get(&url))), "{url}");
    }
    assert_eq!(other.connections() + listed.connections(), 0);
}

#[test]
fn localhost_needs_no_dns_lookup() {
    let server = TestServer::with_body("here");
    let origin = format!("http://localhost:{}", server.address.port());
    let (http, lookups) = with_dns_answers(&origin, &[&[]]);
    assert_eq!(send(&http, &get(&origin)).unwrap().body, b"here");
    assert_eq!(lookups.load(Ordering::SeqCst), 0);
}

#[test]
fn only_private_origins_may_have_private_addresses() {
    let server = TestServer::with_body("inside");
    let origin = format!("http://idp.internal:{}", server.address.port());
    let (client, _) = with_dns_answers(&origin, &[&["127.0.0.1"]]);
    assert!(is_denied(send(&client, &get(&origin))));
    assert_eq!(server.connections(), 0);
    let entry = format!("private:{origin}");
    let (client, _) = with_dns_answers(&entry, &[&["127.0.0.1"]]);
    assert_eq!(send(&client, &get(&origin)).unwrap().body, b"inside");
}

#[test]
fn dns_rebinding_is_prevented() {
    let server = TestServer::with_body("");
    let origin = format!("http://idp.internal:{}", server.address.port());
    let entry = format!("private:{origin}");
    // The second lookup returns an address that is never allowed. Connections to it would reach the
    // same server.
    let (http, lookups) = with_dns_answers(&entry, &[&["127.0.0.1"], &["0.0.0.0"]]);
    assert!(send(&http, &get(&origin)).is_ok());
    assert_eq!(lookups.load(Ordering::SeqCst), 1);
    // The host name now resolves to a forbidden address, so even the idle connection isn't used.
    assert!(is_denied(send(&http, &get(&origin))));
    assert_eq!(server.connections(), 1);
}

#[test]
fn redirects_to_allowed_origins_are_followed_without_credentials() {
    let target = TestServer::with_body("there");
    let location = target.url("/there");
    let server = TestServer::new(move |request| {
        ServerAction::Send(if request.head.starts_with("GET /here") {
            redirect_response(302, &location)
        } else {
            redirect_response(302, "/here")
        })
    });
    let mut request = get(&server.url("/"));
    let secret = |name: &str| (name.to_owned(), "secret".to_owned());
    request.headers = vec![secret("Authorization"), secret("Cookie"), secret("X-Other")];
    let response = send(&client_for(&[&server, &target]), &request).unwrap();
    assert_eq!(response.body, b"there");
    for _ in 0..2 {
        let same = server.next_request();
        assert!(
            same.has_field("authorization") && same.has_field("cookie"),
            "{}",
            same.head
        );
    }
    let other = target.next_request();
    assert!(other.head.starts_with("GET /there "));
    assert!(
        !other.has_field("authorization") && !other.has_field("cookie"),
        "{}",
        other.head
    );
    assert!(other.has_field("x-other"));
}

#[test]
fn a_login_follows_no_redirect_that_drops_its_credentials() {
    for (status, location, method, expected) in [
        (302, "/page", "POST", 302),
        (307, "/page", "POST", 200),
        (303, "/page", "POST", 200),
        (302, "/page", "GET", 302),
        (302, "/page?from=login", "GET", 302),
        (301, "/page?password=a", "GET", 200),
    ] {
        let server = TestServer::new(move |request| {
            ServerAction::Send(if request.head.contains(" /page") {
                ok_response("")
            } else {
                redirect_response(status, location)
            })
        });
        let mut request = get(&server.url("/login?password=a"));
        if method == "POST" {
            request.method = method.into();
            request.body = b"password=a".into();
        }
        let response = client_for(&[&server]).send_login(&request, Instant::now() + TEST_TIMEOUT);
        assert_eq!(response.unwrap().status, expected, "{method} {status}");
    }
}

#[test]
fn a_login_takes_an_empty_success_only_if_its_length_is_announced() {
    for (text, is_complete) in [
        ("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", true),
        (
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
            true,
        ),
        ("HTTP/1.1 204 No Content\r\n\r\n", true),
        ("HTTP/1.0 200 OK\r\n\r\nallow", true),
        ("HTTP/1.0 401 Unauthorized\r\n\r\n", true),
        ("HTTP/1.0 200 OK\r\n\r\n", false),
        ("HTTP/1.1 201 Created\r\n\r\n\n", false),
        ("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n", false),
        (
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
            false,
        ),
        (
            "HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n",
            false,
        ),
    ] {
        let server = TestServer::new(move |_| ServerAction::Cut(text.into()));
        let request = get(&server.url("/"));
        let answer = client_for(&[&server]).send_login(&request, Instant::now() + TEST_TIMEOUT);
        assert_eq!(answer.is_ok(), is_complete, "{text:?}: {answer:?}");
    }
}

#[test]
fn a_reset_does_not_complete_a_body() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        ReceivedRequest::read(&mut BufReader::new(&stream)).unwrap();
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nok").unwrap();
        // Without time to linger, closing the socket sends a reset.
        let socket = socket2::SockRef::from(&stream);
        socket.set_linger(Some(Duration::ZERO)).unwrap();
    });
    assert!(is_failure(send(&http(&[&origin]), &get(&origin))));
    server.join().unwrap();
}

#[test]
fn redirects_to_other_origins_are_denied() {
    let target = TestServer::with_body("there");
    let location = Mutex::new(String::new());
    let location = Arc::new(location);
    let next_location = Arc::clone(&location);
    let server = TestServer::new(move |_| {
        ServerAction::Send(redirect_response(302, &next_location.lock().unwrap()))
    });
    let http = client_for(&[&server]);
    let port = target.address.port();
    for to in [
        target.url("/"),
        format!("//127.0.0.1:{port}/"),
        format!("http://localhost:{port}/"),
    ] {
        location.lock().unwrap().clone_from(&to);
        assert!(is_denied(send(&http, &get(&server.url("/")))), "{to}");
    }
    assert_eq!(target.connections(), 0);
}

#[test]
fn at_most_five_redirects_are_followed() {
    let server = TestServer::new(|request| {
        let left: usize = request.head[5..6].parse().unwrap();
        ServerAction::Send(match left {
            0 => ok_response("end"),
            _ => redirect_response(307, &format!("/{}", left - 1)),
        })
    });
    let http = client_for(&[&server]);
    assert_eq!(send(&http, &get(&server.url("/5"))).unwrap().body, b"end");
    assert!(is_failure(send(&http, &get(&server.url("/6")))));
}

#[test]
fn the_deadline_covers_every_part_of_a_response() {
    let head = b"HTTP/1.1 200 OK\r\nContent-Length: 900000\r\n\r\n".to_vec();
    let parts = [
        b"".to_vec(),
        b"HTTP/1.1 200 OK\r\nX:".to_vec(),
        head.clone(),
    ];
    for part in parts {
        let server = TestServer::new(move |_| ServerAction::Stall(part.clone()));
        assert_eq!(
            send_with_short_timeout(&client_for(&[&server]), &server.url("/")),
            Err(HttpError::TimedOut)
        );
    }
    // Data that keeps arriving slowly doesn't extend the deadline.
    let status = b"HTTP/1.1 200 OK\r\nX: ".to_vec();
    for part in [status, head] {
        let pause = Duration::from_millis(10);
        let server =
            TestServer::new(move |_| ServerAction::Repeat(part.clone(), b"x".to_vec(), pause));
        assert_eq!(
            send_with_short_timeout(&client_for(&[&server]), &server.url("/")),
            Err(HttpError::TimedOut)
        );
    }
}

#[test]
fn the_deadline_covers_dns_tls_and_redirects() {
    let (hold, held) = mpsc::channel::<()>();
    let held = Mutex::new(held);
    let lookup: Lookup = Arc::new(move |_| {
        // This DNS lookup blocks until the test drops `hold`.
        let _ = held.lock().unwrap().recv();
        Ok(Vec::new())
    });
    let slow_name = resolving("http://idp.example", lookup);
    assert_eq!(
        send_with_short_timeout(&slow_name, "http://idp.example/"),
        Err(HttpError::TimedOut)
    );
    drop(hold);

    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = format!("https://{}", silent.local_addr().unwrap());
    let client = trusting(&origin, &TestCa::new(&["localhost"]));
    assert_eq!(
        send_with_short_timeout(&client, &origin),
        Err(HttpError::TimedOut)
    );

    let server = TestServer::new(|request| {
        if request.head.starts_with("GET /next") {
            ServerAction::Stall(Vec::new())
        } else {
            ServerAction::Send(redirect_response(302, "/next"))
        }
    });
    assert_eq!(
        send_with_short_timeout(&client_for(&[&server]), &server.url("/")),
        Err(HttpError::TimedOut)
    );
}

#[test]
fn nothing_is_sent_after_the_deadline() {
    let server = TestServer::with_body("");
    let answer = client_for(&[&server]).send(&get(&server.url("/")), Instant::now());
    assert_eq!(answer, Err(HttpError::TimedOut));
    assert_eq!(server.connections(), 0);
}

#[test]
fn responses_over_1_mib_are_rejected() {
    let heads = [
        b"HTTP/1.1 200 OK\r\n\r\n".to_vec(),
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec(),
        b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n".to_vec(),
    ];
    for head in heads {
        let mut chunk = b"4000\r\n".to_vec();
        chunk.extend_from_slice(&[b'x'; 0x4000]);
        chunk.extend_from_slice(b"\r\n");
        let server = TestServer::new(move |_| {
            ServerAction::Repeat(head.clone(), chunk.clone(), Duration::ZERO)
        });
        assert!(is_failure(send(
            &client_for(&[&server]),
            &get(&server.url("/"))
        )));
    }
    let server = TestServer::with_body(&"x".repeat(1 << 20));
    let response = send(&client_for(&[&server]), &get(&server.url("/"))).unwrap();
    assert_eq!(response.body.len(), 1 << 20);
}

#[test]
fn responses_with_large_headers_are_rejected() {
    let head = |fields: String| format!("HTTP/1.1 200 OK\r\n{fields}Content-Length: 0\r\n\r\n");
    let table = [
        (head("x: y\r\n".repeat(63)), true),
        (head("x: y\r\n".repeat(64)), false),
        (head("x: y\r\n".repeat(5000)), false),
        (head(format!("x: {}\r\n", "y".repeat(8 << 10))), false),
        (head(format!("x: {}\r\n", "y".repeat(8000))), true),
        (head(format!("x: {}\r\n", "y".repeat(100_000))), false),
    ];
    for (index, (head, fit)) in table.into_iter().enumerate() {
        let server = TestServer::new(move |_| ServerAction::Send(head.clone().into_bytes()));
        let answer = send(&client_for(&[&server]), &get(&server.url("/")));
        assert_eq!(answer.is_ok(), fit, "{index}");
        assert_eq!(is_failure(answer), !fit, "{index}");
    }
}

#[test]
fn endless_headers_are_rejected() {
    let server = TestServer::new(|_| {
        let field = b"x: yyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyyy\r\n".to_vec();
        ServerAction::Repeat(b"HTTP/1.1 200 OK\r\n".to_vec(), field, Duration::ZERO)
    });
    assert!(is_failure(send(
        &client_for(&[&server]),
        &get(&server.url("/"))
    )));
}

#[test]
fn invalid_http_is_rejected() {
    let half = b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf";
    for bytes in [
        b"".as_slice(),
        b"SSH-2.0-OpenSSH\r\n\r\n",
        b"\0\0\0\0\r\n\r\n",
        b"HTTP/1.1",
        half,
    ] {
        let server = TestServer::new(move |_| ServerAction::Cut(bytes.to_vec()));
        let answer = send(&client_for(&[&server]), &get(&server.url("/")));
        assert!(is_failure(answer), "{:?}", String::from_utf8_lossy(bytes));
    }
}

#[test]
fn refused_connections_are_failures() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    drop(listener);
    assert!(is_failure(send(&http(&[&origin]), &get(&origin))));
}

#[test]
fn trusted_certificates_are_accepted() {
    let authority = TestCa::new(&["localhost", "127.0.0.1"]);
    let server = TestServer::with_tls(&authority, |_| ServerAction::Send(ok_response("sealed")));
    let port = server.address.port();
    for host in ["localhost", "127.0.0.1"] {
        let origin = format!("https://{host}:{port}");
        let http = trusting(&origin, &authority);
        for _ in 0..2 {
            assert_eq!(send(&http, &get(&origin)).unwrap().body, b"sealed");
        }
    }
    assert_eq!(server.connections(), 2);
}

#[test]
fn untrusted_certificates_are_rejected() {
    let authority = TestCa::new(&["localhost"]);
    let server = TestServer::with_tls(&authority, |_| ServerAction::Send(ok_response("sealed")));
    let port = server.address.port();
    let origin = format!("https://localhost:{port}");
    assert!(is_failure(send(&http(&[&origin]), &get(&origin))));
    let stranger = TestCa::new(&["localhost"]);
    let other_root = trusting(&origin, &stranger);
    assert!(is_failure(send(&other_root, &get(&origin))));
    let other_name = format!("https://127.0.0.1:{port}");
    let wrong_name = trusting(&other_name, &authority);
    assert!(is_failure(send(&wrong_name, &get(&other_name))));
    assert!(server.received_nothing());
}

#[test]
fn truncated_tls_responses_are_rejected() {
    let authority = TestCa::new(&["localhost"]);
    let server = TestServer::with_tls(&authority, |_| {
        ServerAction::Cut(b"HTTP/1.1 200 OK\r\n\r\n{\"allow\":true".to_vec())
    });
    let origin = format!("https://localhost:{}", server.address.port());
    let http = trusting(&origin, &authority);
    assert!(is_failure(send(&http, &get(&origin))));
}

#[test]
fn invalid_root_certificates_are_rejected() {
    for pem in [
        "",
        "nonsense",
        "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
    ] {
        assert!(
            ClientTls::with_more_roots(&[pem.to_owned()]).is_err(),
            "{pem}"
        );
    }
}
