//! Requests for managed users and rules, and logins with them.

use dunlin_codec::{Connect, Property, Qos, ReasonCode, Version, Will};
use serde_json::{Value, json};

use crate::{Client, Daemon, properties};

/// Sends a request for a path below `/api/v1/`, and returns the status and the parsed response.
pub fn request(node: &Daemon, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let (status, text) = node.http(method, &format!("/api/v1/{path}"), &body.to_string());
    let answer = serde_json::from_str(&text);
    (status, answer.unwrap_or_else(|_| text.into()))
}

/// Sends a request that must succeed.
pub fn succeed(node: &Daemon, method: &str, path: &str, body: &Value) -> Value {
    let (status, answer) = request(node, method, path, body);
    assert_eq!(status, 200, "{method} {path}: {answer}");
    answer
}

pub fn get(node: &Daemon, path: &str) -> Value {
    succeed(node, "GET", path, &Value::Null)
}

pub fn delete(node: &Daemon, path: &str) -> Value {
    succeed(node, "DELETE", path, &Value::Null)
}

pub fn password_of(name: &str) -> String {
    format!("secret-of-{name}")
}

/// Returns the body of a request that creates a user.
pub fn user(name: &str) -> Value {
    json!({ "name": name, "password": password_of(name) })
}

/// Returns the body of a request that creates a rule for a user.
pub fn rule(user: &str, access: &str, topic: &str) -> Value {
    json!({ "clients": "user", "user": user, "access": access, "topic": topic })
}

/// Connects with the user name as client ID.
pub fn log_in_with(node: &Daemon, name: &str, password: &str) -> (Client, ReasonCode) {
    node.ask(&Connect {
        version: Version::Mqtt5,
        client_id: name,
        clean_start: true,
        username: Some(name),
        password: Some(password.as_bytes()),
        ..Connect::default()
    })
}

/// Connects with the user's password, and checks that the broker accepts it.
pub fn log_in(node: &Daemon, name: &str) -> Client {
    let (client, reason) = log_in_with(node, name, &password_of(name));
    assert_eq!(reason, ReasonCode::Success, "{name}");
    client
}

/// Checks that the broker refuses the user's password.
pub fn expect_refusal(node: &Daemon, name: &str) {
    let (_, reason) = log_in_with(node, name, &password_of(name));
    assert_eq!(reason, ReasonCode::BadUserNameOrPassword, "{name}");
}

/// Connects the client `pump` as this user, or anonymously. Returns the reason code, and whether the session existed.
pub fn connect_pump(
    node: &Daemon,
    name: Option<&str>,
    clean_start: bool,
    expiry: u32,
) -> (Client, ReasonCode, bool) {
    let expiry = properties(&[Property::SessionExpiryInterval(expiry)]);
    let password = name.map(password_of);
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "pump",
        clean_start,
        username: name,
        password: password.as_deref().map(str::as_bytes),
        properties: expiry.as_properties(),
        ..Connect::default()
    };
    let (client, frame) = Client::request_over(node.dial(), &connect);
    let connack = frame.connack();
    (client, connack.reason, connack.session_present)
}

/// Checks that `pump` is refused for the user `bob` and for an anonymous client, whatever session they request.
pub fn expect_pump_refusals(node: &Daemon) {
    for name in [Some("bob"), None] {
        for (clean_start, expiry) in [(false, 300), (true, 300), (true, 0)] {
            let (_, reason, _) = connect_pump(node, name, clean_start, expiry);
            assert_eq!(reason, ReasonCode::NotAuthorized, "{name:?}");
        }
    }
}

/// Leaves a persistent session of `pump` with a message that is queued on the topic `orders`.
pub fn leave_pump_session(node: &Daemon, name: Option<&str>) {
    let (mut client, ..) = connect_pump(node, name, false, 300);
    client.subscribe("orders", Qos::AtLeastOnce);
    client.disconnect();
    node.client("shop")
        .publish("orders", b"1", Qos::AtLeastOnce);
}

/// Checks that this user can resume the session of [`leave_pump_session`].
pub fn expect_pump_session(node: &Daemon, name: Option<&str>) {
    let (mut client, reason, is_present) = connect_pump(node, name, false, 300);
    assert_eq!((reason, is_present), (ReasonCode::Success, true));
    client.expect_message("orders", b"1");
    client.disconnect();
}

/// Connects with a persistent session, whose client ID is the user name, and with a retained will on `will/NAME`. Returns
/// whether the session existed.
pub fn resume_with_will(node: &Daemon, name: &str, delay: u32) -> (Client, bool) {
    let expiry = properties(&[Property::SessionExpiryInterval(3600)]);
    let delay = properties(&[Property::WillDelayInterval(delay)]);
    let (password, topic) = (password_of(name), format!("will/{name}"));
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: name,
        username: Some(name),
        password: Some(password.as_bytes()),
        properties: expiry.as_properties(),
        will: Some(Will {
            topic: &topic,
            payload: b"gone",
            qos: Qos::AtLeastOnce,
            retain: true,
            properties: delay.as_properties(),
        }),
        ..Connect::default()
    };
    let (client, frame) = Client::request_over(node.dial(), &connect);
    assert_eq!(frame.connack().reason, ReasonCode::Success, "{name}");
    (client, frame.connack().session_present)
}
