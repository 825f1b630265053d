//! Tests webhooks with invalid settings, and with servers that reject requests, are overloaded, hang or redirect.

use std::io::{BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use dunlin_bridge::{IdentityMapper, Qos, SystemSettings, WebhookSettings};
use dunlin_testkit::http::{ReceivedRequest, response};
use serde_json::{Value, json};

use super::server::{Reply, Server};
use super::{named_settings, numbers, publish, start, subscribe, webhook_settings};
use crate::brokers::{Dunlin, RunningBridge, WAIT};

fn dropped(running: &RunningBridge) -> u64 {
    running.status().outgoing.dropped
}

#[test]
fn an_overloaded_server_gets_each_message_once() {
    let near = Dunlin::start();
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        let statuses = [503, 429, 408, 425, 500, 401];
        let server = Server::start(move |number, _| match statuses.get(number) {
            Some(status) => Reply::Status(*status),
            None => Reply::Status(200),
        });
        let settings = named_settings(format!("busy{qos:?}"), server.url(), qos);
        subscribe(&settings, &near);
        publish(&near, qos, numbers(300));
        let running = start(&settings, &near);
        assert_eq!(server.wait_for_payloads(300), numbers(300));
        let requests = server.requests();
        let (first, rest) = requests.split_first().expect("one");
        assert!(!first.is_accepted());
        for again in &rest[..statuses.len()] {
            assert_eq!(again.key(), first.key());
            assert_eq!(again.body, first.body);
        }
        assert!(rest[statuses.len() - 1].is_accepted());
        WAIT.until("the counters", || running.status().outgoing.messages == 300);
        assert_eq!(dropped(&running), 0);
        running.stop().expect("no error");
        // All previous messages were acknowledged, so only new ones arrive.
        let running = start(&settings, &near);
        publish(&near, qos, ["end"]);
        assert_eq!(server.wait_for_payloads(301)[300], "end");
        running.stop().expect("no error");
    }
}

#[test]
fn messages_wait_while_the_server_is_down() {
    let near = Dunlin::start();
    let server = Server::accepting();
    let (port, url) = (server.port, server.url());
    let settings = webhook_settings(url, Qos::AtLeastOnce);
    subscribe(&settings, &near);
    let running = start(&settings, &near);
    let connected = || running.status().connected;
    publish(&near, Qos::AtLeastOnce, ["before"]);
    WAIT.until("it delivers", connected);
    drop(server);
    publish(&near, Qos::AtLeastOnce, numbers(1000));
    WAIT.until("it does not", || !connected());
    let error = running.wait_for_error();
    assert!(
        error.contains(&format!("http://localhost:{port}")),
        "{error}"
    );
    assert!(!error.contains("/in"), "{error}");
    // A server that closes the connection after a request may have processed it, so the webhook sends it again.
    let server = Server::at(port, None, |number, _| match number {
        0 => Reply::Close,
        _ => Reply::Status(200),
    });
    assert_eq!(server.wait_for_payloads(1000), numbers(1000));
    let requests = server.requests();
    assert_eq!(requests[0].key(), requests[1].key());
    WAIT.until("it delivers again", connected);
    assert_eq!(running.status().reconnects, 1);
    assert_eq!(dropped(&running), 0);
    running.stop().expect("no error");
}

#[test]
fn a_batch_that_is_refused_before_its_end_is_sent_in_smaller_parts() {
    const MAX_BODY_BYTES: usize = 1 << 20;
    const COUNT: usize = 80;
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/", listener.local_addr().expect("an address"));
    // The server closes each connection after one answer, and doesn't read a body that is too large.
    let server = thread::spawn(move || {
        let mut accepted = Vec::new();
        let mut refusals = 0;
        while accepted.len() < COUNT {
            let mut connection = BufReader::new(listener.accept().expect("a connection").0);
            let head = ReceivedRequest::read_head(&mut connection).expect("a request");
            let status = if head.content_length() > MAX_BODY_BYTES {
                refusals += 1;
                "413 Too Large"
            } else {
                let body = connection.by_ref().take(head.content_length() as u64);
                let batch: Vec<Value> = serde_json::from_reader(body).expect("an array");
                accepted.extend(batch.iter().map(|message| message["payload"].clone()));
                "200 OK"
            };
            let answer = response(status, "Connection: close\r\n", "");
            connection.get_mut().write_all(&answer).expect("it reads");
        }
        (accepted, refusals)
    });
    let near = Dunlin::start();
    let mut settings = webhook_settings(url, Qos::AtLeastOnce);
    // A whole batch doesn't fit into the buffers of the sockets.
    settings.batches.batch_bytes = 16 << 20;
    settings.batches.batch_delay = Duration::from_millis(500);
    subscribe(&settings, &near);
    let padding = "x".repeat(100_000);
    let payloads = Vec::from_iter((0..COUNT).map(|number| format!("{number}{padding}")));
    publish(&near, Qos::AtLeastOnce, &payloads);
    let running = start(&settings, &near);
    WAIT.until("all messages at the server", || server.is_finished());
    let (accepted, refusals) = server.join().expect("no panic");
    assert!(refusals > 0);
    assert!(accepted == payloads, "the payloads or their order differ");
    assert_eq!(dropped(&running), 0);
    running.stop().expect("no error");
}

#[test]
fn only_the_rejected_message_of_a_batch_is_dropped() {
    let near = Dunlin::start();
    for status in [400, 413, 422] {
        let bad = |body: &Value| {
            let mut all = body.as_array().expect("an array").iter();
            all.any(|element| element["payload"] == json!("13"))
        };
        let server = Server::start(move |_, body| {
            if bad(body) {
                Reply::Status(status)
            } else {
                Reply::Status(200)
            }
        });
        let settings = named_settings(format!("bad{status}"), server.url(), Qos::AtLeastOnce);
        subscribe(&settings, &near);
        publish(&near, Qos::AtLeastOnce, numbers(20));
        let running = start(&settings, &near);
        let expected: Vec<_> = numbers(20).into_iter().filter(|one| one != "13").collect();
        assert_eq!(server.wait_for_payloads(19), expected);
        WAIT.until("its end", || dropped(&running) == 1);
        assert!(
            running
                .wait_for_error()
                .ends_with(&format!("answered {status}"))
        );
        running.stop().expect("no error");
    }
}

#[test]
fn a_deployment_loses_no_message_and_redirects_are_not_followed() {
    let (near, elsewhere) = (Dunlin::start(), Server::accepting());
    let statuses = [402, 403, 404, 405, 410, 301, 302, 303, 307, 308];
    let location = format!("location: {}", elsewhere.url());
    let server = Server::start(move |number, _| match statuses.get(number) {
        Some(status) => Reply::StatusWithHeader(*status, location.clone()),
        None => Reply::Status(200),
    });
    let settings = webhook_settings(server.url(), Qos::AtLeastOnce);
    subscribe(&settings, &near);
    publish(&near, Qos::AtLeastOnce, numbers(20));
    let running = start(&settings, &near);
    assert_eq!(server.wait_for_payloads(20), numbers(20));
    assert!(
        running
            .wait_for_error()
            .contains("redirects are not followed")
    );
    assert_eq!(dropped(&running), 0);
    running.stop().expect("no error");
    assert!(elsewhere.requests().is_empty());
}

#[test]
fn the_retry_after_header_sets_the_delay() {
    let near = Dunlin::start();
    let server = Server::start(|number, _| match number {
        0 => Reply::StatusWithHeader(503, "Retry-After: 1".into()),
        // The webhook pauses between attempts even if the server asks for none.
        1 => Reply::StatusWithHeader(429, "Retry-After: 0".into()),
        _ => Reply::Status(200),
    });
    let settings = webhook_settings(server.url(), Qos::AtLeastOnce);
    subscribe(&settings, &near);
    publish(&near, Qos::AtLeastOnce, ["1"]);
    let running = start(&settings, &near);
    assert_eq!(server.wait_for_payloads(1), ["1"]);
    let at: Vec<_> = server.requests().iter().map(|request| request.at).collect();
    assert!(at[1] - at[0] >= Duration::from_millis(990));
    assert!(at[2] - at[1] >= Duration::from_millis(45));
    running.stop().expect("no error");
}

#[test]
fn a_request_to_a_hanging_server_times_out() {
    let near = Dunlin::start();
    let server = Server::start(|number, _| match number {
        0 => Reply::Stall,
        _ => Reply::Status(200),
    });
    let settings = WebhookSettings {
        timeout: Duration::from_millis(300),
        ..webhook_settings(server.url(), Qos::AtLeastOnce)
    };
    subscribe(&settings, &near);
    publish(&near, Qos::AtLeastOnce, ["1"]);
    let running = start(&settings, &near);
    assert_eq!(server.wait_for_payloads(1), ["1"]);
    let requests = server.requests();
    assert!(requests[1].at - requests[0].at >= Duration::from_millis(290));
    assert_eq!(requests[0].key(), requests[1].key());
    let error = running.wait_for_error();
    assert!(error.contains("within the webhook's timeout"), "{error}");
    running.stop().expect("no error");
}

#[test]
fn a_hanging_server_does_not_delay_shutdown() {
    let near = Dunlin::start();
    let server = Server::start(|number, _| match number {
        0 | 1 => Reply::Stall,
        _ => Reply::Status(200),
    });
    let settings = WebhookSettings {
        timeout: Duration::from_secs(60),
        ..webhook_settings(server.url(), Qos::AtLeastOnce)
    };
    subscribe(&settings, &near);
    publish(&near, Qos::AtLeastOnce, ["1"]);
    // The webhook must cancel its open request when it ends, because the tokio runtime waits for blocking threads.
    for (request, most) in [(1, 2), (2, 8)] {
        let running = start(&settings, &near);
        server.wait_for_requests(request);
        let began = Instant::now();
        match request {
            1 => running.crash(),
            _ => running.stop().expect("no error"),
        }
        assert!(began.elapsed() < Duration::from_secs(most), "{request}");
    }
    let running = start(&settings, &near);
    assert_eq!(server.wait_for_payloads(1), ["1"]);
    running.stop().expect("no error");
}

#[test]
fn the_qos_0_queue_is_bounded_while_the_server_is_overloaded() {
    let near = Dunlin::start();
    let server = Server::start(|number, _| match number {
        0 => Reply::StatusWithHeader(503, "Retry-After: 2".into()),
        _ => Reply::Status(200),
    });
    let mut settings = webhook_settings(server.url(), Qos::AtMostOnce);
    settings.batches.pending_bytes = 100_000;
    subscribe(&settings, &near);
    let running = start(&settings, &near);
    publish(&near, Qos::AtMostOnce, ["first"]);
    server.wait_for_requests(1);
    // The subscription has QoS 0, so the webhook also receives these QoS 1 messages at QoS 0.
    publish(&near, Qos::AtLeastOnce, vec!["x".repeat(1000); 300]);
    WAIT.until("all of them", || {
        let kept = running.status().outgoing.messages;
        kept + dropped(&running) == 301
    });
    let kept = 301 - dropped(&running);
    // The webhook keeps as many messages as fit into `pending_bytes`, including the batch in flight. Each message needs
    // a little more memory than its payload.
    assert!((50..=101).contains(&kept), "{kept}");
    assert_eq!(server.accepted_payloads().len() as u64, kept);
    running.stop().expect("no error");
}

#[test]
fn invalid_settings_are_rejected_at_startup() {
    let good = webhook_settings("http://127.0.0.1:1/".into(), Qos::AtLeastOnce);
    let header = |name: &str, value: &str| vec![(name.into(), value.into())];
    let refused = |settings: WebhookSettings| {
        let webhook = settings.prepare(Arc::new(IdentityMapper));
        let why = webhook.err().expect("it is refused").to_string();
        assert!(!why.contains("secret"), "{why}");
        why
    };
    assert!(good.prepare(Arc::new(IdentityMapper)).is_ok());
    let why = refused(WebhookSettings {
        headers: header("Authorization", "secret\r\nx: y"),
        ..good.clone()
    });
    assert!(why.contains("authorization"), "{why}");
    refused(WebhookSettings {
        headers: header("Host", "secret"),
        ..good.clone()
    });
    refused(WebhookSettings {
        url: "ftp://a/".into(),
        ..good.clone()
    });
    let mut invalid_topic = good.clone();
    invalid_topic.batches.topics = vec![("a/#/b".into(), Qos::AtLeastOnce)];
    refused(invalid_topic);
    let why = refused(WebhookSettings {
        url: "https://localhost/".into(),
        authorities: vec!["/nowhere.pem".into()],
        ..good
    });
    assert!(why.contains("/nowhere.pem"), "{why}");
}
