//! Declaring, listing and deleting queues and streams.

use std::process::Command;

use dunlin_codec::Qos;
use dunlin_testkit::managed::{delete, get, succeed};
use dunlin_testkit::{Daemon, LISTENER, Program, binary};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{WAIT, column, declare, expect_error, expect_field, publish, worker};
use crate::commands::dunlin;

const CONFIGURED: &str = "queues = [{ name = \"jobs\", topics = [\"jobs/#\"] }]\n";

#[test]
fn a_declared_queue_takes_messages_at_once_and_survives_a_crash() {
    let mut daemon = Daemon::with("");
    let settings =
        json!({ "topics": ["jobs/#"], "key": "level:2", "max_bytes": 1 << 20, "max_age": null });
    assert_eq!(
        declare(&daemon, "queues/jobs", settings),
        json!({ "created": true, "missing": [] })
    );
    publish(&daemon, "jobs/1", &["first"]);
    let audit = daemon.expect_log("queues and streams changed");
    assert!(
        audit.contains("declare queue") && audit.contains("level:2"),
        "{audit}"
    );
    daemon.crash();
    daemon.start_again();
    publish(&daemon, "jobs/1", &["second"]);

    let queue = get(&daemon, "queues/jobs");
    let definition = json!({
        "topics": ["jobs/#"], "key": "level:2", "max_bytes": "1 MiB", "max_age": "unlimited", "when_full": "refuse",
        "ack_timeout": "30s", "max_deliveries": 5, "retry_delay": "1s", "max_retry_delay": "1m", "max_inflight": 64,
    });
    assert_eq!(queue["definition"], definition);
    let found = ["state", "source", "messages", "limit_bytes"].map(|field| &queue[field]);
    assert_eq!(json!(found), json!(["running", "managed", 2, 1 << 20]));
    assert_eq!(
        declare(&daemon, "queues/jobs?replace=false", definition)["created"],
        false
    );

    let mut worker = worker(&daemon, "jobs");
    worker.expect_message("jobs/1", b"first");
    worker.expect_message("jobs/1", b"second");
    let queue = expect_field(&daemon, "queues/jobs", "acknowledged", 2);
    assert_eq!(column(&queue["workers"], "client_id"), json!(["worker"]));
}

#[test]
fn purging_keeps_a_queue_and_deleting_ends_it() {
    let daemon = Daemon::with("");
    for path in ["queues/a", "streams/a", "streams/empty"] {
        declare(
            &daemon,
            path,
            json!({ "topics": [path.replace("queues", "streams")] }),
        );
    }
    publish(&daemon, "streams/a", &["1", "2"]);
    assert_eq!(
        succeed(&daemon, "POST", "queues/a/purge", &Value::Null)["purged"],
        2
    );
    publish(&daemon, "streams/a", &["3"]);
    for (path, messages) in [("queues/a", 1), ("streams/a", 3), ("streams/empty", 0)] {
        assert_eq!(delete(&daemon, path)["deleted"], messages, "{path}");
        for method in ["GET", "DELETE"] {
            expect_error(
                &daemon,
                &format!("{method} {path}"),
                Value::Null,
                (404, "is called"),
            );
        }
    }
    declare(&daemon, "queues/a", json!({ "topics": ["streams/a"] }));
    assert_eq!(
        column(&get(&daemon, "queues")["queues"], "messages"),
        json!([0])
    );
}

#[test]
fn invalid_definitions_name_their_key() {
    let daemon = Daemon::with("");
    for (settings, part) in [
        (json!({}), "`topics`: needs 1 to 64"),
        (json!({ "topics": ["a/#/b"] }), "`topics[0]`"),
        (
            json!({ "topics": ["a"], "max_aeg": "1h" }),
            "did you mean \"max_age\"",
        ),
        (
            json!({ "topics": ["a"], "ack_timeout": "1ms" }),
            "from 50ms to 1d",
        ),
        (
            json!({ "topics": ["a"], "key": "colour" }),
            "`key`: expected `topic`",
        ),
        (json!({ "topics": ["a"], "name": "other" }), "`name`"),
        (
            json!({ "topics": ["a"], "allow_qos0": true }),
            "configuration file",
        ),
        (json!([]), "must be a JSON object"),
    ] {
        expect_error(&daemon, "PUT queues/jobs", settings, (400, part));
    }
    expect_error(
        &daemon,
        "DELETE queues/jobs/purge",
        Value::Null,
        (405, "use POST"),
    );
    let valid = json!({ "topics": ["a"] });
    expect_error(
        &daemon,
        "PUT streams/a+b",
        valid.clone(),
        (400, "a name has"),
    );
    assert_eq!(get(&daemon, "queues")["queues"], json!([]));
    let in_memory = Daemon::with("store = \"memory\"\n");
    assert!(get(&in_memory, "queues")["obstacle"].is_string());
    expect_error(
        &in_memory,
        "PUT queues/jobs",
        valid,
        (403, "store = \"disk\""),
    );
}

#[test]
fn the_configuration_wins_and_its_removal_keeps_the_messages() {
    let daemon = Daemon::with("");
    let reload = |settings: &str| {
        daemon.configure(&format!("{settings}{LISTENER}"));
        succeed(&daemon, "POST", "reload", &Value::Null);
        get(&daemon, "queues/jobs")
    };
    declare(&daemon, "queues/jobs", json!({ "topics": ["other"] }));
    let queue = reload(CONFIGURED);
    assert_eq!(queue["source"], "configuration");
    assert_eq!(queue["definition"]["topics"], json!(["jobs/#"]));
    let settings = json!({ "topics": ["a"] });
    expect_error(
        &daemon,
        "PUT queues/jobs",
        settings,
        (409, "change it there"),
    );
    expect_error(
        &daemon,
        "DELETE queues/jobs",
        Value::Null,
        (409, "remove it there"),
    );
    assert_eq!(reload("")["definition"]["topics"], json!(["other"]));
    delete(&daemon, "queues/jobs");

    reload(CONFIGURED);
    publish(&daemon, "jobs/1", &["kept"]);
    daemon.configure(LISTENER);
    succeed(&daemon, "POST", "reload", &Value::Null);
    let queue = expect_field(&daemon, "queues/jobs", "state", "undeclared");
    assert_eq!(
        (&queue["messages"], &queue["definition"]),
        (&json!(1), &Value::Null)
    );
    assert_eq!(delete(&daemon, "queues/jobs")["deleted"], 1);
}

#[test]
fn a_queue_shows_its_messages_while_its_definition_comes_and_goes() {
    let daemon = Daemon::with(CONFIGURED);
    publish(&daemon, "jobs/1", &["kept"]);
    for (settings, state) in [("", "undeclared"), (CONFIGURED, "running")].repeat(40) {
        daemon.configure(&format!("{settings}{LISTENER}"));
        daemon.signal(Signal::HUP);
        WAIT.every_ms(0).until(state, || {
            let queue = get(&daemon, "queues/jobs");
            assert_eq!(queue["messages"], 1, "{queue}");
            queue["state"] == state
        });
    }
}

#[test]
fn definitions_need_the_role_admin_and_purging_the_role_operate() {
    let token = |role| {
        format!("{{ name = \"{role}\", role = \"{role}\", token = \"{role}-0123456789abcdef\" }}")
    };
    let tokens = ["read", "operate"].map(token).join(", ");
    let daemon = Daemon::with(&format!("{CONFIGURED}admin.tokens = [{tokens}]\n"));
    for (role, method, path, expected) in [
        ("read", "GET", "queues/jobs/dead-letters", 200),
        ("read", "POST", "queues/jobs/purge", 403),
        ("read", "POST", "queues/jobs/dead-letters/retry", 403),
        ("operate", "POST", "queues/jobs/purge", 200),
        ("operate", "PUT", "streams/all", 403),
        ("operate", "DELETE", "queues/jobs", 403),
    ] {
        let header = format!("Authorization: Bearer {role}-0123456789abcdef\r\n");
        let (status, _, body) = daemon.http_with(method, &format!("/api/v1/{path}"), &header, "");
        assert_eq!(status, expected, "{role}: {method} {path}: {body}");
    }
}

#[test]
fn queues_and_streams_are_no_clients() {
    let daemon = Daemon::with(CONFIGURED);
    declare(&daemon, "streams/log", json!({ "topics": ["jobs/#"] }));
    let mut publisher = daemon.client("publisher");
    publisher.publish("jobs/1", b"1", Qos::AtLeastOnce);
    for path in ["clients", "clients?sort=queued_messages"] {
        let page = get(&daemon, path);
        assert_eq!(column(&page["clients"], "client_id"), json!(["publisher"]));
        assert_eq!(page["total"], 1);
    }
    assert_eq!(get(&daemon, "subscriptions")["subscriptions"], json!([]));
    assert_eq!(get(&daemon, "overview")["queued_messages"], 0);
    assert_eq!(daemon.metric("sessions"), 1);
    for id in ["$queue.jobs", "$dead.jobs", "$stream.log"] {
        for line in [
            format!("GET clients/{id}"),
            format!("DELETE clients/{id}?session=true"),
            format!("POST client/purge?id={id}"),
        ] {
            expect_error(&daemon, &line, Value::Null, (404, "dunlin queues"));
        }
        succeed(
            &daemon,
            "POST",
            "bans",
            &json!({ "kind": "client", "value": id }),
        );
    }
    publisher.publish("jobs/1", b"2", Qos::AtLeastOnce);
    for path in ["queues/jobs", "streams/log"] {
        assert_eq!(get(&daemon, path)["messages"], 2, "{path}");
    }
}

#[test]
fn a_backup_contains_definitions_and_messages() {
    let (daemon, directory) = (Daemon::with(""), TempDir::new().expect("a directory"));
    for path in ["queues/jobs", "streams/log"] {
        declare(&daemon, path, json!({ "topics": ["jobs/#"] }));
    }
    publish(&daemon, "jobs/1", &["before"]);
    let file = directory.path().join("backup").display().to_string();
    let (is_success, output) = dunlin(&daemon, &["backup", &file]);
    assert!(is_success, "{output}");
    let mut restore = Command::new(binary());
    restore.args(["restore", &file]).current_dir(&directory);
    let output = Program::start(&mut restore).succeed().join("\n");
    assert!(output.contains("2 managed queues and streams"), "{output}");

    let restored = Daemon::prepared(directory, LISTENER);
    publish(&restored, "jobs/1", &["after"]);
    let page = get(&restored, "streams/log/messages");
    assert_eq!(
        column(&page["messages"], "payload"),
        json!(["before", "after"])
    );
    worker(&restored, "jobs").expect_message("jobs/1", b"before");
}
