//! Configurable HTTP servers on loopback for tests.

use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use dunlin_testkit::http::{HttpServer, response};
pub use dunlin_testkit::http::{ReceivedRequest, ServerAction};
use dunlin_testkit::tls::{Authority, Identity};
use rustls::ServerConfig;

use crate::net::tls::{ClientTls, TlsFiles};

/// Maximum time that tests wait for an expected event.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(20);

type Handler = Arc<dyn Fn(&ReceivedRequest) -> ServerAction + Send + Sync>;

/// HTTP server that records its requests, and stops when dropped.
pub struct TestServer {
    pub address: SocketAddr,
    received: mpsc::Receiver<ReceivedRequest>,
    server: HttpServer,
}

impl TestServer {
    pub fn new(answer: impl Fn(&ReceivedRequest) -> ServerAction + Send + Sync + 'static) -> Self {
        Self::start(Arc::new(answer), None)
    }

    /// Starts a server that answers every request with status 200 and this body.
    pub fn with_body(body: &str) -> Self {
        let answer = ok_response(body);
        Self::new(move |_| ServerAction::Send(answer.clone()))
    }

    pub fn with_tls(
        authority: &TestCa,
        answer: impl Fn(&ReceivedRequest) -> ServerAction + Send + Sync + 'static,
    ) -> Self {
        Self::start(Arc::new(answer), Some(Arc::clone(&authority.server)))
    }

    /// Starts a server that requires a client certificate.
    pub fn with_mutual_tls(
        authority: &TestCa,
        answer: impl Fn(&ReceivedRequest) -> ServerAction + Send + Sync + 'static,
    ) -> Self {
        Self::start(Arc::new(answer), Some(Arc::clone(&authority.mutual_server)))
    }

    fn start(answer: Handler, tls: Option<Arc<ServerConfig>>) -> Self {
        let (send, received) = mpsc::channel();
        let server = HttpServer::at(0, tls, move |request| {
            let action = answer(&request);
            // The test may have ended.
            let _ = send.send(request);
            action
        });
        Self {
            address: server.address,
            received,
            server,
        }
    }

    pub fn url(&self, target: &str) -> String {
        format!("http://{}{target}", self.address)
    }

    /// Waits for the next request and returns it. Panics if none arrives.
    pub fn next_request(&self) -> ReceivedRequest {
        self.received.recv_timeout(TEST_TIMEOUT).unwrap()
    }

    /// Returns whether no request has arrived since the last one was read.
    pub fn received_nothing(&self) -> bool {
        self.received.try_recv().is_err()
    }

    /// Returns the number of connections accepted so far.
    pub fn connections(&self) -> usize {
        self.server.connections()
    }
}

/// Builds a response with status 200.
pub fn ok_response(body: &str) -> Vec<u8> {
    response("200 OK", "", body)
}

/// Builds a redirect.
pub fn redirect_response(status: u16, location: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status} X\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n").into_bytes()
}

/// Certificate authority that has signed a server certificate.
pub struct TestCa {
    pub root_pem: String,
    pub server: Arc<ServerConfig>,
    /// Configuration of a server that requires a client certificate from this authority.
    pub mutual_server: Arc<ServerConfig>,
    client: Identity,
}

impl TestCa {
    pub fn new(names: &[&str]) -> Self {
        let authority = Authority::new("an authority");
        let identity = authority.issue(names);
        Self {
            root_pem: authority.pem(),
            server: identity.server(None),
            mutual_server: identity.server(Some(&authority)),
            client: authority.issue(&["client"]),
        }
    }

    /// Returns the configuration of a client that trusts only this authority.
    pub fn client(&self, has_certificate: bool) -> ClientTls {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, pem: &str| {
            let path = directory.path().join(name);
            std::fs::write(&path, pem).unwrap();
            Some(path)
        };
        let files = TlsFiles {
            authorities: file("ca.pem", &self.root_pem),
            certificate: file("client.pem", &self.client.certificate).filter(|_| has_certificate),
            key: file("key.pem", &self.client.key).filter(|_| has_certificate),
            ..TlsFiles::default()
        };
        ClientTls::load(&files).unwrap()
    }
}
