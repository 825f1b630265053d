//! Managed users and rules in a cluster.

use std::process::Command;
use std::thread::scope;

use dunlin_auth::generate_password;
use dunlin_codec::{Connect, Qos, ReasonCode, Version, Will};
use dunlin_testkit::managed::{
    delete, expect_refusal, get, log_in, log_in_with, password_of, request, resume_with_will, rule,
    succeed, user,
};
use dunlin_testkit::{Client, Daemon, Wait, binary, free_port};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::mixed::cluster_of;
use crate::nodes::{expect_voters, node, three_nodes_with};
use crate::reference::{current_binary, reference_binary};
use crate::replication::expect_replicas;

const NAMES: &str = "cluster.name = \"dunlin-{node}\"\n";
const IMPORT: &str = "access/users/import";

const WAIT: Wait = Wait::seconds(60).every_ms(50);

/// Sends a change, and waits for nodes that have not confirmed it in time, which happens on a busy machine.
fn change(nodes: &[Daemon], at: usize, method: &str, path: &str, body: &Value) {
    let answer = succeed(&nodes[at], method, path, body);
    if answer["missing"] != json!([]) {
        for node in nodes {
            expect_version(node, &answer["version"]);
        }
    }
}

fn expect_version(node: &Daemon, version: &Value) {
    let current = || request(node, "GET", "access", &Value::Null).1;
    WAIT.some("the change", || {
        (current()["version"] == *version).then_some(())
    });
}

#[test]
fn users_and_rules_of_one_node_apply_on_all_nodes() {
    let nodes = three_nodes_with(NAMES);
    change(&nodes, 0, "POST", "users", &user("ada"));
    let mut ada = log_in(&nodes[1], "ada");
    change(&nodes, 2, "POST", "users", &user("bob"));
    let mut bob = log_in(&nodes[0], "bob");
    ada.subscribe("#", Qos::AtLeastOnce);
    let path = "acl?confirm=true";
    change(&nodes, 1, "POST", path, &rule("bob", "write", "#"));
    change(&nodes, 2, "POST", path, &rule("ada", "read", "open/#"));
    bob.publish("secret/1", b"", Qos::AtLeastOnce);
    bob.publish("open/1", b"", Qos::AtLeastOnce);
    ada.expect_message("open/1", b"");
    change(&nodes, 2, "DELETE", "users/ada", &Value::Null);
    ada.expect_end(ReasonCode::NotAuthorized);
    for node in &nodes {
        expect_refusal(node, "ada");
        let stored = || std::fs::read_to_string(node.file("dunlin-data/access.json")).ok();
        WAIT.some("the change", || {
            stored().filter(|text| text.contains("\"version\": 5"))
        });
    }
}

#[test]
fn a_new_password_ends_connections_on_all_nodes() {
    let nodes = three_nodes_with(NAMES);
    change(&nodes, 0, "POST", "users", &user("ada"));
    let password = json!({ "password": password_of("ada") });
    // The session begins on the first node, so the others relay the client until it has moved.
    for (at, node) in nodes.iter().enumerate() {
        let (mut ada, is_present) = resume_with_will(node, "ada", 600);
        assert_eq!(is_present, at > 0);
        change(&nodes, 0, "POST", "users/ada", &password);
        ada.expect_end(ReasonCode::NotAuthorized);
    }
}

#[test]
fn a_node_that_was_down_passes_on_neither_sessions_nor_wills_of_deleted_users() {
    let mut nodes = three_nodes_with(&format!("{NAMES}cluster.copies = 1\n"));
    for name in ["ada", "bob", "carl", "dora"] {
        change(&nodes, 0, "POST", "users", &user(name));
    }
    let open = json!({ "clients": "all", "access": "readwrite", "topic": "#" });
    change(&nodes, 0, "POST", "acl?confirm=true", &open);
    let _persistent = resume_with_will(&nodes[2], "ada", 0);
    let _clean = ["bob", "carl", "dora"].map(|name| {
        nodes[2].client_with(&Connect {
            version: Version::Mqtt5,
            client_id: name,
            username: Some(name),
            password: Some(password_of(name).as_bytes()),
            will: Some(Will {
                topic: name,
                ..Will::default()
            }),
            ..Connect::default()
        })
    });
    // Other nodes adopt the wills of its clean sessions at once if a node crashes, but only after its lease if it hangs.
    nodes[2].signal(Signal::STOP);
    let [one, two, _] = &mut nodes;
    // Changes on different nodes don't refuse each other.
    scope(|scope| {
        let one = &mut *one;
        scope.spawn(move || {
            delete(one, "users/ada");
            succeed(one, "POST", "users", &user("ada"));
        });
        scope.spawn(|| {
            let two = &mut *two;
            let answer = delete(two, "users/bob");
            let missing = answer["missing"].as_array().expect("a list");
            assert!(missing.contains(&json!("dunlin-2")), "{answer}");
            succeed(two, "POST", "acl", &rule("carl", "deny", "carl"));
        });
    });
    nodes[2].crash();
    let total = |nodes: &[Daemon], name| nodes.iter().map(|it| it.metric(name)).sum::<u64>();
    let wills = |nodes: &[Daemon]| {
        ["publishes_denied_total", "wills_published_total"].map(|it| total(nodes, it))
    };
    let decided = WAIT.some("the change", || {
        Some(wills(&nodes[..2])).filter(|[denied, published]| denied + published == 3)
    });
    assert_eq!(decided, [2, 1]);
    nodes[2].start_again();
    nodes[2].expect_metric("sessions_ended_total", 1);
    assert_eq!(nodes[2].metric("wills_published_total"), 0);
    assert!(!resume_with_will(&nodes[0], "ada", 0).1);
}

#[test]
fn one_of_two_simultaneous_edits_gets_409() {
    let mut nodes = three_nodes_with(NAMES);
    change(&nodes, 0, "POST", "users", &user("first"));
    for version in 1..=3 {
        let [one, two, _] = &mut nodes;
        let edit = |node: &mut Daemon, name: String| {
            let path = format!("users?version={version}");
            (request(node, "POST", &path, &user(&name)).0, name)
        };
        let mut results = scope(|scope| {
            let first = scope.spawn(|| edit(one, format!("a{version}")));
            let second = edit(two, format!("b{version}"));
            [first.join().expect("a response"), second]
        });
        results.sort();
        let [(200, winner), (409, loser)] = &results else {
            panic!("{results:?}");
        };
        for node in &nodes {
            expect_version(node, &json!(version + 1));
        }
        log_in(&nodes[2], winner);
        expect_refusal(&nodes[2], loser);
    }
}

#[test]
fn without_a_majority_changes_are_refused() {
    let mut nodes = three_nodes_with(NAMES);
    change(&nodes, 0, "POST", "users", &user("ada"));
    nodes[1].crash();
    nodes[2].crash();
    // Until its lease has ended, the node proposes the change and gets no confirmation.
    let answer = WAIT.some("the change", || {
        match request(&nodes[0], "POST", "users", &user("bob")) {
            (503, answer) => Some(answer),
            (504, _) => None,
            other => panic!("{other:?}"),
        }
    });
    assert!(answer.to_string().contains("majority"), "{answer}");
    assert_eq!(get(&nodes[0], "users")["total"], 1);
}

#[test]
fn a_failover_instance_applies_users_and_rules() {
    let mut nodes = three_nodes_with(&format!("{NAMES}cluster.takeover = \"2s\"\n"));
    expect_replicas(&nodes[0], 3);
    for name in ["ada", "bob"] {
        change(&nodes, 0, "POST", "users", &user(name));
    }
    let path = "acl?confirm=true";
    change(&nodes, 0, "POST", path, &rule("bob", "write", "#"));
    change(&nodes, 0, "POST", path, &rule("ada", "read", "open/#"));
    let resume = |node: &Daemon| -> Client {
        WAIT.some("the change", || {
            let (client, reason) = node.ask(&Connect {
                version: Version::Mqtt311,
                client_id: "ada",
                username: Some("ada"),
                password: Some(password_of("ada").as_bytes()),
                ..Connect::default()
            });
            (reason == ReasonCode::Success).then_some(client)
        })
    };
    let mut ada = resume(&nodes[1]);
    ada.subscribe("#", Qos::AtLeastOnce);
    ada.disconnect();
    nodes[1].crash();
    let mut ada = resume(&nodes[2]);
    let mut bob = log_in(&nodes[0], "bob");
    bob.publish("secret/1", b"", Qos::AtLeastOnce);
    bob.publish("open/1", b"", Qos::AtLeastOnce);
    ada.expect_message("open/1", b"");
    delete(&nodes[0], "users/ada");
    ada.expect_close();
}

#[test]
fn changes_reach_nodes_of_the_previous_release() {
    let (old, new) = (reference_binary(), current_binary());
    let nodes = cluster_of([&*old, &*new, &*new], free_port(), "");
    expect_voters(&nodes[0], 3);
    change(&nodes, 1, "POST", "users", &user("ada"));
    log_in(&nodes[0], "ada");
    change(&nodes, 0, "POST", "users", &user("bob"));
    log_in(&nodes[2], "bob");
    let (large, password) = devices(2_000);
    change(&nodes, 1, "POST", IMPORT, &large);
    assert_eq!(get(&nodes[0], "access")["version"], 3);
    assert_eq!(
        log_in_with(&nodes[0], "pump-999", &password).1,
        ReasonCode::Success
    );
}

/// Returns the body of an import, and the password of its users.
fn devices(count: usize) -> (Value, String) {
    let generated = generate_password().expect("randomness");
    let device =
        |number| json!({ "name": format!("pump-{number}"), "password_hash": generated.hash });
    let users = Vec::from_iter((0..count).map(device));
    (json!({ "users": users }), generated.password)
}

#[test]
fn a_large_import_is_one_change_on_all_nodes() {
    let mut nodes = three_nodes_with(NAMES);
    change(&nodes, 0, "POST", "users", &user("ada"));
    let (body, password) = devices(10_000);
    change(&nodes, 1, "POST", IMPORT, &body);
    // This node has to read the parts from the metadata log again.
    nodes[2].crash();
    std::fs::remove_file(nodes[2].file("dunlin-data/access.json")).expect("a file");
    nodes[2].write("dunlin-data/access.json.copy", "damaged");
    nodes[2].start_again();
    for (number, node) in nodes.iter().enumerate() {
        expect_version(node, &json!(2));
        assert_eq!(get(node, "access")["users"], 10_001);
        let name = format!("pump-999{number}");
        WAIT.until("a login", || {
            log_in_with(node, &name, &password).1 == ReasonCode::Success
        });
    }
}

/// Stops a broker, runs `dunlin cluster` in its directory, and starts it again. Returns the printed join token.
fn restart_as_new_cluster(first: &mut Daemon, arguments: &[&str]) -> String {
    first.signal(Signal::TERM);
    first.wait();
    let mut command = Command::new(binary());
    command.arg("cluster").args(arguments);
    let output = command.current_dir(first.file("")).output();
    let output = String::from_utf8(output.expect("it runs").stdout).expect("text");
    let token = output.split("--token ").nth(1).expect("a token");
    first.start_again();
    token.split_whitespace().next().expect("a token").into()
}

#[test]
fn a_new_or_recovered_cluster_keeps_the_users_of_its_first_node() {
    let port = free_port();
    let mut first = Daemon::start(&node(port, ""));
    succeed(&first, "POST", "users", &user("ada"));
    // With this many users, the import into the metadata log has several parts.
    let path = first.file("dunlin-data/access.json");
    let mut stored: Value =
        serde_json::from_slice(&std::fs::read(&path).expect("a file")).expect("JSON");
    let users = &mut stored["document"]["users"];
    for number in 0..3000 {
        users[format!("user-{number}")] = users["ada"].clone();
    }
    std::fs::write(&path, stored.to_string()).expect("it is written");
    for (version, arguments) in [(1, &["init"][..]), (2, &["recover", "--yes"])] {
        let token = restart_as_new_cluster(&mut first, arguments);
        log_in(&first, "ada");
        let join = format!("cluster.join = [\"127.0.0.1:{port}\"]\ncluster.token = \"{token}\"\n");
        let mut second = Daemon::start(&node(0, &join));
        expect_version(&second, &json!(version));
        let (_, reason) = log_in_with(&second, "user-2999", &password_of("ada"));
        assert_eq!(reason, ReasonCode::Success);
        succeed(&second, "POST", "users", &user(&format!("new-{version}")));
        WAIT.some("the change", || {
            let text = std::fs::read_to_string(path.with_extension("log")).ok()?;
            text.contains(&format!("new-{version}")).then_some(())
        });
        second.crash();
    }
}
