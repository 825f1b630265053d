//! Tests the names of streams, and the routes of partitions.

use dunlin_meta::{Command, Interest, SnapshotDecoder, StoreId};

use crate::golden::golden;
use crate::voters::state;

#[test]
fn snapshots_with_names_of_streams_have_the_bytes_of_version_5() {
    let state = state(5, vec![Command::NameStream { name: 300 }]);
    assert!(state.knows_stream(300) && !state.knows_stream(301));
    let written = state.snapshot().next().expect("a chunk");
    assert!(written.ends_with(&golden("44 ac 02 08")));
    let mut restore = SnapshotDecoder::default();
    restore.add(&written).expect("a known version");
    assert_eq!(restore.finish(), Ok(state));
}

#[test]
fn snapshots_with_routes_of_partitions_have_the_bytes_of_version_5() {
    let route = Command::PartitionRoute {
        store: StoreId::new(1).unwrap(),
        partition: "p".into(),
        filter: "a/+".into(),
        interest: Interest {
            clean: None,
            persistent: Some(2),
        },
    };
    let state = state(5, vec![route]);
    let written = state.snapshot().next().expect("a chunk");
    assert!(written.ends_with(&golden("45 01 'p' 'a/+' 0c 08")));
    let mut restore = SnapshotDecoder::default();
    restore.add(&written).expect("a known version");
    assert_eq!(restore.finish(), Ok(state));
}
