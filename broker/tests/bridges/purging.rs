//! Messages that a bridge, webhook or connector has taken from its queue, and not delivered yet.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::{Daemon, LISTENER, Wait, free_port};
use serde_json::Value;

use super::bridge;

const WAIT: Wait = Wait::seconds(20);

fn state(daemon: &Daemon) -> Value {
    let (_, body) = daemon.http("GET", "/api/v1/bridges", "");
    serde_json::from_str::<Value>(&body).expect("JSON")["bridges"][0].take()
}

fn purge(daemon: &Daemon) {
    let (_, answer) = daemon.http("POST", "/api/v1/bridges/cloud/purge", "");
    assert_eq!(answer.trim(), r#"{"purged":1}"#);
}

#[test]
fn a_purged_batch_is_not_retried() {
    for section in [
        "[[webhooks]]\nurl = \"URL\"\n",
        "[[connectors]]\npath = \"builtin:influx\"\ngrants.http = [\"URL\"]\nconfig = { url = \"URL\", database = \"d\" }\n",
    ] {
        let (is_up, (bodies, received)) = (Arc::new(AtomicBool::new(false)), mpsc::channel());
        let server = HttpServer::start({
            let is_up = is_up.clone();
            move |request| {
                let is_up = is_up.load(Relaxed);
                let body = String::from_utf8_lossy(&request.body).into_owned();
                let status = if is_up || body.is_empty() {
                    "204 No Content"
                } else {
                    "503 Down"
                };
                if !body.is_empty() {
                    let _ = bodies.send(body);
                }
                ServerAction::Send(response(status, "", ""))
            }
        });
        let next_body = || {
            received
                .recv_timeout(Duration::from_secs(20))
                .expect("a request")
        };
        let section = section.replace("URL", &format!("http://{}", server.address));
        let daemon = Daemon::start(&format!(
            "{LISTENER}{section}name = \"cloud\"\ntopics = [\"t\"]\nrestart_pause = \"5s\"\n"
        ));
        let mut publisher = daemon.client("publisher");
        publisher.publish("t", br#"{"purged":1}"#, Qos::AtLeastOnce);
        assert!(next_body().contains("purged"));
        purge(&daemon);
        is_up.store(true, Relaxed);
        publisher.publish("t", br#"{"later":1}"#, Qos::AtLeastOnce);
        let body = next_body();
        assert!(body.contains("later") && !body.contains("purged"), "{body}");
    }
}

#[test]
fn a_webhook_with_nothing_to_retry_is_not_failing() {
    let url = format!("http://127.0.0.1:{}", free_port());
    let daemon = Daemon::start(&format!(
        "{LISTENER}[[webhooks]]\nname = \"cloud\"\nurl = \"{url}\"\ntopics = [\"t\"]\n"
    ));
    let mut publisher = daemon.client("publisher");
    for _ in 0..2 {
        publisher.publish("t", b"x", Qos::AtLeastOnce);
        WAIT.matching(|| state(&daemon), |it| it["state"] == "failing");
        purge(&daemon);
        WAIT.matching(|| state(&daemon), |it| it["state"] == "idle");
        let error = state(&daemon)["last_error"].to_string();
        assert!(error.contains(&url), "{error}");
    }
}

#[test]
fn a_message_that_a_bridge_has_taken_has_an_age_and_can_be_purged() {
    let topics = "{ filter = \"t\", qos = 1 }";
    let bridge = bridge(free_port(), "notifications = false", topics);
    let daemon = Daemon::start(&format!("{LISTENER}{bridge}"));
    daemon
        .client("publisher")
        .publish("t", b"old", Qos::AtLeastOnce);
    WAIT.matching(
        || state(&daemon),
        |it| it["queue_age_seconds"].as_u64() >= Some(1),
    );
    purge(&daemon);
    daemon.expect_metric(
        "bridge_dropped_total{bridge=\"cloud\",direction=\"out\"}",
        1,
    );
    WAIT.matching(|| state(&daemon), |it| it["queue_age_seconds"].is_null());
    assert_eq!(state(&daemon)["queued_messages"], 0);
    let error = state(&daemon)["last_error"].to_string();
    assert!(!error.contains("purging"), "{error}");
}
