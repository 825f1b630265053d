//! Connection to a server: sends requests and reads their answers within time and size limits.

use std::time::Duration;

use dunlin_sdk::{clock, tcp};

use crate::{
    error::{Error, ServerError},
    wire::{self, Oid, Request},
};

/// Size limit for server messages that the client only displays or ignores, such as errors. Bytes beyond the limit are
/// discarded.
const MAX_MESSAGE_BYTES: usize = 256 << 10;

/// Maximum size of a result row that the connector evaluates. The largest contains the reasons for rejected rows.
const MAX_ROW_BYTES: usize = 16 << 20;

const READ_BYTES: usize = 64 << 10;

const CANNOT_READ: &str = "cannot read the server's answer";

/// Lowest object ID that is not a built-in type.
const FIRST_CUSTOM_OID: Oid = 10_000;

const MAX_CACHED_TYPES: usize = 256;

/// Query for the type on which a domain is based, or the type itself.
const BASE_TYPE: &str = "WITH RECURSIVE chain (id, depth) AS (SELECT $1::oid, 0 UNION ALL \
    SELECT typbasetype, depth + 1 FROM pg_type, chain WHERE oid = id AND typtype = 'd') \
    SELECT id FROM chain ORDER BY depth DESC LIMIT 1";

pub struct Session {
    connection: tcp::Connection,
    timeout: Duration,
    /// Monotonic time at which the current call has to end.
    deadline: Duration,
    input: Vec<u8>,
    /// Number of bytes at the start of `input` that have been processed.
    consumed: usize,
    /// Body of the latest message.
    body: Vec<u8>,
    /// Cached results of [`Session::base_type`].
    base_types: Vec<(Oid, Oid)>,
    process_id: i32,
}

/// Server's answer to all protocol messages up to a Sync message.
#[derive(Default)]
pub struct Answer {
    /// Columns of the last result row. Only set by [`Session::query`].
    pub row: Vec<String>,
    pub parameter_types: Vec<Oid>,
    /// Whether the last statement has committed a transaction. COMMIT can also roll back without an error.
    pub is_committed: bool,
    /// Whether the first statement has reported a count of 0 rows.
    pub has_no_effect: bool,
    /// Body of the last RowDescription.
    row_description: Option<Vec<u8>>,
}

/// Result of a query.
pub struct Table {
    /// Names of the columns, if the request [describes](Request::describe) the statement.
    pub names: Vec<String>,
    /// Values in text format. NULL is an empty string.
    pub rows: Vec<Vec<String>>,
}

impl Session {
    pub fn connect(address: &str, timeout: Duration, deadline: Duration) -> Result<Self, Error> {
        let (host, port) = tcp::split_address(address).map_err(Error::Other)?;
        let limit = timeout.min(deadline.saturating_sub(clock::monotonic()));
        let connection =
            tcp::Connection::connect(host, port, limit).map_err(|error| match error {
                // Removes the address from the error, because the caller adds it. A resolved IP address that differs
                // from it stays.
                tcp::Error::Failed(why) if why.starts_with("cannot connect") => {
                    Error::Other(why.replacen(&format!(" to {address}:"), ":", 1))
                }
                _ => Error::Network("cannot connect", error),
            })?;
        Ok(Session {
            connection,
            timeout,
            deadline,
            input: Vec::new(),
            consumed: 0,
            body: Vec::new(),
            base_types: Vec::new(),
            process_id: 0,
        })
    }

    /// Switches to TLS. Must be called before any other request.
    pub fn start_tls(&mut self) -> Result<(), Error> {
        self.send(Request::default().ssl_request())?;
        match self.run_with_timeout(CANNOT_READ, |it| it.read_exact(1))?[..] {
            [b'S'] => {
                self.run_with_timeout("cannot encrypt the connection", tcp::Connection::start_tls)
            }
            [b'N'] => Err(Error::Other(
                "the server doesn't support TLS; enable it there, or set tls = false".into(),
            )),
            // The text of an ErrorResponse isn't shown, because the server is not authenticated yet.
            _ => Err(Error::Other(
                "the server answered the request for TLS with an error".into(),
            )),
        }
    }

    pub fn set_deadline(&mut self, deadline: Duration) {
        self.deadline = deadline;
    }

    /// Returns the ID of the server process, as reported during the login. Connection poolers report a fake ID.
    pub fn process_id(&self) -> i32 {
        self.process_id
    }

    pub fn is_closed(&mut self) -> bool {
        self.connection.is_closed()
    }

    pub fn close(mut self) {
        self.deadline = clock::monotonic() + self.timeout;
        // Ignores errors: the Terminate message only prevents the server from logging a lost connection.
        let _ = self.send(Request::default().terminate());
    }

    pub fn send(&mut self, request: &Request) -> Result<(), Error> {
        self.run_with_timeout("cannot send a request", |it| {
            it.write_all(request.as_bytes())
        })
    }

    /// Sends a request that ends with its only Sync, and returns the answer with the last result row.
    pub fn query(&mut self, request: &Request) -> Result<Answer, Error> {
        self.send(request)?;
        let mut row = Vec::new();
        let answer = self.read_answer(MAX_ROW_BYTES, |body| {
            row = wire::columns(body)?;
            Ok(())
        })?;
        Ok(Answer { row, ..answer })
    }

    /// Sends a request that ends with its only Sync, and returns the only column of all result rows.
    pub fn query_single_column(
        &mut self,
        request: &Request,
        max_bytes: usize,
    ) -> Result<Vec<String>, Error> {
        let rows = self.query_table(request, max_bytes)?.rows;
        let values = rows
            .into_iter()
            .map(|row| match <[String; 1]>::try_from(row) {
                Ok([value]) => Ok(value),
                Err(_) => Err(Error::Other("the result must have one column".into())),
            });
        values.collect()
    }

    /// Sends a request that ends with its only Sync, and returns all result rows.
    pub fn query_table(&mut self, request: &Request, max_bytes: usize) -> Result<Table, Error> {
        self.send(request)?;
        let mut rows = Vec::new();
        let mut bytes = 0;
        let answer = self.read_answer(max_bytes + 1, |body| {
            bytes += body.len();
            if bytes > max_bytes {
                return Err(Error::Other(format!(
                    "the result has more than {max_bytes} bytes"
                )));
            }
            rows.push(wire::columns(body)?);
            Ok(())
        })?;
        let names = answer.row_description.as_deref().map(wire::column_names);
        Ok(Table {
            names: names.transpose()?.unwrap_or_default(),
            rows,
        })
    }

    /// Reads the answer up to the next Sync, and ignores result rows.
    pub fn answer(&mut self) -> Result<Answer, Error> {
        self.read_answer(MAX_MESSAGE_BYTES, |_| Ok(()))
    }

    /// Returns the tag and the body of the next message. Truncates long bodies.
    pub fn message(&mut self) -> Result<(u8, &[u8]), Error> {
        let tag = self.read_message(MAX_MESSAGE_BYTES)?;
        Ok((tag, &self.body))
    }

    /// Returns the type on which a domain is based, or the type itself.
    pub fn base_type(&mut self, oid: Oid) -> Result<Oid, Error> {
        if oid < FIRST_CUSTOM_OID {
            return Ok(oid);
        }
        if let Some(&(_, base)) = self.base_types.iter().find(|&&(cached, _)| cached == oid) {
            return Ok(base);
        }
        let answer = self.query(
            Request::default()
                .run(BASE_TYPE, &[&oid.to_string()])
                .sync(),
        )?;
        let base = answer
            .row
            .first()
            .and_then(|text| text.parse().ok())
            .ok_or_else(Error::malformed)?;
        if self.base_types.len() < MAX_CACHED_TYPES {
            self.base_types.push((oid, base));
        }
        Ok(base)
    }

    /// Reads the answer up to the next Sync. `on_row` gets the first `max_bytes` of each result row.
    fn read_answer(
        &mut self,
        max_bytes: usize,
        mut on_row: impl FnMut(&[u8]) -> Result<(), Error>,
    ) -> Result<Answer, Error> {
        let mut answer = Answer::default();
        let mut failure = None;
        let (mut is_bound, mut is_first) = (false, true);
        loop {
            match self.read_message(max_bytes)? {
                b'Z' => return failure.map_or(Ok(answer), |error| Err(Error::Server(error))),
                b'E' => {
                    let mut error = ServerError::parse(&self.body);
                    error.is_after_bind = is_bound;
                    if error.is_fatal {
                        return Err(Error::Server(error));
                    }
                    failure.get_or_insert(error);
                }
                b'2' => is_bound = true,
                b'C' => {
                    answer.is_committed = self.body == b"COMMIT\0";
                    answer.has_no_effect |= is_first && self.body.ends_with(b" 0\0");
                    is_first = false;
                }
                b'D' => on_row(&self.body)?,
                b't' => answer.parameter_types = wire::parameter_types(&self.body)?,
                b'T' => answer.row_description = Some(self.body.clone()),
                b'K' => {
                    self.process_id = i32::from_be_bytes(wire::take(&mut self.body.as_slice())?)
                }
                // ParseComplete, NoData, and the messages that
                // can arrive at any time: NoticeResponse, NotificationResponse and ParameterStatus.
                b'1' | b'n' | b'N' | b'A' | b'S' => {}
                _ => return Err(Error::malformed()),
            }
        }
    }

    /// Reads a message, stores up to `max_bytes` of its body, and returns its tag.
    fn read_message(&mut self, max_bytes: usize) -> Result<u8, Error> {
        self.read(5, 5)?;
        let mut header = self.body.as_slice();
        let [tag] = wire::take(&mut header)?;
        let length = usize::try_from(i32::from_be_bytes(wire::take(&mut header)?));
        let length = length.ok().and_then(|length| length.checked_sub(4));
        self.read(length.ok_or_else(Error::malformed)?, max_bytes)?;
        Ok(tag)
    }

    /// Reads `count` bytes, and stores the first `max_bytes` in `body`.
    fn read(&mut self, mut count: usize, max_bytes: usize) -> Result<(), Error> {
        self.body.clear();
        while count > 0 {
            if self.consumed == self.input.len() {
                self.input = self.run_with_timeout(CANNOT_READ, |it| it.read(READ_BYTES))?;
                self.consumed = 0;
                if self.input.is_empty() {
                    return Err(Error::Other("the server closed the connection".into()));
                }
            }
            let available = count.min(self.input.len() - self.consumed);
            let kept = available.min(max_bytes - self.body.len());
            self.body
                .extend_from_slice(&self.input[self.consumed..][..kept]);
            self.consumed += available;
            count -= available;
        }
        Ok(())
    }

    /// Runs an operation within the time limits. Its errors start with `failure`.
    fn run_with_timeout<T>(
        &mut self,
        failure: &'static str,
        operation: impl FnOnce(&mut tcp::Connection) -> Result<T, tcp::Error>,
    ) -> Result<T, Error> {
        let remaining = self.deadline.saturating_sub(clock::monotonic());
        if remaining.is_zero() {
            return Err(Error::Network(failure, tcp::Error::TimedOut));
        }
        self.connection.set_timeout(self.timeout.min(remaining));
        operation(&mut self.connection).map_err(|error| Error::Network(failure, error))
    }
}
