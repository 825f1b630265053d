//! Requests that are still open when their admin token is revoked.

use std::io::{Read, Write};

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, Events, LISTENER, dial};

const STREAMS: [&str; 3] = ["trace?topic=%23&payloads=true", "topics", "events"];

/// Returns settings with a token for each pair of name and role.
fn settings(tokens: &[(&str, &str)]) -> String {
    let tokens = tokens.iter().map(|(name, role)| {
        format!("{{ name = \"{name}\", token = \"{name}-0123456789abcdef\", role = \"{role}\" }}")
    });
    format!(
        "admin.address = \"127.0.0.1:0\"\nadmin.tokens = [{}]\n",
        tokens.collect::<Vec<_>>().join(", ")
    )
}

fn header(name: &str) -> String {
    format!("Authorization: Bearer {name}-0123456789abcdef\r\n")
}

fn reload(daemon: &Daemon, tokens: &[(&str, &str)], caller: &str) {
    daemon.configure(&format!("{}{LISTENER}", settings(tokens)));
    let (status, _, text) = daemon.http_with("POST", "/api/v1/reload", &header(caller), "");
    assert_eq!(status, 200, "{text}");
}

#[test]
fn streams_end_when_their_token_is_removed_or_changed() {
    let tokens = [("stays", "admin"), ("leaves", "admin"), ("demoted", "read")];
    let daemon = Daemon::with(&settings(&tokens));
    let open = |name| STREAMS.map(|path| Events::open_with(&daemon, path, &header(name)));
    let [[mut trace, ..], leaves, demoted] = ["stays", "leaves", "demoted"].map(open);
    // The reload that removes its caller's token is still answered.
    reload(&daemon, &[tokens[0], ("demoted", "metrics")], "leaves");
    leaves
        .into_iter()
        .chain(demoted)
        .for_each(Events::expect_end);
    daemon.client("one").publish("a", b"x", Qos::AtMostOnce);
    assert_eq!(trace.next("packet")["payload"], "x");
}

#[test]
fn streams_with_the_created_token_end_when_a_configured_one_replaces_it() {
    let daemon = Daemon::with(&settings(&[]));
    let streams = STREAMS.map(|path| Events::open(&daemon, path));
    daemon.configure(&format!("{}{LISTENER}", settings(&[("ada", "admin")])));
    let (status, text) = daemon.http("POST", "/api/v1/reload", "");
    // The broker may have noticed the changed file before the request.
    assert!([200, 401].contains(&status), "{status}: {text}");
    streams.into_iter().for_each(Events::expect_end);
}

#[test]
fn a_request_whose_body_arrives_after_the_revocation_is_refused() {
    let tokens = [("stays", "admin"), ("leaves", "operate")];
    let daemon = Daemon::with(&settings(&tokens));
    let body = r#"{"topic": "a"}"#;
    let head = format!(
        "POST /api/v1/publish HTTP/1.1\r\nHost: localhost\r\n{}Content-Type: application/json\r\n\
         Content-Length: {}\r\nExpect: 100-continue\r\nConnection: close\r\n\r\n",
        header("leaves"),
        body.len()
    );
    let mut stream = dial(daemon.admin());
    stream.write_all(head.as_bytes()).expect("it reads");
    let mut interim = [0; 25];
    stream.read_exact(&mut interim).expect("it answers");
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");
    reload(&daemon, &tokens[..1], "stays");
    stream.write_all(body.as_bytes()).expect("it reads");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers");
    assert!(answer.starts_with("HTTP/1.1 401"), "{answer}");
}
