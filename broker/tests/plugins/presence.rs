//! Remote systems forward the events of clients, and rules derive messages from them.

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::fleet::{Device, EVENTS, expect_events, receive_json};
use dunlin_testkit::managed::{get, request, succeed, user};
use dunlin_testkit::settings::{expect_error, expect_output};
use dunlin_testkit::{Daemon, LISTENER};
use serde_json::{Value, json};

use crate::rules::rules;
use crate::web_sink::WebSink;
use crate::{KEY, plugin, token};

#[test]
fn bridges_webhooks_and_connectors_forward_events() {
    let (far, sink) = (Daemon::with(""), WebSink::start());
    let mut watcher = far.client("watcher");
    watcher.subscribe(&format!("site/{EVENTS}"), Qos::AtLeastOnce);
    let topics = format!("topics = ['{EVENTS}']\n");
    let near = Daemon::start(&format!(
        "presence.enabled = true{LISTENER}{}{}[[bridges]]\nname = 'cloud'\naddresses = ['{}']\n\
         topics = [{{ filter = '{EVENTS}', qos = 1, remote_prefix = 'site/' }}]\n",
        sink.webhook(
            "app",
            &(topics.clone() + "body_template = '[{client_id},{payload.connected}]'")
        ),
        sink.connector(&(topics + "config.fields.up = '{payload.connected}'")),
        far.listener(0)
    ));
    near.expect_metric("bridge_connected{bridge=\"cloud\"}", 1);
    near.client("pump").disconnect();
    expect_events(&mut watcher, &["connected", "normal"]);
    sink.expect(&[r#"["pump",true]"#, r#"["pump",false]"#, "up=t", "up=f"]);
}

/// Rule for a status topic, and one that would match its results.
const STATUS: &str = "{ filter = '$SYS/brokers/+/clients/pump/+', topic = 'status/{client_id}', \
                      payload = '{payload.connected}', retain = true }, \
                      { filter = '#', topic = 'status/loop' }";

#[test]
fn rules_keep_a_status_topic_for_each_tenant_also_after_a_crash() {
    let mut daemon = Daemon::start(&format!(
        "presence.enabled = true\ntenants = [{{ name = 't' }}]{LISTENER}{}",
        rules(STATUS)
    ));
    let watch = |daemon: &Daemon, user| {
        let mut watcher = Device::new("watcher", user).connect(daemon);
        watcher.subscribe("status/#", Qos::AtMostOnce);
        watcher
    };
    let mut watchers = ["", "ada@t"].map(|user| (user, watch(&daemon, user)));
    for (user, watcher) in &mut watchers {
        Device::new("pump", user).connect(&daemon).disconnect();
        watcher.expect_message("status/pump", b"true");
        watcher.expect_message("status/pump", b"false");
    }
    for (_, watcher) in &mut watchers {
        // A further message would arrive before the PINGRESP.
        watcher.ping();
    }

    let _pump = Device::new("pump", "ada@t").connect(&daemon);
    daemon.crash();
    daemon.start_again();
    let mut watcher = watch(&daemon, "ada@t");
    if watcher.receive().publish().payload != b"false" {
        watcher.expect_message("status/pump", b"false");
    }
}

#[test]
fn rules_for_events_without_presence_cause_a_warning() {
    let mut daemon = Daemon::with("");
    daemon.configure(&format!("{LISTENER}{}", rules(STATUS)));
    daemon.signal(rustix::process::Signal::HUP);
    daemon.expect_log("set `presence.enabled = true`");
}

#[test]
fn a_ban_on_an_attribute_of_a_plugin_needs_its_name_in_the_settings() {
    let jwt = format!(
        "grants.crypto = true\nkey_sets = [{{ name = 'main', secret = '{KEY}' }}]\n\
         config = {{ key_set = 'main', attributes = {{ token_type = 'kind' }} }}"
    );
    let daemon = Daemon::start(&format!("{LISTENER}{}", plugin("auth-jwt", &jwt)));
    let ban = "bans/matching?attribute=token_type=trial&confirm=true";
    let (status, error) = request(&daemon, "POST", ban, &json!({}));
    assert_eq!(status, 400, "{error}");
    assert!(error.to_string().contains("presence.attributes"), "{error}");

    expect_output(
        &daemon,
        r#"config set presence.attributes=["token_type"]"#,
        "applied",
    );
    succeed(&daemon, "POST", ban, &json!({}));
    let password = &token(r#"{"sub":"ada","kind":"trial","exp":4000000000}"#);
    let device = Device {
        password,
        ..Device::new("pump", "ada")
    };
    assert_eq!(device.ask(&daemon).1, ReasonCode::Banned);
    expect_error(&daemon, "config unset presence.attributes", "token_type");
}

#[test]
fn clients_have_only_the_named_attributes_of_a_plugin() {
    let jwt = format!(
        "grants.crypto = true\nkey_sets = [{{ name = 'main', secret = '{KEY}' }}]\n\
         config = {{ key_set = 'main', attributes = {{ site = 'site', SIMPin = 'pin' }} }}"
    );
    let daemon = Daemon::start(&format!(
        "presence.attributes = ['*', 'site']{LISTENER}{}",
        plugin("auth-jwt", &jwt)
    ));
    let password = &token(r#"{"sub":"ada","site":"north","pin":"1234","exp":4000000000}"#);
    let device = Device {
        password,
        ..Device::new("pump", "ada")
    };
    let _pump = device.connect(&daemon);
    let shown = get(&daemon, "clients/pump");
    assert_eq!(shown["attributes"], json!({ "site": "north" }));

    for method in ["GET", "DELETE"] {
        let (status, error) = request(&daemon, method, "clients?attribute=SIMPin", &Value::Null);
        assert_eq!(status, 400, "{error}");
        assert!(error.to_string().contains("presence.attributes"), "{error}");
    }

    let mut bob = user("bob");
    bob["attributes"] = json!({ "model": "x" });
    succeed(&daemon, "POST", "users", &bob);
    assert_eq!(
        get(&daemon, "clients?attribute=site")["warnings"],
        Value::Null
    );
    // No answer reveals which attributes the managed users have.
    for name in ["model", "SIMPin"] {
        for (method, more, expected) in [
            ("GET", "", 200),
            ("DELETE", "", 428),
            ("DELETE", "&confirm=true", 200),
        ] {
            let path = format!("clients?attribute={name}{more}");
            let (status, answer) = request(&daemon, method, &path, &Value::Null);
            assert_eq!(status, expected, "{answer}");
            let warnings = answer["warnings"].to_string();
            assert!(warnings.contains("presence.attributes"), "{answer}");
        }
    }
    for command in ["clients", "disconnect --yes"] {
        let line = format!("{command} --attribute SIMPin");
        let output = expect_output(&daemon, &line, "presence.attributes");
        assert_eq!(output.matches("Warning").count(), 1, "{output}");
    }
    // A managed user can get this attribute later.
    let ban = "bans/matching?attribute=state=stolen";
    let (_, question) = request(&daemon, "POST", ban, &json!({}));
    assert!(question["warnings"].is_array(), "{question}");
    let ban = "bans/matching?attribute=state=stolen&confirm=true";
    let (status, answer) = request(&daemon, "POST", ban, &json!({}));
    assert_eq!(status, 200, "{answer}");
    let warnings = answer["warnings"].to_string();
    assert!(warnings.contains("presence.attributes"), "{answer}");
}

#[test]
fn a_filter_on_an_attribute_has_no_warning_without_an_auth_plugin() {
    let daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("bob"));
    assert_eq!(
        get(&daemon, "clients?attribute=model")["warnings"],
        Value::Null
    );
}

#[test]
fn events_show_the_selected_attributes_of_a_login() {
    let jwt = format!(
        "grants.crypto = true\nkey_sets = [{{ name = 'main', secret = '{KEY}' }}]\n\
         config = {{ key_set = 'main', attributes = {{ site = 'site', pin = 'pin' }} }}"
    );
    let daemon = Daemon::start(&format!(
        "presence = {{ enabled = true, attributes = ['site'] }}{LISTENER}{}",
        plugin("auth-jwt", &jwt)
    ));
    let password = &token(r#"{"sub":"ada","site":"north","pin":"1234","exp":4000000000}"#);
    let connect = |client_id| {
        Device {
            password,
            ..Device::new(client_id, "ada")
        }
        .connect(&daemon)
    };
    let mut watcher = connect("watcher");
    watcher.subscribe(EVENTS, Qos::AtLeastOnce);
    connect("pump").disconnect();
    for is_connected in [true, false] {
        let (_, event) = receive_json(&mut watcher);
        assert_eq!(event["connected"], is_connected);
        assert_eq!(event["client_attrs"], json!({ "site": "north" }));
    }
}
