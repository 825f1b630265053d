//! `dunlin tenants delete`.

use dunlin_codec::Qos;
use dunlin_testkit::fleet::Device;
use dunlin_testkit::managed::{get, log_in, password_of, succeed, user};
use dunlin_testkit::{Daemon, LISTENER};
use serde_json::json;

use crate::commands::dunlin;
use crate::deleted_users::reload;

const BOTH: &str = "tenants = [{ name = 'acme' }, { name = 'zenith' }]\n";
const SHARED: &str = "presence.enabled = true\nqueues = [{ name = 'jobs', topics = ['$tenant/+/t'] }]\n\
                      streams = [{ name = 'log', topics = ['$tenant/+/t'] }]\n";

fn reconfigure(broker: &Daemon, tenants: &str) {
    broker.configure(&format!("{tenants}{SHARED}{LISTENER}"));
    reload(broker);
}

#[test]
fn a_new_tenant_gets_nothing_of_a_deleted_one_with_its_name() {
    let mut broker = Daemon::with(&format!("{BOTH}{SHARED}"));
    for name in ["ada@acme", "ada@zenith"] {
        succeed(&broker, "POST", "users", &user(name));
        let password = password_of(name);
        let device = Device {
            password: &password,
            ..Device::new("pump", name)
        };
        let mut client = device.persistent().connect(&broker);
        client.publish_retained("t", name.as_bytes(), Qos::AtLeastOnce);
        client.disconnect();
    }
    succeed(
        &broker,
        "POST",
        "bans",
        &json!({ "kind": "client", "value": "$tenant/acme/old" }),
    );
    let pattern = json!({ "kind": "client", "value": "$tenant/acme/old-*", "pattern": true });
    succeed(&broker, "POST", "bans?confirm=true", &pattern);
    let command = ["tenants", "delete", "acme"];
    let (is_success, output) = dunlin(&broker, &command);
    assert!(!is_success && output.contains("[[tenants]]"), "{output}");

    reconfigure(&broker, "tenants = [{ name = 'zenith' }]\n");
    let (is_success, output) = dunlin(&broker, &command);
    assert!(is_success, "{output}");
    for line in [
        "1 user",
        "2 bans",
        "2 retained messages",
        "1 message in queue jobs",
        "1 message in stream log",
    ] {
        assert!(output.contains(line), "{line}: {output}");
    }
    broker.crash();
    broker.start_again();
    let (is_success, output) = dunlin(&broker, &command);
    assert!(is_success && output.contains("Found no data"), "{output}");
    for path in [
        "tenants",
        "users",
        "clients",
        "retained?filter=$tenant/%23",
        "streams/log/messages",
    ] {
        let listed = get(&broker, path).to_string();
        assert!(
            listed.contains("zenith") && !listed.contains("acme"),
            "{path}: {listed}"
        );
    }
    let zenith = &get(&broker, "tenants")["tenants"][0];
    assert!(
        zenith["stream_bytes"].as_u64() > Some(0) && zenith["states"] == 1,
        "{zenith}"
    );

    reconfigure(&broker, BOTH);
    succeed(&broker, "POST", "users", &user("eve@acme"));
    let mut successor = log_in(&broker, "eve@acme");
    successor.publish("t", b"new", Qos::AtLeastOnce);
    successor.subscribe("$stream/log@earliest", Qos::AtLeastOnce);
    successor.expect_message("t", b"new");
    assert_eq!(get(&broker, "queues/jobs")["messages"], 2);
}

#[test]
fn ordinary_users_with_the_ending_stay_on_a_broker_without_tenants() {
    let broker = Daemon::with("");
    succeed(&broker, "POST", "users", &user("pi@home"));
    let (is_success, output) = dunlin(&broker, &["tenants", "delete", "home"]);
    assert!(is_success && output.contains("Found no data"), "{output}");
    log_in(&broker, "pi@home");
}
