//! Tests with real InfluxDB and VictoriaMetrics servers, which `.ci/setup` installs.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::cell::Cell;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command};
use std::rc::Rc;
use std::time::Duration;
use std::{fs, io};

use dunlin_sdk::{
    Connector, cases, clock,
    connector::{Batch, Direction, Message, Outcome},
    http::{self, Request, Response},
    mock,
};
use dunlin_testkit::Wait;
use influx::Influx;
use serde_json::{Value, json};
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(120);

/// Texts that could end a name, a value or a line.
const AWKWARD: [&str; 9] = [
    "a b",
    "a,b=c",
    "\"",
    "a\" x=1",
    "#a",
    "a\\b",
    "ä€",
    "a=\"b\",c",
    "'",
];

struct Server {
    process: Child,
    port: u16,
    directory: TempDir,
}

impl Server {
    /// Starts a server, and tries another port if a parallel test has taken the free one.
    fn start(name: &str, variables: &[(&str, &str)]) -> Server {
        mock::real_clock();
        mock::http(|request| {
            forward(request).map_err(|error| http::Error::Failed(error.to_string()))
        });
        let script = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../../.ci/servers")
            .join(name);
        let mut log = String::new();
        for _ in 0..5 {
            let directory = tempfile::tempdir().unwrap();
            let port = TcpListener::bind("127.0.0.1:0")
                .unwrap()
                .local_addr()
                .unwrap()
                .port();
            let output = File::create(directory.path().join("log")).unwrap();
            let process = Command::new(&script)
                .arg(directory.path().join("server"))
                .arg(port.to_string())
                .envs(variables.iter().copied())
                .stdout(output.try_clone().unwrap())
                .stderr(output)
                .spawn()
                .unwrap();
            let mut server = Server {
                process,
                port,
                directory,
            };
            let running = WAIT.some("the server", || match server.process.try_wait().unwrap() {
                Some(_) => Some(false),
                None => Request::get(server.url("/ping"))
                    .send()
                    .ok()
                    .filter(|response| response.status == 204)
                    .map(|_| true),
            });
            if running {
                return server;
            }
            log = fs::read_to_string(server.directory.path().join("log")).unwrap();
        }
        panic!("cannot start {name}; run .ci/setup\n{log}");
    }

    fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.port)
    }

    fn connector(&self, path: &str, mut config: Value) -> Influx {
        config["url"] = self.url(path).into();
        config["timeout_ms"] = 30_000.into();
        let mut influx: Influx = cases::configure(&config.to_string()).unwrap();
        influx.open("test", Direction::Send).unwrap();
        influx
    }

    /// Runs an InfluxQL statement and returns its rows.
    fn query(&self, statement: &str) -> Value {
        let url = self.url("/query?db=d&u=admin&p=secret&epoch=ns");
        let form = format!("q={}", statement.replace(' ', "+"));
        let response = Request::post(url, "application/x-www-form-urlencoded", form)
            .send()
            .unwrap();
        let json: Value = serde_json::from_slice(&response.body).unwrap();
        assert!(
            response.status == 200 && json["results"][0]["error"].is_null(),
            "{json}"
        );
        json["results"][0]["series"][0]["values"].clone()
    }

    /// Waits for a number of samples in VictoriaMetrics, and returns their names, tags and values.
    fn samples(&self, count: usize) -> Vec<String> {
        WAIT.some("the server", || {
            Request::get(self.url("/internal/force_flush"))
                .send()
                .unwrap();
            let export = Request::get(self.url("/api/v1/export?match=%7B__name__!%3D%22%22%7D"));
            let mut samples = Vec::new();
            for line in String::from_utf8(export.send().unwrap().body)
                .unwrap()
                .lines()
            {
                let series: Value = serde_json::from_str(line).unwrap();
                for value in series["values"].as_array().unwrap() {
                    samples.push(json!([series["metric"], value]).to_string());
                }
            }
            samples.sort();
            (samples.len() >= count).then_some(samples)
        })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

const WAIT: Wait = Wait::up_to(DEADLINE).every_ms(50);

/// Sends a request with HTTP/1.0, whose responses aren't chunked.
fn forward(request: &Request) -> io::Result<Response> {
    let target = request.url.strip_prefix("http://").unwrap();
    let (address, path) = target.split_at(target.find('/').unwrap());
    let mut head = format!(
        "{} {path} HTTP/1.0\r\ncontent-length: {}\r\n",
        request.method,
        request.body.len()
    );
    for (name, value) in &request.headers {
        head.extend([name, ": ", value, "\r\n"]);
    }
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    // A server that refuses a request may answer and close the connection without reading all of it.
    let written = stream.write_all(&[head.as_bytes(), b"\r\n", &request.body].concat());
    let mut response = Vec::new();
    let read = stream.read_to_end(&mut response);
    let response = String::from_utf8_lossy(&response);
    let Some((head, body)) = response.split_once("\r\n\r\n") else {
        written.and(read)?;
        return Err(io::ErrorKind::UnexpectedEof.into());
    };
    Ok(Response::new(head[9..12].parse().unwrap(), body))
}

/// Creates a batch whose messages all have the same time.
fn batch<P: ToString>(timestamp_ms: u64, payloads: impl IntoIterator<Item = P>) -> Batch {
    let message = |payload: P| Message {
        timestamp_ms,
        ..Message::new("t", payload.to_string())
    };
    Batch::new(payloads.into_iter().map(message))
}

fn now_ms() -> u64 {
    clock::wall().as_millis().try_into().unwrap()
}

fn assert_done(influx: &mut Influx, batch: &Batch) {
    assert_eq!(influx.deliver(batch).unwrap(), batch.all_done());
}

fn assert_retry(influx: &mut Influx, expected: &str) {
    let outcomes = influx.deliver(&batch(now_ms(), [1])).unwrap();
    assert!(
        matches!(&outcomes[0], Outcome::Retry(reason) if reason.contains(expected)),
        "{outcomes:?}"
    );
}

/// Returns the indexes of the rejected messages. All others must be done.
fn rejected(influx: &mut Influx, batch: &Batch, expected: &str) -> Vec<usize> {
    let outcomes = influx.deliver(batch).unwrap().into_iter().enumerate();
    let rejected = outcomes.filter_map(|(index, outcome)| match outcome {
        Outcome::Done => None,
        Outcome::Rejected(reason) if reason.contains(expected) => Some(index),
        other => panic!("message {index}: {other:?}"),
    });
    rejected.collect()
}

#[test]
fn influxdb_stores_each_message_once() {
    let server = Server::start("influxdb", &[("INFLUXDB_HTTP_MAX_BODY_SIZE", "4000")]);
    server.query("CREATE DATABASE d");
    let (mut influx, now) = (server.connector("", json!({"database": "d"})), now_ms());

    // These requests are too large. Delivering them twice stands for a lost response.
    for batch in [batch(now, 0..200), batch(now, 200..400)] {
        assert_done(&mut influx, &batch);
        assert_done(&mut influx, &batch);
    }
    let conflicts = batch(now, ["400", "\"x\"", "401", "402.0", "true", "403"]);
    assert_done(&mut influx, &conflicts);
    let large = batch(now, [json!({"s": "x".repeat(4000)}), json!(404)]);
    assert_eq!(rejected(&mut influx, &large, "413"), [0]);

    let rows = server.query("SELECT value FROM mqtt");
    let values: Vec<_> = rows
        .as_array()
        .unwrap()
        .iter()
        .map(|row| row[1].clone())
        .collect();
    assert_eq!(values, (0..405).map(Value::from).collect::<Vec<_>>());
    assert_eq!(rows[404][0].as_u64().unwrap() / 1_000_000, now);

    assert_eq!(server.query("SELECT value_string FROM mqtt")[0][1], "x");
    assert_eq!(server.query("SELECT value_boolean FROM mqtt")[0][1], true);
}

#[test]
fn influxdb_refuses_many_points_in_few_requests() {
    let server = Server::start("influxdb", &[]);
    server.query("CREATE DATABASE d WITH DURATION 30d SHARD DURATION 1d");
    let requests = Rc::new(Cell::new(0));
    let counter = requests.clone();
    mock::http(move |request| {
        counter.set(counter.get() + 1);
        Ok(forward(request).unwrap())
    });
    let every_tenth = |odd: &'static str| {
        batch(
            now_ms(),
            (0..1000).map(move |n| if n % 10 == 3 { odd } else { "1" }),
        )
    };
    let tenths = Vec::from_iter((3..1000).step_by(10));
    let count =
        |field: &str| server.query(&format!("SELECT count({field}) FROM mqtt"))[0][1].clone();

    let mut influx = server.connector("", json!({"database": "d"}));
    assert_done(&mut influx, &batch(now_ms(), ["[]"]));
    requests.set(0);
    assert_done(&mut influx, &every_tenth("true"));
    assert_eq!(requests.get(), 5);
    assert_eq!(
        [count("value"), count("value_float"), count("value_boolean")],
        [1, 900, 100]
    );

    let mut influx = server.connector("", json!({"database": "d", "fields": {"v": "{payload}"}}));
    assert_done(&mut influx, &batch(now_ms(), [1]));
    requests.set(0);
    assert_eq!(
        rejected(&mut influx, &every_tenth("true"), "type conflict"),
        tenths
    );
    assert_eq!(requests.take(), 3);

    let mut old = every_tenth("2");
    tenths
        .iter()
        .for_each(|&n| old.messages[n].timestamp_ms = 1);
    assert_eq!(rejected(&mut influx, &old, "retention policy"), tenths);
    assert_eq!(requests.take(), 3);
    assert_eq!(count("v"), 1801);

    // The first request for a measurement has the conflict within itself.
    let mut fresh = server.connector("", json!({"database": "d", "measurement": "fresh"}));
    assert_done(&mut fresh, &batch(now_ms(), ["[]", "12.5", "true"]));

    // The field has no type yet in an older shard.
    let mut shards = batch(now_ms(), [true; 4]);
    shards.messages[2].timestamp_ms -= 3 * 86_400_000;
    assert_eq!(rejected(&mut influx, &shards, "type conflict"), [0, 1, 3]);
}

#[test]
fn influxdb_stores_special_characters() {
    let server = Server::start("influxdb", &[]);
    server.query("CREATE DATABASE d");
    let config = json!({"database": "d", "tags": {"tag": "{payload.tag}"}});
    let mut influx = server.connector("", config);
    let large = "x".repeat(1_000_000);
    let strings = ["\\", "\\\"", "\0", "", &large].map(|text| ("t", text));
    let texts: Vec<_> = AWKWARD
        .map(|text| (text, text))
        .into_iter()
        .chain(strings)
        .chain([("t", "\"\nmqtt s=\"x")])
        .collect();
    assert_done(
        &mut influx,
        &batch(
            now_ms(),
            texts
                .iter()
                .map(|(tag, text)| json!({"tag": tag, "s": text})),
        ),
    );

    let rows = server.query("SELECT * FROM mqtt");
    let found = rows
        .as_array()
        .unwrap()
        .iter()
        .map(|row| json!(row.as_array().unwrap()[1..]));
    let expected = texts
        .iter()
        .map(|(tag, text)| json!([text.replace('\n', "\\n"), tag]));
    assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}

#[test]
fn errors_that_an_operator_can_fix_are_retried() {
    let server = Server::start("influxdb", &[("INFLUXDB_HTTP_AUTH_ENABLED", "true")]);
    server.query("CREATE USER admin WITH PASSWORD 'secret' WITH ALL PRIVILEGES");
    server.query("CREATE USER writer WITH PASSWORD 'w'");
    let login = |password| json!({"database": "d", "username": "writer", "password": password});
    assert_retry(&mut server.connector("", login("wrong")), "401");
    assert_retry(
        &mut server.connector("", json!({"username": "writer", "password": "w"})),
        "database is required",
    );
    let mut influx = server.connector("", login("w"));
    assert_retry(&mut influx, "404");
    server.query("CREATE DATABASE d");
    assert_retry(&mut influx, "403");
    server.query("GRANT WRITE ON d TO writer");
    assert_done(&mut influx, &batch(now_ms(), [1]));
}

#[test]
fn victoria_metrics_accepts_both_apis() {
    let server = Server::start("victoria-metrics", &[]);
    assert_retry(
        &mut server.connector("/wrong", json!({})),
        "unsupported path",
    );

    let config = json!({"measurement": "m{payload.tag}", "tags": {"tag": "{payload.tag}"}});
    let payloads =
        AWKWARD.map(|text| json!({"tag": text, "s": format!("{text}\\\ninjected x=1"), "v, =": 2}));
    assert_done(
        &mut server.connector("", config),
        &batch(now_ms(), payloads),
    );
    let mut influx = server.connector("", json!({"bucket": "b", "token": "t", "tags": {}}));
    assert_done(&mut influx, &batch(now_ms(), [1, 2]));
    let large = batch(now_ms(), [json!("x".repeat(1_000_000))]);
    assert_eq!(rejected(&mut influx, &large, "too long line"), [0]);

    let mut expected = [1, 2]
        .map(|value| json!([{"__name__": "mqtt_value"}, value]).to_string())
        .to_vec();
    for text in AWKWARD {
        for (field, value) in [("s", 0), ("v, =", 2)] {
            expected.push(
                json!([{"__name__": format!("m{text}_{field}"), "tag": text}, value]).to_string(),
            );
        }
    }
    expected.sort();
    assert_eq!(server.samples(expected.len()), expected);
}
