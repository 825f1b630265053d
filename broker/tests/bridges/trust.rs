//! Certificates that a bridge accepts from a remote broker.

use std::process::Command;

use dunlin_codec::Qos;
use dunlin_testkit::tls::Identity;
use dunlin_testkit::{Daemon, LISTENER, binary};
use tempfile::TempDir;

use super::{BOTH, CONNECTED, bridge};

#[test]
fn the_system_certificates_are_trusted_by_default() {
    let home = TempDir::new().expect("a directory");
    Identity::self_signed("127.0.0.1").write(&home, "certificate.pem", "key.pem");
    let tls = "tls = { certificate = \"{dir}/certificate.pem\", key = \"{dir}/key.pem\" }\n";
    let far = Daemon::prepared(home, &format!("{LISTENER}{LISTENER}{tls}"));

    let port = far.listener(1).port();
    let settings = format!("{LISTENER}{}", bridge(port, "tls = {}", BOTH));
    let mut stranger = Daemon::start(&settings);
    let line =
        stranger.expect_log_since_start("bridge has no connection to the remote broker, retrying");
    assert!(line.contains("was not issued by a trusted CA"), "{line}");

    let mut program = Command::new(binary());
    program.env("SSL_CERT_FILE", far.file("certificate.pem"));
    let home = TempDir::new().expect("a directory");
    let near = Daemon::within(program, home, &settings);
    near.expect_metric(CONNECTED, 1);
    let mut there = far.client("there");
    there.subscribe("both/#", Qos::AtLeastOnce);
    near.client("here")
        .publish("both/x", b"hello", Qos::AtLeastOnce);
    there.expect_message("both/x", b"hello");
}
