//! Damaged data directories: the broker reports the file, the position and the fix.

use std::path::PathBuf;
use std::process::Command;

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, binary};

/// Name of the first log file in a data directory.
const FIRST: &str = "0000000000000001.log";
const SECOND: &str = "0000000000000002.log";
/// End of each error message about damaged data.
const ADVICE: &str = "Restore the directory from a backup, or move it away to start with an empty \
                      one";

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

#[test]
fn damage_in_the_middle_is_reported_with_its_position() {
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
    assert!(rest.ends_with(ADVICE), "{said}");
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
    assert!(said.ends_with(ADVICE), "{said}");
}

#[test]
fn an_incomplete_last_write_is_removed() {
    let mut daemon = small_store();
    change(&daemon, FIRST, |bytes| {
        // Simulate a last write that reached the disk only in part.
        let at = find(bytes, &payload(9));
        bytes[at + 3..].fill(0);
    });
    daemon.start_again();
    assert!(
        daemon.has_logged("removed an incomplete write after a crash"),
        "it says so"
    );
    let mut client = daemon.client("two");
    client.subscribe("stored/+", Qos::AtMostOnce);
    let mut found: Vec<_> = (0..9)
        .map(|_| client.receive().publish().topic.to_owned())
        .collect();
    found.sort();
    assert_eq!(found, (0..9).map(topic).collect::<Vec<_>>());
    client.ping();
    // New data replaces the incomplete write that was removed, so the following start has nothing to remove.
    client.publish_retained(&topic(9), b"again", Qos::AtLeastOnce);
    daemon.crash();
    daemon.start_again();
    assert!(!daemon.has_logged("removed an incomplete write"));
    let mut client = daemon.client("three");
    client.subscribe(&topic(9), Qos::AtMostOnce);
    client.expect_message(&topic(9), b"again");
}

#[test]
fn a_missing_segment_is_reported() {
    let mut daemon = large_store();
    assert!(segment(&daemon, SECOND).exists());
    std::fs::remove_file(segment(&daemon, FIRST)).expect("a file");
    let expected = format!(
        "{FIRST} is missing: put it back, restore the directory from a backup, or move the \
         directory away to start with an empty one"
    );
    assert_eq!(refused(&mut daemon), expected);
}

#[test]
fn a_newer_format_is_rejected_without_changes() {
    let mut daemon = small_store();
    change(&daemon, FIRST, |bytes| bytes[8] = 3);
    let expected = format!(
        "{FIRST} has format version 3, and this program knows versions up to 2: start the newer \
         program that wrote it"
    );
    assert_eq!(refused(&mut daemon), expected);
    // The broker has not changed the log file: after the test restores its format version, the broker can read it
    // again.
    change(&daemon, FIRST, |bytes| bytes[8] = 1);
    daemon.start_again();
    assert_eq!(daemon.metric("retained_messages"), 10);
}
