//! HTTP client for connectors, whose requests can be large and can be cancelled.

use std::sync::Arc;
use std::time::Instant;

use dunlin_http_client::Cancellation;
use dunlin_net::client::{NameResolver, OutboundProxy};

use super::allowed_origins::AllowedOrigins;
use super::guard::AddressGuard;
use super::message::{HttpError, Request, Response};
use super::sender::{Redirects, Sender};
use crate::error::SettingsError;
use crate::net::tls::ClientTls;

/// HTTP client of one connector instance.
///
/// Origins have the same rules as for [`HttpClient`](crate::HttpClient). In addition, the addresses
/// that are forbidden for TCP connections are forbidden here too.
#[derive(Debug)]
pub struct ConnectorHttpClient(Sender);

impl ConnectorHttpClient {
    /// Creates a client. `max_body_bytes` limits requests and responses.
    ///
    /// # Errors
    /// If an origin is invalid.
    pub fn new(
        origins: &[String],
        tls: ClientTls,
        max_body_bytes: usize,
        cancellation: Cancellation,
        proxy: Option<&OutboundProxy>,
    ) -> Result<Self, SettingsError> {
        let guard = AddressGuard {
            grants: Arc::new(AllowedOrigins::parse(origins)?),
            is_for_connector: true,
        };
        let names = NameResolver::default();
        let sender = Sender::new(guard, tls, proxy, max_body_bytes, names, cancellation);
        Ok(Self(sender))
    }

    /// Sends a request and waits for the response, blocking the thread.
    ///
    /// Reuses a connection unless the server has closed it or it has been idle for 4 s. Never
    /// repeats a request. Follows redirects only for `GET`, `HEAD` and `OPTIONS`: a redirect can
    /// turn a `POST` into a `GET`, whose success would be mistaken for a delivery.
    ///
    /// # Errors
    /// If there is no complete response. Responses with error status codes are not errors.
    pub fn send(&self, request: &Request, deadline: Instant) -> Result<Response, HttpError> {
        self.0.send(request, Redirects::OfSafeMethods, deadline)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{Shutdown, TcpListener};
    use std::thread;

    use super::*;
    use crate::test_server::{
        ServerAction, TEST_TIMEOUT, TestCa, TestServer, ok_response, redirect_response,
    };

    const MAX_BODY_BYTES: usize = 4 << 20;

    fn client(origin: &str, cancellation: &Cancellation) -> ConnectorHttpClient {
        let tls = TestCa::new(&["localhost"]).client(false);
        ConnectorHttpClient::new(
            &[origin.to_owned()],
            tls,
            MAX_BODY_BYTES,
            cancellation.clone(),
            None,
        )
        .unwrap()
    }

    fn post(client: &ConnectorHttpClient, url: &str, bytes: usize) -> Result<Response, HttpError> {
        let request = Request {
            method: "POST".to_owned(),
            url: url.to_owned(),
            headers: Vec::new(),
            body: vec![b'x'; bytes],
        };
        client.send(&request, Instant::now() + TEST_TIMEOUT)
    }

    #[test]
    fn large_bodies_share_a_connection() {
        let server = TestServer::with_body(&"y".repeat(MAX_BODY_BYTES));
        let (url, client) = (
            server.url("/"),
            client(&server.url(""), &Cancellation::new()),
        );
        assert_eq!(
            post(&client, &url, MAX_BODY_BYTES).unwrap().body.len(),
            MAX_BODY_BYTES
        );
        assert_eq!(post(&client, &url, 1).unwrap().status, 200);
        assert_eq!(server.next_request().body.len(), MAX_BODY_BYTES);
        assert_eq!(server.connections(), 1);
        let error = post(&client, &url, MAX_BODY_BYTES + 1).unwrap_err();
        assert!(error.to_string().contains("too long"), "{error}");
    }

    #[test]
    fn connections_that_the_server_has_closed_are_not_reused() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let client = client(&url, &Cancellation::new());
        for _ in 0..2 {
            thread::scope(|scope| {
                let server = scope.spawn(|| {
                    let (mut stream, _) = listener.accept().unwrap();
                    let mut head = Vec::new();
                    while !head.ends_with(b"\r\n\r\n") {
                        let mut byte = [0];
                        stream.read_exact(&mut byte).unwrap();
                        head.extend(byte);
                    }
                    stream.write_all(&ok_response("")).unwrap();
                    stream
                });
                assert_eq!(post(&client, &url, 0).unwrap().status, 200);
                // With this option, closing waits until the client has acknowledged it.
                let stream = server.join().unwrap();
                socket2::SockRef::from(&stream)
                    .set_linger(Some(TEST_TIMEOUT))
                    .unwrap();
                stream.shutdown(Shutdown::Write).unwrap();
            });
        }
    }

    #[test]
    fn posts_are_neither_repeated_nor_redirected() {
        let server = TestServer::new(|request| match request.body.len() {
            1 => ServerAction::Send(redirect_response(302, "/login")),
            2 => ServerAction::Send(redirect_response(307, "/other")),
            _ => ServerAction::Cut(Vec::new()),
        });
        let (url, client) = (
            server.url("/"),
            client(&server.url(""), &Cancellation::new()),
        );
        assert_eq!(post(&client, &url, 1).unwrap().status, 302);
        assert_eq!(post(&client, &url, 2).unwrap().status, 307);
        assert!(matches!(post(&client, &url, 3), Err(HttpError::Failed(_))));
        assert_eq!(
            [(); 3].map(|()| server.next_request().body.len()),
            [1, 2, 3]
        );
        assert!(server.received_nothing());
    }

    #[test]
    fn authorities_and_client_certificate_are_used() {
        let authority = TestCa::new(&["localhost"]);
        let server =
            TestServer::with_mutual_tls(&authority, |_| ServerAction::Send(ok_response("")));
        let origins = [format!("https://localhost:{}", server.address.port())];
        let succeeds = |tls| {
            let client =
                ConnectorHttpClient::new(&origins, tls, MAX_BODY_BYTES, Cancellation::new(), None);
            post(&client.unwrap(), &origins[0], 100_000).is_ok()
        };
        assert!(succeeds(authority.client(true)));
        assert!(!succeeds(authority.client(false)));
        assert!(!succeeds(TestCa::new(&["localhost"]).client(true)));
    }

    #[test]
    fn cancellation_ends_a_request() {
        let cancellation = Cancellation::new();
        let server = TestServer::new(|_| ServerAction::Stall(Vec::new()));
        let (url, client) = (server.url("/"), client(&server.url(""), &cancellation));
        thread::scope(|scope| {
            let request = scope.spawn(|| post(&client, &url, 1));
            server.next_request();
            cancellation.cancel();
            let error = request.join().unwrap().unwrap_err();
            assert!(error.to_string().contains("stopping"), "{error}");
        });
    }
}
