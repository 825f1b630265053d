//! Recorded network of a test case.

use std::{cell::RefCell, rc::Rc, time::Duration};

use serde_json::{Value, json};

use super::{read, server::RecordedServer, write};
use crate::{http, mock, tcp};

/// Simulated network of a test case. It records the TCP data and HTTP requests that the plugin
/// sends.
#[derive(Clone, Default)]
pub(super) struct Network {
    sent: Rc<RefCell<Vec<Vec<u8>>>>,
    requests: Rc<RefCell<Vec<Value>>>,
}

impl Network {
    /// Replaces the mock's HTTP responses with those of a test case.
    fn with_http(case: &Value) -> Result<Network, String> {
        let network = Network::default();
        let mut responses = read::responses(case)?;
        let requests = Rc::clone(&network.requests);
        mock::http(move |request| {
            requests.borrow_mut().push(json!({
                "method": request.method,
                "url": request.url,
                "headers": request.headers,
                "body": write::bytes(&request.body),
            }));
            let none = || http::Error::Failed(format!("no recorded response for {}", request.url));
            responses.pop_front().ok_or_else(none)
        });
        Ok(network)
    }

    /// Replaces the mock's HTTP responses and TCP connections with those of a test case.
    pub(super) fn install(case: &Value) -> Result<Network, String> {
        let network = Network::with_http(case)?;
        let (mut servers, sent) = (read::servers(case)?, Rc::clone(&network.sent));
        mock::tcp(move |host, port| {
            let none = || tcp::Error::Failed(format!("no recorded connection for {host}:{port}"));
            let connection = Connection {
                server: servers.pop_front().ok_or_else(none)?,
                sent: Rc::clone(&sent),
                index: sent.borrow().len(),
            };
            sent.borrow_mut().push(Vec::new());
            Ok(Box::new(connection))
        });
        Ok(network)
    }

    /// Adds the plugin's network traffic to `answer`, the JSON result of a test case: TCP data as
    /// the field `sent`, and HTTP requests as `requests`.
    pub(super) fn report(&self, answer: &mut Value) {
        answer["sent"] = self
            .sent
            .borrow()
            .iter()
            .map(|bytes| write::bytes(bytes))
            .collect();
        answer["requests"] = self.requests.take().into();
    }
}

struct Connection {
    server: RecordedServer,
    sent: Rc<RefCell<Vec<Vec<u8>>>>,
    /// Position of this connection in `sent`.
    index: usize,
}

impl mock::Peer for Connection {
    fn write(&mut self, bytes: &[u8], _: Duration) -> Result<(), tcp::Error> {
        if !self.server.accept_write() {
            return Err(tcp::Error::Failed(
                "the server closed the connection".into(),
            ));
        }
        self.sent.borrow_mut()[self.index].extend(bytes);
        Ok(())
    }

    fn read(&mut self, max_bytes: usize, timeout: Duration) -> Result<Vec<u8>, tcp::Error> {
        self.server.read(max_bytes).ok_or_else(|| {
            mock::pass(timeout);
            tcp::Error::TimedOut
        })
    }
}
