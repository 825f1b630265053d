//! Web server whose answers are chosen by the test.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use dunlin_testkit::http::{HttpServer, ReceivedRequest, ServerAction, response};
use rustls::ServerConfig;
use serde_json::Value;

use crate::brokers::WAIT;

/// The test server's response to a request.
#[derive(Clone, Debug)]
pub enum Reply {
    /// A response with this status and no body.
    Status(u16),
    /// A response with this status, an additional header line and no body.
    StatusWithHeader(u16, String),
    /// No response until the client gives up.
    Stall,
    /// Close the connection without a response.
    Close,
}

/// A request that the test server has received.
#[derive(Clone, Debug)]
pub struct Request {
    received: ReceivedRequest,
    pub body: Value,
    pub at: Instant,
    pub answer: Reply,
}

type Requests = Arc<Mutex<Vec<Request>>>;

/// Records the requests of a webhook. Dropping it closes its port and all its connections.
pub struct Server {
    pub port: u16,
    scheme: &'static str,
    requests: Requests,
    _server: HttpServer,
}

impl Reply {
    fn action(&self) -> ServerAction {
        let send =
            |status, fields: &str| ServerAction::Send(response(&format!("{status} x"), fields, ""));
        match self {
            Reply::Status(status) => send(status, ""),
            Reply::StatusWithHeader(status, line) => send(status, &format!("{line}\r\n")),
            Reply::Stall => ServerAction::Stall(Vec::new()),
            Reply::Close => ServerAction::Cut(Vec::new()),
        }
    }
}

impl Server {
    /// Starts a web server. `script` receives the number and the body of each request, and returns the response.
    pub fn start(script: impl Fn(usize, &Value) -> Reply + Send + Sync + 'static) -> Server {
        Server::at(0, None, script)
    }

    /// Starts a web server that accepts all requests.
    pub fn accepting() -> Server {
        Server::start(|_, _| Reply::Status(204))
    }

    /// Starts a web server on this port, or on any free port if it is 0, with or without TLS.
    pub fn at(
        port: u16,
        tls: Option<Arc<ServerConfig>>,
        script: impl Fn(usize, &Value) -> Reply + Send + Sync + 'static,
    ) -> Server {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let requests = Requests::default();
        let recorded = Arc::clone(&requests);
        let server = HttpServer::at(port, tls, move |received| {
            let body = serde_json::from_slice(&received.body).expect("JSON with a length");
            let mut requests = lock(&recorded);
            let answer = script(requests.len(), &body);
            let action = answer.action();
            let at = Instant::now();
            requests.push(Request {
                received,
                body,
                at,
                answer,
            });
            action
        });
        Server {
            port: server.address.port(),
            scheme,
            requests,
            _server: server,
        }
    }

    pub fn url(&self) -> String {
        format!("{}://localhost:{}/in?a=b", self.scheme, self.port)
    }

    /// Returns all requests that the server has received so far.
    pub fn requests(&self) -> Vec<Request> {
        lock(&self.requests).clone()
    }

    /// Returns the text payloads of all accepted requests, in order.
    pub fn accepted_payloads(&self) -> Vec<String> {
        let requests = lock(&self.requests);
        let taken = requests.iter().filter(|request| request.is_accepted());
        taken.flat_map(Request::payloads).collect()
    }

    /// Waits until the server has accepted this number of payloads, and returns them.
    pub fn wait_for_payloads(&self, count: usize) -> Vec<String> {
        WAIT.until("messages at the server", || {
            self.accepted_payloads().len() >= count
        });
        self.accepted_payloads()
    }

    /// Waits until the server has received this number of requests, and returns them.
    pub fn wait_for_requests(&self, count: usize) -> Vec<Request> {
        WAIT.until("requests at the server", || {
            lock(&self.requests).len() >= count
        });
        self.requests()
    }
}

impl Request {
    pub fn is_accepted(&self) -> bool {
        matches!(self.answer, Reply::Status(200..=299))
    }

    /// Returns the request line, such as `POST / HTTP/1.1`.
    pub fn line(&self) -> &str {
        self.received.head.lines().next().expect("a line")
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.received.field(name)
    }

    pub fn key(&self) -> &str {
        self.header("idempotency-key").expect("a key")
    }

    pub fn elements(&self) -> &[Value] {
        self.body.as_array().expect("an array")
    }

    pub fn payloads(&self) -> Vec<String> {
        let payloads = self.elements().iter().map(|element| &element["payload"]);
        payloads
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect()
    }
}

/// Locks a mutex even if a test panicked while it held the lock.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
