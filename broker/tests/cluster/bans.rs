//! Bans in a cluster: with damaged files, without a majority, and during a rolling update.

use std::fs;

use dunlin_codec::{Connect, Property, ReasonCode, Version};
use dunlin_testkit::managed::{delete, get, log_in, request, succeed, user};
use dunlin_testkit::{Daemon, free_port, properties};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::failover::WAIT;
use crate::mixed::cluster_of;
use crate::nodes::{
    NO_FAILOVER, cluster_address, expect_voters, init_cluster, node, three_nodes_with,
};
use crate::reference::{current_binary, reference_binary};

const FILE: &str = "dunlin-data/bans.json";

pub fn connect(node: &Daemon, client_id: &str) -> ReasonCode {
    let connect = Connect {
        version: Version::Mqtt5,
        client_id,
        clean_start: true,
        ..Connect::default()
    };
    node.ask(&connect).1
}

pub fn ban(node: &Daemon, client_id: &str) -> Value {
    succeed(
        node,
        "POST",
        "bans",
        &json!({ "kind": "client", "value": client_id }),
    )
}

pub fn expect_stored_ban(node: &Daemon, client_id: &str) {
    WAIT.until("the ban is only in the catalog", || {
        let read = |name| fs::read_to_string(node.file(name)).unwrap_or_default();
        let catalog = read("dunlin-data/access.json") + &read("dunlin-data/access.log");
        catalog.contains(client_id) && !node.file(FILE).exists()
    });
    assert_eq!(connect(node, client_id), ReasonCode::Banned);
}

#[test]
fn nodes_with_damaged_or_lost_files_get_the_bans_from_the_metadata_log() {
    let mut nodes = three_nodes_with(NO_FAILOVER);
    let mut client = nodes[1].client("pump");
    let long = json!({ "kind": "user", "value": "é".repeat(30_000), "reason": "\"".repeat(1_000) });
    succeed(&nodes[0], "POST", "bans", &long);
    ban(&nodes[0], "pump");
    client.expect_end(ReasonCode::AdministrativeAction);
    nodes.iter_mut().for_each(Daemon::crash);
    for (node, is_lost) in nodes.iter_mut().zip([false, true]) {
        for file in [
            "access.json",
            "access.json.copy",
            "access.log",
            "access.log.copy",
            "bans.json",
            "bans.json.copy",
        ] {
            let path = format!("dunlin-data/{file}");
            node.write(&path, "damaged");
            if is_lost {
                std::fs::remove_file(node.file(&path)).expect("a file");
            }
        }
        node.launch_again();
    }
    for node in &mut nodes[..2] {
        node.expect_start();
        assert_eq!(connect(node, "pump"), ReasonCode::Banned);
        expect_stored_ban(node, "pump");
        let listed = get(node, "bans").to_string();
        assert!(
            listed.contains(&long["value"].to_string())
                && listed.contains(&long["reason"].to_string())
        );
    }
}

#[test]
fn changes_without_a_majority_apply_at_once_and_are_stored_later() {
    let mut nodes = three_nodes_with(NO_FAILOVER);
    ban(&nodes[0], "valve");
    nodes[1..].iter_mut().for_each(Daemon::crash);
    let answer = ban(&nodes[0], "pump");
    assert!(
        answer["warnings"].to_string().contains("majority"),
        "{answer}"
    );
    assert_eq!(connect(&nodes[0], "pump"), ReasonCode::Banned);
    delete(&nodes[0], "bans/client/valve");
    nodes[0].crash();
    nodes.iter_mut().for_each(Daemon::launch_again);
    for node in &mut nodes {
        node.expect_start();
        expect_stored_ban(node, "pump");
        WAIT.until("the lifted ban ends", || {
            connect(node, "valve") == ReasonCode::Success
        });
    }
}

#[test]
fn a_filter_bans_relayed_clients_and_applies_without_a_majority() {
    let mut nodes = three_nodes_with(&format!("presence.properties = ['fw']\n{NO_FAILOVER}"));
    let connect = |node: &Daemon, client_id: &str, firmware: &str| {
        let properties = properties(&[
            Property::SessionExpiryInterval(600),
            Property::UserProperty("fw", firmware),
        ]);
        node.ask(&Connect {
            version: Version::Mqtt5,
            client_id,
            properties: properties.as_properties(),
            ..Connect::default()
        })
    };
    let post = |node: &Daemon, query: &str| {
        request(node, "POST", &format!("bans/matching?{query}"), &json!({}))
    };
    connect(&nodes[1], "relayed", "2.0").0.disconnect();
    let (mut relayed, _) = connect(&nodes[2], "relayed", "1.2");
    let (mut good, _) = connect(&nodes[1], "good", "2.0");
    WAIT.until("the cluster has its version, and counts the client", || {
        post(&nodes[0], "property=fw=1.*").1["connected"] == 1
    });
    assert_eq!(post(&nodes[0], "property=fw=1.*&confirm=true").0, 200);
    relayed.expect_end(ReasonCode::AdministrativeAction);
    good.ping();
    for node in &nodes {
        assert_eq!(connect(node, "later", "1.3").1, ReasonCode::Banned);
    }
    assert_eq!(connect(&nodes[2], "relayed", "2.1").1, ReasonCode::Success);

    nodes[1..].iter_mut().for_each(Daemon::crash);
    assert_eq!(post(&nodes[0], "property=fw=3.*&confirm=true").0, 200);
    assert_eq!(connect(&nodes[0], "later", "3.0").1, ReasonCode::Banned);
    nodes[1].start_again();
    WAIT.until("the other node has the ban", || {
        connect(&nodes[1], "later", "3.0").1 == ReasonCode::Banned
    });
}

#[test]
fn a_broker_brings_its_users_and_bans_into_a_cluster_that_only_has_bans() {
    let (directory, token) = init_cluster();
    let first = Daemon::prepared(directory, &node(0, ""));
    ban(&first, "pump");
    let mut second = Daemon::start(&node(0, ""));
    ban(&second, "valve");
    succeed(&second, "POST", "users", &user("ada"));
    second.crash();
    let join = format!(
        "cluster.join = [\"{}\"]\ncluster.token = \"{token}\"\n",
        cluster_address(&first)
    );
    second.configure(&node(0, &join));
    second.start_again();
    for node in [&first, &second] {
        expect_stored_ban(node, "pump");
        expect_stored_ban(node, "valve");
        assert_eq!(get(node, "access")["users"], 1);
        log_in(node, "ada");
    }
}

#[test]
fn bans_work_during_a_rolling_update() {
    let old = reference_binary();
    let new = current_binary();
    let mut nodes = cluster_of([old.as_path(), &new, &new], free_port(), NO_FAILOVER);
    expect_voters(&nodes[1], 3);
    for (place, kept, lifted) in [(0, "pump", "door"), (1, "valve", "lamp")] {
        assert_eq!(ban(&nodes[place], kept)["warnings"], Value::Null);
        ban(&nodes[place], lifted);
        delete(&nodes[1 - place], &format!("bans/client/{lifted}"));
    }
    let pattern = json!({ "kind": "client", "value": "cp-*", "pattern": true });
    let (status, refusal) = request(&nodes[1], "POST", "bans?confirm=true", &pattern);
    assert_eq!(status, 503, "{refusal}");
    let check = |node: &Daemon| {
        for (kept, lifted) in [("pump", "door"), ("valve", "lamp")] {
            assert_eq!(connect(node, kept), ReasonCode::Banned);
            assert_ne!(connect(node, lifted), ReasonCode::Banned);
        }
    };
    let restart = |node: &mut Daemon| {
        node.signal(Signal::TERM);
        node.wait();
        node.install(&new);
        node.start_again();
    };
    restart(&mut nodes[1]);
    nodes.iter().for_each(check);
    restart(&mut nodes[0]);
    for node in &nodes {
        expect_stored_ban(node, "pump");
        expect_stored_ban(node, "valve");
        check(node);
    }
}
