//! Skipped messages of bridges, which are stored, or published on a dead-letter topic.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dunlin_codec::{Connect, Packet, PropertiesBuf, Property, Publish, Qos, ReasonCode, Version};
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::{Client, Daemon, LISTENER, Wait, binary, fleet};

use super::rejections::SKIPPED;
use super::status::{bridges_command, expect_status, get};
use super::strict_broker::{Reaction, StrictBroker, on_topic};
use super::{CONNECTED, bridge, bridged};

const ALL: &str = "{ filter = \"#\", qos = 2 }";
const DEAD: &str = "dead_letter_topic = \"dead\"";

/// Checks that the next message is a dead letter on the topic `dead`, with a reason that contains `reason`.
pub fn expect_dead_letter(
    client: &mut Client,
    name: &str,
    topic: &str,
    payload: &[u8],
    reason: &str,
) {
    let frame = client.expect_message("dead", payload);
    let publish = frame.publish();
    let properties: Vec<_> = publish.properties.user_properties().collect();
    let [.., bridge, original, ("dunlin-dead-letter-reason", text)] = properties[..] else {
        panic!("{properties:?}");
    };
    assert_eq!(bridge, ("dunlin-dead-letter-bridge", name));
    assert_eq!(original, ("dunlin-dead-letter-topic", topic));
    assert!(text.contains(reason), "{text}");
}

#[test]
fn rejected_messages_are_stored_until_an_operator_retries_or_discards_them() {
    let is_broken = Arc::new(AtomicBool::new(true));
    let far = StrictBroker::start(Version::Mqtt5, true, {
        let is_broken = is_broken.clone();
        move |packet| match packet {
            Packet::Publish(publish) if publish.topic.starts_with("site/") => {
                if is_broken.load(Ordering::SeqCst) || publish.topic != "site/t" {
                    Reaction::Refuse(0x87)
                } else {
                    Reaction::Accept
                }
            }
            _ => Reaction::Accept,
        }
    });
    let topics = "{ filter = \"t/#\", qos = 1, remote_prefix = \"site/\" }";
    let mut near = bridged(far.port, "", topics);
    near.expect_metric(CONNECTED, 1);
    let list = |near: &Daemon| get(near, "bridges/cloud/dead-letters")["dead_letters"].take();
    assert_eq!(list(&near), serde_json::json!([]));
    near.expect_status("/api/v1/bridges/other/dead-letters", 404);
    let mut here = near.client("here");
    for payload in [b"1", b"2", b"3"] {
        here.publish("t", payload, Qos::AtLeastOnce);
    }
    near.expect_log("dunlin bridges --dead-letters cloud");
    expect_status(&near, |it| {
        it["dead_letters"] == 3 && it["queued_messages"] == 0
    });
    let (is_success, output) = bridges_command(&near, &["--discard", "cloud:1", "--all"]);
    assert!(
        !is_success && output.contains("is called cloud:1"),
        "{output}"
    );
    let (_, table) = bridges_command(&near, &["--dead-letters", "cloud"]);
    assert!(table.contains("Not authorized (0x87)"), "{table}");
    let letters = list(&near);
    assert_eq!(letters[1]["topic"], "t");
    assert_eq!(letters[1]["payload"], "2");

    let mut other = near.client("other");
    other.subscribe("t", Qos::AtLeastOnce);
    is_broken.store(false, Ordering::SeqCst);
    let id = |index: usize| letters[index]["id"].as_str().expect("an ID");
    for (arguments, expected) in [
        (["--discard", "cloud", id(1)], "1 dead letter deleted"),
        (["--retry", "cloud", "--all"], "2 dead letters sent again"),
    ] {
        let (is_success, output) = bridges_command(&near, &arguments);
        assert!(is_success && output.contains(expected), "{output}");
    }
    assert_eq!([far.next().0, far.next().0], ["1", "3"]);
    expect_status(&near, |it| it["dead_letters"] == 0);
    // Other subscribers would get the retried messages before this one.
    here.publish("t", b"last", Qos::AtLeastOnce);
    other.expect_message("t", b"last");
}

#[test]
fn a_dead_letter_is_stored_unless_a_persistent_session_takes_it_from_the_topic() {
    let refuses = on_topic("bad", Reaction::Refuse(0x87));
    let far = StrictBroker::start(Version::Mqtt5, true, refuses);
    // The bridge's own subscription matches the dead letters.
    let near = bridged(far.port, DEAD, ALL);
    near.expect_metric(CONNECTED, 1);
    let mut here = near.client("here");
    here.publish("bad", b"stored", Qos::AtLeastOnce);
    expect_status(&near, |it| it["dead_letters"] == 1);
    let mut persistent = near.client_with(&Connect {
        version: Version::Mqtt311,
        client_id: "persistent",
        ..Connect::default()
    });
    persistent.subscribe("dead", Qos::AtLeastOnce);
    here.publish("bad", b"taken", Qos::AtLeastOnce);
    persistent.expect_message("dead", b"taken");
    let status = expect_status(&near, |it| {
        it["out"]["dead_letters"] == 2 && it["queued_messages"] == 0
    });
    assert_eq!(status["dead_letters"], 1);
}

#[test]
fn a_received_message_that_the_local_broker_refuses_is_stored_and_never_sent_back() {
    let far = Daemon::with("");
    let topics = "{ filter = \"t\", direction = \"both\", qos = 1 }";
    let bridge = bridge(far.listener(0).port(), "", topics);
    let near = Daemon::start(&format!("limits.payload_size = 10\n{LISTENER}{bridge}"));
    far.expect_metric_at_least("subscriptions", 1);
    let payload = "x".repeat(5000);
    far.client("there")
        .publish("t", payload.as_bytes(), Qos::AtLeastOnce);
    expect_status(&near, |it| it["blocking_message"]["topic"] == "t");
    let (_, output) = bridges_command(&near, &["--skip", "cloud"]);
    assert!(output.contains("The message is kept"), "{output}");
    expect_status(&near, |it| it["dead_letters"] == 1);
    let (_, output) = bridges_command(&near, &["--retry", "cloud", "--all"]);
    assert!(output.contains("0 dead letters sent again"), "{output}");
    let page = get(&near, "bridges/cloud/dead-letters");
    assert_eq!(page["dead_letters"][0]["incoming"], true);
    assert_eq!(page["dead_letters"][0]["payload"], payload.as_str());

    let expect_problem = |title: &str| {
        let problems = || get(&near, "overview")["attention"].take();
        Wait::seconds(30).matching(problems, |it| it[0]["title"] == title);
    };
    expect_problem("Bridge \"cloud\" has dead letters");
    near.configure(LISTENER);
    assert_eq!(near.http("POST", "/api/v1/reload", "").0, 200);
    expect_problem("\"cloud\" is no longer configured, but has dead letters");
    let (_, output) = bridges_command(&near, &["--discard", "cloud", "--all"]);
    let problems = get(&near, "overview")["attention"].take();
    assert_eq!(problems, serde_json::json!([]), "{output}");
}

#[test]
fn skipped_messages_are_published_but_not_forwarded() {
    let far = StrictBroker::start(Version::Mqtt5, true, |packet| match packet {
        Packet::Publish(publish) if publish.topic == "site/refused" => Reaction::Refuse(0x87),
        Packet::Publish(publish) if publish.topic == "site/closes" => Reaction::Close,
        _ => Reaction::Accept,
    });
    let topics = "{ filter = \"#\", qos = 2, remote_prefix = \"site/\" }";
    let near = bridged(far.port, &format!("{DEAD}\npacket_size = 1000"), topics);
    near.expect_metric(CONNECTED, 1);
    let (mut here, mut dead) = (near.client("here"), near.client("dead"));
    dead.subscribe("dead", Qos::AtLeastOnce);
    let mut properties = PropertiesBuf::new();
    for property in [
        Property::ContentType("text"),
        Property::UserProperty("unit", "C"),
    ] {
        properties.push(property).expect("a property");
    }
    here.publish_packet(&Publish {
        topic: "refused",
        payload: b"1",
        qos: Qos::AtLeastOnce,
        properties: properties.as_properties(),
        ..Publish::default()
    });
    let frame = dead.expect_message("dead", b"1");
    let kept = frame.publish().properties.as_bytes().to_vec();
    assert!(kept.starts_with(properties.as_properties().as_bytes()));
    for (topic, payload, reason) in [
        ("refused", &b"2"[..], "Not authorized (0x87)"),
        ("large", &[0; 1000], "maximum packet size"),
        ("closes", b"3", "closed the connection"),
    ] {
        here.publish(topic, payload, Qos::ExactlyOnce);
        expect_dead_letter(&mut dead, "cloud", topic, payload, reason);
    }
    here.publish("dead", b"by a client", Qos::AtLeastOnce);
    here.publish("last", b"last", Qos::AtLeastOnce);
    assert_eq!(far.next().0, "last");
    near.expect_metric(
        "bridge_dead_letters_total{bridge=\"cloud\",direction=\"out\"}",
        4,
    );
    let (_, body) = near.http("GET", "/api/v1/bridges", "");
    for part in [
        r#""dead_letter_topic":"dead""#,
        r#""last_skipped_topic":"closes""#,
        r#""dead_letters":4"#,
    ] {
        assert!(body.contains(part), "{body}");
    }
}

#[test]
fn two_bridges_do_not_pass_dead_letters_back_and_forth() {
    let refuses_all = || {
        StrictBroker::start(Version::Mqtt5, true, |packet| match packet {
            Packet::Publish(_) => Reaction::Refuse(0x87),
            _ => Reaction::Accept,
        })
    };
    let fars = [refuses_all(), refuses_all()];
    let one = bridge(fars[0].port, DEAD, ALL);
    let other = bridge(fars[1].port, "dead_letter_topic = \"other\"", ALL);
    let other = other.replace("cloud", "other").replace("site", "other");
    let near = Daemon::start(&format!("{LISTENER}{one}{other}"));
    let (mut here, mut dead) = (near.client("here"), near.client("dead"));
    dead.subscribe("dead", Qos::AtLeastOnce);
    for (payload, skipped) in [(b"1", 2), (b"2", 4)] {
        here.publish("t", payload, Qos::AtLeastOnce);
        expect_dead_letter(&mut dead, "cloud", "t", payload, "0x87");
        // The bridge skips the message, and the dead letter of the other bridge.
        near.expect_metric(SKIPPED, skipped);
    }
}

#[test]
fn a_full_queue_for_dead_letters_delays_the_acknowledgement_but_blocks_nothing() {
    let far = StrictBroker::start(
        Version::Mqtt5,
        true,
        on_topic("bad", Reaction::Refuse(0x87)),
    );
    let topics = "{ filter = \"bad\", qos = 1 }, { filter = \"good\", qos = 1 }";
    let bridge = bridge(far.port, &format!("{DEAD}\nreceive_maximum = 1"), topics);
    let mut near = Daemon::start(&format!("limits.queued_messages = 5\n{LISTENER}{bridge}"));
    let mut offline = near.client_with(&Connect {
        version: Version::Mqtt311,
        client_id: "offline",
        ..Connect::default()
    });
    offline.subscribe("dead", Qos::AtLeastOnce);
    offline.disconnect();
    let mut here = near.client("here");
    for count in 1..=5 {
        here.publish("bad", b"fits", Qos::AtLeastOnce);
        near.expect_metric(
            "bridge_dead_letters_total{bridge=\"cloud\",direction=\"out\"}",
            count,
        );
    }
    for topic in ["bad", "bad", "good"] {
        here.publish(topic, topic.as_bytes(), Qos::AtLeastOnce);
    }
    near.expect_metric(SKIPPED, 6);
    assert_eq!(far.try_next(), None);
    assert_eq!(far.next().0, "good");
    near.expect_log("bridge cannot publish a dead letter, storing it instead");
    // The dead letter that has filled the subscriber's queue is stored too, because a full queue may have dropped it.
    expect_status(&near, |it| it["dead_letters"] == 3);
}

#[test]
fn a_target_that_rejects_everything_empties_its_queue_and_refuses_publishers() {
    for when_full in ["refuse", "drop_new"] {
        let is_broken = Arc::new(AtomicBool::new(true));
        let rejects = is_broken.clone();
        let server = HttpServer::start(move |_| {
            let status = if rejects.load(Ordering::SeqCst) {
                "400 Bad Request"
            } else {
                "200 OK"
            };
            ServerAction::Send(response(status, "", ""))
        });
        let near = Daemon::start(&format!(
            "limits.disk = '16 MiB'\n{LISTENER}[[webhooks]]\nname = 'app'\nurl = 'http://{}'\ntopics = ['t']\n\
             batch_delay = '0s'\nrestart_pause = '10ms'\nwhen_full = '{when_full}'\n",
            server.address
        ));
        near.expect_metric("subscriptions", 1);
        let mut here = near.client("here");
        let payload = vec![b'x'; 250_000];
        let mut offer = || fleet::offer(&mut here, "t", &payload);
        let mut accepted = 0_u64;
        while offer() == ReasonCode::Success {
            accepted += 1;
            assert!(accepted < 250, "{when_full}");
            expect_status(&near, |it| {
                it["dead_letters"] == accepted && it["queued_messages"] == 0
            });
        }
        assert!(accepted > 30, "{when_full}: {accepted}");

        is_broken.store(false, Ordering::SeqCst);
        Wait::seconds(30).until("the dead letters are retried", || {
            bridges_command(&near, &["--retry", "app", "--all"]).0
        });
        let sent = "bridge_messages_total{bridge=\"app\",direction=\"out\"}";
        near.expect_metric(sent, accepted);
        Wait::seconds(30).until("the queue is open", || offer() == ReasonCode::Success);
    }
}

#[test]
fn invalid_dead_letter_topics_are_rejected() {
    for topic in ["dead/#", "$SYS/dead"] {
        let bridge = bridge(1, &format!("dead_letter_topic = \"{topic}\""), ALL);
        let directory = tempfile::tempdir().expect("a directory");
        let program = std::process::Command::new(binary());
        let (_, text) = Daemon::refused(program, directory, &format!("{LISTENER}{bridge}"));
        assert!(text.contains("bridges[0].dead_letter_topic"), "{text}");
    }
}
