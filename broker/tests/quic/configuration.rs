//! Valid and invalid configurations of QUIC listeners.

use std::net::UdpSocket;
use std::os::fd::OwnedFd;
use std::process::Command;

use dunlin_testkit::{Daemon, LISTENER, binary};

use crate::fixture::{Authority, QUIC, QuicBroker};
use crate::lifecycle::quic_at;

/// Runs `dunlin check`. Returns whether it accepts the configuration, and its output.
fn check(toml: &str) -> (bool, String) {
    let directory = Authority::new().directory();
    let file = directory.path().join("dunlin.toml");
    std::fs::write(
        &file,
        toml.replace("{dir}", directory.path().to_str().unwrap()),
    )
    .unwrap();
    let mut command = Command::new(binary());
    command.args(["check", "--config"]).arg(file);
    let output = command.current_dir(&directory).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.success(), text)
}

#[test]
fn settings_that_cannot_work_are_reported() {
    let fixed = quic_at(([127, 0, 0, 1], 14567).into());
    for (toml, expected) in [
        (
            format!("{LISTENER}protocol = \"quic\"\n"),
            "QUIC always uses TLS",
        ),
        (
            format!("{QUIC}proxy_protocol = true\n"),
            "proxy_protocol: does not work with QUIC",
        ),
        (
            format!("{QUIC}websocket.paths = [\"/a\"]\n"),
            "websocket: does not work with QUIC",
        ),
        (
            QUIC.replace("127.0.0.1:0", "unix:/run/a"),
            "QUIC needs a UDP port",
        ),
        (
            QUIC.replace(":0", ":7883"),
            "already used by cluster.address",
        ),
        (fixed.repeat(2), "another listener already uses"),
        (
            format!("{LISTENER}quic.ping_interval = \"5s\"\n"),
            "applies only to protocol",
        ),
    ] {
        let (is_valid, text) = check(&toml);
        assert!(!is_valid && text.contains(expected), "{toml}: {text}");
    }
}

#[test]
fn quic_and_tcp_listeners_may_have_the_same_port() {
    let (is_valid, text) = check(&format!("{QUIC}{LISTENER}").replace(":0", ":14567"));
    assert!(is_valid && text.contains("MQTT over QUIC"), "{text}");
}

#[test]
fn a_listener_uses_the_udp_socket_of_the_service_manager() {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    let toml = quic_at(socket.local_addr().unwrap());
    let mut program = Command::new("sh");
    let script = "export LISTEN_FDS=1 LISTEN_PID=$$; exec \"$0\" \"$@\" 3<&0 </dev/null";
    program.args(["-c", script, binary()]);
    program.stdin(OwnedFd::from(socket));
    let authority = Authority::new();
    let daemon = Daemon::within(program, authority.directory(), &toml);
    assert!(!daemon.has_logged("no listener uses this socket"));
    QuicBroker { daemon, authority }.client("a").0.ping();
}
