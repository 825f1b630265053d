//! Starts, positions and retention of a stream.

use std::process::Command;
use std::thread;
use std::time::Duration;

use dunlin_codec::{Property, Qos, ReasonCode, Version};
use dunlin_testkit::managed::{delete, get, succeed};
use dunlin_testkit::{Client, Daemon, Program, Wait, binary};
use serde_json::json;

use crate::consumer::{
    Received, consumer, expect_numbers, publish, publish_numbers, stream, subscribe, take,
};

const HISTORY: [(&str, &str); 4] = [
    ("log/a", "0"),
    ("log/b", "1"),
    ("log/a", "2"),
    ("log/c", "3"),
];

#[test]
fn each_start_works_as_a_property_and_in_the_filter() {
    let cases = [
        ("earliest", "0 1 2 3 live"),
        ("1h", "0 1 2 3 live"),
        ("0", "0 1 2 3 live"),
        ("offset:2", "2 3 live"),
        ("offset:4", "live"),
        // An offset beyond the end is from a deleted stream.
        ("offset:5", "0 1 2 3 live"),
        ("2020-01-01", "0 1 2 3 live"),
        ("2020-01-01T12:00:00Z", "0 1 2 3 live"),
        ("last", "1 2 3 live"),
        ("latest", "live"),
    ];
    let daemon = Daemon::with(&stream(""));
    publish(&daemon, &HISTORY);
    let mut readers = Vec::new();
    for (start, expected) in cases {
        let mut new = daemon.client(&format!("new {start}"));
        subscribe(
            &mut new,
            "$stream/log",
            &[Property::UserProperty("stream-offset", start)],
        );
        let mut old = Client::clean(&daemon, Version::Mqtt311, start);
        old.subscribe(&format!("$stream/log@{start}/log/+"), Qos::AtLeastOnce);
        readers.extend([(new, expected), (old, expected)]);
    }
    readers.push((consumer(&daemon, "default", "$stream/log", 10), "live"));
    readers.push((
        consumer(&daemon, "filtered", "$stream/log@earliest/log/a", 10),
        "0 2 live",
    ));
    publish(&daemon, &[("log/a", "live")]);
    for (mut reader, expected) in readers {
        assert_eq!(
            take(&mut reader, expected.split(' ').count()).join(" "),
            expected
        );
        reader.ping();
    }
}

#[test]
fn an_invalid_start_is_refused() {
    let daemon = Daemon::with(&stream(""));
    let mut reader = daemon.client("reader");
    for start in ["yesterday", "5", "1767225600", "1767225600000"] {
        let reason = subscribe(&mut reader, &format!("$stream/log@{start}"), &[]);
        assert_eq!(reason, ReasonCode::TopicFilterInvalid, "{start}");
    }
}

#[test]
fn offsets_and_times_lead_back_to_their_messages_after_a_crash() {
    let mut daemon = Daemon::with(&stream(""));
    publish_numbers(&daemon, "log/a", 0..3000);
    // Times have whole milliseconds, and the next message must be the first of its one.
    thread::sleep(Duration::from_millis(20));
    publish_numbers(&daemon, "log/a", 3000..6000);
    let marked = Received::by(&mut consumer(
        &daemon,
        "reader",
        "$stream/log@offset:3000",
        1,
    ));
    assert_eq!((&*marked.text, marked.number("offset")), ("3000", 3000));
    daemon.crash();
    daemon.start_again();
    for start in ["offset:3000".into(), marked.number("ts").to_string()] {
        let found = Received::by(&mut consumer(
            &daemon,
            "reader",
            &format!("$stream/log@{start}"),
            1,
        ));
        assert_eq!(
            (&found.text, found.number("offset"), found.number("ts")),
            (&marked.text, 3000, marked.number("ts"))
        );
    }
}

#[test]
fn a_replay_continues_into_live_messages_without_a_gap_or_duplicate() {
    let daemon = Daemon::with(&stream(""));
    publish_numbers(&daemon, "log/a", 0..4000);
    let mut reader = consumer(&daemon, "reader", "$stream/log@earliest", 200);
    thread::scope(|scope| {
        scope.spawn(|| expect_numbers(&mut reader, 0..10_000));
        publish_numbers(&daemon, "log/a", 4000..10_000);
    });
    reader.ping();
}

#[test]
fn a_persistent_session_continues_at_its_first_unacknowledged_message() {
    let mut daemon = Daemon::with(&stream(""));
    publish(&daemon, &HISTORY);
    let resume = |daemon: &Daemon| Client::resuming(daemon, Version::Mqtt5, "reader").0;
    let mut reader = resume(&daemon);
    reader.subscribe("$stream/log@earliest", Qos::AtLeastOnce);
    let [first, second, ..] = HISTORY.map(|_| Received::by(&mut reader));
    first.accept(&mut reader);
    second.accept(&mut reader);
    reader.disconnect();
    daemon.expect_metric("clients_connected", 0);
    publish(&daemon, &[("log/a", "missed")]);
    daemon.crash();
    daemon.start_again();

    let mut reader = resume(&daemon);
    assert_eq!(take(&mut reader, 3), ["2", "3", "missed"]);
    // Many clients repeat their subscriptions on each connection.
    reader.subscribe("$stream/log@earliest", Qos::AtLeastOnce);
    publish(&daemon, &[("log/a", "live")]);
    assert_eq!(take(&mut reader, 1), ["live"]);
    reader.unsubscribe(&["$stream/log@earliest"]);
    reader.subscribe("$stream/log@earliest", Qos::AtLeastOnce);
    assert_eq!(take(&mut reader, 1), ["0"]);
}

#[test]
fn another_start_in_the_filter_replaces_the_reader() {
    let daemon = Daemon::with(&stream(""));
    publish(&daemon, &HISTORY);
    let resume = || Client::resuming(&daemon, Version::Mqtt5, "reader").0;
    for offset in 1..4 {
        let mut reader = resume();
        reader.subscribe(&format!("$stream/log@offset:{offset}"), Qos::AtLeastOnce);
        expect_numbers(&mut reader, offset..4);
        reader.ping();
        reader.disconnect();
    }
    let mut reader = resume();
    publish(&daemon, &[("log/a", "4")]);
    assert_eq!(Received::by(&mut reader).text, "4");
    // Without a start, the new subscription continues at the first unacknowledged message.
    reader.subscribe("$stream/log", Qos::AtLeastOnce);
    publish(&daemon, &[("log/a", "5"), ("log/a", "6")]);
    expect_numbers(&mut reader, 4..7);
    reader.ping();
}

/// Runs a command in the directory of a broker.
fn run(daemon: &Daemon, line: &str) {
    let mut command = Command::new(binary());
    command.args(line.split(' ')).current_dir(daemon.file(""));
    Program::start(&mut command).succeed();
}

fn restore(daemon: &mut Daemon, file: &str) {
    daemon.crash();
    run(daemon, &format!("restore --replace {file}"));
    daemon.start_again();
}

/// Checks the payload of the first message from an offset on, and returns its offset.
fn expect_from(daemon: &Daemon, offset: u64, text: &str) -> u64 {
    let filter = format!("$stream/log@offset:{offset}");
    let message = Received::by(&mut consumer(daemon, "reader", &filter, 1));
    assert_eq!(message.text, text, "from {offset}");
    message.number("offset")
}

#[test]
fn an_offset_never_names_two_messages_however_often_a_backup_is_restored() {
    let mut daemon = Daemon::with(&stream(""));
    publish(&daemon, &HISTORY);
    run(&daemon, &format!("backup first --admin {}", daemon.admin()));
    publish(&daemon, &[("log/a", "lost")]);
    let mut last = expect_from(&daemon, 4, "lost");
    for text in ["lost again", "kept"] {
        restore(&mut daemon, "first");
        publish(&daemon, &[("log/a", text)]);
        let offset = expect_from(&daemon, last + 1, text);
        assert!(last < offset && offset < 1 << 53, "{offset} after {last}");
        last = offset;
    }

    run(
        &daemon,
        &format!("backup second --admin {}", daemon.admin()),
    );
    restore(&mut daemon, "second");
    assert_eq!(expect_from(&daemon, 3, "3"), 3);
    assert_eq!(expect_from(&daemon, 4, "kept"), last);
    let mut reader = consumer(&daemon, "reader", "$stream/log@last", 10);
    publish(&daemon, &[("log/a", "live")]);
    assert_eq!(take(&mut reader, 4), ["1", "3", "kept", "live"]);
    let status = get(&daemon, "streams/log");
    assert_eq!(status["messages"], 6);
    assert_eq!(status["skipped"], 0);
    assert_eq!(status["readers"][0]["lag"], 0);
    assert_eq!(
        status["next_offset"],
        expect_from(&daemon, last + 1, "live") + 1
    );
}

#[test]
fn the_oldest_messages_leave_a_large_stream_and_the_others_keep_their_offsets() {
    let daemon = Daemon::with(&stream("max_bytes = \"2 MiB\""));
    assert!(
        publish_numbers(&daemon, "log/a", 0..8000)
            .iter()
            .all(|it| !it.is_error())
    );
    let oldest = Wait::seconds(10).some("the stream shrinks", || {
        let oldest = Received::by(&mut consumer(&daemon, "reader", "$stream/log@earliest", 1));
        assert_eq!(oldest.text, oldest.number("offset").to_string());
        Some(oldest.number("offset")).filter(|it| *it > 5500)
    });
    assert!(oldest < 7500, "{oldest}");
    expect_numbers(
        &mut consumer(&daemon, "reader", "$stream/log@offset:7500", 100),
        7500..8000,
    );
}

#[test]
fn old_messages_leave_a_stream() {
    let daemon = Daemon::with(&stream("max_age = \"1s\""));
    publish_numbers(&daemon, "log/a", 0..3000);
    daemon.expect_metric("stream_messages{stream=\"log\"}", 0);
    let mut reader = consumer(&daemon, "reader", "$stream/log@earliest", 1);
    publish(&daemon, &[("log/a", "new")]);
    let first = Received::by(&mut reader);
    assert_eq!((&*first.text, first.number("offset")), ("new", 3000));
}

#[test]
fn a_stream_that_is_declared_again_uses_new_offsets() {
    let mut daemon = Daemon::with("");
    let mut next = 0;
    for text in ["first", "after a crash", "after a restore"] {
        succeed(
            &daemon,
            "PUT",
            "streams/log",
            &json!({ "topics": ["log/#"] }),
        );
        publish(&daemon, &[("log/a", text), ("log/a", "unread")]);
        let offset = expect_from(&daemon, next, text);
        assert_eq!(offset == 0, text == "first");
        assert!(offset >= next, "{offset} from {next}");
        next = offset + 1;
        delete(&daemon, "streams/log");
        if text == "first" {
            daemon.crash();
            daemon.start_again();
        } else {
            run(
                &daemon,
                &format!("backup {next} --admin {}", daemon.admin()),
            );
            restore(&mut daemon, &next.to_string());
        }
    }
}
