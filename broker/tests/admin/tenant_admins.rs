//! Tokens that are limited to a tenant. The name `acme` is a prefix of `acme2`, and both tenants use the same names.

mod access;
mod bans;
mod feeds;
mod traffic;

use dunlin_testkit::{Daemon, LISTENER};
use serde_json::Value;

/// Sender of requests, by the name of its token.
#[derive(Clone, Copy)]
pub struct Caller(&'static str);

pub const OPERATOR: Caller = Caller("operator");
const ACME: Caller = Caller("acme");
const ACME2: Caller = Caller("acme2");

impl Caller {
    /// Sends a request such as `GET users`, checks the status, and returns the body.
    #[track_caller]
    fn expect(self, broker: &Daemon, expected: u16, request: &str, body: &Value) -> Value {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let headers = header(self.0) + "Content-Type: application/json\r\n";
        let (status, _, text) = broker.http_with(
            method,
            &format!("/api/v1/{path}"),
            &headers,
            &body.to_string(),
        );
        assert_eq!(status, expected, "{request} {body}: {text}");
        serde_json::from_str(&text).unwrap_or_else(|_| text.into())
    }

    #[track_caller]
    pub fn get(self, broker: &Daemon, path: &str) -> Value {
        self.expect(broker, 200, &format!("GET {path}"), &Value::Null)
    }
}

/// Returns an entry of `admin.tokens`.
pub fn token(name: &str, role: &str, tenant: Option<&str>) -> String {
    let tenant = tenant.map_or_else(String::new, |name| format!(", tenant = '{name}'"));
    format!(
        "{{ name = '{name}', token = '{}', role = '{role}'{tenant} }}",
        secret(name)
    )
}

pub fn header(name: &str) -> String {
    format!("Authorization: Bearer {}\r\n", secret(name))
}

fn secret(name: &str) -> String {
    format!("{name}-0123456789abcdef")
}

/// Starts a broker with both tenants. `keys` are further keys of `acme`, and `acl` is the text of an ACL file.
fn start(keys: &str, acl: Option<&str>) -> Daemon {
    let tokens = [
        token("operator", "admin", None),
        token("acme", "admin", Some("acme")),
        token("acme2", "admin", Some("acme2")),
    ];
    let mut settings = format!(
        "tenants = [{{ name = 'acme'{keys} }}, {{ name = 'acme2', users = ['lent@acme'] }}]\n\
         admin.address = '127.0.0.1:0'\nadmin.tokens = [{}]\n",
        tokens.join(", ")
    );
    let directory = tempfile::tempdir().expect("a directory");
    if let Some(rules) = acl {
        std::fs::write(directory.path().join("private.acl"), rules).expect("a file");
        settings += "access.acl_file = '{dir}/private.acl'\n";
    }
    Daemon::prepared(directory, &(settings + LISTENER))
}

/// Checks that a response contains `own`, and nothing of `acme2` or of the operator, whose names contain `private`.
#[track_caller]
fn expect_only(response: &Value, own: &str) {
    let text = response.to_string();
    assert!(
        text.contains(own) && !text.contains("acme2") && !text.contains("private"),
        "{text}"
    );
}
