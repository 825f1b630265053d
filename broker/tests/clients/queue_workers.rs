//! The queue workers in the manual, with default settings. Only the port differs from the page.
//!
//! `DUNLIN_TEST_SCALE=25` gives each worker 100 jobs, which take longer than `ack_timeout` and the keep alive.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, Program, Wait, free_port, installed, scaled};
use serde_json::Value;

const PAGE: &str = include_str!("../../docs/guides/queue-workers.md");

#[test]
fn paho_python() {
    let broker = start_broker();
    let mut worker = Command::new(installed("paho-2/bin/python"));
    worker.arg(save_example(&broker, "python", "worker.py"));
    check(broker, &mut worker);
}

#[test]
fn paho_java() {
    let broker = start_broker();
    let library = installed("paho-java/org.eclipse.paho.client.mqttv3.jar");
    let mut worker = Command::new("java");
    worker.env("CLASSPATH", library);
    worker.arg(save_example(&broker, "java", "Worker.java"));
    check(broker, &mut worker);
}

#[test]
fn mqtt_js() {
    let broker = start_broker();
    let mut worker = Command::new("node");
    worker.env("NODE_PATH", installed("node/node_modules"));
    worker.arg(save_example(&broker, "js", "worker.cjs"));
    check(broker, &mut worker);
}

#[test]
fn paho_go() {
    let broker = start_broker();
    let program = broker.file("worker");
    let mut build = Command::new("go");
    build
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/clients/paho-go"))
        .env("CGO_ENABLED", "0")
        .args(["build", "-o"])
        .arg(&program)
        .arg(save_example(&broker, "go", "worker.go"));
    Program::start(&mut build).succeed();
    check(broker, &mut Command::new(program));
}

fn start_broker() -> Daemon {
    Daemon::start(&format!(
        "[[queues]]\nname = \"jobs\"\ntopics = [\"jobs/#\"]\n\
         [[listeners]]\naddress = \"127.0.0.1:{}\"\n",
        free_port()
    ))
}

/// Saves the page's code block for a language, and returns the path of the file.
fn save_example(broker: &Daemon, language: &str, name: &str) -> PathBuf {
    let fence = format!("```{language}\n");
    let (_, rest) = PAGE.split_once(&fence).expect("an example");
    let (code, _) = rest.split_once("```").expect("the end of the example");
    let port = broker.listener(0).port().to_string();
    let path = broker.file(name);
    fs::write(&path, code.replace("1883", &port)).expect("a file");
    path
}

fn check(mut broker: Daemon, command: &mut Command) {
    // A healthy worker runs each job once.
    let mut worker = Program::start(command);
    let jobs: Vec<_> = (0..scaled(4)).map(|job| job.to_string()).collect();
    for job in &jobs {
        publish(&broker, job);
    }
    for job in &jobs {
        assert_eq!(worker.line_with("finished "), format!("finished {job}"));
    }
    assert_eq!(expect_empty(&broker)["delivered"], jobs.len());

    // A killed worker leaves its current job and those that it has received in advance.
    publish(&broker, "current");
    publish(&broker, "next");
    assert_eq!(worker.line_with("started "), "started current");
    drop(worker);
    let mut worker = Program::start(command);
    let mut finished = [(); 2].map(|()| worker.line_with("finished "));
    finished.sort();
    assert_eq!(finished, ["finished current", "finished next"]);
    expect_empty(&broker);

    // The worker subscribes again if it loses its connection during a job, and forgets the jobs that it has not begun.
    for job in ["interrupted", "second", "third", "prefetched"] {
        publish(&broker, job);
    }
    worker.line_with("started interrupted");
    broker.crash();
    broker.start_again();
    publish(&broker, "last");
    worker.line_with("finished last");
    let runs = worker
        .output()
        .iter()
        .filter(|line| *line == "started prefetched");
    assert_eq!(runs.count(), 1, "{:?}", worker.output());
    expect_empty(&broker);
}

fn publish(broker: &Daemon, job: &str) {
    let mut publisher = broker.client("publisher");
    publisher.publish("jobs/a", job.as_bytes(), Qos::AtLeastOnce);
}

/// Waits until all jobs are acknowledged, and returns the status of the queue.
fn expect_empty(broker: &Daemon) -> Value {
    let status = || {
        let (_, text) = broker.http("GET", "/api/v1/queues/jobs", "");
        serde_json::from_str::<Value>(&text).expect("JSON")
    };
    let queue = Wait::seconds(30).matching(status, |queue| queue["messages"] == 0);
    assert_eq!(queue["dead_letters"], 0);
    queue
}
