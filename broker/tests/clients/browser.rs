//! Tests with MQTT.js and Paho's JavaScript client in headless Chromium.

use std::process::Command;

use dunlin_testkit::{Program, installed, scaled, script};

use crate::broker::{ADA, Broker};

#[test]
fn mqtt_js_and_paho_in_a_page() {
    let broker = Broker::with_users(&[ADA]);
    let mut command = Command::new("python3");
    command
        .arg(script("browser.py"))
        .arg(installed("node/node_modules"));
    command.args([&broker.port(1), ADA.0, ADA.1, &scaled(20).to_string()]);
    let output = Program::start(&mut command).succeed();
    assert_eq!(output, ["MQTT.js: ok", "Paho: ok"]);
}
