//! Search, tree levels, rates and recent values of topics, in the API and in `dunlin topics`.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, LISTENER, Wait, binary};
use serde_json::{Value, json};

const MEMORY: &str = "store = \"memory\"\n";

fn get(daemon: &Daemon, path: &str) -> Value {
    let (status, text) = daemon.http("GET", &format!("/api/v1/topics/{path}"), "");
    assert_eq!(status, 200, "{path}: {text}");
    super::json(&text)
}

/// Repeats a request until its response meets a condition. Workers pass on their samples with a delay.
fn get_when(daemon: &Daemon, path: &str, is_ready: impl Fn(&Value) -> bool) -> Value {
    Wait::seconds(20).ok(|| {
        let answer = get(daemon, path);
        if is_ready(&answer) {
            return Ok(answer);
        }
        Err(format!("{path}: {answer}"))
    })
}

/// Returns one field of all entries of a list.
fn column(list: &Value, field: &str) -> Value {
    let entries = list.as_array().expect("a list").iter();
    entries.map(|entry| entry[field].clone()).collect()
}

fn dunlin(daemon: &Daemon, arguments: &[&str]) -> String {
    let mut command = Command::new(binary());
    let admin = daemon.admin().to_string();
    let output = command.args(arguments).args(["--admin", &admin]).output();
    let output = output.expect("a process");
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn search_and_tree_cover_all_retained_topics() {
    let daemon = Daemon::with(MEMORY);
    let mut client = daemon.client("plant");
    for number in 0..3000 {
        let topic = format!("factory/hall{}/sensor{}", number / 300, number % 300);
        client.publish_retained(&topic, b"running", Qos::AtMostOnce);
    }
    client.publish_retained("factory", b"open", Qos::AtLeastOnce);
    let found = get(&daemon, "list?search=HALL7&limit=2");
    assert_eq!(found["total"], 300);
    let first = json!(["factory/hall7/sensor0", "factory/hall7/sensor1"]);
    assert_eq!(column(&found["topics"], "topic"), first);
    assert_eq!(found["topics"][0]["value"]["payload"], "running");
    assert_eq!(get(&daemon, "list?filter=%2B/%2B/sensor5")["total"], 10);
    assert_eq!(get(&daemon, "list?search=hall77")["total"], 0);
    let root = get(&daemon, "tree");
    assert_eq!(root["total_topics"], 3001);
    assert_eq!(column(&root["topics"], "subtopics"), json!([3000]));
    assert_eq!(root["topics"][0]["value"]["payload"], "open");
    let halls = get(&daemon, "tree?prefix=factory/&after=factory/hall7");
    assert_eq!(
        (&halls["total"], &halls["next"]),
        (&json!(10), &json!(null))
    );
    assert_eq!(column(&halls["topics"], "subtopics"), json!([300, 300]));
    for bad in ["tree?prefix=a/%23", "list?sort=colour", "values"] {
        let path = format!("/api/v1/topics/{bad}");
        assert_eq!(daemon.http("GET", &path, "").0, 400, "{bad}");
    }
    let listed = dunlin(&daemon, &["topics", "--limit", "1500"]);
    assert!(listed.contains("1,500 of 3,001 shown"), "{listed}");
    let level = dunlin(&daemon, &["topics", "--tree", "factory"]);
    assert!(level.contains("factory/hall9/ (300 topics)"), "{level}");
    let found = dunlin(&daemon, &["topics", "--search", "hall7", "--json"]);
    assert_eq!(super::json(&found)["total"], 300);
}

#[test]
fn the_busiest_topics_come_first() {
    let daemon = Daemon::with(MEMORY);
    let mut clients = ["camera", "counter", "door"].map(|id| daemon.client(id));
    for _ in 0..20 {
        clients[0].publish("home/camera", &[0; 9000], Qos::AtMostOnce);
    }
    for _ in 0..5000 {
        clients[1].publish("home/counter", b"1", Qos::AtMostOnce);
    }
    clients[1].ping();
    clients[2].publish("home/a-door", b"open", Qos::AtLeastOnce);
    let busiest = get_when(&daemon, "list?sort=messages", |answer| {
        let rate = answer["topics"][0]["messages_per_second"].as_f64();
        answer["total"] == 3 && rate.is_some_and(|rate| (400.0..600.0).contains(&rate))
    });
    assert_eq!(busiest["topics"][0]["topic"], "home/counter");
    get_when(&daemon, "tree?prefix=home&sort=bytes", |answer| {
        column(&answer["topics"], "topic") == json!(["home/camera", "home/counter", "home/a-door"])
    });
    let listed = dunlin(&daemon, &["topics", "--sort", "bytes", "--limit", "1"]);
    assert!(listed.contains("(9,000 bytes, binary)"), "{listed}");
}

#[test]
fn recent_values_name_their_publishers_and_omit_refused_messages() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("acl"), "topic readwrite level\n").expect("a file");
    let settings = format!("{MEMORY}access.acl_file = \"acl\"\n{LISTENER}");
    let daemon = Daemon::prepared(directory, &settings);
    let body = r#"{"topic": "level", "payload": "1.10", "retain": true}"#;
    assert_eq!(daemon.http("POST", "/api/v1/publish", body).0, 200);
    let mut client = daemon.client("pump");
    client.publish("denied", b"secret", Qos::AtMostOnce);
    client.publish("level", b"9007199254740993", Qos::AtLeastOnce);
    let answer = get_when(&daemon, "values?topic=level", |answer| {
        column(&answer["values"], "payload") == json!(["9007199254740993", "1.10"])
    });
    let publishers = column(&answer["values"], "client_id");
    assert_eq!(publishers, json!(["pump", null]));
    let number = json!([{ "field": "payload", "value": 1.1, "text": "1.10" }]);
    assert_eq!(answer["values"][1]["numbers"], number);
    assert_eq!(answer["retained"]["payload"], "1.10");
    assert_eq!(
        column(&get(&daemon, "list")["topics"], "topic"),
        json!(["level"])
    );
    let output = dunlin(&daemon, &["topic", "level"]);
    for part in ["Retained: 1.10", "pump", "9007199254740993"] {
        assert!(output.contains(part), "{output}");
    }
}

#[test]
fn the_history_is_bounded_and_a_reload_disables_it() {
    let settings = |size: &str| {
        format!("{MEMORY}admin.address = \"127.0.0.1:0\"\nadmin.topic_history_bytes = {size}\n")
    };
    let mut daemon = Daemon::with(&settings("\"4 KiB\""));
    let mut client = daemon.client("one");
    client.publish_retained("kept", b"x", Qos::AtLeastOnce);
    for number in 0..30 {
        client.publish(&format!("reply/{number}"), b"x", Qos::AtLeastOnce);
    }
    daemon.expect_log("topic history is full (admin.topic_history_bytes)");
    let full = get(&daemon, "list");
    assert!(full["history_full"] == true && full["total"].as_u64() < Some(15));
    daemon.configure(&(settings("0") + LISTENER));
    assert_eq!(daemon.http("POST", "/api/v1/reload", "").0, 200);
    let disabled = get(&daemon, "list");
    assert_eq!(disabled["history_enabled"], false);
    assert_eq!(column(&disabled["topics"], "topic"), json!(["kept"]));
}

#[test]
fn the_live_view_fits_the_terminal_and_ends_with_q() {
    let daemon = Daemon::with(MEMORY);
    let admin = daemon.admin();
    // `script` runs a command in a terminal of its own.
    let command = format!(
        "stty cols 40 rows 6; timeout --foreground 60 '{}' topics --admin {admin} && stty -a",
        binary()
    );
    let mut script = Command::new("script");
    let script = script.args(["-qec", &command, "/dev/null"]);
    let script = script.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut script = script.spawn().expect("`script` of util-linux");
    let mut keyboard = script.stdin.take().expect("a pipe");
    let output = BufReader::new(script.stdout.take().expect("a pipe"));
    let mut lines = output.lines().map_while(Result::ok);
    let mut client = daemon.client("one");
    let mut page = Vec::new();
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            while page.len() < 5 {
                page.clear();
                for line in lines.by_ref() {
                    page.push(line);
                    if page[page.len() - 1].contains("Press q to quit") {
                        break;
                    }
                }
                assert!(!page.is_empty(), "the command has ended");
            }
        });
        while !reader.is_finished() {
            for number in 0..10 {
                client.publish(&format!("a/{number}"), &[b'x'; 300], Qos::AtLeastOnce);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    });
    assert!(page.len() == 5 && page[0].contains("TOPIC"), "{page:?}");
    assert!(page[1].len() == 40 && page[1].ends_with("x..."), "{page:?}");
    keyboard.write_all(b"q").expect("a terminal");
    let rest: String = lines.collect();
    assert!(script.wait().expect("a status").success(), "{rest}");
    assert!(
        rest.contains("icanon") && !rest.contains("-icanon"),
        "{rest}"
    );
}
