//! `dunlin bridges --skip` frees bridges and webhooks from the message that blocks them.

use std::net::TcpListener;
use std::sync::mpsc::channel;
use std::time::Duration;

use dunlin_codec::{Qos, Version};
use dunlin_testkit::{Daemon, LISTENER, free_port};

use super::bridged;
use super::dead_letters::expect_dead_letter;
use super::status::{bridges_command, expect_status};
use super::strict_broker::{Reaction, StrictBroker, on_topic};
use super::webhook::answer_by_body;

const OPERATOR: &str = "skipped by an operator";

fn webhook(port: u16) -> Daemon {
    let near = Daemon::start(&format!(
        "{LISTENER}[[webhooks]]\nname = \"app\"\nurl = \"http://127.0.0.1:{port}\"\ntopics = [\"t/#\"]\n\
         batch_messages = 5\nbatch_delay = \"1h\"\nrestart_pause = \"1h\"\nbody_template = \"{{topic.2}}\"\n\
         dead_letter_topic = \"dead\"\n"
    ));
    near.expect_metric("subscriptions", 1);
    near
}

#[test]
fn a_webhook_skips_only_the_message_that_fails() {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let near = webhook(server.local_addr().expect("an address").port());
    let (sender, accepted) = channel();
    std::thread::spawn(move || {
        loop {
            let status = |body: &str| {
                if body.contains("bad") {
                    "500 Error"
                } else {
                    "200 OK"
                }
            };
            let body = answer_by_body(&server, status, "").body;
            if !body.contains("bad") && sender.send(body).is_err() {
                return;
            }
        }
    });
    let (mut here, mut dead) = (near.client("here"), near.client("dead"));
    dead.subscribe("dead", Qos::AtLeastOnce);
    for topic in ["t/a", "t/b", "t/c", "t/bad", "t/d"] {
        here.publish(topic, b"x", Qos::AtLeastOnce);
    }
    expect_status(&near, |it| it["blocking_message"]["messages"] == 5);
    let (_, list) = bridges_command(&near, &[]);
    for part in [
        "answered 500 (first of 5 failed messages: topic \"t/a\"",
        " UTC)",
        "--skip app",
    ] {
        assert!(list.contains(part), "{list}");
    }
    let (is_success, output) = bridges_command(&near, &["--skip", "app"]);
    assert!(is_success && output.contains("t/bad"), "{output}");
    expect_dead_letter(&mut dead, "app", "t/bad", b"x", OPERATOR);
    for expected in [r#"["a","b"]"#, r#"["c"]"#, r#"["d"]"#] {
        let body = accepted.recv_timeout(Duration::from_secs(60));
        assert_eq!(body.expect("a request"), expected);
    }
    for (name, expected) in [
        ("app", "no message blocks webhook app"),
        ("other", "no running bridge"),
    ] {
        let (is_success, output) = bridges_command(&near, &["--skip", name]);
        assert!(!is_success && output.contains(expected), "{output}");
    }
}

#[test]
fn a_webhook_whose_server_is_down_skips_nothing() {
    let near = webhook(free_port());
    let mut here = near.client("here");
    (0..5).for_each(|_| here.publish("t/a", b"x", Qos::AtLeastOnce));
    expect_status(&near, |it| it["state"] == "failing");
    let (is_success, output) = bridges_command(&near, &["--skip", "app"]);
    assert!(
        !is_success && output.contains("even without a message"),
        "{output}"
    );
    expect_status(&near, |it| it["queued_messages"] == 5 && it["dropped"] == 0);
}

#[test]
fn a_bridge_skips_a_message_that_is_always_refused_for_now() {
    const QUOTA_EXCEEDED: u8 = 0x97;
    for reaction in [
        Reaction::Refuse(QUOTA_EXCEEDED),
        Reaction::Disconnect(QUOTA_EXCEEDED),
    ] {
        let far = StrictBroker::start(Version::Mqtt5, true, on_topic("t/bad", reaction));
        let keys = "dead_letter_topic = \"dead\"\nreceive_maximum = 1";
        let near = bridged(far.port, keys, "{ filter = \"t/#\", qos = 1 }");
        expect_status(&near, |it| it["state"] == "working");
        let (mut here, mut dead) = (near.client("here"), near.client("dead"));
        dead.subscribe("dead", Qos::AtLeastOnce);
        here.publish("t/bad", b"bad", Qos::AtLeastOnce);
        here.publish("t/good", b"good", Qos::AtLeastOnce);
        expect_status(&near, |it| it["blocking_message"]["topic"] == "t/bad");
        let (is_success, output) = bridges_command(&near, &["--skip", "cloud"]);
        assert!(is_success, "{output}");
        expect_dead_letter(&mut dead, "cloud", "t/bad", b"bad", OPERATOR);
        assert_eq!(far.next().0, "good");
    }
}
