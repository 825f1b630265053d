//! PostgreSQL server of a test, and connectors that use it.

use std::fs;
use std::fs::File;
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Output};
use std::time::Duration;

use dunlin_sdk::{
    Connector, cases,
    connector::{Batch, Message, Outcome},
    mock,
};
use dunlin_testkit::Wait;
use postgres::Postgres;
use serde_json::{Value, json};
use tempfile::TempDir;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../.ci/servers/postgres");
const DEADLINE: Duration = Duration::from_secs(120);

pub struct Server {
    directory: TempDir,
    process: Option<Child>,
    pub port: u16,
}

impl Server {
    /// Starts a server, and connects the mocked network to it.
    pub fn start() -> Self {
        mock::real_clock();
        mock::tcp(|host, port| Ok(Box::new(TcpStream::connect((host, port))?)));
        let mut server = Server {
            directory: tempfile::tempdir().unwrap(),
            process: None,
            port: 0,
        };
        server.run();
        server
    }

    /// Kills the server and its sessions with SIGKILL, and starts it again on another port.
    pub fn crash(&mut self) {
        let mut process = self.process.take().unwrap();
        let children =
            fs::read_to_string(format!("/proc/{0}/task/{0}/children", process.id())).unwrap();
        signal("KILL", &format!("{} {children}", process.id()));
        process.wait().unwrap();
        self.run();
    }

    /// Runs SQL as the superuser, and returns the rows.
    pub fn sql(&self, sql: &str) -> String {
        let output = self.psql(sql);
        assert!(
            output.status.success(),
            "{sql}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout)
            .unwrap()
            .trim_end()
            .to_owned()
    }

    /// Runs SQL as the role of the connector.
    pub fn define(&self, sql: &str) {
        self.sql(&format!("SET ROLE dunlin; {sql}"));
    }

    pub fn wait_until(&self, condition: &str) {
        WAIT.until(condition, || {
            self.sql(&format!("SELECT {condition}")) == "t"
        });
    }

    pub fn connector(&self, statement: &str) -> Postgres {
        self.connector_with(statement, &json!({}))
    }

    pub fn connector_with(&self, statement: &str, options: &Value) -> Postgres {
        let mut config = json!({
            "hosts": [format!("127.0.0.1:{}", self.port)], "user": "dunlin", "password": "dunlin", "database": "dunlin",
            "tls": false, "timeout_ms": 60_000, "statement": statement,
        });
        config
            .as_object_mut()
            .unwrap()
            .extend(options.as_object().unwrap().clone());
        cases::configure(&config.to_string()).unwrap()
    }

    /// Starts the process. Tries another port if a different process has taken the chosen one.
    fn run(&mut self) {
        let log = self.directory.path().join("log");
        for _ in 0..5 {
            self.port = TcpListener::bind("127.0.0.1:0")
                .unwrap()
                .local_addr()
                .unwrap()
                .port();
            let mut command = Command::new(SCRIPT);
            command
                .arg(self.directory.path())
                .arg(self.port.to_string());
            // Killing processes doesn't lose the page cache, so the tests don't need fsync.
            command.args(["-c", "fsync=off", "-c", "shared_buffers=16MB"]);
            self.process = Some(command.stderr(File::create(&log).unwrap()).spawn().unwrap());
            let mut has_exited = false;
            WAIT.until("the server to start", || {
                has_exited = self.process.as_mut().unwrap().try_wait().unwrap().is_some();
                has_exited || self.psql("SELECT 1").status.success()
            });
            if !has_exited {
                return;
            }
            self.process = None;
        }
        panic!(
            "cannot start PostgreSQL: {}",
            fs::read_to_string(log).unwrap()
        );
    }

    fn psql(&self, sql: &str) -> Output {
        let mut command = Command::new("psql");
        command
            .env("PGTZ", "UTC")
            .env("PGCLIENTENCODING", "UTF8")
            .arg("-h")
            .arg(self.directory.path());
        command.args([
            "-p",
            &self.port.to_string(),
            "-U",
            "postgres",
            "-d",
            "dunlin",
            "-XAtq",
            "-c",
            sql,
        ]);
        command.output().expect("psql is missing: run .ci/setup")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            // Unlike SIGKILL, this lets the server release its shared memory.
            signal("QUIT", &process.id().to_string());
            process.wait().unwrap();
        }
    }
}

/// Returns a batch with the topic `sensors/hall`.
pub fn batch<P: Into<Vec<u8>>>(payloads: impl IntoIterator<Item = P>) -> Batch {
    Batch::new(payloads.into_iter().map(|payload| Message {
        timestamp_ms: 1_767_225_600_123,
        ..Message::new("sensors/hall", payload)
    }))
}

/// Delivers a batch, and prepares it for the next attempt like the broker.
pub fn attempt(connector: &mut Postgres, batch: &mut Batch) -> Result<Vec<Outcome>, String> {
    let result = connector.deliver(batch);
    batch.attempt += 1;
    if let Ok(outcomes) = &result {
        let settled = outcomes
            .iter()
            .take_while(|outcome| !matches!(outcome, Outcome::Retry(_)));
        batch.settled = (0..).take(settled.count()).collect();
    }
    result
}

/// Checks outcomes against `done` or a part of the reason for the rejection.
#[track_caller]
pub fn assert_outcomes(outcomes: Result<Vec<Outcome>, String>, expected: &[&str]) {
    let outcomes = outcomes.unwrap();
    assert_eq!(outcomes.len(), expected.len());
    for (index, (outcome, &expected)) in outcomes.iter().zip(expected).enumerate() {
        match outcome {
            Outcome::Done if expected == "done" => {}
            Outcome::Rejected(reason) if expected != "done" && reason.contains(expected) => {}
            _ => panic!("message {index}: expected {expected}, got {outcome:?}"),
        }
    }
}

#[track_caller]
pub fn assert_retry(outcomes: Result<Vec<Outcome>, String>, expected: &str) {
    let reason = outcomes.unwrap_err();
    assert!(
        reason.contains(expected),
        "expected {expected}, got {reason}"
    );
}

pub const WAIT: Wait = Wait::up_to(DEADLINE).every_ms(50);

/// Sends a signal to processes, some of which may have ended.
fn signal(name: &str, processes: &str) {
    Command::new("sh")
        .args(["-c", &format!("kill -{name} {processes}")])
        .output()
        .unwrap();
}
