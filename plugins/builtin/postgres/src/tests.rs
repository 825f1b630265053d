//! Tests with a mocked network. `tests/database` has those with a real server.

use dunlin_sdk::{
    Connector, cases,
    connector::{Batch, Direction, Message, Outcome},
    mock::{self, Server},
    tcp,
};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::Postgres;

const CONFIG: &str = include_str!("../config.json");

fn configure(options: &Value) -> Result<Postgres, String> {
    let mut config: Value = serde_json::from_str(CONFIG).unwrap();
    config
        .as_object_mut()
        .unwrap()
        .extend(options.as_object().unwrap().clone());
    cases::configure(&config.to_string())
}

fn message(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[tag], &(body.len() as u32 + 4).to_be_bytes()[..], body].concat()
}

fn row(columns: &[&str]) -> Vec<u8> {
    let mut body = (columns.len() as u16).to_be_bytes().to_vec();
    for column in columns {
        dunlin_postgres_client::wire::put_value(&mut body, column.as_bytes());
    }
    message(b'D', &body)
}

/// Returns the answers to the requests for a login and one batch.
fn answers(read_only: &str) -> Vec<Vec<u8>> {
    let types = message(b't', &[0, 3, 0, 0, 4, 160, 0, 0, 0, 25, 0, 0, 2, 189]);
    let answers = [
        message(b'R', &[0; 4]),
        row(&[read_only]),
        row(&["t"]),
        [row(&["0", "{}"]), types].concat(),
        message(b'C', b"COMMIT\0"),
    ];
    answers
        .map(|answer| [answer, message(b'Z', b"I")].concat())
        .into()
}

/// Returns a server that answers each write with the next of `answers`.
fn server(answers: Vec<Vec<u8>>) -> Server {
    let mut answers = answers.into_iter();
    Server::answering(move |_| answers.next().unwrap_or_default())
}

fn deliver(server: &Server, options: &Value) -> Result<Vec<Outcome>, String> {
    server.listen("localhost", 5432);
    configure(options)?.deliver(&Batch::new([Message::new("a/b", r#"{"temperature": 1}"#)]))
}

fn has_received(server: &Server, text: &str) -> bool {
    String::from_utf8_lossy(&server.received()).contains(text)
}

#[test]
fn recorded_cases_pass() {
    cases::connector::<Postgres>(CONFIG, include_str!("../cases.jsonl"));
}

#[test]
fn invalid_configurations_are_refused() {
    for (options, expected) in [
        (json!({"hosts": []}), "hosts"),
        (json!({"hosts": ["db"]}), "HOST:PORT"),
        (json!({"user": "a\0options\0b"}), "NUL"),
        (
            json!({"progress_table": "a; DROP TABLE b"}),
            "progress_table",
        ),
        (
            json!({"statement": "INSERT INTO t VALUES ('{topic}')"}),
            "column 24",
        ),
        (json!({"sslmode": "prefer"}), "sslmode"),
    ] {
        let error = configure(&options).err().unwrap();
        assert!(error.contains(expected), "{error}");
    }
    assert!(
        configure(&json!({}))
            .unwrap()
            .check(Direction::Receive)
            .is_err()
    );
}

#[test]
fn tls_is_never_skipped() {
    let tls = json!({"tls": true});
    let accepting = server([vec![b"S".to_vec()], answers("off")].concat());
    assert_eq!(deliver(&accepting, &tls), Ok(vec![Outcome::Done]));
    assert!(accepting.uses_tls());
    for answer in ["N", "E", "SR\0\0\0\x08\0\0\0\0"] {
        let refusing = server([vec![answer.into()], answers("off")].concat());
        assert!(deliver(&refusing, &tls).unwrap_err().contains("TLS"));
        assert_eq!(refusing.received(), [0, 0, 0, 8, 4, 210, 22, 47]);
    }
}

#[test]
fn the_server_cannot_skip_the_end_of_scram() {
    let offer = message(b'R', b"\0\0\0\x0aSCRAM-SHA-256\0\0");
    let server = server([vec![offer], answers("off")].concat());
    assert!(
        deliver(&server, &json!({}))
            .unwrap_err()
            .contains("violates")
    );
}

#[test]
fn the_primary_is_chosen_among_several_hosts() {
    let (standby, primary) = (server(answers("on")), server(answers("off")));
    let servers = (standby.clone(), primary.clone());
    mock::tcp(move |host, _| match host {
        "standby" => Ok(servers.0.accept()),
        "primary" => Ok(servers.1.accept()),
        _ => Err(tcp::Error::TimedOut),
    });
    let mut connector = configure(&json!({"hosts": ["down:1", "standby:1", "primary:1"]})).unwrap();
    let batch = Batch::new([Message::new("a/b", r#"{"temperature": 1}"#)]);
    assert_eq!(connector.deliver(&batch), Ok(vec![Outcome::Done]));
    assert!(has_received(&primary, "COMMIT") && !has_received(&standby, "BEGIN"));
}

#[test]
fn network_errors_name_the_operation_and_each_address_once() {
    let silent = server(answers("off")[..3].to_vec());
    let error = deliver(&silent, &json!({})).unwrap_err();
    assert_eq!(error, "cannot read the server's answer: timed out");

    let refused = tcp::Error::Failed("cannot connect to 127.0.0.1:1: refused".into());
    for (address, error, expected) in [
        ("127.0.0.1:1", refused.clone(), "cannot connect: refused"),
        ("db:1", refused, "cannot connect to 127.0.0.1:1: refused"),
        ("db:1", tcp::Error::TimedOut, "cannot connect: timed out"),
    ] {
        mock::tcp(move |_, _| Err(error.clone()));
        let mut connector = configure(&json!({"hosts": [address]})).unwrap();
        let expected = format!("{address}: {expected}");
        assert_eq!(connector.open("test", Direction::Send), Err(expected));
    }
}

#[test]
fn commit_is_only_sent_after_the_lock_is_confirmed() {
    let server = server(answers("off")[..3].to_vec());
    assert!(deliver(&server, &json!({})).is_err());
    assert!(has_received(&server, "ON CONFLICT (batch)") && !has_received(&server, "COMMIT"));
}

#[test]
fn only_a_confirmed_commit_counts() {
    let rollback = [message(b'C', b"ROLLBACK\0"), message(b'Z', b"I")].concat();
    for last in [
        &rollback[..],
        b"",
        b"C\x7f\xff\xff\xffCOMMIT\0",
        b"Z\0\0\0\x03",
        b"Z\xff\xff\xff\xff",
    ] {
        let mut answers = answers("off");
        answers[4] = last.to_vec();
        assert!(deliver(&server(answers), &json!({})).is_err(), "{last:?}");
    }
}

proptest! {
    #[test]
    fn damaged_answers_cause_no_panic(changes in prop::collection::vec((0..5_usize, 0..64_usize, any::<u8>()), 1..4)) {
        let mut answers = answers("off");
        for (answer, offset, byte) in changes {
            let answer = &mut answers[answer];
            let offset = offset % answer.len();
            answer[offset] = byte;
        }
        if let Ok(outcomes) = deliver(&server(answers), &json!({})) {
            prop_assert_eq!(outcomes.len(), 1);
        }
    }
}
