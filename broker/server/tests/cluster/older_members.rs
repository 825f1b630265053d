//! Clusters whose version is held at 4 by members of release 0.3.0: nodes must not use what these members cannot read.
//!
//! The first node starts with an archived data directory of that release. It is the only voter, and its metadata log
//! lists two more nodes and a failover instance, which stay down.

use std::fs::{self, File};

use dunlin_codec::ReasonCode;
use dunlin_testkit::managed::{delete, log_in_with, request};
use dunlin_testkit::{Daemon, free_port};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::bans::{ban, connect, expect_stored_ban};
use crate::failover::WAIT;
use crate::mixed::{connect_client, expect_session, single_broker_with_format_5};
use crate::nodes::{NO_FAILOVER, cluster_address, cluster_command, node, own_status};
use crate::stored::{archive_lock, unpacked};

/// Commit of release 0.3.0.
const RELEASE: &str = "92f258fe";

/// Node of a cluster with version 4.
struct Voter {
    node: Daemon,
    /// IDs of the members of release 0.3.0.
    older: Vec<String>,
    _lock: File,
}

impl Voter {
    fn start() -> Self {
        let lock = archive_lock();
        lock.lock_shared().expect("a lock");
        let directory = unpacked(RELEASE, "node");
        // The node would otherwise start the failover instance again, with the current release.
        fs::remove_dir_all(directory.path().join("dunlin-data/stand-ins")).expect("a directory");
        let node = Daemon::prepared(directory, &node(free_port(), NO_FAILOVER));
        let older = other_members(&node);
        Voter {
            node,
            older,
            _lock: lock,
        }
    }

    /// Returns the configuration with which one more node joins the cluster.
    fn invite(&self) -> String {
        let address = cluster_address(&self.node);
        let token = cluster_command(&self.node, &["token"]);
        let token = token.trim();
        let join = format!("cluster.join = [\"{address}\"]\ncluster.token = \"{token}\"\n");
        node(free_port(), &format!("{NO_FAILOVER}{join}"))
    }

    /// Removes the members of release 0.3.0, which allows cluster version 5.
    fn remove_older_members(&self) {
        for id in &self.older {
            if other_members(&self.node).contains(id) {
                cluster_command(&self.node, &["remove", "--with-sessions", id.as_str()]);
            }
        }
    }
}

/// Returns the IDs of all members except this node.
fn other_members(node: &Daemon) -> Vec<String> {
    let status = cluster_command(node, &["status", "--json"]);
    let status: Value = serde_json::from_str(&status).expect("JSON");
    let members = status["nodes"].as_array().expect("nodes").iter();
    members
        .filter(|member| member["this"] != true)
        .map(|member| member["id"].as_str().expect("an ID").to_owned())
        .collect()
}

#[test]
fn bans_work_without_the_document_and_are_imported_afterwards() {
    let voter = Voter::start();
    let mut other = Daemon::start(&voter.invite());
    for (here, there, kept, lifted) in [
        (&voter.node, &other, "pump", "door"),
        (&other, &voter.node, "valve", "lamp"),
    ] {
        assert_eq!(ban(here, kept)["warnings"], Value::Null);
        ban(here, lifted);
        delete(there, &format!("bans/client/{lifted}"));
    }
    let check = |node: &Daemon| {
        for (kept, lifted) in [("pump", "door"), ("valve", "lamp")] {
            assert_eq!(connect(node, kept), ReasonCode::Banned);
            assert_ne!(connect(node, lifted), ReasonCode::Banned);
        }
    };
    other.signal(Signal::TERM);
    other.wait();
    other.start_again();
    for node in [&voter.node, &other] {
        check(node);
        let document = fs::read_to_string(node.file("dunlin-data/access.json")).unwrap_or_default();
        assert!(!document.contains("pump"), "{document}");
    }

    voter.remove_older_members();
    for node in [&voter.node, &other] {
        expect_stored_ban(node, "pump");
        expect_stored_ban(node, "valve");
        check(node);
    }
}

#[test]
fn hashes_from_emqx_wait_until_all_nodes_can_read_them() {
    const IMPORT: &str = "access/users/import";
    let hash = "$emqx$sha256$prefix$c2FsdA$bede90386d450cea8b77b822f8887065e4e5abf132c2f9dccfcc7fbd4cba5e35";
    let ada = json!({ "name": "ada", "password_hash": hash });
    let body = json!({ "users": [ada] });
    let voter = Voter::start();
    let other = Daemon::start(&voter.invite());
    for (path, body) in [
        ("access/users/check", &body),
        (IMPORT, &body),
        ("users", &ada),
    ] {
        let answer = request(&other, "POST", path, body).1.to_string();
        assert!(
            answer.contains("from EMQX need a newer release"),
            "{answer}"
        );
    }

    voter.remove_older_members();
    WAIT.until("the import", || {
        request(&other, "POST", IMPORT, &body).0 == 200
    });
    WAIT.until("a login", || {
        log_in_with(&voter.node, "ada", "secret").1 == ReasonCode::Success
    });
}

#[test]
fn a_single_broker_with_newer_data_cannot_join() {
    let voter = Voter::start();
    let mut single = single_broker_with_format_5();
    single.configure(&voter.invite());
    single.launch_again();
    let line = single.expect_log("cannot join the cluster");
    assert!(line.contains("needs version 5"), "{line}");
}

#[test]
fn a_node_is_removed_at_once_and_its_replica_takes_over() {
    let mut voter = Voter::start();
    let leaving = Daemon::start(&voter.invite());
    WAIT.until("a replica", || own_status(&leaving)["copy"].is_string());
    connect_client(leaving.listener(0)).0.disconnect();
    let status = own_status(&leaving);
    let node_id = status["id"].as_str().expect("an ID");
    cluster_command(&voter.node, &["remove", node_id]);
    voter
        .node
        .expect_log("cannot copy the data of a node before its removal");
    expect_session(voter.node.listener(0));
}
