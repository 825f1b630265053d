//! Recorded network of a test case for a connector.

use std::{cell::RefCell, collections::VecDeque, rc::Rc, time::Duration};

use serde_json::{Value, json};

use super::{read, write};
use crate::{http, mock, tcp};

/// Data that the plugin has sent.
#[derive(Clone, Default)]
pub(super) struct Network {
    sent: Rc<RefCell<Vec<Vec<u8>>>>,
    requests: Rc<RefCell<Vec<Value>>>,
}

impl Network {
    /// Replaces the mock's network with the responses and connections of a test case.
    pub(super) fn install(case: &Value) -> Result<Network, String> {
        let network = Network::default();
        let mut responses = list(&case["http"], "http", read::response)?;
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

        let mut connections = list(&case["tcp"], "tcp", |json| network.connection(json))?;
        mock::tcp(move |host, port| {
            let none = || tcp::Error::Failed(format!("no recorded connection for {host}:{port}"));
            let mut connection = connections.pop_front().ok_or_else(none)?;
            connection.index = connection.sent.borrow().len();
            connection.sent.borrow_mut().push(Vec::new());
            Ok(Box::new(connection))
        });
        Ok(network)
    }

    /// Adds `sent` and `requests` to an answer.
    pub(super) fn report(&self, answer: &mut Value) {
        answer["sent"] = self
            .sent
            .borrow()
            .iter()
            .map(|bytes| write::bytes(bytes))
            .collect();
        answer["requests"] = self.requests.take().into();
    }

    fn connection(&self, json: &Value) -> Result<Connection, String> {
        let replies = if json.is_array() {
            json
        } else {
            read::fields(json, "tcp", &["greeting", "replies", "close"])?;
            &json["replies"]
        };
        let bytes = |json: &Value| Ok(read::optional_bytes(json)?.unwrap_or_default());
        Ok(Connection {
            readable: bytes(&json["greeting"])?,
            replies: list(replies, "replies", bytes)?,
            close: json["close"] == true,
            sent: Rc::clone(&self.sent),
            index: 0,
        })
    }
}

/// Converts an optional array.
pub(super) fn list<T>(
    json: &Value,
    name: &str,
    item: impl FnMut(&Value) -> Result<T, String>,
) -> Result<VecDeque<T>, String> {
    match json {
        Value::Null => Ok(VecDeque::new()),
        Value::Array(items) => items.iter().map(item).collect(),
        _ => Err(format!("`{name}` must be an array")),
    }
}

/// Connection on which each write makes the next reply readable.
struct Connection {
    readable: Vec<u8>,
    replies: VecDeque<Vec<u8>>,
    /// Whether the server closes the connection after its last reply.
    close: bool,
    sent: Rc<RefCell<Vec<Vec<u8>>>>,
    /// Position of this connection in `sent`.
    index: usize,
}

impl Connection {
    fn is_closed(&self) -> bool {
        self.close && self.replies.is_empty()
    }
}

impl mock::Peer for Connection {
    fn write(&mut self, bytes: &[u8], _: Duration) -> Result<(), tcp::Error> {
        if self.is_closed() {
            return Err(tcp::Error::Failed(
                "the server closed the connection".into(),
            ));
        }
        self.sent.borrow_mut()[self.index].extend(bytes);
        self.readable
            .extend(self.replies.pop_front().unwrap_or_default());
        Ok(())
    }

    fn read(&mut self, max_bytes: usize, timeout: Duration) -> Result<Vec<u8>, tcp::Error> {
        if self.readable.is_empty() && !self.is_closed() {
            mock::pass(timeout);
            return Err(tcp::Error::TimedOut);
        }
        Ok(self
            .readable
            .drain(..max_bytes.min(self.readable.len()))
            .collect())
    }
}
