//! A token keeps its tenant when a request goes to other nodes.

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::fleet::{Device, offer};
use dunlin_testkit::managed::succeed;
use dunlin_testkit::{Daemon, Events, Wait, free_port};
use serde_json::Value;

use crate::mixed::cluster_of;
use crate::nodes::{NO_FAILOVER, expect_voters};
use crate::reference::{current_binary, reference_binary};

const WAIT: Wait = Wait::seconds(30).every_ms(100);
const TENANTS: &str = "tenants = [{ name = 'acme' }, { name = 'acme2' }]\n";
const HEADER: &str = "Authorization: Bearer acme-0123456789abcdef\r\n";

/// Gives the token to one node, so that the others learn its tenant only from the forwarded requests.
fn add_token(node: &Daemon) {
    let token = "admin.tokens = [{ name = 'acme', token = 'acme-0123456789abcdef', role = 'admin', tenant = 'acme' }]\n";
    let file = node.file("dunlin.toml");
    let text = std::fs::read_to_string(&file).expect("a configuration");
    std::fs::write(file, format!("{token}{text}")).expect("a file");
    succeed(node, "POST", "reload", &Value::Null);
}

fn request(node: &Daemon, method: &str, path: &str) -> (u16, String) {
    let (status, _, text) = node.http_with(method, &format!("/api/v1/{path}"), HEADER, "");
    (status, text)
}

#[test]
fn other_nodes_answer_only_for_the_tenant() {
    let binary = current_binary();
    let [near, far] = cluster_of([&*binary; 2], free_port(), TENANTS);
    add_token(&near);
    let mut trace = Events::open_with(&near, "trace?topic=%23", HEADER);
    let mut clients = ["ada@acme2", "ada@acme"].map(|user| {
        let mut client = Device::new("pump", user).connect(&far);
        client.subscribe("orders", Qos::AtLeastOnce);
        assert!(offer(&mut client, "$SYS/closed", b"").is_error());
        client
    });
    for path in [
        "tenants",
        "clients",
        "clients/$tenant/acme/pump",
        "subscriptions",
        "drops",
        "topics/list",
    ] {
        let ask = || {
            for client in &mut clients {
                client.publish("t", b"x", Qos::AtLeastOnce);
            }
            request(&near, "GET", path)
        };
        let (_, text) = WAIT.matching(ask, |(status, text)| {
            *status == 200 && text.contains("acme")
        });
        assert!(!text.contains("acme2"), "{path}: {text}");
    }
    for _ in 0..2 {
        assert_eq!(trace.next("packet")["client_id"], "$tenant/acme/pump");
    }
    assert_eq!(
        request(&near, "DELETE", "clients/$tenant/acme2/pump").0,
        403
    );
    assert_eq!(request(&near, "DELETE", "clients/$tenant/acme/pump").0, 204);
    clients[0].ping();
    clients[1].expect_end(ReasonCode::AdministrativeAction);
}

#[test]
fn a_node_of_the_earlier_release_answers_for_the_tenant_or_is_missing() {
    let (earlier, current) = (reference_binary(), current_binary());
    let settings = format!("{NO_FAILOVER}{TENANTS}");
    let [mut old, new, _third] =
        cluster_of([&*earlier, &*current, &*current], free_port(), &settings);
    expect_voters(&new, 3);
    add_token(&new);
    let _clients = ["ada@acme2", "ada@acme"].map(|user| Device::new("pump", user).connect(&old));
    let expect_lists = |missing: &str| {
        for path in [
            "tenants",
            "clients",
            "subscriptions",
            "drops",
            "topics/list",
            "queues",
            "streams",
        ] {
            let ask = || {
                let (_, text) = request(&new, "GET", path);
                assert!(!text.contains("acme2"), "{path}: {text}");
                text
            };
            WAIT.matching(ask, |text| text.contains(missing));
        }
    };
    expect_lists(r#""missing":[]"#);
    assert_eq!(request(&new, "GET", "clients/$tenant/acme/pump").0, 200);

    old.crash();
    expect_lists(r#""missing":[""#);
    let (status, text) = request(&new, "GET", "clients/$tenant/acme/pump");
    assert!(status == 502 && text.contains("missing"), "{text}");
}
