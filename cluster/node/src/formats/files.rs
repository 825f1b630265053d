use std::fs;

use dunlin_meta::{Incarnation, StoreId};

use super::golden::{expect_bytes, golden};
use super::{ENCODED_NODE_INFO, id, node};
use crate::joining::admission::FailoverRequest;
use crate::joining::join::save_members;
use crate::metadata::failover_record::FailoverRecord;
use crate::metadata::roster::Roster;

const STORE: StoreId = StoreId::new(2).expect("not 0");

#[test]
fn the_failover_record_has_the_bytes_of_version_1() {
    let displaced = FailoverRecord {
        store: STORE,
        since: Incarnation(300),
    };
    expect_bytes(&displaced, "02 ac 02");
    let directory = tempfile::tempdir().expect("a directory");
    displaced.save(directory.path()).expect("it is written");
    let file = fs::read(directory.path().join("displaced"));
    assert_eq!(file.expect("a file"), golden("02 ac 02"));
}

/// The list of members is sent to a joining node, which stores it for its first start.
#[test]
fn the_list_of_members_has_the_bytes_of_version_1() {
    let members = vec![node(2), node(300)];
    let written = format!("02 02 {ENCODED_NODE_INFO} ac 02 {ENCODED_NODE_INFO}");
    expect_bytes(&members, &written);
    let directory = tempfile::tempdir().expect("a directory");
    save_members(directory.path(), &members).expect("it is written");
    let file = fs::read(directory.path().join("members"));
    assert_eq!(file.expect("a file"), golden(&written));
}

/// Checks the encoding of [`FailoverRequest`]. With it, a node that has the replica of a failed node's sessions, but
/// cannot issue certificates, requests a certificate for the process that will serve the sessions.
#[test]
fn failover_requests_have_the_bytes_of_version_1() {
    let asks = FailoverRequest {
        node: node(2),
        store: STORE,
    };
    let written = format!("02 {ENCODED_NODE_INFO} 02");
    expect_bytes(&asks, &written);
    assert_eq!(FailoverRequest::read(&golden(&written)), Ok(Some(asks)));
    assert_eq!(FailoverRequest::read(&[]), Ok(None));
    assert_eq!(id(2), node(2).id);
}

#[test]
fn the_roster_has_the_bytes_of_version_5() {
    let roster = Roster {
        cluster: u128::MAX,
        me: id(2),
        index: 300,
        members: vec![node(2)],
    };
    expect_bytes(
        &roster,
        &format!("{}02 ac 02 01 02 {ENCODED_NODE_INFO}", "ff ".repeat(16)),
    );
}
