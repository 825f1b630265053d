//! A web server on the loopback interface whose answers are chosen by the test.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustls::{ServerConfig, ServerConnection, StreamOwned};

/// Server's reaction to a request.
pub enum ServerAction {
    /// Sends these bytes and keeps the connection open.
    Send(Vec<u8>),
    /// Sends these bytes and closes the connection, in TLS without `close_notify`.
    Cut(Vec<u8>),
    /// Sends these bytes and then nothing until the client closes the connection.
    Stall(Vec<u8>),
    /// Sends the first bytes once, and then the second bytes repeatedly, with this pause in between.
    Repeat(Vec<u8>, Vec<u8>, Duration),
}

/// Request received by the server.
#[derive(Clone, Debug, Default)]
pub struct ReceivedRequest {
    /// Request line and header fields.
    pub head: String,
    pub body: Vec<u8>,
}

/// Web server with a thread for each connection. Dropping it closes its port and all its connections.
pub struct HttpServer {
    pub address: SocketAddr,
    connections: Arc<AtomicUsize>,
    stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl ReceivedRequest {
    /// Reads one request. Without `Content-Length`, its body is empty.
    pub fn read(reader: &mut impl BufRead) -> io::Result<Self> {
        let mut request = Self::read_head(reader)?;
        request.body = vec![0; request.content_length()];
        reader.read_exact(&mut request.body)?;
        Ok(request)
    }

    /// Reads one request up to the start of its body.
    pub fn read_head(reader: &mut impl BufRead) -> io::Result<Self> {
        let mut request = Self::default();
        while !request.head.ends_with("\r\n\r\n") {
            if reader.read_line(&mut request.head)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(request)
    }

    /// Returns the announced length of the body.
    pub fn content_length(&self) -> usize {
        let length = self.field("content-length");
        length.map_or(0, |text| text.parse().expect("a number"))
    }

    /// Returns the value of the first header field with this name.
    pub fn field(&self, name: &str) -> Option<&str> {
        let lines = self.head.lines().skip(1);
        let mut fields = lines.filter_map(|line| line.split_once(':'));
        let (_, value) = fields.find(|(other, _)| other.eq_ignore_ascii_case(name))?;
        Some(value.trim())
    }

    /// Returns whether the request has a header field with this name.
    pub fn has_field(&self, name: &str) -> bool {
        self.field(name).is_some()
    }
}

impl HttpServer {
    /// Starts a server without TLS on a port chosen by the system.
    pub fn start(answer: impl Fn(ReceivedRequest) -> ServerAction + Send + Sync + 'static) -> Self {
        Self::at(0, None, answer)
    }

    /// Starts a server on this port, or on any free port if it is 0, with or without TLS.
    pub fn at(
        port: u16,
        tls: Option<Arc<ServerConfig>>,
        answer: impl Fn(ReceivedRequest) -> ServerAction + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("a port");
        let address = listener.local_addr().expect("an address");
        let connections = Arc::new(AtomicUsize::new(0));
        let stopped = Arc::new(AtomicBool::new(false));
        let (count, stop) = (Arc::clone(&connections), Arc::clone(&stopped));
        let answer = Arc::new(answer);
        let thread = thread::spawn(move || {
            // The references are weak, so that a connection closes when its thread ends.
            let mut sockets = Vec::new();
            for socket in listener.incoming().flatten().map(Arc::new) {
                if stop.load(Ordering::SeqCst) {
                    break;
                }
                count.fetch_add(1, Ordering::SeqCst);
                sockets.push(Arc::downgrade(&socket));
                let (answer, tls) = (Arc::clone(&answer), tls.clone());
                // Errors are ignored, because clients close connections early in many tests.
                thread::spawn(move || match tls {
                    None => serve(&*socket, &socket, &*answer),
                    Some(config) => {
                        let session = ServerConnection::new(config).expect("a configuration");
                        serve(StreamOwned::new(session, &*socket), &socket, &*answer)
                    }
                });
            }
            // The port closes first, so that a client cannot connect again.
            drop(listener);
            for socket in sockets.iter().filter_map(Weak::upgrade) {
                let _ = socket.shutdown(Shutdown::Both);
            }
        });
        Self {
            address,
            connections,
            stopped,
            thread: Some(thread),
        }
    }

    /// Returns the number of connections accepted so far.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }

    /// Lets the server run until the process ends, and returns its address.
    pub fn detach(mut self) -> SocketAddr {
        self.thread = None;
        self.address
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        if let Some(thread) = self.thread.take() {
            self.stopped.store(true, Ordering::SeqCst);
            // A connection wakes up the thread that accepts them.
            let _ = TcpStream::connect(self.address);
            let _ = thread.join();
        }
    }
}

/// Builds a response. `status` is a code with its reason, such as `200 OK`, and `fields` are complete header lines.
pub fn response(status: &str, fields: &str, body: impl AsRef<[u8]>) -> Vec<u8> {
    let length = body.as_ref().len();
    let head = format!("HTTP/1.1 {status}\r\n{fields}Content-Length: {length}\r\n\r\n");
    [head.as_bytes(), body.as_ref()].concat()
}

/// Serves one connection until either side closes it.
fn serve(
    stream: impl Read + Write,
    socket: &TcpStream,
    answer: &impl Fn(ReceivedRequest) -> ServerAction,
) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let action = answer(ReceivedRequest::read(&mut reader)?);
        let mut send = |bytes: &[u8]| {
            reader.get_mut().write_all(bytes)?;
            reader.get_mut().flush()
        };
        match action {
            ServerAction::Send(bytes) => send(&bytes)?,
            ServerAction::Cut(bytes) => {
                send(&bytes)?;
                return socket.shutdown(Shutdown::Write);
            }
            ServerAction::Stall(bytes) => {
                send(&bytes)?;
                return io::copy(&mut reader, &mut io::sink()).map(drop);
            }
            ServerAction::Repeat(first, then, pause) => {
                send(&first)?;
                loop {
                    send(&then)?;
                    thread::sleep(pause);
                }
            }
        }
    }
}
