//! A broker with a QUIC listener, and QUIC connections for the blocking test client.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dunlin_codec::{Connect, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, dial, tls};
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, ConnectionError, Endpoint, TransportConfig};
use tempfile::TempDir;
use tokio::io::{AsyncWriteExt, copy};
use tokio::runtime::{Builder, Handle};

/// Time limit for each step of a test.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Configuration of a QUIC listener on a port chosen by the system. Further keys of the listener may follow.
pub const QUIC: &str = "\n[[listeners]]\naddress = \"127.0.0.1:0\"\nprotocol = \"quic\"\n\
                        tls.certificate = \"{dir}/server.pem\"\ntls.key = \"{dir}/server.key\"\n";

/// Runtime on a background thread, which drives the connections of all tests.
static RUNTIME: LazyLock<Handle> = LazyLock::new(|| {
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let handle = runtime.handle().clone();
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    handle
});

/// Waits for a future, with a time limit.
pub fn wait<T>(future: impl Future<Output = T>) -> T {
    let limited = RUNTIME.block_on(async { tokio::time::timeout(TIMEOUT, future).await });
    limited.expect("the step ends in time")
}

/// Returns the CONNECT of an MQTT 5 client with a clean session.
pub fn connect(client_id: &str) -> Connect<'_> {
    Connect {
        version: Version::Mqtt5,
        client_id,
        clean_start: true,
        ..Connect::default()
    }
}

/// A certificate authority for servers and clients.
pub struct Authority(pub tls::Authority);

impl Authority {
    pub fn new() -> Self {
        Self(tls::Authority::new("CA"))
    }

    /// Returns the names and contents of the files that a listener needs.
    pub fn files(&self) -> [(&'static str, String); 3] {
        let server = self.0.issue(&["localhost"]);
        [
            ("server.pem", server.certificate),
            ("server.key", server.key),
            ("ca.pem", self.0.pem()),
        ]
    }

    /// Returns a directory with the [files](Self::files) of a listener.
    pub fn directory(&self) -> TempDir {
        let directory = TempDir::new().unwrap();
        for (name, text) in self.files() {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        directory
    }

    /// Returns the configuration of a client that trusts this authority, and has a certificate for `name` if given.
    pub fn client(&self, name: Option<&str>) -> ClientConfig {
        self.client_with(name.map(|name| self.0.issue_named(name)).as_ref())
    }

    /// Returns the TLS configuration of a client that trusts this authority.
    pub fn tls_client(&self, identity: Option<&tls::Identity>) -> rustls::ClientConfig {
        let builder = dunlin_testkit::tls::client_trusting(self.0.roots());
        if let Some(identity) = identity {
            let chain = vec![identity.certificate_der()];
            builder
                .with_client_auth_cert(chain, identity.key_der())
                .unwrap()
        } else {
            builder.with_no_client_auth()
        }
    }

    /// Returns the configuration of a client that trusts this authority, and has the certificate `identity` if given.
    pub fn client_with(&self, identity: Option<&tls::Identity>) -> ClientConfig {
        let mut tls = self.tls_client(identity);
        tls.alpn_protocols = vec![b"mqtt".to_vec()];
        let mut config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
        // Without an idle timeout of its own, the client notices a closed connection only if the broker reports it.
        let mut transport = TransportConfig::default();
        transport.max_idle_timeout(None);
        config.transport_config(Arc::new(transport));
        config
    }
}

/// A broker whose first listener uses QUIC.
pub struct QuicBroker {
    pub daemon: Daemon,
    pub authority: Authority,
}

impl QuicBroker {
    pub fn start(toml: &str) -> Self {
        let authority = Authority::new();
        let daemon = Daemon::prepared(authority.directory(), toml);
        Self { daemon, authority }
    }

    /// Opens a QUIC connection from 127.0.0.1.
    pub fn dial(&self) -> QuicConnection {
        QuicConnection::open(self.daemon.listener(0), self.authority.client(None)).unwrap()
    }

    /// Connects a client with a clean session from 127.0.0.1.
    pub fn client(&self, client_id: &str) -> (Client, QuicConnection) {
        let quic = self.dial();
        (quic.accepted(&connect(client_id)), quic)
    }

    /// Connects a client with a clean session to the second listener, which must use TCP.
    pub fn tcp_client(&self, client_id: &str) -> Client {
        Client::request_over(dial(self.daemon.listener(1)), &connect(client_id)).0
    }
}

/// A QUIC connection with its own UDP socket.
pub struct QuicConnection {
    endpoint: Endpoint,
    pub connection: Connection,
}

impl QuicConnection {
    /// Performs the handshake from 127.0.0.1.
    pub fn open(server: SocketAddr, config: ClientConfig) -> Result<Self, ConnectionError> {
        wait(async {
            let endpoint = Endpoint::client((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
            let connecting = endpoint.connect_with(config, server, "localhost");
            let connection = connecting.unwrap().await?;
            Ok(Self {
                endpoint,
                connection,
            })
        })
    }

    /// Opens the stream and sends CONNECT. Returns the client and the reason code of the CONNACK. A task copies bytes
    /// between the stream and the TCP socket of the test client.
    pub fn request(&self, connect: &Connect<'_>) -> (Client, ReasonCode) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let near = dial(listener.local_addr().unwrap());
        let (far, _) = listener.accept().unwrap();
        far.set_nonblocking(true).unwrap();
        far.set_nodelay(true).unwrap();
        let (mut send, mut receive) = wait(self.connection.open_bi()).unwrap();
        RUNTIME.spawn(async move {
            let mut far = tokio::net::TcpStream::from_std(far).unwrap();
            let (mut from_test, mut to_test) = far.split();
            // Each direction ends with an error if the connection is closed. The tests check the effects.
            let upstream = async {
                let _ = copy(&mut from_test, &mut send).await;
                let _ = send.finish();
            };
            let downstream = async {
                let _ = copy(&mut receive, &mut to_test).await;
                let _ = to_test.shutdown().await;
            };
            tokio::join!(upstream, downstream);
        });
        let (client, connack) = Client::request_over(near, connect);
        (client, connack.connack().reason)
    }

    /// Like [`QuicConnection::request`], and checks that the broker accepts the client.
    pub fn accepted(&self, connect: &Connect<'_>) -> Client {
        let (client, reason) = self.request(connect);
        assert_eq!(reason, ReasonCode::Success);
        client
    }

    /// Continues the connection from a new socket with this IP address. Returns the address of the socket.
    pub fn move_to(&self, address: impl Into<IpAddr>) -> SocketAddr {
        let socket = UdpSocket::bind((address.into(), 0)).unwrap();
        let _runtime = RUNTIME.enter();
        self.endpoint.rebind(socket).unwrap();
        self.endpoint.local_addr().unwrap()
    }

    /// Waits until the connection is closed, and returns the reason.
    pub fn closed(&self) -> ConnectionError {
        wait(self.connection.closed())
    }
}
