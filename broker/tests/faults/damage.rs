//! Damaged data directories: the broker reports the file, the position and the fix.

use std::path::PathBuf;
use std::process::Command;

use dunlin_codec::{Qos, Version};
use dunlin_testkit::{Client, Daemon, Wait, binary};

/// Name of the first log file in a data directory.
const FIRST: &str = "0000000000000001.log";
const SECOND: &str = "0000000000000002.log";

/// Stores retained messages with these payloads in a broker, kills it, and returns it.
fn stored(payloads: &[Vec<u8>]) -> Daemon {
    let mut daemon = Daemon::with("sys.interval = \"0s\"\n");
    let mut client = daemon.client("one");
    for (number, payload) in payloads.iter().enumerate() {
        client.publish_retained(&topic(number), payload, Qos::AtLeastOnce);
    }
    daemon.crash();
    daemon
}

fn small_store() -> Daemon {
    let payloads: Vec<_> = (0..10).map(payload).collect();
    stored(&payloads)
}

/// Stores enough messages to fill more than one 16 MiB file.
fn large_store() -> Daemon {
    let payloads = vec![vec![b'x'; 900_000]; 20];
    stored(&payloads)
}

fn topic(number: usize) -> String {
    format!("stored/{number}")
}

fn payload(number: usize) -> Vec<u8> {
    format!("the {number}. of all").into_bytes()
}

fn segment(daemon: &Daemon, name: &str) -> PathBuf {
    daemon.file("dunlin-data").join(name)
}

/// Changes the content of a log file in the broker's data directory.
fn change(daemon: &Daemon, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let path = segment(daemon, name);
    let mut bytes = std::fs::read(&path).expect("a file");
    change(&mut bytes);
    std::fs::write(&path, bytes).expect("a file");
}

/// Returns the position at which `wanted` first occurs in `bytes`.
fn find(bytes: &[u8], wanted: &[u8]) -> usize {
    let mut places = bytes.windows(wanted.len());
    places
        .position(|window| window == wanted)
        .expect("it is there")
}

/// Starts the broker, which must fail, and returns its error message. Checks that `dunlin store check` reports the same
/// error.
fn refused(daemon: &mut Daemon) -> String {
    daemon.launch_again();
    let (code, said) = daemon.last_words();
    assert_eq!(code, Some(1), "{said}");
    let check = Command::new(binary())
        .args(["store", "check"])
        .arg(daemon.file("dunlin-data"))
        .output()
        .expect("a process");
    let checked = String::from_utf8(check.stderr).expect("text");
    let what = said.rsplit_once("dunlin-data: ").expect("the directory").1;
    assert!(!check.status.success());
    assert!(checked.trim_end().ends_with(what), "{checked}\n{said}");
    what.to_owned()
}

fn advice(daemon: &Daemon) -> String {
    format!(
        "Run `dunlin store repair {}`",
        daemon.file("dunlin-data").display()
    )
}

/// Runs `dunlin store repair` without a terminal, and returns its output or its error.
fn repair(daemon: &Daemon, options: &[&str]) -> Result<String, String> {
    let mut command = Command::new(binary());
    command.args(["store", "repair"]).args(options);
    let output = command
        .arg(daemon.file("dunlin-data"))
        .output()
        .expect("a process");
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).expect("text"))
    } else {
        Err(String::from_utf8(output.stderr).expect("text"))
    }
}

fn reports_loss(daemon: &Daemon) -> bool {
    daemon
        .http("GET", "/api/v1/overview", "")
        .1
        .contains("data_lost")
}

#[test]
fn damage_in_the_middle_is_reported_and_repaired() {
    let mut daemon = small_store();
    let mut at = 0;
    change(&daemon, FIRST, |bytes| {
        at = find(bytes, &payload(4));
        bytes[at] ^= 1;
    });
    let said = refused(&mut daemon);
    let rest = said.strip_prefix(&format!("{FIRST} is damaged at byte "));
    let (offset, rest) = rest.and_then(|rest| rest.split_once(':')).expect(&said);
    // The error message contains the position of the batch with the damaged byte, which starts shortly before that
    // byte.
    let offset: usize = offset.parse().expect("a number");
    assert!((at - 200..at).contains(&offset), "{at}: {said}");
    assert!(rest.contains(&advice(&daemon)), "{said}");

    let planned = repair(&daemon, &["--dry-run"]).expect("a report");
    assert!(
        planned.contains(FIRST) && planned.contains("retained messages: 9"),
        "{planned}"
    );
    assert_eq!(refused(&mut daemon), said);
    repair(&daemon, &[]).expect("a repair");
    assert!(segment(&daemon, "damaged/repair-1").join(FIRST).exists());
    assert!(repair(&daemon, &[]).expect("a report").contains("intact"));
    daemon.start_again();
    assert_eq!(daemon.metric("retained_messages"), 9);
    assert!(repair(&daemon, &[]).expect_err("a lock").contains("in use"));
}

#[test]
fn damage_in_an_earlier_segment_is_reported() {
    let mut daemon = large_store();
    change(&daemon, FIRST, |bytes| bytes[5_000_000] ^= 1);
    let said = refused(&mut daemon);
    assert!(
        said.starts_with(&format!("{FIRST} is damaged at byte ")),
        "{said}"
    );
    assert!(said.contains(&advice(&daemon)), "{said}");
}

#[test]
fn a_damaged_last_write_is_set_aside_and_reported() {
    let mut daemon = small_store();
    change(&daemon, FIRST, |bytes| {
        let at = find(bytes, &payload(9));
        bytes[at + 3..].fill(0);
    });
    daemon.start_again();
    assert!(daemon.has_logged("may be lost") && !daemon.has_logged("not acknowledged"));
    let kept = std::fs::read_dir(segment(&daemon, "damaged")).expect("a directory");
    assert!(
        kept.flatten()
            .any(|file| file.file_name().to_string_lossy().starts_with(FIRST))
    );
    let mut client = daemon.client("two");
    client.subscribe("stored/+", Qos::AtMostOnce);
    let mut found: Vec<_> = (0..9)
        .map(|_| client.receive().publish().topic.to_owned())
        .collect();
    found.sort();
    assert_eq!(found, (0..9).map(topic).collect::<Vec<_>>());
    client.ping();
    // New data replaces the write that was removed, so the following start has nothing to remove.
    client.publish_retained(&topic(9), b"again", Qos::AtLeastOnce);
    daemon.crash();
    daemon.start_again();
    assert!(!daemon.has_logged("may be lost"));
    Wait::seconds(30).until("the alarm outlasts a restart", || reports_loss(&daemon));
    std::fs::remove_file(segment(&daemon, "damaged/lost.txt")).expect("a file");
    Wait::seconds(30).until("the alarm ends", || !reports_loss(&daemon));
    let mut client = daemon.client("three");
    client.subscribe(&topic(9), Qos::AtMostOnce);
    client.expect_message(&topic(9), b"again");
}

#[test]
fn a_start_keeps_the_readable_changes_behind_damage_at_the_end() {
    // Without syncs, all messages count as the end of the log, like the parts of one large write.
    let mut daemon = Daemon::with("sys.interval = \"0s\"\ndurability = \"os\"\n");
    let mut client = daemon.client("one");
    for number in 0..10 {
        client.publish_retained(&topic(number), &payload(number), Qos::AtLeastOnce);
    }
    daemon.crash();
    change(&daemon, FIRST, |bytes| {
        let at = find(bytes, &payload(4));
        bytes[at] ^= 1;
    });
    daemon.start_again();
    assert_eq!(daemon.metric("retained_messages"), 9);
    Wait::seconds(30).until("the alarm", || reports_loss(&daemon));
}

#[test]
fn a_missing_segment_is_reported() {
    let mut daemon = large_store();
    assert!(segment(&daemon, SECOND).exists());
    std::fs::remove_file(segment(&daemon, FIRST)).expect("a file");
    let expected = format!("{FIRST} is missing. {}", advice(&daemon));
    let said = refused(&mut daemon);
    assert!(said.starts_with(&expected), "{said}");

    // A node must try its replicas first.
    std::fs::create_dir(segment(&daemon, "cluster")).expect("a directory");
    let said = repair(&daemon, &[]).expect_err("a refusal");
    assert!(
        said.contains("Start the node") && segment(&daemon, SECOND).exists(),
        "{said}"
    );
    repair(&daemon, &["--force"]).expect("a repair");
    assert!(!segment(&daemon, SECOND).exists());
}

#[test]
fn an_incomplete_last_write_is_removed() {
    let mut daemon = small_store();
    change(&daemon, FIRST, |bytes| bytes.extend(b"incomplete"));
    daemon.start_again();
    assert!(daemon.has_logged("were not acknowledged"));
    assert_eq!(daemon.metric("retained_messages"), 10);
    assert!(!segment(&daemon, "damaged").exists());
}

#[test]
fn an_automatic_repair_keeps_a_session_whose_first_records_are_lost() {
    let mut daemon = Daemon::with("auto_repair = true\n");
    let (mut client, _) = Client::resuming(&daemon, Version::Mqtt5, "pump");
    client.subscribe("stored/+", Qos::AtLeastOnce);
    drop(client);
    daemon
        .client("one")
        .publish_retained(&topic(0), &payload(0), Qos::AtLeastOnce);
    Wait::seconds(30).until("the session is copied", || {
        let copy = std::fs::read(segment(&daemon, "sessions.copy")).unwrap_or_default();
        String::from_utf8_lossy(&copy).contains("stored/+")
    });
    daemon.crash();
    change(&daemon, FIRST, |bytes| {
        let end = find(bytes, b"stored/+");
        bytes[..end].fill(0);
    });
    daemon.start_again();
    let (mut client, _) = Client::resuming(&daemon, Version::Mqtt5, "pump");
    client.expect_message(&topic(0), &payload(0));
    daemon
        .client("one")
        .publish_retained(&topic(1), &payload(1), Qos::AtLeastOnce);
    client.expect_message(&topic(1), &payload(1));
    Wait::seconds(30).until("the alarm", || reports_loss(&daemon));
}

#[test]
fn users_and_bans_are_healed_or_prevent_the_start() {
    for (file, route, body) in [
        (
            "access.json",
            "/api/v1/users",
            r#"{"name": "pump", "password": "the password"}"#,
        ),
        (
            "bans.json",
            "/api/v1/bans",
            r#"{"kind": "client", "value": "pump", "seconds": 3600}"#,
        ),
        (
            "access.json",
            "/api/v1/bans",
            r#"{"kind": "client", "value": "pump"}"#,
        ),
    ] {
        let mut daemon = Daemon::with("auto_repair = true\n");
        assert!(daemon.http("POST", route, body).0 < 300);
        let copy = format!("{file}.copy");
        Wait::seconds(30).until("the copy is written", || segment(&daemon, &copy).exists());
        daemon.crash();
        std::fs::remove_file(segment(&daemon, file)).expect("a file");
        daemon.start_again();
        assert!(daemon.http("GET", route, "").1.contains("pump"));

        daemon.crash();
        change(&daemon, file, Vec::clear);
        change(&daemon, &copy, Vec::clear);
        assert!(repair(&daemon, &[]).expect_err("no copy").contains(file));
        daemon.launch_again();
        let (code, said) = daemon.last_words();
        assert!(code == Some(1) && said.contains(file), "{said}");
    }
}

#[test]
fn a_newer_format_is_rejected_without_changes() {
    let mut daemon = small_store();
    change(&daemon, FIRST, |bytes| bytes[8] = 3);
    // With the old checksum, the version would count as damaged.
    change(&daemon, FIRST, |bytes| bytes[12] ^= 1);
    let expected = format!(
        "{FIRST} has format version 3, which this program doesn't know: start the newer \
         program that wrote it"
    );
    assert_eq!(refused(&mut daemon), expected);
    // The broker has not changed the log file: after the test restores its format version, the broker can read it
    // again.
    change(&daemon, FIRST, |bytes| bytes[8] = 1);
    change(&daemon, FIRST, |bytes| bytes[12] ^= 1);
    daemon.start_again();
    assert_eq!(daemon.metric("retained_messages"), 10);
}
