//! Tests the format of webhook requests, and how messages are grouped into batches.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_bridge::{Mapper, MapperError, Qos, TransitMessage, WebhookSettings};
use dunlin_session::client::Options;
use dunlin_testkit::tls::{Authority, Purpose};
use rustls::ServerConfig;
use serde_json::json;

use super::server::{Reply, Server};
use super::{numbers, publish, start, start_with_mapper, subscribe, webhook_settings};
use crate::brokers::{Dunlin, WAIT};
use crate::client::TestClient;

#[test]
fn messages_are_sent_in_order_and_in_batches() {
    let (near, server) = (Dunlin::start(), Server::accepting());
    let settings = WebhookSettings {
        headers: vec![("Authorization".into(), "Bearer x".into())],
        ..webhook_settings(server.url(), Qos::AtLeastOnce)
    };
    subscribe(&settings, &near);
    publish(&near, Qos::AtLeastOnce, numbers(950));
    let running = start(&settings, &near);
    assert_eq!(server.wait_for_payloads(950), numbers(950));
    let requests = server.requests();
    let sizes: Vec<_> = requests.iter().map(|one| one.elements().len()).collect();
    assert!(sizes.iter().all(|size| *size <= 100), "{sizes:?}");
    // Not every batch has 100 messages: the last one holds the rest, and others may be sent before they are full.
    assert!(sizes.contains(&100) && sizes.len() <= 20, "{sizes:?}");
    let mut keys: Vec<_> = requests.iter().map(|request| request.key()).collect();
    keys.sort_unstable();
    keys.dedup();
    assert_eq!(keys.len(), requests.len());
    for request in &requests {
        assert_eq!(request.line(), "POST /in?a=b HTTP/1.1");
        assert_eq!(request.header("content-type"), Some("application/json"));
        assert_eq!(request.header("authorization"), Some("Bearer x"));
    }
    let expected = json!({
        "topic": "t/x", "payload": "0", "qos": 1, "retain": false, "content_type": "text/x",
    });
    assert_eq!(requests[0].elements()[0], expected);
    WAIT.until("the counters", || running.status().outgoing.messages == 950);
    assert_eq!(running.status().outgoing.dropped, 0);
    assert!(running.status().connected);
    running.stop().expect("no error");
    // After a restart, the webhook does not send the acknowledged messages again.
    let running = start(&settings, &near);
    publish(&near, Qos::AtLeastOnce, ["end"]);
    assert_eq!(
        server.wait_for_payloads(951).last().map(String::as_str),
        Some("end")
    );
    assert_eq!(server.accepted_payloads().len(), 951);
    running.stop().expect("no error");
}

#[test]
fn a_partial_batch_is_sent_after_the_maximum_delay() {
    let (near, server) = (Dunlin::start(), Server::accepting());
    let mut settings = webhook_settings(server.url(), Qos::AtLeastOnce);
    settings.batches.batch_messages = 3;
    settings.batches.batch_delay = Duration::from_millis(500);
    subscribe(&settings, &near);
    let running = start(&settings, &near);
    publish(&near, Qos::AtLeastOnce, numbers(4));
    server.wait_for_payloads(4);
    let requests = server.requests();
    let sizes: Vec<_> = requests.iter().map(|one| one.elements().len()).collect();
    assert_eq!(sizes, [3, 1]);
    assert!(requests[1].at - requests[0].at >= Duration::from_millis(300));
    running.stop().expect("no error");
}

#[test]
fn big_and_binary_payloads_arrive_unchanged() {
    let (near, server) = (Dunlin::start(), Server::accepting());
    let settings = webhook_settings(server.url(), Qos::AtLeastOnce);
    subscribe(&settings, &near);
    let binary: Vec<u8> = (0..900_000_u32).map(|n| (n % 256) as u8).collect();
    let text = "\u{0}\"\\\n\u{7f}ö€😀".repeat(50_000);
    let payloads: [&[u8]; 4] = [&binary, text.as_bytes(), b"", &[0xc3, 0x28]];
    publish(&near, Qos::AtLeastOnce, payloads);
    let running = start(&settings, &near);
    let elements = || {
        let requests = server.requests();
        let all = requests.iter().flat_map(|request| request.elements());
        all.cloned().collect::<Vec<_>>()
    };
    WAIT.until("all of them", || elements().len() == 4);
    let elements = elements();
    let base64 = |bytes: &[u8]| json!(BASE64_STANDARD.encode(bytes));
    assert!(elements[0]["payload_base64"] == base64(&binary));
    assert!(elements[1]["payload"] == json!(text));
    assert_eq!(elements[2]["payload"], json!(""));
    assert_eq!(elements[3]["payload_base64"], base64(&[0xc3, 0x28]));
    assert_eq!(elements[3].get("payload"), None);
    // The first two messages together exceed the maximum size of a batch, so the first one is sent alone.
    assert_eq!(server.requests()[0].elements().len(), 1);
    running.stop().expect("no error");
}

#[test]
fn retained_messages_are_sent_once_per_session() {
    let (near, server) = (Dunlin::start(), Server::accepting());
    let mut here = TestClient::connect_unix(&near.socket(), Options::default());
    here.publish("t/state", b"kept", Qos::AtLeastOnce, true);
    here.wait_acknowledged();
    let mut settings = webhook_settings(server.url(), Qos::ExactlyOnce);
    let running = start(&settings, &near);
    assert_eq!(server.wait_for_payloads(1), ["kept"]);
    assert_eq!(server.requests()[0].elements()[0]["retain"], json!(true));
    WAIT.until("its acknowledgement", || {
        running.status().outgoing.messages == 1
    });
    running.stop().expect("no error");
    // A new topic filter makes the webhook send the retained messages that match it.
    here.publish("u/state", b"other", Qos::AtLeastOnce, true);
    here.wait_acknowledged();
    let topic = ("u/#".into(), Qos::AtLeastOnce);
    settings.batches.topics.push(topic);
    let running = start(&settings, &near);
    assert_eq!(server.wait_for_payloads(2), ["kept", "other"]);
    publish(&near, Qos::ExactlyOnce, ["end"]);
    assert_eq!(server.wait_for_payloads(3), ["kept", "other", "end"]);
    running.stop().expect("no error");
}

/// Test mapper that fails at first. Then it keeps only payloads that end in an even digit, and adds a message with
/// their number.
#[derive(Default)]
struct EvenMapper {
    worked: AtomicBool,
}

impl Mapper for EvenMapper {
    fn egress(&self, batch: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
        if !self.worked.swap(true, Ordering::SeqCst) {
            return Err(MapperError("not yet".into()));
        }
        batch.retain_mut(|message| {
            message.topic.insert_str(0, "mapped/");
            message.payload.last().is_some_and(|last| last % 2 == 0)
        });
        batch.push(TransitMessage::new(
            "sum".into(),
            batch.len().to_string().into(),
        ));
        Ok(())
    }

    fn ingress(&self, _: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
        panic!("nothing comes in");
    }
}

#[test]
fn the_mapper_processes_each_batch_and_is_retried_on_errors() {
    let (near, server) = (Dunlin::start(), Server::accepting());
    let mut settings = webhook_settings(server.url(), Qos::AtLeastOnce);
    settings.batches.batch_messages = 10;
    subscribe(&settings, &near);
    publish(&near, Qos::AtLeastOnce, numbers(10));
    let running = start_with_mapper(&settings, &near, Arc::new(EvenMapper::default()));
    let request = server.wait_for_requests(1).swap_remove(0);
    assert_eq!(request.payloads(), ["0", "2", "4", "6", "8", "5"]);
    assert_eq!(request.elements()[0]["topic"], json!("mapped/t/x"));
    assert_eq!(request.elements()[5]["topic"], json!("sum"));
    WAIT.until("the counters", || running.status().outgoing.messages == 6);
    assert_eq!(running.status().outgoing.filtered, 5);
    running.stop().expect("no error");
}

#[test]
fn the_server_certificate_is_verified() {
    let near = Dunlin::start();
    let (directory, tls) = certificates();
    let server = Server::at(0, Some(tls), |_, _| Reply::Status(200));
    let trusting = |file: &str| WebhookSettings {
        authorities: vec![directory.path().join(file)],
        ..webhook_settings(server.url(), Qos::AtLeastOnce)
    };
    subscribe(&trusting("other.pem"), &near);
    publish(&near, Qos::AtLeastOnce, ["secret"]);
    let running = start(&trusting("other.pem"), &near);
    let error = running.wait_for_error();
    assert!(error.contains("certificate"), "{error}");
    running.stop().expect("no error");
    assert_eq!(server.accepted_payloads(), [""; 0]);
    let running = start(&trusting("authority.pem"), &near);
    assert_eq!(server.wait_for_payloads(1), ["secret"]);
    running.stop().expect("no error");
}

/// Writes the certificates of two authorities to files, and returns the TLS settings of a server that uses the first.
fn certificates() -> (tempfile::TempDir, Arc<ServerConfig>) {
    let directory = tempfile::TempDir::new().expect("a directory");
    let [authority, _] = ["authority.pem", "other.pem"].map(|file| {
        let authority = Authority::new("an authority");
        std::fs::write(directory.path().join(file), authority.pem()).expect("a file");
        authority
    });
    let identity = authority.issue_for("localhost", Purpose::ServerAuth);
    (directory, identity.server(None))
}
