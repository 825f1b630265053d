//! Tests the names of streams, the routes of partitions, and durable topic filters.

use dunlin_meta::{ClientHash, Command, Generation, Interest, SnapshotDecoder, StoreId};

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

const QUEUE: ClientHash = ClientHash([0xc1; 16]);

fn declare_queue() -> Vec<Command> {
    let client = QUEUE;
    let store = StoreId::new(1).expect("not 0");
    let filters = vec![300];
    vec![
        Command::BeginSession { client, store },
        Command::DurableFilters { client, filters },
    ]
}

#[test]
fn snapshots_with_durable_filters_have_the_bytes_of_version_6() {
    let state = state(6, declare_queue());
    assert_eq!(state.durable_filters(QUEUE), [300]);
    let written = state.snapshot().next().expect("a chunk");
    assert!(written.ends_with(&golden("47 c1x16 01 ac 02 08")));
    let mut restore = SnapshotDecoder::default();
    restore.add(&written).expect("a known version");
    assert_eq!(restore.finish(), Ok(state));
}

#[test]
fn a_queue_that_is_declared_again_has_no_durable_filters() {
    let mut commands = declare_queue();
    commands.push(Command::EndSession {
        client: QUEUE,
        generation: Generation(3),
    });
    commands.push(commands[0].clone());
    assert!(state(6, commands).durable_filters(QUEUE).is_empty());
}
