//! Tests of the TCP client with servers on loopback.
//!
//! The client only gets the addresses of these servers. Forbidden addresses are tested without
//! sockets in `net/forbidden.rs` and `patterns.rs`.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Mutex, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustls::{ServerConfig, ServerConnection, StreamOwned};

use dunlin_net::client::Lookup;

use super::*;
use crate::net::tls::TlsFiles;
use crate::test_server::{TEST_TIMEOUT, TestCa};

mod certificates;

fn deadline() -> Instant {
    Instant::now() + TEST_TIMEOUT
}

fn soon() -> Instant {
    Instant::now() + Duration::from_millis(50)
}

/// Creates a client that resolves names with `lookup`.
fn client_with(tls: ClientTls, lookup: Lookup) -> TcpClient {
    let patterns = ["localhost:*", "127.0.0.1:*", "*.test:*"].map(String::from);
    let grants = TcpGrants {
        patterns: Patterns::parse(&patterns).unwrap(),
        names: NameResolver::new(lookup),
    };
    TcpClient::new(Arc::new(grants), tls, Cancellation::new())
}

fn tls_client(tls: ClientTls) -> TcpClient {
    client_with(tls, Arc::new(|_| Ok(vec![Ipv4Addr::LOCALHOST.into()])))
}

fn client() -> TcpClient {
    tls_client(TestCa::new(&["localhost"]).client(false))
}

fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

/// Returns both ends of a new connection.
fn pair(client: &TcpClient, host: &str) -> (TcpConnection, TcpStream) {
    let (listener, port) = listen();
    let connection = client.connect(host, port, deadline()).unwrap();
    (connection, listener.accept().unwrap().0)
}

/// Returns all data to the client. Reads nothing while it writes.
fn echo(mut stream: impl Read + Write + Send + 'static) -> JoinHandle<io::Result<()>> {
    thread::spawn(move || {
        let mut chunk = vec![0; 16 << 10];
        while let count @ 1.. = stream.read(&mut chunk)? {
            stream.write_all(&chunk[..count])?;
            stream.flush()?;
        }
        Ok(())
    })
}

fn tls_echo(stream: TcpStream, config: &Arc<ServerConfig>) -> JoinHandle<io::Result<()>> {
    echo(StreamOwned::new(
        ServerConnection::new(Arc::clone(config)).unwrap(),
        stream,
    ))
}

/// Writes more data than the buffers of the system hold before it reads the echo.
fn assert_pipelining(connection: &mut TcpConnection) {
    let pattern: Vec<u8> = (0..251).collect();
    let sent = pattern.repeat(60_000);
    connection.write(&sent, deadline()).unwrap();
    let mut received = Vec::new();
    while received.len() < sent.len() {
        let bytes = connection.read(100_000, deadline()).unwrap();
        assert!((1..=100_000).contains(&bytes.len()));
        received.extend(bytes);
    }
    assert!(received == sent);
}

#[test]
fn reads_time_out_and_report_the_end() {
    let (mut connection, mut server) = pair(&client(), "db.test");
    assert_eq!(connection.read(10, Instant::now()), Err(TcpError::TimedOut));
    assert_eq!(connection.read(10, soon()), Err(TcpError::TimedOut));
    server.write_all(b"abc").unwrap();
    drop(server);
    assert!(connection.read(0, deadline()).is_err());
    assert_eq!(connection.read(2, deadline()).unwrap(), b"ab");
    assert_eq!(connection.read(2, Instant::now()).unwrap(), b"c");
    assert_eq!(connection.read(2, deadline()).unwrap(), b"");
}

#[test]
fn hosts_without_a_grant_are_not_connected_to() {
    let (listener, port) = listen();
    let grants = TcpGrants::new(&[format!("localhost:{port}")]).unwrap();
    let client = TcpClient {
        grants: Arc::new(grants),
        ..client()
    };
    assert_eq!(
        client.connect("127.0.0.1", port, deadline()).unwrap_err(),
        TcpError::NotGranted(format!("127.0.0.1:{port} is not in grants.tcp"))
    );
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err());
    client.connect("localhost", port, deadline()).unwrap();
}

#[test]
fn refused_connections_name_the_address() {
    // The socket reserves the port, but doesn't listen.
    let socket = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    socket
        .bind(&std::net::SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())
        .unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    let error = client()
        .connect("db.test", address.port(), deadline())
        .unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with(&format!("cannot connect to {address}: ")),
        "{error}"
    );
}

#[test]
fn name_resolution_ends_at_the_deadline_and_on_cancellation() {
    let (_release, blocked) = mpsc::channel::<()>();
    let blocked = Mutex::new(blocked);
    let lookup: Lookup = Arc::new(move |_| {
        let _ = blocked.lock().unwrap().recv();
        Ok(Vec::new())
    });
    let client = client_with(client().tls, lookup);
    assert_eq!(
        client.connect("db.test", 1, soon()).unwrap_err(),
        TcpError::TimedOut
    );
    thread::scope(|scope| {
        let connecting = scope.spawn(|| client.connect("db.test", 1, deadline()));
        client.cancellation.cancel();
        assert!(matches!(
            connecting.join().unwrap(),
            Err(TcpError::Failed(_))
        ));
    });
}

#[test]
fn pipelined_writes_do_not_deadlock() {
    let (mut connection, server) = pair(&client(), "127.0.0.1");
    echo(server);
    assert_pipelining(&mut connection);
}

#[test]
fn a_write_that_timed_out_cannot_be_continued() {
    let (mut connection, mut server) = pair(&client(), "127.0.0.1");
    server.write_all(b"busy").unwrap();
    assert_eq!(
        connection.write(&vec![0; 64 << 20], soon()),
        Err(TcpError::TimedOut)
    );
    assert!(matches!(
        connection.write(b"x", deadline()),
        Err(TcpError::Failed(_))
    ));
    assert_eq!(connection.read(10, deadline()).unwrap(), b"busy");
}

#[test]
fn tls_starts_on_an_open_connection() {
    let authority = TestCa::new(&["db.test"]);
    let (mut connection, mut server) = pair(&tls_client(authority.client(true)), "db.test");
    server.write_all(b"S").unwrap();
    assert_eq!(connection.read(1, deadline()).unwrap(), b"S");
    let server = tls_echo(server, &authority.mutual_server);
    connection.start_tls(deadline()).unwrap();
    assert_pipelining(&mut connection);
    drop(connection);
    server.join().unwrap().expect("close_notify");
}

#[test]
fn certificates_must_match_the_host_and_the_authority() {
    let authority = TestCa::new(&["db.test"]);
    for (tls, host) in [
        (authority.client(false), "other.test"),
        (TestCa::new(&["db.test"]).client(false), "db.test"),
    ] {
        let (mut connection, server) = pair(&tls_client(tls), host);
        tls_echo(server, &authority.server);
        let error = connection.start_tls(deadline()).unwrap_err();
        assert!(
            error.to_string().contains("invalid peer certificate"),
            "{error}"
        );
        assert!(connection.write(b"password", deadline()).is_err());
    }
}

#[test]
fn unread_data_before_the_handshake_ends_the_connection() {
    let (mut connection, mut server) = pair(&client(), "localhost");
    server.write_all(b"Sextra").unwrap();
    assert_eq!(connection.read(1, deadline()).unwrap(), b"S");
    let error = connection.start_tls(deadline()).unwrap_err();
    assert!(
        error.to_string().contains("before the TLS handshake"),
        "{error}"
    );
    assert!(connection.read(10, deadline()).is_err());
    assert!(connection.write(b"password", deadline()).is_err());
}

#[test]
fn handshakes_time_out() {
    let (mut connection, _server) = pair(&client(), "localhost");
    assert_eq!(connection.start_tls(soon()), Err(TcpError::TimedOut));
}

#[test]
fn invalid_tls_files_are_named() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = || Some(file.path().to_owned());
    let error = |files| ClientTls::load(&files).unwrap_err().to_string();
    let empty = error(TlsFiles {
        authorities: path(),
        ..TlsFiles::default()
    });
    assert!(empty.starts_with(file.path().to_str().unwrap()), "{empty}");
    assert!(
        error(TlsFiles {
            key: path(),
            ..TlsFiles::default()
        })
        .contains("together")
    );
}

#[test]
fn open_connections_are_limited() {
    let (client, (listener, port)) = (client(), listen());
    let connect = || {
        let connection = client.connect("127.0.0.1", port, deadline())?;
        listener.accept()?;
        Ok::<_, TcpError>(connection)
    };
    let mut open: Vec<_> = (0..usage::MAX_CONNECTIONS)
        .map(|_| connect().unwrap())
        .collect();
    assert!(
        connect()
            .unwrap_err()
            .to_string()
            .contains("256 open connections")
    );
    open.pop();
    connect().unwrap();
}

#[test]
fn cancellation_ends_reads_and_writes() {
    let client = client();
    let (mut reading, _silent) = pair(&client, "127.0.0.1");
    let (mut writing, mut stalled) = pair(&client, "127.0.0.1");
    let read = thread::spawn(move || reading.read(1, deadline()).map(drop));
    let write = thread::spawn(move || writing.write(&vec![0; 64 << 20], deadline()));
    stalled.read_exact(&mut [0]).unwrap();
    client.cancellation.cancel();
    for operation in [read, write] {
        assert_eq!(
            operation.join().unwrap(),
            Err(TcpError::failed("the connector is stopping"))
        );
    }
}
