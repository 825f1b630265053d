//! Test cases and their results.

use std::{collections::VecDeque, time::Duration};

use dunlin_auth::{ConnectRequest, Principal};
use dunlin_plugin_services::Response;
use dunlin_sdk::{
    Message, Question,
    cases::{read, server::RecordedServer},
};
use serde_json::Value;

use crate::{
    CaseError, MappedMessage,
    cases::{connector::ConnectorCall, input},
    plugin::bridge::{Direction, MAX_CHUNK_MESSAGES},
};

/// JSON keys that name the request of a test case. Each test case has exactly one of them.
const REQUESTS: [&str; 7] = [
    "authenticate",
    "authorize",
    "publish",
    "egress",
    "ingress",
    "deliver",
    "poll",
];

/// Required fields of a test case, each with the JSON pointer of its object. The broker always sets
/// them, so only the SDK's native tests may omit them.
const REQUIRED_FIELDS_BY_JSON_POINTER: [(&str, &str); 6] = [
    ("/authenticate", "client_id"),
    ("/authenticate/certificate", "subject"),
    ("/authorize/client", "client_id"),
    ("/publish/client", "client_id"),
    ("/egress", "bridge"),
    ("/ingress", "bridge"),
];

/// Test case for a plugin.
#[derive(Clone, Debug)]
pub struct Case {
    /// Name of the test case, or its line number in the file if it has no name.
    pub name: String,
    pub(crate) input: CaseInput,
    pub(crate) http: Vec<Response>,
    /// Expected answer. The plugin's answer may have additional fields.
    pub expect: Value,
}

impl Case {
    /// Returns whether the test case is for a bridge plugin.
    pub fn is_for_mapper(&self) -> bool {
        matches!(self.input, CaseInput::Bridge(..))
    }
}

/// Result of a test case.
#[derive(Clone, Debug)]
pub struct CaseResult {
    /// The plugin's answer as JSON, or `{"fault": kind, "what": text}` if the call failed.
    pub actual: Value,
    /// Whether the answer matches the expectation.
    pub passed: bool,
    /// Whether a login was not granted, and its token is correctly signed, but not valid at this time.
    pub has_expired_token: bool,
    /// Total duration of the plugin calls.
    pub elapsed: Duration,
    /// Linear memory of the instance after the calls, which is also the peak, because it never
    /// shrinks.
    pub peak_memory_bytes: usize,
}

/// Request that a test case sends to a plugin.
#[derive(Clone, Debug)]
pub(crate) enum CaseInput {
    /// Authentication request, the client's responses each time the plugin returns `continue`, and
    /// the server for each of the plugin's connections.
    Authenticate(ConnectRequest, Vec<Vec<u8>>, VecDeque<RecordedServer>),
    Authorize(Principal, Vec<Question>),
    Publish(Principal, Message),
    /// Direction, name of the bridge, and batch.
    Bridge(Direction, String, Vec<MappedMessage>),
    /// Call to a connector, and the server for each of its connections.
    Connector(ConnectorCall, VecDeque<RecordedServer>),
}

/// Parses a test case file.
///
/// # Errors
/// If a line is invalid. The message starts with the line number.
pub fn parse_cases(text: &str) -> Result<Vec<Case>, CaseError> {
    let parse_line =
        |(number, line)| parse(line, number).map_err(|error| CaseError::Line(number, error));
    read::lines(text).map(parse_line).collect()
}

fn parse(line: &str, number: usize) -> Result<Case, String> {
    let case: Value = serde_json::from_str(line).map_err(|error| error.to_string())?;
    let known = [&REQUESTS[..], &["name", "then", "tcp", "http", "expect"]].concat();
    read::fields(&case, "test case", &known)?;
    let input = parse_input(&case)?;
    for (pointer, field) in REQUIRED_FIELDS_BY_JSON_POINTER {
        if case
            .pointer(pointer)
            .is_some_and(|object| object.is_object() && object[field].is_null())
        {
            return Err(format!("missing field `{field}`"));
        }
    }
    let responses = read::responses(&case)?
        .into_iter()
        .map(|response| Response {
            status: response.status,
            headers: response.headers,
            body: response.body,
        });
    Ok(Case {
        name: read::text(&case, "name")?.unwrap_or_else(|| format!("line {number}")),
        input,
        http: responses.collect(),
        expect: case.get("expect").ok_or("missing field `expect`")?.clone(),
    })
}

/// Parses the request of a test case, and checks that the broker could make it.
fn parse_input(case: &Value) -> Result<CaseInput, String> {
    let mut keys = REQUESTS.into_iter().filter(|key| !case[key].is_null());
    let (Some(key), None) = (keys.next(), keys.next()) else {
        return Err(format!(
            "needs exactly one of the keys `{}`",
            REQUESTS.join("`, `")
        ));
    };
    let (json, then, servers) = (&case[key], read::then(case)?, read::servers(case)?);
    let principal = || input::principal(read::client(&json["client"])?);
    Ok(match key {
        "authenticate" => {
            let request =
                input::connect_request(read::request(json)?, read::certificate_details(json)?)?;
            CaseInput::Authenticate(request, then, servers)
        }
        "authorize" => {
            read::fields(json, key, &["client", "questions"])?;
            let questions = read::questions(&json["questions"])?;
            questions.iter().try_for_each(input::check_question)?;
            CaseInput::Authorize(principal()?, questions)
        }
        "publish" => {
            read::fields(json, key, &["client", "message"])?;
            let message = read::message(&json["message"])?;
            input::check_topic_name(&message.topic)?;
            CaseInput::Publish(principal()?, message)
        }
        "egress" => parse_batch(Direction::Egress, json)?,
        "ingress" => parse_batch(Direction::Ingress, json)?,
        "deliver" => {
            let delivery = read::delivery(json)?;
            let messages = delivery
                .messages
                .iter()
                .map(|queued| input::mapped_message(&queued.message));
            let messages = messages.collect::<Result<_, _>>()?;
            CaseInput::Connector(ConnectorCall::Deliver(delivery, messages), servers)
        }
        _ => CaseInput::Connector(ConnectorCall::Poll(read::limits(json)?), servers),
    })
}

fn parse_batch(direction: Direction, json: &Value) -> Result<CaseInput, String> {
    let (bridge, batch) = read::batch(json)?;
    if !(1..=MAX_CHUNK_MESSAGES).contains(&batch.len()) {
        return Err(format!(
            "a batch must have 1 to {MAX_CHUNK_MESSAGES} messages"
        ));
    }
    let batch: Result<_, _> = batch.iter().map(input::mapped_message).collect();
    Ok(CaseInput::Bridge(direction, bridge, batch?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_lines_are_parsed() {
        let text = r#"
            // A comment.
            {"name": "bob", "authenticate": {"client_id": "c", "password": {"base64": "AP8="}}, "then": ["x"], "expect": {"denied": "bad-credentials"}}

            {"authorize": {"client": {"client_id": "c"}, "questions": [{"action": "publish", "topic": "a"}]}, "expect": []}
            {"publish": {"client": {"client_id": "c"}, "message": {"topic": "a", "payload": ""}}, "expect": "pass"}
            {"egress": {"bridge": "b", "batch": [{"topic": "a", "user_properties": [["k", "v"]]}]}, "expect": [{"pass": 0}]}
            {"ingress": {"bridge": "b", "batch": [{"topic": "a"}]}, "expect": {"error": "no"}}"#;
        let cases = parse_cases(text).expect("valid");
        let names: Vec<&str> = cases.iter().map(|case| &*case.name).collect();
        assert_eq!(names, ["bob", "line 5", "line 6", "line 7", "line 8"]);
        assert!(matches!(&cases[0].input, CaseInput::Authenticate(_, then, _) if then.len() == 1));
    }

    #[test]
    fn errors_start_with_the_line_number() {
        for (line, expected) in [
            ("[]", "invalid test case"),
            (r#"{"expect": 1}"#, "one of the keys"),
            (
                r#"{"deliver": {"batch": []}, "expect": 1}"#,
                "at least one message",
            ),
            (
                r#"{"deliver": {"batch": [{"topic": "a"}], "settled": [1]}, "expect": 1}"#,
                "`settled`",
            ),
            (
                r#"{"deliver": {"batch": [{"topic": "a", "time": 1}]}, "expect": 1}"#,
                "time",
            ),
            (r#"{"authenticate": {"client_id": "c"}}"#, "expect"),
            (r#"{"authenticate": {}, "expect": 1}"#, "`client_id`"),
            (r#"{"poll": {}, "htp": [], "expect": 1}"#, "`htp`"),
            (
                r#"{"authenticate": {"client_id": "c", "address": "a"}, "expect": 1}"#,
                "`address`",
            ),
            (
                r#"{"deliver": {"batch": [{"topic": "a", "retain": 1}]}, "expect": 1}"#,
                "`retain`",
            ),
            (
                r#"{"authenticate": {"client": "c"}, "expect": 1}"#,
                "client",
            ),
            (
                r#"{"authenticate": {"client_id": "c", "password": {"base64": "?"}}, "expect": 1}"#,
                "base64",
            ),
            (
                r#"{"publish": {"client": {"client_id": "c"}, "message": {"topic": "a/#"}}, "expect": 1}"#,
                "a/#",
            ),
            (
                r#"{"egress": {"bridge": "b", "batch": [{"topic": "a+"}]}, "expect": 1}"#,
                "a+",
            ),
            (
                r#"{"egress": {"bridge": "b", "batch": []}, "expect": 1}"#,
                "a batch must have",
            ),
            (
                r#"{"egress": {"bridge": "b", "batch": [{"topic": "a"}]}, "ingress": {"bridge": "b", "batch": [{"topic": "a"}]}, "expect": 1}"#,
                "one of the keys",
            ),
            (
                r#"{"authorize": {"client": {"client_id": "c"}, "questions": [{"action": "read", "topic": "a"}]}, "expect": 1}"#,
                "read",
            ),
        ] {
            let error = parse_cases(&format!("\n{line}"))
                .expect_err(line)
                .to_string();
            assert!(error.starts_with("line 2"), "{error}");
            assert!(error.contains(expected), "{error}");
        }
    }
}
