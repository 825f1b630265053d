//! Connection to a server: sends commands and reads their replies (RESP2) within time and size limits.

use std::time::Duration;

use dunlin_logins::MAX_ANSWER_BYTES;
use dunlin_sdk::{clock, tcp};

const MAX_LINE_BYTES: usize = 1024;

/// Maximum number of elements in a reply with nested arrays.
const MAX_NESTED_ELEMENTS: usize = 1024;

/// Smallest size of a member in a reply: `$0\r\n\r\n`.
const MEMBER_OVERHEAD_BYTES: usize = 6;

pub struct Session {
    connection: tcp::Connection,
    /// Monotonic time at which all operations have to end.
    deadline: Duration,
}

pub enum Error {
    /// The server has replied with an error. The session can still be used.
    Server(String),
    Network(tcp::Error),
    Malformed,
    TooLarge,
}

impl Session {
    pub fn connect(address: &str, tls: bool, deadline: Duration) -> Result<Self, String> {
        let (host, port) = tcp::split_address(address)?;
        let timeout = deadline.saturating_sub(clock::monotonic());
        let connection = tcp::Connection::connect(host, port, timeout).map_err(Error::Network)?;
        let mut session = Session {
            connection,
            deadline,
        };
        if tls {
            session
                .timed_connection()
                .start_tls()
                .map_err(|error| match error {
                    // A server without TLS mistakes the handshake for an incomplete command, and never answers.
                    tcp::Error::TimedOut => {
                        "the TLS handshake timed out; if the server has no TLS, set tls = false"
                            .into()
                    }
                    error => format!("cannot encrypt the connection: {error}"),
                })?;
        }
        Ok(session)
    }

    pub fn set_deadline(&mut self, deadline: Duration) {
        self.deadline = deadline;
    }

    /// Sends commands with one write. Each argument has a length, so its content cannot become a command.
    pub fn send<const N: usize>(&mut self, commands: &[[&str; N]]) -> Result<(), Error> {
        let mut request = String::new();
        for command in commands {
            request += &format!("*{N}\r\n");
            request.extend(command.map(|it| format!("${}\r\n{it}\r\n", it.len())));
        }
        Ok(self.timed_connection().write_all(request.as_bytes())?)
    }

    /// Runs a command whose reply is a status.
    pub fn run<const N: usize>(&mut self, command: [&str; N]) -> Result<(), Error> {
        self.send(&[command])?;
        self.header(b'+').map(drop)
    }

    /// Reads the reply to `GET`.
    pub fn value(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let digits = self.header(b'$')?;
        self.read_bulk_string_content(&digits, MAX_ANSWER_BYTES)
    }

    /// Reads the reply to `HMGET` for `N` fields.
    pub fn fields<const N: usize>(&mut self) -> Result<[Option<Vec<u8>>; N], Error> {
        if self.header(b'*')?.parse() != Ok(N) {
            return Err(Error::Malformed);
        }
        let mut values = [const { None }; N];
        for value in &mut values {
            *value = self.value()?;
        }
        Ok(values)
    }

    /// Reads the reply to `SMEMBERS`. Omits members that are not UTF-8, which no topic can match.
    pub fn members(&mut self) -> Result<Vec<String>, Error> {
        let count: usize = self.header(b'*')?.parse().map_err(|_| Error::Malformed)?;
        let (mut members, mut bytes) = (Vec::new(), 0);
        for _ in 0..count {
            let member = self.value()?.ok_or(Error::Malformed)?;
            bytes += MEMBER_OVERHEAD_BYTES + member.len();
            if bytes > MAX_ANSWER_BYTES {
                return Err(Error::TooLarge);
            }
            members.extend(String::from_utf8(member));
        }
        Ok(members)
    }

    /// Reads the reply to `HELLO`, and returns the texts in its nested arrays.
    pub fn nested_texts(&mut self) -> Result<Vec<Vec<u8>>, Error> {
        let mut texts = Vec::new();
        let mut missing: usize = 1;
        for _ in 0..MAX_NESTED_ELEMENTS {
            match self.read_reply_type_and_header()? {
                (b'*', digits) => {
                    let count: u16 = digits.parse().map_err(|_| Error::Malformed)?;
                    missing += usize::from(count);
                }
                (b'$', digits) => {
                    texts.extend(self.read_bulk_string_content(&digits, MAX_LINE_BYTES)?)
                }
                (b'+', text) => texts.push(text.into_bytes()),
                (b':', _) => {}
                _ => return Err(Error::Malformed),
            }
            missing -= 1;
            if missing == 0 {
                return Ok(texts);
            }
        }
        Err(Error::Malformed)
    }

    /// Reads the content of a bulk string, whose header has the length `digits`.
    fn read_bulk_string_content(
        &mut self,
        digits: &str,
        max_bytes: usize,
    ) -> Result<Option<Vec<u8>>, Error> {
        if digits == "-1" {
            return Ok(None);
        }
        let length: usize = digits.parse().map_err(|_| Error::Malformed)?;
        if length > max_bytes {
            return Err(Error::TooLarge);
        }
        let bytes = self.timed_connection().read_exact(length + 2)?;
        let value = bytes.strip_suffix(b"\r\n").ok_or(Error::Malformed)?;
        Ok(Some(value.to_vec()))
    }

    /// Returns the first line of a reply, without the byte that names its type.
    fn header(&mut self, expected: u8) -> Result<String, Error> {
        match self.read_reply_type_and_header()? {
            (kind, text) if kind == expected => Ok(text),
            _ => Err(Error::Malformed),
        }
    }

    /// Returns the type of a reply, and the rest of its first line.
    fn read_reply_type_and_header(&mut self) -> Result<(u8, String), Error> {
        let line = self.timed_connection().read_line(MAX_LINE_BYTES)?;
        let (&kind, text) = line.split_first().ok_or(Error::Malformed)?;
        let text = String::from_utf8_lossy(text).into_owned();
        if kind == b'-' {
            return Err(Error::Server(text));
        }
        Ok((kind, text))
    }

    /// Returns the connection, with the remaining time as its timeout.
    fn timed_connection(&mut self) -> &mut tcp::Connection {
        let remaining = self.deadline.saturating_sub(clock::monotonic());
        self.connection.set_timeout(remaining);
        &mut self.connection
    }
}

impl From<tcp::Error> for Error {
    fn from(error: tcp::Error) -> Self {
        Error::Network(error)
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        match error {
            Error::Server(text) if is_from_cluster(&text) => {
                "Redis Cluster is not supported; use a server that has all keys".into()
            }
            Error::Server(text) => format!("the server replied {text:?}"),
            Error::Network(error) => error.to_string(),
            Error::Malformed => "the server sent a reply that violates the Redis protocol".into(),
            Error::TooLarge => format!("a key has more than {MAX_ANSWER_BYTES} bytes"),
        }
    }
}

/// Returns whether an error reply shows that the server is a node of Redis Cluster.
fn is_from_cluster(error: &str) -> bool {
    let starts = [
        "MOVED ",
        "ASK ",
        "CLUSTERDOWN ",
        "ERR SELECT is not allowed in cluster mode",
    ];
    starts.iter().any(|start| error.starts_with(start))
}
