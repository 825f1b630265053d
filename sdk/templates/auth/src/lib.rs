//! Auth plugin: an HTTP service checks the user name and the password.

use std::time::Duration;

use dunlin_sdk::{Auth, Denial, Grant, Import, Manifest, Outcome, Plugin, Request, http};
use serde::Deserialize;
use serde_json::{Value, json};

/// Configuration from `config` in the plugin's settings.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Login {
    /// URL of the login service. Its origin must be in `grants.http`.
    url: String,
}

impl Plugin for Login {
    fn describe() -> Manifest {
        dunlin_sdk::manifest!().needs([Import::Http]).schema(
            r#"{
                "type": "object",
                "required": ["url"],
                "properties": { "url": { "type": "string", "writeOnly": false } },
                "additionalProperties": false
            }"#,
        )
    }
}

impl Auth for Login {
    fn authenticate(&mut self, request: &Request) -> Outcome {
        let (Some(username), Some(password)) = (&request.username, &request.password) else {
            return Outcome::Next; // No login, so the next authenticator decides.
        };
        let Ok(password) = str::from_utf8(password) else {
            return Outcome::Denied(Denial::BadCredentials);
        };
        let body = json!({"username": username, "password": password}).to_string();
        let response = http::Request::post(&self.url, "application/json", body)
            .timeout(Duration::from_secs(2))
            .send();
        let response = match response {
            Ok(response) => response,
            Err(error) => return unavailable(format!("cannot reach the login service: {error}")),
        };
        let answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        match (response.status, answer["authenticated"].as_bool()) {
            (200, Some(true)) => Outcome::Granted(
                Grant::to(username)
                    .rule("read-write", "devices/%u/#")
                    .rule("read", "news"),
            ),
            (200, Some(false)) | (401 | 403, _) => Outcome::Denied(Denial::BadCredentials),
            (status, _) => unavailable(format!(
                "the login service responded with status {status} and no decision"
            )),
        }
    }
}

/// Refuses a client without blaming its password. The broker logs the reason.
fn unavailable(reason: String) -> Outcome {
    Outcome::Denied(Denial::Unavailable(reason))
}

dunlin_sdk::auth!(Login);

#[cfg(test)]
mod tests {
    use dunlin_sdk::{cases, mock};

    use super::*;

    const URL: &str = "https://login.example.org/mqtt";

    /// `dunlin plugin test` runs the same test cases with the compiled component.
    #[test]
    fn test_cases_pass() {
        cases::auth::<Login>(
            include_str!("../config.json"),
            include_str!("../cases.jsonl"),
        );
    }

    #[test]
    fn the_service_gets_the_login_as_json() {
        mock::http(|request| {
            assert_eq!(request.method, "POST");
            assert_eq!(request.url, URL);
            let body: Value = serde_json::from_slice(&request.body).unwrap();
            assert_eq!(body, json!({"username": "pump", "password": "a \"b\""}));
            Ok(http::Response::new(200, r#"{"authenticated": true}"#))
        });
        let mut plugin = Login { url: URL.into() };

        let outcome = plugin.authenticate(&Request::new("c").login("pump", "a \"b\""));
        assert!(matches!(outcome, Outcome::Granted(_)), "{outcome:?}");
    }

    #[test]
    fn an_outage_has_its_reason() {
        mock::http(|_| Err(http::Error::TimedOut));
        let mut plugin = Login { url: URL.into() };

        let outcome = plugin.authenticate(&Request::new("c").login("pump", "secret"));
        let Outcome::Denied(Denial::Unavailable(reason)) = outcome else {
            panic!("unexpected outcome: {outcome:?}");
        };
        assert!(reason.contains("timed out"), "{reason}");
    }
}
