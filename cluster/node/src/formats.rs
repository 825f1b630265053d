//! Tests of the encoding of data that a node sends to other nodes or leaves on disk.
//! `metadata/consensus` and other crates test their own formats.

mod clients;
mod files;
mod frames;
#[path = "../../meta/tests/meta/golden.rs"]
pub(crate) mod golden;
mod messages;
mod moves;

use std::num::NonZeroU64;

use dunlin_meta::{NodeId, NodeInfo, Versions};

fn id(number: u64) -> NodeId {
    NodeId(NonZeroU64::new(number).expect("not 0"))
}

/// Returns example information about the node with this ID.
fn node(number: u64) -> NodeInfo {
    NodeInfo {
        id: id(number),
        name: "two".into(),
        addresses: vec!["a:1".into()],
        zone: "north".into(),
        versions: Versions {
            oldest: 1,
            newest: 3,
        },
    }
}

/// Encoding of the result of [`node`], without the node ID at the start.
const ENCODED_NODE_INFO: &str = "'two' 01 'a:1' 'north' 01 03";
