//! Scripted TCP server for native tests.

use std::{cell::RefCell, collections::VecDeque, fmt, rc::Rc, time::Duration};

use super::{peer::Peer, state};
use crate::calls::TcpError;

/// TCP server that follows a script and records what it receives. Clones share their state.
///
/// The server has one connection at a time. A new connection continues the script. If the server
/// has nothing to send, reading times out at once and advances the mock's clocks by the timeout.
///
/// ```
/// use std::time::Duration;
/// use dunlin_sdk::{mock::Server, tcp::Connection};
///
/// let server = Server::new().expect("PING\r\n").reply("+PONG\r\n").close();
/// server.listen("localhost", 6379);
///
/// let mut connection = Connection::connect("localhost", 6379, Duration::from_secs(10))?;
/// connection.write_all(b"PING\r\n")?;
/// assert_eq!(connection.read_line(100)?, b"+PONG");
/// assert!(connection.is_closed() && server.is_finished());
/// # Ok::<(), String>(())
/// ```
#[derive(Clone, Default)]
pub struct Server(Rc<RefCell<Script>>);

type Answer = Box<dyn FnMut(&[u8]) -> Vec<u8>>;

#[derive(Default)]
struct Script {
    steps: VecDeque<Step>,
    answer: Option<Answer>,
    /// Data that the plugin can read on the current connection.
    output: VecDeque<u8>,
    closed: bool,
    received: Vec<u8>,
    connections: usize,
    tls: bool,
}

enum Step {
    Expect(Vec<u8>),
    Reply(Vec<u8>),
    Close,
}

impl Server {
    /// Creates a server with an empty script. After the end of its script, a server accepts all data.
    pub fn new() -> Self {
        Server::default()
    }

    /// Creates a mock server that calls `answer` with the bytes of each write and replies with the
    /// result. If scripted exchanges are added to the server, they are used up first.
    pub fn answering(answer: impl FnMut(&[u8]) -> Vec<u8> + 'static) -> Self {
        let server = Server::new();
        server.0.borrow_mut().answer = Some(Box::new(answer));
        server
    }

    /// Adds a step that waits for these bytes, in any number of writes. Other bytes cause a panic.
    #[must_use]
    pub fn expect(self, bytes: impl Into<Vec<u8>>) -> Self {
        self.step(Step::Expect(bytes.into()))
    }

    /// Adds a step that sends bytes.
    #[must_use]
    pub fn reply(self, bytes: impl Into<Vec<u8>>) -> Self {
        self.step(Step::Reply(bytes.into()))
    }

    /// Adds a step that closes the connection. Later steps apply to the next connection.
    #[must_use]
    pub fn close(self) -> Self {
        self.step(Step::Close)
    }

    /// Makes this server the only one in the mock's network. For several servers, call
    /// [`accept`](Server::accept) in [`mock::tcp`](super::tcp).
    pub fn listen(&self, host: &str, port: u16) {
        let (server, address) = (self.clone(), (host.to_owned(), port));
        state::tcp(move |host, port| {
            if (host, port) == (&address.0, address.1) {
                Ok(server.accept())
            } else {
                Err(TcpError::Failed(format!("no server at {host}:{port}")))
            }
        });
    }

    /// Returns a new connection, and closes the previous one.
    pub fn accept(&self) -> Box<dyn Peer> {
        let mut script = self.0.borrow_mut();
        script.connections += 1;
        script.output.clear();
        (script.closed, script.tls) = (false, false);
        Box::new(Accepted {
            server: self.clone(),
            number: script.connections,
        })
    }

    /// Returns the bytes received on all connections.
    pub fn received(&self) -> Vec<u8> {
        self.0.borrow().received.clone()
    }

    /// Returns the number of connections so far.
    pub fn connections(&self) -> usize {
        self.0.borrow().connections
    }

    /// Returns whether the plugin has started TLS on the latest connection.
    pub fn uses_tls(&self) -> bool {
        self.0.borrow().tls
    }

    /// Returns whether all steps of the script have happened.
    pub fn is_finished(&self) -> bool {
        self.0.borrow().steps.is_empty()
    }

    fn step(self, step: Step) -> Self {
        self.0.borrow_mut().steps.push_back(step);
        self
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Server {{ received: \"{}\" }}",
            self.received().escape_ascii()
        )
    }
}

impl Script {
    /// Runs the steps up to the next one that waits for more than `input`. Returns the bytes that no
    /// step has consumed.
    fn advance<'a>(&mut self, mut input: &'a [u8]) -> &'a [u8] {
        while let Some(step) = self.steps.front_mut().filter(|_| !self.closed) {
            match step {
                Step::Reply(bytes) => self.output.extend(&*bytes),
                Step::Close => self.closed = true,
                Step::Expect(expected) => {
                    let count = expected.len().min(input.len());
                    assert!(
                        expected[..count] == input[..count],
                        "the server expected \"{}\", but received \"{}\"",
                        expected.escape_ascii(),
                        input.escape_ascii()
                    );
                    expected.drain(..count);
                    input = &input[count..];
                    if !expected.is_empty() {
                        break;
                    }
                }
            }
            self.steps.pop_front();
        }
        input
    }
}

/// Connection to a [`Server`].
struct Accepted {
    server: Server,
    number: usize,
}

impl Peer for Accepted {
    fn write(&mut self, bytes: &[u8], _: Duration) -> Result<(), TcpError> {
        let script = &mut *self.server.0.borrow_mut();
        if script.closed || script.connections != self.number {
            return Err(TcpError::Failed("the server closed the connection".into()));
        }
        script.received.extend(bytes);
        let rest = script.advance(bytes);
        if let Some(answer) = &mut script.answer
            && !rest.is_empty()
            && !script.closed
        {
            script.output.extend(answer(rest));
        }
        Ok(())
    }

    fn read(&mut self, max_bytes: usize, timeout: Duration) -> Result<Vec<u8>, TcpError> {
        let mut script = self.server.0.borrow_mut();
        if script.connections != self.number {
            return Ok(Vec::new());
        }
        script.advance(&[]);
        if script.output.is_empty() && !script.closed {
            state::pass(timeout);
            return Err(TcpError::TimedOut);
        }
        let count = max_bytes.min(script.output.len());
        Ok(script.output.drain(..count).collect())
    }

    fn start_tls(&mut self) -> Result<(), TcpError> {
        self.server.0.borrow_mut().tls = true;
        Ok(())
    }
}
