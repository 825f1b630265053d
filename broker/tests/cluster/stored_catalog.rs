//! The catalog of an earlier release: this release must find its users, rules, bans, settings, queues and streams.

use std::process::Command;

use dunlin_codec::{Connect, Qos, ReasonCode, Version};
use dunlin_testkit::managed::{delete, expect_refusal, get, log_in, request, rule, succeed, user};
use dunlin_testkit::{Daemon, Wait};
use serde_json::{Value, json};

use crate::mixed::cluster_of;
use crate::nodes::node;
use crate::reference::{REFERENCE, reference_binary};
use crate::stored::{archive, mark_as_original, tar, unpacked};

/// Commits of the releases whose catalog is archived.
const RELEASES: [&str; 1] = [REFERENCE];
/// Port of the archived node, which is in its metadata log. It is below the range of automatically assigned ports.
const PORT: u16 = 17_884;
/// Enough users for later changes to be in `access.log`.
const IMPORTED_USERS: usize = 200;
const FEEDS: [&str; 2] = ["queues/jobs", "streams/log"];
const WAIT: Wait = Wait::seconds(60).every_ms(50);

fn store_everything(node: &Daemon) {
    let hash = dunlin_auth::generate_password().expect("randomness").hash;
    let device = |number| json!({ "name": format!("pump-{number}"), "password_hash": hash });
    let users = Vec::from_iter((0..IMPORTED_USERS).map(device));
    succeed(
        node,
        "POST",
        "access/users/import",
        &json!({ "users": users }),
    );
    for name in ["ada", "deleted"] {
        succeed(node, "POST", "users", &user(name));
    }
    delete(node, "users/deleted");
    for topic in ["jobs/#", "$queue/jobs", "$stream/log"] {
        let rule = rule("ada", "readwrite", topic);
        succeed(node, "POST", "acl?confirm=true", &rule);
    }
    let ban = json!({ "kind": "client", "value": "banned" });
    succeed(node, "POST", "bans", &ban);

    let mut set = Command::new(reference_binary());
    set.args(["config", "set", "limits.connections=4321", "--admin"]);
    set.arg(node.admin().to_string()).current_dir(node.file(""));
    assert!(set.status().expect("it runs").success());

    // The stream's message must outlast the archive.
    let stream = json!({ "topics": ["jobs/#"], "max_age": "unlimited" });
    succeed(node, "PUT", FEEDS[0], &json!({ "topics": ["jobs/#"] }));
    succeed(node, "PUT", FEEDS[1], &stream);
    expect_messages(node, 0);
    log_in(node, "ada").publish("jobs/1", b"job", Qos::AtLeastOnce);
    expect_messages(node, 1);
}

fn expect_messages(node: &Daemon, count: u64) {
    for path in FEEDS {
        let read = || request(node, "GET", path, &Value::Null).1;
        WAIT.matching(read, |feed| {
            feed["state"] == "running" && feed["messages"] == count
        });
    }
}

fn expect_everything(node: &Daemon) {
    expect_messages(node, 1);
    assert_eq!(get(node, "access")["users"], IMPORTED_USERS + 1);
    let settings = get(node, "settings").to_string();
    assert!(settings.contains("4321"), "{settings}");
    expect_refusal(node, "deleted");
    let banned = Connect {
        version: Version::Mqtt5,
        client_id: "banned",
        clean_start: true,
        ..Connect::default()
    };
    assert_eq!(node.ask(&banned).1, ReasonCode::Banned);

    let mut ada = log_in(node, "ada");
    for filter in ["$queue/jobs", "$stream/log@earliest"] {
        ada.subscribe(filter, Qos::AtLeastOnce);
        ada.expect_message("jobs/1", b"job");
    }
}

#[test]
fn the_catalog_of_an_earlier_release_is_complete() {
    for release in RELEASES {
        for start in [Daemon::prepared, Daemon::prepared_after_kills] {
            let directory = unpacked(release, "catalog");
            mark_as_original(directory.path());
            expect_everything(&start(directory, &node(PORT, "")));
        }
    }
}

/// Creates the archive with the binary of the earlier release, and checks that the same binary finds all data in it.
#[test]
#[ignore = "it writes files into the repository: see stored/README.md"]
fn make() {
    let [mut old] = cluster_of([&*reference_binary()], PORT, "");
    store_everything(&old);
    old.crash();
    assert!(old.file("dunlin-data/access.log").is_file());
    tar(&["-czf"], &archive(REFERENCE, "catalog"), &old.file(""));
    old.start_again();
    expect_everything(&old);
}
