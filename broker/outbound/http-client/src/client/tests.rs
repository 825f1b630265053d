//! Tests with servers on loopback.

use std::io::{self, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Mutex, mpsc};
use std::thread::{self, JoinHandle};

use dunlin_net::client::{Authority, Host, NameResolver, OutboundProxy};
use dunlin_testkit::http::{HttpServer, ReceivedRequest, ServerAction, response};
use http::Uri;

use super::*;
use crate::{AddressCheck, Cancellation, Denied, Waiter, Watchdog};

const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
const TIMEOUT: Duration = Duration::from_secs(20);

/// Size of a body that doesn't fit into the buffers of two sockets.
const LARGE_BYTES: usize = 64 << 20;

struct TestClient {
    client: Client,
    waiter: Waiter,
    timeout: Duration,
}

impl TestClient {
    fn new(settings: ClientSettings) -> Self {
        Self {
            client: Client::new(settings),
            waiter: Waiter::new(Cancellation::new()),
            timeout: TIMEOUT,
        }
    }

    fn send(&self, request: Request<Option<Bytes>>) -> Result<Response<Body>, Error> {
        let deadline = std::time::Instant::now() + self.timeout;
        self.waiter.run(self.client.send(request, Some(deadline)))
    }

    /// Posts a body of this size, and reads the whole response.
    fn post(&self, server: impl fmt::Display, bytes: usize) -> Result<Response<Vec<u8>>, Error> {
        let request = Request::post(format!("http://{server}/"));
        let request = request.body(Some(vec![0; bytes].into())).unwrap();
        let (head, body) = self.send(request)?.into_parts();
        let body = self.waiter.run(body.read_at_most(1000))?;
        Ok(Response::from_parts(head, body))
    }
}

fn client() -> TestClient {
    TestClient::new(ClientSettings::default())
}

fn recording_server() -> (HttpServer, mpsc::Receiver<ReceivedRequest>) {
    let (sender, requests) = mpsc::channel();
    let server = HttpServer::start(move |request| {
        sender.send(request).unwrap();
        ServerAction::Send(response("200 OK", "", ""))
    });
    (server, requests)
}

/// Starts a server that sends `answer` as soon as it has the header of one request, and then passes the connection to
/// `finish`.
fn answer_early<T: Send + 'static>(
    answer: Vec<u8>,
    finish: impl FnOnce(BufReader<TcpStream>, TcpListener) -> T + Send + 'static,
) -> (SocketAddr, JoinHandle<T>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let server = thread::spawn(move || {
        let (stream, _) = listener.accept().unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut connection = BufReader::new(stream);
        ReceivedRequest::read_head(&mut connection).unwrap();
        connection.get_mut().write_all(&answer).unwrap();
        finish(connection, listener)
    });
    (address, server)
}

/// Reads until the client has closed the connection, and returns the number of bytes.
fn drain(mut connection: impl Read) -> usize {
    io::copy(&mut connection, &mut io::sink()).unwrap() as usize
}

#[test]
fn an_early_refusal_is_seen_although_the_server_resets_the_connection() {
    for status in [413, 401, 429] {
        let with_length = response(&format!("{status} No"), "Retry-After: 7\r\n", "why");
        let without_length = format!("HTTP/1.0 {status} No\r\nRetry-After: 7\r\n\r\nwhy");
        for answer in [with_length, without_length.into()] {
            // Closing a socket with unread data resets the connection.
            let (address, server) = answer_early(answer, |_, _| ());
            let refusal = client().post(address, LARGE_BYTES).unwrap();
            assert_eq!(refusal.status(), status);
            assert_eq!(refusal.headers()["retry-after"], "7");
            assert_eq!(refusal.body(), b"why");
            server.join().unwrap();
        }
    }
}

#[test]
fn an_early_refusal_ends_a_request_that_the_server_no_longer_reads() {
    for shuts_down in [false, true] {
        let (address, server) =
            answer_early(response("413 No", "", "why"), move |first, listener| {
                if shuts_down {
                    first.get_ref().shutdown(std::net::Shutdown::Write).unwrap();
                }
                let (mut second, _) = listener.accept().unwrap();
                ReceivedRequest::read(&mut BufReader::new(&second)).unwrap();
                second.write_all(&response("200 OK", "", "")).unwrap();
                drain(first)
            });
        let client = client();
        assert_eq!(client.post(address, LARGE_BYTES).unwrap().status(), 413);
        // The next request gets a new connection, and the first one is closed.
        assert_eq!(client.post(address, 1).unwrap().status(), 200);
        assert!(server.join().unwrap() < LARGE_BYTES);
    }
}

#[test]
fn an_early_success_does_not_count_if_the_server_closes() {
    let (address, server) = answer_early(response("200 OK", "", ""), |_, _| ());
    let error = client().post(address, LARGE_BYTES).unwrap_err();
    assert!(matches!(error, Error::Unfinished(200)), "{error:?}");
    server.join().unwrap();
}

#[test]
fn an_early_success_does_not_count_if_the_server_no_longer_reads() {
    let (address, server) = answer_early(response("200 OK", "", ""), |connection, _| connection);
    let mut client = client();
    client.timeout = Duration::from_secs(2);
    let error = client.post(address, LARGE_BYTES).unwrap_err();
    assert!(matches!(error, Error::TimedOut), "{error:?}");
    assert!(drain(server.join().unwrap()) < LARGE_BYTES);
}

#[test]
fn an_early_success_counts_once_the_server_has_taken_the_body() {
    for fields in ["", "Connection: close\r\n"] {
        let (address, server) = answer_early(response("200 OK", fields, "ok"), |connection, _| {
            drain(connection.take(LARGE_BYTES as u64))
        });
        assert_eq!(client().post(address, LARGE_BYTES).unwrap().body(), b"ok");
        assert_eq!(server.join().unwrap(), LARGE_BYTES);
    }
}

#[test]
fn an_interim_response_with_header_fields_is_skipped() {
    let interim = b"HTTP/1.1 100 Continue\r\nServer: old\r\n\r\n".to_vec();
    let (address, server) = answer_early(interim, |mut connection, _| {
        let received = drain(connection.by_ref().take(LARGE_BYTES as u64));
        let answer = response("201 Created", "", "");
        connection.get_mut().write_all(&answer).unwrap();
        received
    });
    assert_eq!(client().post(address, LARGE_BYTES).unwrap().status(), 201);
    assert_eq!(server.join().unwrap(), LARGE_BYTES);
}

#[test]
fn the_address_check_covers_ip_addresses_and_proxied_hosts() {
    struct DenyAll;
    impl AddressCheck for DenyAll {
        fn check_direct(&self, _: &Uri, addresses: &[IpAddr]) -> Result<(), Denied> {
            Err(Denied(format!("direct {addresses:?}")))
        }

        fn check_proxied(&self, _: &Uri, host: &Host) -> Result<(), Denied> {
            Err(Denied(format!("proxied {host}")))
        }
    }
    let (server, _requests) = recording_server();
    let proxy = OutboundProxy::new(Authority::of_proxy(&server.address.to_string()).unwrap());
    for (proxy, expected) in [
        (None, "direct [127.0.0.1]"),
        (
            Some(proxy.with_exceptions(Vec::new(), true)),
            "proxied 127.0.0.1",
        ),
    ] {
        let client = TestClient::new(ClientSettings {
            proxy,
            address_check: Some(Arc::new(DenyAll)),
            ..ClientSettings::default()
        });
        let error = client.post(server.address, 1).unwrap_err();
        assert_eq!(error.to_string(), format!("not granted: {expected}"));
    }
    assert_eq!(server.connections(), 0);
}

#[test]
fn only_young_connections_are_reused() {
    for (max_idle_age, connections) in [(TIMEOUT, 1), (Duration::from_nanos(1), 2)] {
        let (server, _requests) = recording_server();
        let client = TestClient::new(ClientSettings {
            max_idle_age,
            ..ClientSettings::default()
        });
        for _ in 0..2 {
            client.post(server.address, 1).unwrap();
        }
        assert_eq!(server.connections(), connections);
    }
}

#[test]
fn a_timeout_tells_whether_the_request_was_sent() {
    // The lookup lasts until the end of the test.
    let (_end, ended) = mpsc::channel::<()>();
    let ended = Mutex::new(ended);
    let names = NameResolver::new(Arc::new(move |_| {
        let _ = ended.lock().unwrap().recv();
        Ok(Vec::new())
    }));
    let mut client = TestClient::new(ClientSettings {
        names,
        ..ClientSettings::default()
    });
    client.timeout = Duration::from_secs(1);
    let error = client.post("server.invalid", 0).unwrap_err();
    assert!(matches!(error, Error::TimedOutBeforeSending), "{error:?}");

    let server = HttpServer::start(|_| ServerAction::Stall(Vec::new()));
    let error = client.post(server.address, 0).unwrap_err();
    assert!(matches!(error, Error::TimedOut), "{error:?}");
}

#[test]
fn default_headers_can_be_left_out() {
    let (server, requests) = recording_server();
    for adds_default_headers in [true, false] {
        let client = TestClient::new(ClientSettings {
            adds_default_headers,
            ..ClientSettings::default()
        });
        client.post(server.address, 0).unwrap();
        let request = requests.recv().unwrap();
        assert_eq!(request.has_field("user-agent"), adds_default_headers);
        assert_eq!(request.has_field("accept"), adds_default_headers);
        assert_eq!(request.field("content-length"), Some("0"));
    }
}

#[test]
fn credentials_need_not_be_ascii() {
    let (server, requests) = recording_server();
    let request = Request::get(format!("http://{}/", server.address));
    let request = request.header("authorization", "Bearer gr\u{fc}n".as_bytes());
    client().send(request.body(None).unwrap()).unwrap();
    let request = requests.recv().unwrap();
    assert_eq!(request.field("authorization"), Some("Bearer gr\u{fc}n"));
}

#[test]
fn a_body_without_its_last_chunk_is_an_error() {
    let read = |chunks: &str| {
        let response = format!("{CHUNKED}{chunks}");
        let server = HttpServer::start(move |_| ServerAction::Cut(response.clone().into()));
        client().post(server.address, 0)
    };
    let chunks = "2\r\na\n\r\nA;name\r\n123456789\n\r\n0\r\n\r\n";
    assert_eq!(read(chunks).unwrap().body(), b"a\n123456789\n");
    for length in 0..chunks.len() {
        let error = read(&chunks[..length]).unwrap_err();
        assert!(matches!(error, Error::Truncated), "{length}: {error:?}");
    }
}

#[test]
fn a_body_without_end_is_streamed_until_the_watchdog_ends_it() {
    struct Impatient;
    impl Watchdog for Impatient {
        fn interval(&self) -> Duration {
            Duration::from_millis(10)
        }

        fn on_connected(&self, _: SocketAddr) -> io::Result<()> {
            Ok(())
        }

        fn on_silence(&self, _: SocketAddr, silence: Duration) -> io::Result<()> {
            if silence < Duration::from_secs(1) {
                return Ok(());
            }
            Err(io::Error::other("silent"))
        }
    }
    let server = HttpServer::start(|_| ServerAction::Stall(format!("{CHUNKED}2\r\nab\r\n").into()));
    let client = TestClient::new(ClientSettings {
        watchdog: Some(Arc::new(Impatient)),
        ..ClientSettings::default()
    });
    let request = Request::get(format!("http://{}/", server.address));
    let mut body = client
        .send(request.body(None).unwrap())
        .unwrap()
        .into_body();
    assert_eq!(client.waiter.run(body.chunk()).unwrap().unwrap(), "ab");
    let error = client.waiter.run(body.chunk()).unwrap_err();
    assert_eq!(error.to_string(), "silent");
}
