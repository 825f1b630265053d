//! Test cases and their results.

use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use crate::{
    cases::{
        bridge_batch::Batch,
        connector::{ConnectorCall, Deliver, Poll, RecordedServer},
        input::{Authenticate, Authorize, CaseInput, Publish},
        values::{JsonBytes, RecordedResponse},
    },
    plugin::bridge::Direction,
};

/// Test case for a plugin.
#[derive(Clone, Debug)]
pub struct Case {
    /// Name of the test case, or its line number in the file if it has no name.
    pub name: String,
    pub(crate) input: CaseInput,
    pub(crate) http: Vec<RecordedResponse>,
    /// Expected answer. The plugin's answer may have additional fields.
    pub expect: Value,
}

/// Result of a test case.
#[derive(Clone, Debug)]
pub struct CaseResult {
    /// The plugin's answer as JSON, or `{"fault": kind, "what": text}` if the call failed.
    pub actual: Value,
    /// Whether the answer matches the expectation.
    pub passed: bool,
    /// Total duration of the plugin calls.
    pub elapsed: Duration,
    /// Linear memory of the instance after the calls, which is also the peak, because it never
    /// shrinks.
    pub peak_memory_bytes: usize,
}

/// Line of a test case file before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    #[serde(default)]
    name: Option<String>,
    #[serde(default)]
    authenticate: Option<Authenticate>,
    #[serde(default)]
    then: Vec<JsonBytes>,
    #[serde(default)]
    authorize: Option<Authorize>,
    #[serde(default)]
    publish: Option<Publish>,
    #[serde(default)]
    egress: Option<Batch>,
    #[serde(default)]
    ingress: Option<Batch>,
    #[serde(default)]
    deliver: Option<Deliver>,
    #[serde(default)]
    poll: Option<Poll>,
    #[serde(default)]
    tcp: Vec<RecordedServer>,
    #[serde(default)]
    http: Vec<RecordedResponse>,
    expect: Value,
}

/// Parses a test case file.
///
/// # Errors
/// If a line is invalid. The message starts with the line number.
pub fn parse_cases(text: &str) -> Result<Vec<Case>, String> {
    let mut cases = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.trim();
        if !line.is_empty() && !line.starts_with("//") {
            let number = index + 1;
            cases.push(parse(line, number).map_err(|error| format!("line {number}: {error}"))?);
        }
    }
    Ok(cases)
}

fn parse(line: &str, number: usize) -> Result<Case, String> {
    let line: Line =
        serde_json::from_str(line).map_err(|error| format!("invalid test case: {error}"))?;
    let then = line.then;
    let inputs = [
        line.authenticate
            .map(|request| CaseInput::Authenticate(request, then)),
        line.authorize.map(CaseInput::Authorize),
        line.publish.map(CaseInput::Publish),
        line.egress
            .map(|batch| CaseInput::Bridge(Direction::Egress, batch)),
        line.ingress
            .map(|batch| CaseInput::Bridge(Direction::Ingress, batch)),
        line.deliver
            .map(|call| CaseInput::Connector(ConnectorCall::Deliver(call), line.tcp.clone())),
        line.poll
            .map(|call| CaseInput::Connector(ConnectorCall::Poll(call), line.tcp)),
    ];
    let mut inputs = inputs.into_iter().flatten();
    let (Some(input), None) = (inputs.next(), inputs.next()) else {
        return Err(
            "a test case needs exactly one of the keys `authenticate`, `authorize`, `publish`, \
                    `egress`, `ingress`, `deliver` and `poll`"
                .into(),
        );
    };
    input.check()?;
    Ok(Case {
        name: line.name.unwrap_or_else(|| format!("line {number}")),
        input,
        http: line.http,
        expect: line.expect,
    })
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
        assert!(matches!(&cases[0].input, CaseInput::Authenticate(_, then) if then.len() == 1));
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
            let error = parse_cases(&format!("\n{line}")).expect_err(line);
            assert!(error.starts_with("line 2"), "{error}");
            assert!(error.contains(expected), "{error}");
        }
    }
}
