//! `dunlin queues`, `dunlin streams` and `dunlin sub --since`.

use std::process::Command;

use dunlin_testkit::managed::get;
use dunlin_testkit::{Daemon, Program, binary, free_port};
use serde_json::json;

use super::{expect_field, fill_dead_letters, publish};
use crate::commands::dunlin;

/// Runs a command, and checks whether it succeeds and that its output has all `parts`.
#[track_caller]
pub fn expect(daemon: &Daemon, line: &str, succeeds: bool, parts: &[&str]) {
    let (is_success, output) = dunlin(daemon, &Vec::from_iter(line.split(' ')));
    let has_parts = parts.iter().all(|part| output.contains(part));
    assert!(is_success == succeeds && has_parts, "{line}: {output}");
}

/// Starts `dunlin sub`, which finds the HTTP API by its configuration.
fn sub(daemon: &Daemon, line: &str) -> Program {
    let mut command = Command::new(binary());
    let port = daemon.listener(0).port().to_string();
    command
        .args(["sub", "-h", "127.0.0.1", "-p", &port])
        .args(line.split(' '));
    Program::start(command.env("DUNLIN__ADMIN__ADDRESS", daemon.admin().to_string()))
}

#[test]
fn sub_takes_only_the_jobs_that_it_prints() {
    let daemon = Daemon::with("");
    let add = "queues add jobs --topic jobs/# --max-deliveries 1";
    expect(&daemon, add, true, &[]);
    publish(&daemon, "jobs/1", &["1", "2", "3", "4"]);
    for (options, part) in [("-q 0", "allow_qos0"), ("-T jobs/1", "without printing")] {
        let error = sub(&daemon, &format!("-t $queue/jobs {options}")).fail();
        assert!(error.contains(part), "{error}");
    }
    for (filter, job, left) in [("$queue/jobs", "1", 3), ("$share/jobs/jobs/#", "2", 2)] {
        assert_eq!(sub(&daemon, &format!("-t {filter} -C 1")).succeed(), [job]);
        expect_field(&daemon, "queues/jobs", "workers", json!([]));
        let queue = expect_field(&daemon, "queues/jobs", "messages", left);
        assert_eq!(queue["retried"], 0);
        assert_eq!(queue["dead_letters"], 0);
    }
}

#[test]
fn operators_manage_queues() {
    let daemon = Daemon::with("");
    expect(&daemon, "queues list", true, &["dunlin queues add"]);
    let add = "queues add jobs --topic jobs/# --key topic";
    expect(&daemon, add, true, &["Queue jobs created", "$queue/jobs"]);
    publish(&daemon, "jobs/1", &["1", "2"]);
    expect(&daemon, add, true, &["exists already"]);
    expect(
        &daemon,
        "queues add jobs -t other",
        false,
        &["dunlin queues set jobs"],
    );
    expect(
        &daemon,
        "queues add jobs -t a --max-age soon",
        false,
        &["`max_age`: needs a duration"],
    );
    expect(
        &daemon,
        &format!("{add} --max-bytes 2MiB --replace"),
        true,
        &["Queue jobs changed", "max_bytes: unlimited -> 2 MiB"],
    );
    expect(
        &daemon,
        "queues list",
        true,
        &["running", " of 2 MiB", "jobs/#"],
    );
    expect(
        &daemon,
        "queues show jobs",
        true,
        &["messages         2", "key              topic", "No workers"],
    );
    expect(
        &daemon,
        "queues purge jobs",
        true,
        &["2 queued messages deleted"],
    );
    expect(
        &daemon,
        "queues delete jobs",
        true,
        &["deleted with 0 messages"],
    );
    expect(
        &daemon,
        "queues show jobs",
        false,
        &["no queue is called jobs"],
    );
}

#[test]
fn operators_handle_dead_letters() {
    let daemon = Daemon::with("");
    let mut worker = fill_dead_letters(&daemon, &["poison", "other"]);
    let page = get(&daemon, "queues/jobs/dead-letters");
    let id = page["dead_letters"][0]["id"].as_str().expect("an ID");
    expect(
        &daemon,
        "queues dead-letters jobs --limit 1",
        true,
        &[id, "poison", "More follow"],
    );
    expect(
        &daemon,
        &format!("queues discard jobs {id}"),
        true,
        &["1 dead letter deleted"],
    );
    expect(
        &daemon,
        &format!("queues retry jobs {id}"),
        false,
        &["1 dead letter not found"],
    );
    expect(
        &daemon,
        "queues retry jobs --all",
        true,
        &["1 dead letter sent again"],
    );
    worker.expect_message("jobs/1", b"other");
}

#[test]
fn sub_finds_the_stream_and_continues_after_a_restart() {
    let listener = format!("[[listeners]]\naddress = \"127.0.0.1:{}\"\n", free_port());
    let mut daemon = Daemon::start(&listener);
    let add = "streams add history --topic sensors/# --max-age 1d";
    expect(&daemon, add, true, &["Stream history created"]);
    publish(&daemon, "sensors/a", &["old"]);
    publish(&daemon, "sensors/b", &["unwanted"]);
    expect(&daemon, "streams list", true, &["history", "sensors/#"]);
    assert_eq!(
        sub(&daemon, "--stream history --since last -V 311 -C 2").succeed(),
        ["old", "unwanted"]
    );
    let error = sub(&daemon, "--since 1h -t #").fail();
    assert!(
        error.contains("dunlin streams add NAME --topic '#'"),
        "{error}"
    );
    let error = sub(
        &daemon,
        &format!("--since 1h -t sensors/a -p {}", free_port()),
    )
    .fail();
    assert!(
        error.contains("doesn't listen on port") && error.contains("--stream"),
        "{error}"
    );

    let mut reader = sub(&daemon, "--since 1h -t sensors/a -C 2");
    reader.line_with("old");
    expect(
        &daemon,
        "streams show history",
        true,
        &["max_age         1d", "sensors/a"],
    );
    daemon.crash();
    daemon.start_again();
    publish(&daemon, "sensors/a", &["new"]);
    let mut printed = reader.succeed();
    printed.retain(|line| ["old", "new"].contains(&line.as_str()));
    assert_eq!(printed, ["old", "new"]);
    expect(
        &daemon,
        "streams delete history",
        true,
        &["deleted with 3 messages"],
    );
}
