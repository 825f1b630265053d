//! Plugins choose the tenant of a client, and work within it.

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::fleet::{Device, offer};
use dunlin_testkit::managed::succeed;
use dunlin_testkit::{Daemon, LISTENER};
use serde_json::json;

use crate::rules::rules;
use crate::{KEY, plugin, subscribed, token};

#[test]
fn a_claim_chooses_the_tenant_whose_names_the_other_plugins_see() {
    let jwt = format!(
        "grants.crypto = true\nkey_sets = [{{ name = 'main', secret = '{KEY}' }}]\n\
         config = {{ key_set = 'main', attributes = {{ tenant = 'org' }} }}"
    );
    let plugins = [
        plugin("auth-jwt", &jwt),
        plugin(
            "acl-pattern",
            "limits.deadline = '5s'\nconfig.rules = [{ topic = '%u/%c/#' }]",
        ),
        rules("{ filter = '+/+/in', topic = '{username}/{client_id}/out' }"),
    ];
    let broker = Daemon::start(&format!(
        "tenants = [{{ name = 'a' }}, {{ name = 'b' }}]{LISTENER}{}",
        plugins.concat()
    ));
    let ask = |tenant| {
        let password = &token(&format!(
            r#"{{"sub":"ada","org":"{tenant}","exp":4000000000}}"#
        ));
        Device {
            password,
            ..Device::new("pump", "ada")
        }
        .ask(&broker)
    };
    assert_eq!(ask("c").1, ReasonCode::NotAuthorized);
    let mut clients = ["a", "b"].map(|it| ask(it).0);
    clients
        .iter_mut()
        .for_each(|it| it.subscribe("ada/pump/out", Qos::AtLeastOnce));
    for (client, payload) in clients.iter_mut().zip([b"1", b"2"]) {
        client.publish("ada/pump/in", payload, Qos::AtLeastOnce);
        client.expect_message("ada/pump/out", payload);
        assert_eq!(
            offer(client, "ada/valve/in", payload),
            ReasonCode::NotAuthorized
        );
    }
    for user in ["ada", "ada@b"] {
        succeed(
            &broker,
            "POST",
            "bans",
            &json!({ "kind": "user", "value": user }),
        );
    }
    clients[1].expect_end(ReasonCode::AdministrativeAction);
    clients[0].ping();
    assert_eq!(ask("b").1, ReasonCode::Banned);
    assert_eq!(ask("a").1, ReasonCode::Success);
}

#[test]
fn a_full_tenant_only_stores_what_is_derived_from_acknowledged_messages() {
    let rule = rules("{ filter = 'in/+', topic = 'out/{1}', retain = true }");
    let broker = Daemon::start(&format!(
        "tenants = [{{ name = 'a', max_stored_bytes = 10000 }}]{LISTENER}{rule}"
    ));
    let (mut client, payload) = (Device::new("c", "ada@a").connect(&broker), [b'x'; 10_000]);
    // This original fills the quota by itself.
    client.publish_retained("in/1", &payload, Qos::AtLeastOnce);
    client.publish("in/2", b"x", Qos::AtMostOnce);
    assert_eq!(offer(&mut client, "in/3", b"x"), ReasonCode::QuotaExceeded);
    for topic in ["out/3", "out/2", "out/1"] {
        client.subscribe(topic, Qos::AtMostOnce);
    }
    client.expect_message("out/1", &payload);
}

#[test]
fn only_a_literal_rule_of_a_plugin_leads_into_a_tenant() {
    let acl = plugin(
        "acl-pattern",
        "limits.deadline = '5s'\nconfig.rules = [{ topic = '%c/#' }, { topic = '$tenant/a/pump/public' }]",
    );
    let broker = Daemon::start(&format!("tenants = [{{ name = 'a' }}]{LISTENER}{acl}"));
    let mut pump = Device::new("pump", "ada@a").connect(&broker);
    pump.publish_retained("pump/secret", b"1", Qos::AtLeastOnce);
    let mut guest = broker.client("$tenant");
    assert_eq!(
        offer(&mut guest, "$tenant/a/pump/stop", b""),
        ReasonCode::NotAuthorized
    );
    assert_eq!(
        subscribed(&mut guest, "$share/g/$tenant/a/pump/secret"),
        ReasonCode::NotAuthorized
    );
    guest.subscribe("$tenant/#", Qos::AtLeastOnce);
    for payload in [b"2", b"3"] {
        pump.publish("pump/secret", payload, Qos::AtLeastOnce);
        pump.publish("pump/public", payload, Qos::AtLeastOnce);
        guest.expect_message("$tenant/a/pump/public", payload);
    }
}

#[test]
fn derived_messages_of_an_outside_client_reach_no_tenant() {
    let rule = rules("{ filter = 'in/#', topic = '{#}' }");
    let broker = Daemon::start(&format!("tenants = [{{ name = 'a' }}]{LISTENER}{rule}"));
    let mut pump = Device::new("pump", "ada@a").connect(&broker);
    pump.subscribe("stop", Qos::AtLeastOnce);
    offer(&mut broker.client("guest"), "in/$tenant/a/stop", b"outside");
    let mut panel = Device::new("panel", "ada@a").connect(&broker);
    offer(&mut panel, "in/stop", b"inside");
    pump.expect_message("stop", b"inside");
}
