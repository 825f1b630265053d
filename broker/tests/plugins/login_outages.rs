//! An outage of a login service shows in the alarms and metrics, and differs from wrong passwords.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use dunlin_codec::ReasonCode::{BadUserNameOrPassword, ServerUnavailable, Success};
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::{Daemon, LISTENER, Wait};
use serde_json::Value;

use crate::database_users::attempt;
use crate::plugin;

/// Starts a service that accepts the password `right`, unless it is down.
fn login_service(is_down: Arc<AtomicBool>) -> HttpServer {
    HttpServer::start(move |request| {
        let status = if is_down.load(Ordering::Relaxed) {
            "500 Internal Server Error"
        } else if request.head.contains("password=right") {
            "200 OK"
        } else {
            "401 Unauthorized"
        };
        ServerAction::Send(response(status, "", ""))
    })
}

fn get(daemon: &Daemon, path: &str) -> Value {
    let (_, body) = daemon.http("GET", &format!("/api/v1/{path}"), "");
    serde_json::from_str(&body).expect("JSON")
}

/// Returns the current problems that concern logins or plugins.
fn problems(daemon: &Daemon) -> Vec<Value> {
    let overview = get(daemon, "overview");
    let mut problems = overview["attention"].as_array().expect("a list").clone();
    problems.retain(|problem| {
        let kind = problem["kind"].as_str().expect("a kind");
        kind.contains("login") || kind.contains("plugin")
    });
    problems
}

fn denied(daemon: &Daemon, reason: &str) -> u64 {
    daemon.metric(&format!(
        "authentications_denied_total{{reason=\"{reason}\",plugin=\"auth-http\"}}"
    ))
}

#[test]
fn a_dead_service_raises_one_alarm_although_most_logins_are_cached() {
    let is_down = Arc::new(AtomicBool::new(false));
    let service = login_service(is_down.clone());
    // Each instance has its own cache.
    let settings = format!(
        "grants.http = ['http://{0}']\nlimits.instances = 1\nconfig = {{ url = 'http://{0}/', cache.granted = 600, \
         body.query = {{ user = '%{{username}}', password = '%{{password}}' }} }}",
        service.address
    );
    let daemon = Daemon::start(&format!("{LISTENER}{}", plugin("auth-http", &settings)));
    let mut logins = 0;
    let mut log_in = |user: &str, password: &str| {
        logins += 1;
        attempt(&daemon, &format!("device-{logins}"), user, password).1
    };
    assert_eq!(denied(&daemon, "unavailable"), 0);
    assert_eq!(log_in("cached", "right"), Success);
    assert_eq!(log_in("ada", "wrong"), BadUserNameOrPassword);

    is_down.store(true, Ordering::Relaxed);
    let mut refused = 0;
    let found = Wait::seconds(30).some("an alarm", || {
        refused += 1;
        assert_eq!(log_in("ada", "right"), ServerUnavailable);
        for _ in 0..2 {
            assert_eq!(log_in("cached", "right"), Success);
        }
        Some(problems(&daemon)).filter(|found| !found.is_empty())
    });
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0]["kind"], "login_unavailable");
    assert_eq!(found[0]["subject"], "auth-http");
    let text = found[0]["text"].as_str().expect("a text");
    assert!(text.contains("status 500"), "{text}");
    assert_eq!(denied(&daemon, "unavailable"), refused);
    assert_eq!(denied(&daemon, "bad_credentials"), 1);
    assert_eq!(daemon.metric("connects_unavailable_total"), refused);
    let stats = get(&daemon, "stats");
    assert_eq!(
        stats["counters"]["authentications_denied_total"],
        refused + 1
    );

    is_down.store(false, Ordering::Relaxed);
    assert_eq!(log_in("bob", "right"), Success);
    Wait::seconds(30).until("the alarm ends", || problems(&daemon).is_empty());
}
