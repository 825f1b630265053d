//! Tests with paho-mqtt for Python: version 1, and version 2 with both callback APIs.

use std::process::Command;

use dunlin_testkit::{Program, installed, scaled, script};

use crate::broker::{ADA, Broker};

/// Runs the test script `python.py` with one version of paho-mqtt. The script describes what it tests.
pub fn run(environment: &str, callback_api: &str, ports: [&str; 2]) {
    let mut command = Command::new(installed(environment).join("bin/python"));
    // paho-mqtt 2 deprecates the callbacks of version 1.
    command
        .args(["-W", "ignore::DeprecationWarning"])
        .arg(script("python.py"))
        .args(ports)
        .args([ADA.0, ADA.1]);
    command.args([callback_api, &scaled(20).to_string()]);
    let output = Program::start(&mut command).succeed();
    assert_eq!(output, ["ok"]);
}

fn with_users(environment: &str, callback_api: &str) {
    let broker = Broker::with_users(&[ADA]);
    run(
        environment,
        callback_api,
        [&broker.port(0), &broker.port(1)],
    );
}

#[test]
fn paho_1() {
    with_users("paho-1", "1");
}

#[test]
fn paho_2_with_the_callbacks_of_1() {
    with_users("paho-2", "1");
}

#[test]
fn paho_2() {
    with_users("paho-2", "2");
}
