//! `dunlin bench` over each transport.

use std::path::PathBuf;

use dunlin_testkit::Program;
use serde_json::Value;

use crate::broker::{ADA, Broker, dunlin_command, passwd, temp_dir};
use crate::tls::{listener, write_certificates};

const TLS: &str = "--cafile ca.pem --server-name localhost";
const WEBSOCKET: &str = "protocol = \"websockets\"";
const PLAIN_LISTENER: &str = "[[listeners]]\naddress = \"127.0.0.1:0\"\n";

/// Broker with one listener and one user.
struct Setup {
    broker: Broker,
    directory: PathBuf,
}

impl Setup {
    fn start(listener: &str) -> Setup {
        let directory = temp_dir();
        write_certificates(&directory);
        let path = directory.path().to_owned();
        passwd(&path.join("users"), ADA.0, ADA.1);
        let access = "access.allow_anonymous = true\naccess.password_file = \"users\"\n";
        Setup {
            broker: Broker::with_config(directory, &format!("{access}{listener}"), 1),
            directory: path,
        }
    }

    /// Starts `dunlin bench`. Spaces separate the `arguments`, and `more` contains further arguments.
    fn bench(&self, arguments: &str, more: &[&str]) -> Program {
        let mut command = dunlin_command();
        command
            .arg("bench")
            .args(arguments.split_whitespace())
            .args(more);
        command.args(["--json", "--broker", &self.broker.address().to_string()]);
        Program::start(command.current_dir(&self.directory))
    }

    fn report(&self, arguments: &str, more: &[&str]) -> Value {
        let output = self.bench(arguments, more).succeed().concat();
        serde_json::from_str(&output).expect("JSON")
    }
}

fn run_all_scenarios(listener: &str, transport: &str) {
    let setup = Setup::start(listener);
    let traffic = "traffic --publishers 2 --warm-up 0 --seconds 60 --deliveries 20";
    // The large messages exceed the buffers of the transports.
    for load in ["--qos 1 --payload 100000 --window 4", "--qos 2 --rate 200"] {
        let report = setup.report(&format!("{traffic} {load} {transport}"), &[]);
        assert!(report["delivered"].as_u64() >= Some(20), "{report}");
        assert_eq!(report["delivered"], report["sent"], "{report}");
        assert!(report["broker_cpu_us"].is_number(), "{report}");
    }
    let report = setup.report(&format!("subscribe --count 5 {transport}"), &[]);
    assert!(report["latency"]["p50_us"].is_number(), "{report}");
    let login = ["--username", ADA.0, "--password", ADA.1];
    for (scenario, login) in [
        ("idle --connections 40", &[][..]),
        ("visits --count 3 --concurrent 2", &login),
    ] {
        let report = setup.report(&format!("{scenario} {transport}"), login);
        assert!(report["connack"]["p50_us"].as_f64() > Some(0.0), "{report}");
    }
    let devices = format!("devices --count 3 --concurrent 2 {transport}");
    assert_eq!(setup.report(&devices, &login)["devices"], 3);
}

#[test]
fn over_tcp() {
    run_all_scenarios(PLAIN_LISTENER, "");
}

#[test]
fn over_tls() {
    run_all_scenarios(&listener(""), TLS);
}

#[test]
fn over_websocket() {
    run_all_scenarios(&format!("{PLAIN_LISTENER}{WEBSOCKET}"), "--websocket");
}

#[test]
fn over_websocket_with_tls() {
    run_all_scenarios(&listener(WEBSOCKET), &format!("--websocket /ws {TLS}"));
}

#[test]
fn over_quic_with_client_certificates() {
    let keys =
        "protocol = \"quic\"\ntls.client_ca = [\"ca.pem\"]\ntls.require_client_certificate = true";
    let options = format!("--quic {TLS} --cert client.pem --key client.key");
    run_all_scenarios(&listener(keys), &options);
}

#[test]
fn devices_find_their_sessions_and_commands() {
    let setup = Setup::start(PLAIN_LISTENER);
    for step in ["register", "clean", "resume"] {
        let devices = "devices --first 100 --count 200 --concurrent 30";
        assert_eq!(setup.report(devices, &["--step", step])["devices"], 200);
    }

    let port = setup.broker.address().port().to_string();
    let mut publish = dunlin_command();
    publish.args(["pub", "-h", "127.0.0.1", "-p", &port, "-q", "1"]);
    Program::start(publish.args(["-t", "devices/299/command", "-m", "on"])).succeed();
    // The command stays queued.
    for _ in 0..2 {
        setup.report("devices --step receive --first 299 --count 1", &[]);
    }

    let unknown = "devices --step resume --first 299 --count 2";
    let output = setup.bench(unknown, &[]).fail();
    assert!(output.contains("has no session of device 300"), "{output}");
}

#[test]
fn failures_are_explained() {
    let setup = Setup::start(&listener(""));
    for (options, explanation) in [
        (
            "--cafile other.pem",
            "could not connect to the broker: the server's certificate was not issued by a trusted CA",
        ),
        ("--cafile ca.pem", "is only valid for localhost"),
        ("--insecure", "require TLS"),
        ("--quic --websocket", "cannot be used with"),
        ("--websocket mqtt", "does not start with a slash"),
    ] {
        for scenario in ["subscribe", "visits"] {
            let output = setup.bench(&format!("{scenario} {options}"), &[]).fail();
            assert!(
                output.contains(explanation),
                "{scenario} {options}: {output}"
            );
        }
    }
}
