//! Configurable HTTP servers on loopback for tests.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, StreamOwned};

use crate::net::tls::{ClientTls, TlsFiles};

/// Maximum time that tests wait for an expected event.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Server's reaction to a request.
pub enum ServerAction {
    /// Sends these bytes and keeps the connection open.
    Send(Vec<u8>),
    /// Sends these bytes and closes the connection, in TLS without `close_notify`.
    Cut(Vec<u8>),
    /// Sends these bytes and then nothing until the client closes the connection.
    Stall(Vec<u8>),
    /// Sends the first bytes once, and then the second bytes repeatedly, with this pause in
    /// between.
    Repeat(Vec<u8>, Vec<u8>, Duration),
}

/// Request received by the server.
#[derive(Clone, Debug)]
pub struct ReceivedRequest {
    /// Request line and header fields.
    pub head: String,
    pub body: Vec<u8>,
}

impl ReceivedRequest {
    pub fn has_field(&self, name: &str) -> bool {
        let head = self.head.to_ascii_lowercase();
        head.contains(&format!("\r\n{name}:"))
    }
}

type Handler = Arc<dyn Fn(&ReceivedRequest) -> ServerAction + Send + Sync>;

/// HTTP server that stops when dropped.
pub struct TestServer {
    pub address: SocketAddr,
    received: mpsc::Receiver<ReceivedRequest>,
    connections: Arc<AtomicUsize>,
    stopped: Arc<AtomicBool>,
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
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (send, received) = mpsc::channel();
        let connections = Arc::new(AtomicUsize::new(0));
        let stopped = Arc::new(AtomicBool::new(false));
        let (count, stop) = (Arc::clone(&connections), Arc::clone(&stopped));
        thread::spawn(move || {
            while let Ok((stream, _)) = listener.accept() {
                if stop.load(Ordering::SeqCst) {
                    break;
                }
                count.fetch_add(1, Ordering::SeqCst);
                let (answer, send, tls) = (Arc::clone(&answer), send.clone(), tls.clone());
                thread::spawn(move || {
                    // Ignores errors, because clients close connections early in many tests.
                    let _ = connection(stream, tls, &answer, &send);
                });
            }
        });
        Self {
            address,
            received,
            connections,
            stopped,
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
        self.connections.load(Ordering::SeqCst)
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(self.address);
    }
}

/// Builds a response with status 200.
pub fn ok_response(body: &str) -> Vec<u8> {
    let length = body.len();
    format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{body}").into_bytes()
}

/// Builds a redirect.
pub fn redirect_response(status: u16, location: &str) -> Vec<u8> {
    format!("HTTP/1.1 {status} X\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n").into_bytes()
}

fn connection(
    stream: TcpStream,
    tls: Option<Arc<ServerConfig>>,
    answer: &Handler,
    received: &mpsc::Sender<ReceivedRequest>,
) -> io::Result<()> {
    let raw = stream.try_clone()?;
    let mut reader: BufReader<Box<dyn ReadWrite>> = BufReader::new(match tls {
        None => Box::new(stream),
        Some(config) => {
            let session = ServerConnection::new(config).map_err(io::Error::other)?;
            Box::new(StreamOwned::new(session, stream))
        }
    });
    loop {
        let request = read_request(&mut reader)?;
        let answer = answer(&request);
        let _ = received.send(request);
        let stream = reader.get_mut();
        match answer {
            ServerAction::Send(bytes) => {
                stream.write_all(&bytes)?;
                stream.flush()?;
            }
            ServerAction::Cut(bytes) => {
                stream.write_all(&bytes)?;
                stream.flush()?;
                return raw.shutdown(Shutdown::Write);
            }
            ServerAction::Stall(bytes) => {
                stream.write_all(&bytes)?;
                stream.flush()?;
                io::copy(&mut reader, &mut io::sink())?;
                return Ok(());
            }
            ServerAction::Repeat(first, then, pause) => {
                stream.write_all(&first)?;
                loop {
                    stream.write_all(&then)?;
                    stream.flush()?;
                    thread::sleep(pause);
                }
            }
        }
    }
}

fn read_request(reader: &mut impl BufRead) -> io::Result<ReceivedRequest> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length = head
        .lines()
        .filter_map(|line| line.split_once(':'))
        .find(|(name, _)| name.eq_ignore_ascii_case("content-length"))
        .map_or(0, |(_, value)| value.trim().parse().unwrap());
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    Ok(ReceivedRequest { head, body })
}

trait ReadWrite: Read + Write {}

impl<T: Read + Write> ReadWrite for T {}

/// Certificate authority that has signed a server certificate.
pub struct TestCa {
    pub root_pem: String,
    pub server: Arc<ServerConfig>,
    /// Configuration of a server that requires a client certificate from this authority.
    pub mutual_server: Arc<ServerConfig>,
    client_pem: String,
    client_key_pem: String,
}

impl TestCa {
    pub fn new(names: &[&str]) -> Self {
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.key_usages = vec![rcgen::KeyUsagePurpose::KeyCertSign];
        let key = rcgen::KeyPair::generate().unwrap();
        let issuer = rcgen::CertifiedIssuer::self_signed(params, key).unwrap();

        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let key = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::new(names).unwrap();
        let certificate = params.signed_by(&key, &issuer).unwrap();
        let private = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut roots = RootCertStore::empty();
        roots.add(issuer.der().clone()).unwrap();
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
        let server = |verifier| {
            let config = ServerConfig::builder_with_provider(Arc::clone(&provider))
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_client_cert_verifier(verifier)
                .with_single_cert(vec![certificate.der().clone()], private.clone_key());
            Arc::new(config.unwrap())
        };
        let client_key = rcgen::KeyPair::generate().unwrap();
        let client = rcgen::CertificateParams::new(["client".to_owned()]).unwrap();
        Self {
            root_pem: issuer.pem(),
            server: server(WebPkiClientVerifier::no_client_auth()),
            mutual_server: server(verifier.build().unwrap()),
            client_pem: client.signed_by(&client_key, &issuer).unwrap().pem(),
            client_key_pem: client_key.serialize_pem(),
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
            certificate: file("client.pem", &self.client_pem).filter(|_| has_certificate),
            key: file("key.pem", &self.client_key_pem).filter(|_| has_certificate),
            ..TlsFiles::default()
        };
        ClientTls::load(&files).unwrap()
    }
}
