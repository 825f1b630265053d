//! A running broker without replicas finds damage, replaces what it has in memory, and reports the rest.

use std::process::Command;

use dunlin_codec::Qos;
use dunlin_testkit::backlog::{drain, fill};
use dunlin_testkit::damage::{FileKind, damage_message, scrub, scrub_with};
use dunlin_testkit::{Client, Daemon, Wait, binary};

/// Starts a broker with this number of messages in a stream. About 130 of them stay in memory.
fn with_stream(settings: &str, messages: u32) -> Daemon {
    let stream = "limits.disk = \"16MiB\"\nstreams = [{ name = \"all\", topics = [\"t\"] }]\n";
    let daemon = Daemon::with(&format!("{settings}{stream}"));
    fill(&mut daemon.client("publisher"), 0..messages);
    daemon
}

fn reader(daemon: &Daemon) -> Client {
    let mut client = daemon.client("reader");
    client.subscribe("$stream/all@earliest", Qos::AtLeastOnce);
    client
}

#[test]
fn damaged_records_are_written_again_in_the_background() {
    let mut daemon = with_stream("scrub.interval = \"1s\"\n", 10);
    damage_message(&daemon.file("dunlin-data"), FileKind::Records, 5);
    daemon.expect_log("a damaged file was repaired or replaced");
    daemon.expect_metric("scrub_repaired_files_total", 1);
    daemon.crash();
    let (code, output) = scrub_with(&[&daemon.file("dunlin-data").to_string_lossy()]);
    assert_eq!(code, Some(0), "{output}");
    daemon.start_again();
    drain(&mut reader(&daemon), 0..10);
}

#[test]
fn a_lost_message_of_a_stream_is_reported_once() {
    let mut daemon = with_stream("", 300);
    let data = daemon.file("dunlin-data");
    let file = damage_message(&data, FileKind::Backlog, 200);
    let expect_damage = |(code, output): (Option<i32>, String)| {
        assert_eq!(code, Some(1), "{output}");
        assert!(output.contains(&format!("damaged   {file}")), "{output}");
    };
    expect_damage(scrub(&daemon));
    for _ in 0..2 {
        let mut client = reader(&daemon);
        drain(&mut client, 0..200);
        drain(&mut client, 201..300);
    }
    daemon.expect_log(&format!("in {file} are damaged"));
    Wait::seconds(30).until("both alarms", || {
        let (_, alarms) = daemon.http("GET", "/api/v1/alarms?state=active", "");
        alarms.contains("store_damaged") && alarms.contains("messages_damaged")
    });
    assert_eq!(daemon.metric("messages_dropped_damaged_total"), 1);
    assert_eq!(daemon.metric("scrub_damaged_files"), 1);
    daemon.crash();
    expect_damage(scrub_with(&[&data.to_string_lossy()]));
}

#[test]
fn a_backup_of_a_damaged_backlog_has_all_readable_messages() {
    let mut daemon = with_stream("", 300);
    let data = daemon.file("dunlin-data");
    damage_message(&data, FileKind::Backlog, 200);
    let directory = daemon.file("");
    let run = |arguments: &[&str]| {
        let mut command = Command::new(binary());
        let output = command.args(arguments).current_dir(&directory).output();
        let output = output.expect("a process");
        output
            .status
            .success()
            .then_some(())
            .ok_or(format!("{output:?}"))
    };
    let admin = daemon.admin().to_string();
    // The first attempt finds the damage.
    Wait::seconds(30)
        .every_ms(500)
        .ok(|| run(&["backup", "saved", "--admin", &admin]));
    daemon.crash();
    std::fs::remove_dir_all(data).expect("a directory");
    run(&["restore", "saved", "--data-dir", "dunlin-data"]).expect("a restore");
    daemon.start_again();
    let mut client = reader(&daemon);
    drain(&mut client, 0..200);
    drain(&mut client, 201..300);
}

#[test]
fn a_file_that_cannot_be_checked_raises_an_alarm() {
    let daemon = with_stream("", 1);
    let expect_alarm = |is_raised: bool| {
        Wait::seconds(30).until("the alarm follows the last scrub", || {
            let (_, overview) = daemon.http("GET", "/api/v1/overview", "");
            overview.contains("scrub_failing") == is_raised
        });
    };
    let copy = daemon.file("dunlin-data/access.json.copy");
    std::fs::write(&copy, "damaged").expect("a file");
    let (code, output) = scrub(&daemon);
    assert_eq!(code, Some(1), "{output}");
    assert!(daemon.metric("scrub_errors_total") > 0);
    expect_alarm(true);

    std::fs::remove_file(copy).expect("a file");
    let (code, output) = scrub(&daemon);
    assert_eq!(code, Some(0), "{output}");
    assert!(daemon.metric("scrub_last_timestamp_seconds") > 0);
    expect_alarm(false);
}

#[test]
fn only_the_first_scrub_exceeds_the_rate() {
    let mut daemon = with_stream("scrub.rate = \"1KiB\"\n", 300);
    daemon.crash();
    daemon.start_again();
    daemon.expect_metric("scrub_passes_total", 1);
    let bytes = daemon.metric("scrub_bytes_total");
    assert!(bytes > 4_000_000, "{bytes}");
    assert_eq!(daemon.http("POST", "/api/v1/store/scrub", "").0, 200);
    daemon.expect_metric_at_least("scrub_bytes_total", bytes + 1);
    drain(&mut reader(&daemon), 0..300);
    assert!(daemon.metric("scrub_bytes_total") < 2 * bytes);
    assert_eq!(daemon.metric("scrub_running"), 1);
}
