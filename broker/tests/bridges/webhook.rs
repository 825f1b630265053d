//! Webhooks, which send MQTT messages as HTTP requests.

use std::io::{BufReader, Write};
use std::net::TcpListener;

use dunlin_codec::Qos;
use dunlin_testkit::http::{self, ReceivedRequest};
use dunlin_testkit::{Daemon, LISTENER, binary};

mod concurrency;
mod templates;

use super::dead_letters::expect_dead_letter;

/// An HTTP request that the webhook has sent.
pub struct Request {
    head: String,
    pub body: String,
}

/// Accepts one HTTP request, answers it with this status, and returns the request.
fn answer(server: &TcpListener, status: &str) -> Request {
    answer_with_body(server, status, "")
}

fn answer_with_body(server: &TcpListener, status: &str, response: &str) -> Request {
    answer_by_body(server, |_| status, response)
}

/// Accepts one HTTP request, and answers it with a status that depends on its body.
pub fn answer_by_body<'s>(
    server: &TcpListener,
    status: impl FnOnce(&str) -> &'s str,
    response: &str,
) -> Request {
    let (stream, _) = server.accept().expect("a request");
    let mut reader = BufReader::new(stream);
    let request = ReceivedRequest::read(&mut reader).expect("a request");
    assert!(request.has_field("content-length"), "{}", request.head);
    let (head, body) = (request.head, String::from_utf8(request.body).expect("JSON"));
    let bytes = http::response(status(&body), "Connection: close\r\n", response);
    reader.get_mut().write_all(&bytes).expect("it reads");
    Request { head, body }
}

#[test]
fn messages_are_sent_to_a_web_server_and_wait_while_it_is_down() {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("token"), "Bearer hunter2\n").expect("a file");
    let mut near = Daemon::prepared(
        directory,
        &format!(
            "{LISTENER}[[webhooks]]\nname = \"app\"\nurl = \"http://{}/mqtt\"\n\
             topics = [\"a/#\"]\nbatch_delay = \"0s\"\nrestart_pause = \"50ms\"\n\
             headers = {{ Authorization = {{ from_file = \"{{dir}}/token\" }} }}\n",
            server.local_addr().expect("an address")
        ),
    );
    // Wait until the webhook has subscribed.
    near.expect_metric("subscriptions", 1);
    near.client("here").publish("a/b", b"one", Qos::AtLeastOnce);
    let asked = answer(&server, "503 Service Unavailable");
    assert!(
        asked.head.starts_with("POST /mqtt HTTP/1.1"),
        "{}",
        asked.head
    );
    let authorization = asked.head.to_ascii_lowercase();
    assert!(
        authorization.contains("authorization: bearer hunter2"),
        "{}",
        asked.head
    );
    near.crash();
    near.start_again();
    let again = answer(&server, "204 No Content");
    let expected = r#"[{"topic":"a/b","payload":"one","qos":1,"retain":false}]"#;
    assert_eq!([asked.body, again.body], [expected, expected]);
    near.expect_metric("bridge_messages_total{bridge=\"app\",direction=\"out\"}", 1);
    let (_, report) = near.http("GET", "/api/v1/bridges", "");
    assert!(!report.contains("hunter2"), "{report}");
}

#[test]
fn replacing_a_token_loses_no_message() {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("token"), "old").expect("a file");
    let mut near = Daemon::prepared(
        directory,
        &format!(
            "{LISTENER}[[webhooks]]\nname = \"app\"\nurl = \"http://{}/mqtt\"\n\
             topics = [\"a\"]\nbatch_delay = \"0s\"\nrestart_pause = \"50ms\"\n\
             headers = {{ X-Key = {{ from_file = \"{{dir}}/token\" }} }}\n",
            server.local_addr().expect("an address")
        ),
    );
    near.expect_metric("subscriptions", 1);
    near.client("here").publish("a", b"one", Qos::AtLeastOnce);
    let refused = answer(&server, "401 Unauthorized");
    near.write("token", "new");
    loop {
        let again = answer(&server, "401 Unauthorized");
        assert_eq!(again.body, refused.body);
        if again.head.to_ascii_lowercase().contains("x-key: new") {
            break;
        }
    }
    answer(&server, "204 No Content");
    near.expect_metric("bridge_messages_total{bridge=\"app\",direction=\"out\"}", 1);
    near.expect_log("configuration reloaded");
}

#[test]
fn conflicts_are_retried_and_refused_messages_become_dead_letters() {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let near = Daemon::start(&format!(
        "{LISTENER}[[webhooks]]\nname = \"app\"\nurl = \"http://{}/mqtt\"\ntopics = [\"#\"]\n\
         batch_delay = \"0s\"\nrestart_pause = \"50ms\"\ndead_letter_topic = \"dead\"\n",
        server.local_addr().expect("an address")
    ));
    let (mut here, mut dead) = (near.client("here"), near.client("dead"));
    dead.subscribe("dead", Qos::AtLeastOnce);
    here.publish("a", b"one", Qos::AtLeastOnce);
    let first = answer(&server, "409 Conflict");
    assert_eq!(answer(&server, "400 Bad Request").head, first.head);
    expect_dead_letter(&mut dead, "app", "a", b"one", "400");
    here.publish("a", b"two", Qos::AtLeastOnce);
    let expected = r#"[{"topic":"a","payload":"two","qos":1,"retain":false}]"#;
    assert_eq!(answer(&server, "204 No Content").body, expected);
}

#[test]
fn invalid_webhook_settings_are_rejected() {
    for (keys, expected) in [
        ("url = \"http://a\"\nconcurrency = 0", "concurrency"),
        ("url = \"ftp://a\"", "webhook app: "),
        (
            "url = \"http://a\"\nheaders = { Host = \"b\" }",
            "webhook app: ",
        ),
        (
            "url = \"http://a\"\nheaders = { X = { from_env = \"NOT_THERE\" } }",
            "headers.X: environment variable NOT_THERE",
        ),
        (
            "url = \"http://a\"\nheaders = { X = 1 }",
            "headers.X: needs text",
        ),
    ] {
        let program = std::process::Command::new(binary());
        let directory = tempfile::tempdir().expect("a directory");
        let toml = format!("{LISTENER}[[webhooks]]\nname = \"app\"\ntopics = [\"#\"]\n{keys}\n");
        let (code, text) = Daemon::refused(program, directory, &toml);
        assert_eq!(code, Some(1), "{text}");
        assert!(text.contains(expected), "{text}");
    }
}
