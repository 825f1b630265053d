//! Queues and streams with mosquitto_sub, Paho and MQTT.js.

use std::process::Command;

use dunlin_testkit::{Program, installed, script};

use crate::broker::{Broker, temp_dir};
use crate::mosquitto::{publish, received_messages, start_subscriber};

const FEEDS: &str = r#"
[[queues]]
name = "jobs"
topics = ["jobs/#"]
key = "topic"
retry_delay = "10ms"

[[streams]]
name = "log"
topics = ["log/#"]

[[listeners]]
address = "127.0.0.1:0"
"#;

fn broker() -> Broker {
    Broker::with_config(temp_dir(), FEEDS, 1)
}

#[test]
fn mosquitto_sub() {
    let broker = broker();
    let port = &broker.port(0);
    let receive = |arguments: &[&str]| {
        received_messages(start_subscriber(
            port,
            &[arguments, &["-q", "1", "-C", "1"]].concat(),
        ))
    };
    publish(port, &["-t", "log/a", "-m", "stored", "-q", "1"]);
    for version in ["31", "311", "5"] {
        for filter in ["$queue/jobs", "$queue/jobs/jobs/+", "$share/jobs/jobs/#"] {
            let job = format!("{version}{filter}");
            publish(port, &["-t", "jobs/a", "-m", &job, "-q", "1"]);
            assert_eq!(
                receive(&["-V", version, "-t", filter]),
                [format!("jobs/a 1 0 {job}")]
            );
        }
        assert_eq!(
            receive(&["-V", version, "-t", "$stream/log@1h/log/#"]),
            ["log/a 1 0 stored"]
        );
    }
    let start = [
        "-D",
        "subscribe",
        "user-property",
        "stream-offset",
        "earliest",
    ];
    assert_eq!(
        receive(&[&["-V", "5", "-t", "$stream/log"], &start[..]].concat()),
        ["log/a 1 0 stored"]
    );
}

#[test]
fn paho() {
    let broker = broker();
    let mut command = Command::new(installed("paho-2").join("bin/python"));
    command.arg(script("feeds.py")).arg(broker.port(0));
    assert_eq!(Program::start(&mut command).succeed(), ["ok"]);
}

#[test]
fn mqtt_js() {
    let broker = broker();
    let mut command = Command::new("node");
    command.env("NODE_PATH", installed("node/node_modules"));
    command
        .arg(script("feeds.cjs"))
        .arg(format!("mqtt://127.0.0.1:{}", broker.port(0)));
    assert_eq!(Program::start(&mut command).succeed(), ["ok"]);
}
