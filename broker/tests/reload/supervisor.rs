//! Notifications to a supervisor such as systemd, with the protocol of `sd_notify(3)`.

use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::Command;
use std::time::Duration;

use dunlin_codec::ReasonCode;
use dunlin_testkit::{Client, Daemon, LISTENER, binary, dial};
use rustix::process::Signal;
use rustix::time::{ClockId, clock_gettime};

use crate::connect;

/// Waits for a notification that contains this line, and returns the whole notification.
fn expect_notification(socket: &UnixDatagram, line: &str) -> String {
    let mut buffer = [0; 4096];
    loop {
        let length = socket.recv(&mut buffer);
        let length = length.unwrap_or_else(|error| panic!("{error} instead of {line}"));
        let message = std::str::from_utf8(&buffer[..length]).expect("text");
        if message.lines().any(|its| its == line) {
            return message.to_owned();
        }
    }
}

fn with_timeout(socket: UnixDatagram) -> UnixDatagram {
    let timeout = Duration::from_secs(30);
    socket.set_read_timeout(Some(timeout)).expect("a socket");
    socket
}

#[test]
fn systemd_is_notified_of_start_reload_and_stop() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("notify");
    let socket = with_timeout(UnixDatagram::bind(&path).expect("a socket"));
    let mut program = Command::new(binary());
    program.env("NOTIFY_SOCKET", &path);
    program.env("WATCHDOG_USEC", "1500000");
    let mut daemon = Daemon::within(program, directory, LISTENER);
    expect_notification(&socket, "READY=1");
    daemon.client("let in").ping();
    for _ in 0..3 {
        expect_notification(&socket, "WATCHDOG=1");
    }

    let asked = clock_gettime(ClockId::Monotonic);
    daemon.signal(Signal::HUP);
    let reloading = expect_notification(&socket, "RELOADING=1");
    let at = reloading
        .lines()
        .find_map(|line| line.strip_prefix("MONOTONIC_USEC="));
    let at: i64 = at.expect("a time").parse().expect("a number");
    assert!(at >= asked.tv_sec * 1_000_000 + asked.tv_nsec / 1000);
    expect_notification(&socket, "STATUS=ready for clients");

    daemon.write("dunlin.toml", "nonsense = 1");
    daemon.signal(Signal::HUP);
    expect_notification(&socket, "RELOADING=1");
    let refused = expect_notification(&socket, "READY=1");
    assert!(refused.contains("STATUS=reload refused: "), "{refused}");
    assert!(refused.contains("nonsense"), "{refused}");

    daemon.signal(Signal::TERM);
    expect_notification(&socket, "STOPPING=1");
    assert!(daemon.wait().success());
}

#[test]
fn abstract_sockets_and_watchdogs_of_other_processes() {
    let name = format!("dunlin-test-{}", std::process::id());
    let address = SocketAddr::from_abstract_name(&name).expect("a name");
    let socket = with_timeout(UnixDatagram::bind_addr(&address).expect("a socket"));
    let mut program = Command::new(binary());
    program.env("NOTIFY_SOCKET", format!("@{name}"));
    program.env("WATCHDOG_USEC", "100000");
    program.env("WATCHDOG_PID", "1");
    let directory = tempfile::tempdir().expect("a directory");
    let daemon = Daemon::within(program, directory, LISTENER);
    expect_notification(&socket, "READY=1");
    daemon.signal(Signal::TERM);
    let mut buffer = [0; 64];
    let length = socket.recv(&mut buffer).expect("a message");
    assert!(buffer[..length].starts_with(b"STOPPING=1"));
}

/// Returns a command that starts `dunlin` with an inherited listening socket, like systemd's socket activation.
fn with_inherited_socket(socket: &TcpListener) -> Command {
    let mut shell = Command::new("sh");
    let started = "LISTEN_FDS=1 LISTEN_PID=$$ exec \"$0\" \"$@\" 3<&0 </dev/null";
    let socket = socket.try_clone().expect("a socket");
    shell
        .args(["-c", started, binary()])
        .stdin(OwnedFd::from(socket));
    shell
}

fn expect_client(stream: TcpStream) {
    let (mut client, answer) = Client::request_over(stream, &connect("early", "", ""));
    assert_eq!(answer.connack().reason, ReasonCode::Success);
    client.ping();
}

#[test]
fn clients_wait_in_an_inherited_socket_during_a_restart() {
    let socket = TcpListener::bind("127.0.0.1:0").expect("a socket");
    let address = socket.local_addr().expect("an address");
    let early = dial(address);
    let listener = format!("\n[[listeners]]\naddress = \"{address}\"\n");
    let directory = tempfile::tempdir().expect("a directory");
    let mut daemon = Daemon::within(with_inherited_socket(&socket), directory, &listener);
    assert_eq!(daemon.listener(0), address);
    expect_client(early);
    daemon.signal(Signal::TERM);
    assert!(daemon.wait().success());

    let early = dial(address);
    daemon.start_again();
    expect_client(early);
    // After a reload has closed the inherited socket, another reload can open a listener with the same address.
    daemon.configure(LISTENER);
    daemon.signal(Signal::HUP);
    daemon.expect_log("no listener uses this socket of systemd's .socket unit");
    daemon.configure(&listener);
    daemon.signal(Signal::HUP);
    daemon.expect_log(&format!("listening address=\"{address}\""));
    daemon.client("again").ping();
}

#[test]
fn inherited_sockets_with_another_address_are_ignored() {
    let socket = TcpListener::bind("127.0.0.1:0").expect("a socket");
    let address = socket.local_addr().expect("an address");
    let directory = tempfile::tempdir().expect("a directory");
    let mut daemon = Daemon::within(with_inherited_socket(&socket), directory, LISTENER);
    assert_ne!(daemon.listener(0), address);
    daemon.signal(Signal::TERM);
    let directory = tempfile::tempdir().expect("a directory");
    let taken = format!(
        "\n[[listeners]]\naddress = \"0.0.0.0:{}\"\n",
        address.port()
    );
    let (code, said) = Daemon::refused(with_inherited_socket(&socket), directory, &taken);
    assert_ne!(code, Some(0));
    assert!(
        said.contains(&format!(
            "already listens on this port with the address {address}"
        )),
        "{said}"
    );
    assert!(daemon.wait().success());
}
