//! Test cases for plugins: a request and the expected answer, one JSON object per line.
//!
//! `dunlin plugin test` runs the same test cases with the compiled component.
//!
//! ```json
//! {"name": "alice", "authenticate": {"client_id": "c", "username": "alice", "password": "x"},
//!  "http": [{"status": 200, "body": "{}"}], "expect": {"granted": {"username": "alice"}}}
//! {"authorize": {"client": {"client_id": "c"}, "questions": [{"action": "publish", "topic": "a"}]},
//!  "expect": [{"effect": "allow"}]}
//! {"publish": {"client": {"client_id": "c"}, "message": {"topic": "a", "payload": "x"}},
//!  "expect": "pass"}
//! {"egress": {"bridge": "plant", "batch": [{"topic": "a", "payload": "x"}]},
//!  "expect": [{"replace": {"origin": 0, "message": {"topic": "b"}}}]}
//! ```
//!
//! Each object must be on a single line. Lines that start with `//` are ignored. Optional fields may
//! be omitted.
//!
//! | Value | Format |
//! |---|---|
//! | Fields of records | names from the WIT interface in snake case |
//! | Enum values | names from the WIT interface |
//! | Binary data | a string or `{"base64": "..."}` |
//! | QoS | a number |
//! | User properties and attributes | arrays of two strings |
//! | `certificate` | `common_name`, `subject`, `fingerprint`, and the arrays `dns`, `email`, `uri` and `ip` |
//!
//! Each test case runs in a new plugin instance. `http` lists the responses to the plugin's HTTP
//! requests, and `then` lists the client's responses in an enhanced authentication. `tcp` has an
//! array for each connection, with the server's reply to each write.
//!
//! `expect` contains the expected answer. Only the fields in it are compared:
//!
//! | Plugin | Answers |
//! |---|---|
//! | auth | `{"granted": {..}}`, `{"denied": "bad-credentials"}`, `{"denied": "unavailable", "what": ".."}`, `{"next": true}`, `{"continue": {"data": ".."}}` |
//! | ACL | an array of answers |
//! | filter | `"pass"`, `{"drop": ".."}`, `{"replace": {..}}` |
//! | bridge | an array of `{"pass": 0}`, `{"replace": {"origin": 0, "message": {..}}}` and `{"add": {..}}`, or `{"error": ".."}` |
//! | connector | see [`connector`](connector()) |

use serde_json::Value;

use crate::{Acl, Auth, Bridge, Connector, Filter, Outcome, Plugin};
use recorded::Network;

mod connector;
mod recorded;

// The broker also uses these public modules to test compiled plugins, so that it accepts the same
// test cases as native tests.
#[doc(hidden)]
pub mod compare;
#[doc(hidden)]
pub mod read;
#[doc(hidden)]
pub mod server;
#[doc(hidden)]
pub mod write;

/// Runs test cases for an [`Auth`] plugin with this configuration (a JSON object).
///
/// # Panics
/// If a test case fails, or if the configuration or a test case is invalid.
pub fn auth<P: Auth>(config: &str, cases: &str) {
    for case in parse_cases(cases) {
        let mut plugin = configured::<P>(config);
        case.read(Network::install(&case.json));
        let request = case.read(read::request(&case.json["authenticate"]));
        let details = case.read(read::certificate_details(&case.json["authenticate"]));
        crate::mock::certificate(details.alternative_names, details.fingerprint.as_deref());
        let mut outcome = plugin.authenticate(&request);
        for data in case.read(read::then(&case.json)) {
            let Outcome::Continue(step) = outcome else {
                panic!(
                    "{}: `then` has more responses than the plugin requested",
                    case.name
                );
            };
            outcome = plugin.resume(&request, &step.state, &data);
        }
        case.compare(&write::outcome(&outcome));
    }
}

/// Runs test cases for an [`Acl`] plugin with this configuration (a JSON object).
///
/// # Panics
/// If a test case fails, or if the configuration or a test case is invalid.
pub fn acl<P: Acl>(config: &str, cases: &str) {
    for case in parse_cases(cases) {
        let mut plugin = configured::<P>(config);
        let asked = &case.json["authorize"];
        let client = case.read(read::client(&asked["client"]));
        let questions = case.read(read::questions(&asked["questions"]));
        let answers = plugin.authorize_all(&client, &questions);
        assert_eq!(
            answers.len(),
            questions.len(),
            "{}: wrong number of answers",
            case.name
        );
        case.compare(&answers.iter().map(write::answer).collect());
    }
}

/// Runs test cases for a [`Filter`] plugin with this configuration (a JSON object).
///
/// `"expect": {"derived": [{"topic": "b", "payload": "x", "qos": 1, "retain": false}]}` compares
/// [derived messages](crate::Manifest::derives_messages).
///
/// # Panics
/// If a test case fails, or if the configuration or a test case is invalid.
pub fn filter<P: Filter>(config: &str, cases: &str) {
    for case in parse_cases(cases) {
        let mut plugin = configured::<P>(config);
        let published = &case.json["publish"];
        let client = case.read(read::client(&published["client"]));
        let message = case.read(read::message(&published["message"]));
        let earlier = crate::mock::published().len();
        let verdict = plugin.on_publish(&client, &message);
        case.compare(&if P::describe().flags.contains("derives_messages") {
            write::with_derived(&verdict, &crate::mock::published()[earlier..])
        } else {
            write::verdict(&verdict)
        });
    }
}

/// Runs test cases for a [`Bridge`] plugin with this configuration (a JSON object).
///
/// # Panics
/// If a test case fails, or if the configuration or a test case is invalid.
pub fn bridge<P: Bridge>(config: &str, cases: &str) {
    for case in parse_cases(cases) {
        let mut plugin = configured::<P>(config);
        let out = !case.json["egress"].is_null();
        let asked = &case.json[if out { "egress" } else { "ingress" }];
        let (bridge, batch) = case.read(read::batch(asked));
        let places = batch.len();
        let mapped = if out {
            plugin.egress_all(&bridge, batch)
        } else {
            plugin.ingress_all(&bridge, batch)
        };
        if let Ok(mapped) = &mapped {
            case.read(write::check_indices(mapped, places));
        }
        case.compare(&write::mapped(&mapped));
    }
}

/// Runs test cases for a [`Connector`] with this configuration (a JSON object).
///
/// ```json
/// {"deliver": {"batch": [{"topic": "a", "payload": "1"}]}, "tcp": [["OK\n"]],
///  "expect": {"outcomes": ["done"], "sent": ["PUT a 1\n"]}}
/// {"poll": {"max_messages": 1}, "tcp": [["a 1\nEND\n", "OK\n"]],
///  "expect": {"messages": [{"topic": "a", "payload": "1"}]}}
/// ```
///
/// Each test case calls `check` and `open`, and then `deliver`, or `poll` and `commit`. It never
/// uses the network. `tcp` has one array for each connection, with the server's reply to each write.
/// `reference/connector-tests.md` in Dunlin's manual describes all fields.
///
/// # Panics
/// If a test case fails, or if the configuration or a test case is invalid.
pub fn connector<P: Connector>(config: &str, cases: &str) {
    for case in parse_cases(cases) {
        let mut plugin = configured::<P>(config);
        let found = case.read(connector::run(&mut plugin, &case.json));
        case.compare(&compare::generalize(found, &case.json["expect"]));
    }
}

/// Creates a plugin instance from its configuration, as the broker does.
///
/// # Errors
/// If the configuration is invalid.
pub fn configure<P: Plugin>(config: &str) -> Result<P, String> {
    let read: P = serde_json::from_str(config).map_err(|error| error.to_string())?;
    read.configure()
}

fn configured<P: Plugin>(config: &str) -> P {
    let _ = P::describe().to_json();
    match configure(config) {
        Ok(plugin) => plugin,
        Err(error) => panic!("invalid configuration: {error}"),
    }
}

/// Test case with its name for error messages.
struct Case {
    name: String,
    json: Value,
}

fn parse_cases(cases: &str) -> impl Iterator<Item = Case> {
    read::lines(cases).map(|(line_number, line)| {
        let json: Value = match serde_json::from_str(line) {
            Ok(json) => json,
            Err(error) => panic!("test case in line {line_number}: {error}"),
        };
        let name = match json["name"].as_str() {
            Some(name) => format!("test case {name:?} in line {line_number}"),
            None => format!("test case in line {line_number}"),
        };
        Case { name, json }
    })
}

impl Case {
    fn read<T>(&self, read: Result<T, String>) -> T {
        match read {
            Ok(value) => value,
            Err(error) => panic!("{}: {error}", self.name),
        }
    }

    fn compare(&self, found: &Value) {
        let expected = &self.json["expect"];
        assert!(!expected.is_null(), "{}: `expect` is missing", self.name);
        assert!(
            compare::matches(expected, found),
            "{}\n  expected {expected}\n  found    {found}",
            self.name
        );
    }
}

#[cfg(test)]
mod tests;
