//! Tenants stay separate if the configuration no longer has them.

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::fleet::{Device, offer};
use dunlin_testkit::managed::{delete, get, log_in, log_in_with, password_of, rule, succeed, user};
use dunlin_testkit::{Daemon, LISTENER, Wait};
use serde_json::json;
use tempfile::TempDir;

use crate::backup::{backup, dunlin, output};
use crate::deleted_users::reload;

const TENANTS: &str = "tenants = [{ name = 'acme' }, { name = 'zenith', users = ['pump'] }]\n";

fn reconfigure(broker: &Daemon, settings: &str) {
    broker.configure(&format!("{settings}{LISTENER}"));
    reload(broker);
}

fn expect_refusal(broker: &Daemon, name: &str) {
    let (_, reason) = log_in_with(broker, name, &password_of(name));
    assert_eq!(reason, ReasonCode::NotAuthorized, "{name}");
}

#[test]
fn a_restore_without_the_configuration_refuses_the_users_of_tenants() {
    let original = Daemon::with(TENANTS);
    for name in ["ops@acme", "pump", "ada@example"] {
        succeed(&original, "POST", "users", &user(name));
    }
    log_in(&original, "ops@acme").publish_retained("t", b"1", Qos::AtLeastOnce);
    output(backup(&original, &["file"]));
    let elsewhere = TempDir::new().expect("a directory");
    let mut restore = dunlin(&elsewhere, &["restore"]);
    restore.arg(original.file("file"));
    let printed = output(restore);
    assert!(
        printed.contains("Tenants in the backup: acme, zenith."),
        "{printed}"
    );
    assert!(printed.contains("also end with: example."), "{printed}");

    let broker = Daemon::prepared(elsewhere, LISTENER);
    expect_refusal(&broker, "ops@acme");
    expect_refusal(&broker, "pump");
    log_in(&broker, "ada@example");
    Wait::seconds(30).matching(
        || get(&broker, "alarms").to_string(),
        |alarms| alarms.contains("tenant_not_configured") && alarms.contains("zenith"),
    );
    reconfigure(&broker, TENANTS);
    let mut client = log_in(&broker, "ops@acme");
    client.subscribe("t", Qos::AtLeastOnce);
    client.expect_message("t", b"1");
}

#[test]
fn a_tenant_is_recorded_for_existing_users_and_forgotten_with_the_last_one() {
    let mut broker = Daemon::with("");
    succeed(&broker, "POST", "users", &user("ops@acme"));
    reconfigure(&broker, TENANTS);
    Wait::seconds(30).matching(|| get(&broker, "access"), |access| access["version"] == 2);
    reconfigure(&broker, "");
    assert!(broker.expect_log("are not configured").contains("acme"));
    expect_refusal(&broker, "ops@acme");
    delete(&broker, "users/ops@acme");
    succeed(&broker, "POST", "users", &user("ops@acme"));
    log_in(&broker, "ops@acme");
}

#[test]
fn the_data_of_the_last_tenant_stays_closed() {
    let stream = "streams = [{ name = 'log', topics = ['$tenant/+/t', 't'] }]\n";
    let mut broker = Daemon::with(&format!("{TENANTS}{stream}"));
    succeed(
        &broker,
        "POST",
        "acl?confirm=true",
        &rule("ops", "read", "$tenant/#"),
    );
    succeed(&broker, "POST", "acl", &rule("ada@acme", "write", "t"));
    let operator = Device::new("ops", "ops").persistent();
    let mut client = operator.connect(&broker);
    client.subscribe("$tenant/#", Qos::AtLeastOnce);
    client.disconnect();
    log_in(&broker, "ada@acme").publish_retained("t", b"secret", Qos::AtLeastOnce);
    reconfigure(&broker, stream);
    for id in [2, 1] {
        delete(&broker, &format!("acl/{id}?confirm=true"));
    }
    broker.crash();
    broker.start_again();

    expect_refusal(&broker, "ada@acme");
    let mut client = operator.connect(&broker);
    succeed(
        &broker,
        "POST",
        "publish",
        &json!({ "topic": "$tenant/acme/t", "qos": 1 }),
    );
    assert_eq!(
        offer(&mut client, "$tenant/acme/t", b""),
        ReasonCode::NotAuthorized
    );
    offer(&mut client, "t", b"public");
    client.subscribe("$stream/log@earliest", Qos::AtLeastOnce);
    client.expect_message("t", b"public");
}

#[test]
fn a_restore_finds_a_tenant_that_only_has_messages_in_a_stream() {
    let stream = "streams = [{ name = 'log', topics = ['$tenant/+/t'] }]\n";
    let original = Daemon::with(&format!("{TENANTS}{stream}"));
    log_in(&original, "ada@acme").publish("t", b"1", Qos::AtLeastOnce);
    output(backup(&original, &["file"]));
    let elsewhere = TempDir::new().expect("a directory");
    let mut restore = dunlin(&elsewhere, &["restore"]);
    restore.arg(original.file("file"));
    assert!(output(restore).contains("Tenants in the backup: acme."));

    let broker = Daemon::prepared(elsewhere, LISTENER);
    // The tenant outlasts changes, although it has no managed users.
    succeed(
        &broker,
        "POST",
        "acl?confirm=true",
        &rule("ops", "read", "#"),
    );
    expect_refusal(&broker, "ada@acme");
    log_in(&broker, "pi@home");
    reconfigure(&broker, TENANTS);
    Wait::seconds(30).matching(|| get(&broker, "access"), |access| access["version"] == 3);
    reconfigure(&broker, "");
    log_in(&broker, "ada@acme");
}
