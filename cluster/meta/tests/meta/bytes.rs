//! Tests the encoding of version 1, which all later versions must read, and the handling of corrupt
//! bytes.

use std::collections::BTreeMap;

use dunlin_meta::wire::Reader;
use dunlin_meta::{
    ClientHash, ClusterState, Command, Epoch, Generation, Incarnation, Interest, Proposal,
    RaftRole, RetainedState, SnapshotDecoder, StoreId, UnixTime,
};
use proptest::collection::vec;
use proptest::prelude::*;

use crate::arbitrary::{TOKEN, cluster, node, node_id, proposals, store_id};
use crate::golden::{expect_numbers, golden};

#[test]
fn proposals_have_the_bytes_of_version_1() {
    let (cluster, first_node, node) = (cluster(), node(1), node(1));
    let (previous_epoch, process) = (Epoch(300), 7);
    let proposals = [
        (
            Proposal::Bootstrap {
                cluster,
                first_node,
            },
            "01 01 05 00x15 03x16 01 'dunlin-1' 01 'dunlin-1.example:7883' 'north' 01 01".into(),
        ),
        (
            Proposal::Up {
                node,
                previous_epoch,
                process,
            },
            "01 02 01 'dunlin-1' 01 'dunlin-1.example:7883' 'north' 01 01 ac 02 07".into(),
        ),
        // Since version 4.
        (
            Proposal::Expire {
                node: node_id(2),
                epoch: Epoch(300),
                lease_ms: 5_000,
            },
            "01 04 02 ac 02 88 27".into(),
        ),
        // Since version 5.
        (
            Proposal::RemoveLost {
                node: node_id(1),
                process,
                command: Command::Remove { node: node_id(2) },
            },
            "01 05 01 07 04 02".into(),
        ),
        // Since version 6.
        (Proposal::ForceVersion { version: 6 }, "01 06 06".into()),
    ];
    let batches = commands().into_iter().map(|(command, written)| {
        let batch = Proposal::Batch {
            node: node_id(1),
            epoch: Epoch(300),
            sequence: 2,
            commands: vec![command],
        };
        (batch, format!("01 03 01 ac 02 02 01 {written}"))
    });
    for (proposal, written) in proposals.into_iter().chain(batches) {
        assert_eq!(proposal.encode(), golden(&written), "{proposal:?}");
        assert_eq!(Proposal::decode(&golden(&written)), Ok(proposal));
    }
    let kinds = commands()
        .into_iter()
        .map(|(_, written)| golden(written)[0]);
    expect_numbers(kinds.collect(), |kind| {
        Reader(&[kind]).read::<Command>().map(drop)
    });
    expect_numbers(vec![1, 2, 3, 4, 5, 6], |kind| {
        Reader(&[kind]).read::<Proposal>().map(drop)
    });
}

fn commands() -> Vec<(Command, &'static str)> {
    let (node, store, client) = (node_id(2), store_id(2), ClientHash([0xc1; 16]));
    let (token, now, expires) = (TOKEN, UnixTime(5), UnixTime(9));
    let (epoch, generation, incarnation) = (Epoch(300), Generation(300), Incarnation(300));
    let (owner, follower) = (node, None);
    let (role, state) = (RaftRole::Voter, RetainedState::Stale);
    let digests = BTreeMap::from([("acl".to_owned(), [0xd1; 32])]);
    let (filter, interest) = (
        "a/+".into(),
        Interest {
            clean: Some(0),
            persistent: Some(2),
        },
    );
    let newcomer = Command::Join {
        node: crate::arbitrary::node(2),
        token,
        now,
    };
    vec![
        (
            newcomer,
            "01 02 'dunlin-2' 01 'dunlin-2.example:7883' 'north' 01 01 07x32 05",
        ),
        (Command::Ready, "02"),
        (Command::Down { node, epoch }, "03 02 ac 02"),
        (Command::Remove { node }, "04 02"),
        (Command::Role { node, role }, "05 02 01"),
        (Command::Voters { count: 5 }, "06 05"),
        (Command::Version { version: 1 }, "07 01"),
        (Command::Digests { digests }, "08 01 'acl' d1x32"),
        (
            Command::AddToken {
                token,
                now,
                expires,
            },
            "09 07x32 05 09",
        ),
        (Command::RevokeToken { token }, "0a 07x32"),
        (
            Command::AssignStore {
                store,
                incarnation,
                owner,
                follower,
            },
            "0b 02 ac 02 02 00",
        ),
        (Command::Retained { store, state }, "0c 02 02"),
        (
            Command::Route {
                store,
                filter,
                interest,
            },
            "0d 02 'a/+' 0d",
        ),
        (Command::BeginSession { client, store }, "0e c1x16 02"),
        (Command::EndSession { client, generation }, "0f c1x16 ac 02"),
        (
            Command::Replace {
                node: crate::arbitrary::node(2),
                token,
                now,
                replaced: node,
            },
            "11 02 'dunlin-2' 01 'dunlin-2.example:7883' 'north' 01 01 07x32 05 02",
        ),
        (Command::FailBack { store }, "12 02"),
        (
            Command::SetFollowers {
                store,
                incarnation: Incarnation(9),
                followers: vec![node, node_id(3)],
                are_enough: true,
                now,
            },
            "15 02 09 02 02 03 01 05",
        ),
        (
            Command::PlaceReplicas {
                store,
                nodes: vec![node],
            },
            "16 02 01 02",
        ),
        (Command::Promote { store, node }, "17 02 02"),
        (
            Command::EditAccess {
                version: 7,
                entries: [("a".into(), "b".into()), ("c".into(), String::new())].into(),
            },
            "13 07 02 'a' 'b' 'c' 00",
        ),
        (
            Command::ImportAccess {
                version: 7,
                offset: 2,
                total: 3,
                entries: [("a".into(), "b".into())].into(),
            },
            "14 07 02 03 01 'a' 'b'",
        ),
        (
            Command::EditAccessPart {
                version: 7,
                offset: 2,
                total: 3,
                entries: [("a".into(), "b".into())].into(),
            },
            "18 07 02 03 01 'a' 'b'",
        ),
        (Command::Lease { lease_ms: 5_000 }, "23 88 27"),
        (
            Command::SetLeaving {
                node,
                is_leaving: true,
            },
            "28 02 01",
        ),
        (
            Command::WantCopies {
                store: store_id(2),
                count: 3,
            },
            "29 02 03",
        ),
        (
            Command::CompleteRemoval {
                node,
                has_stopped: true,
            },
            "2a 02 01",
        ),
        (Command::NameStream { name: 300 }, "30 ac 02"),
        (
            Command::DurableFilters {
                client,
                filters: vec![1, 300],
            },
            "32 c1x16 02 01 ac 02",
        ),
        (
            Command::PartitionRoute {
                store: StoreId::new(2).expect("not 0"),
                partition: "p".into(),
                filter: "a/+".into(),
                interest: Interest {
                    clean: Some(0),
                    persistent: Some(2),
                },
            },
            "31 02 'p' 'a/+' 0d",
        ),
        (
            Command::SetCopies {
                store,
                clients: vec![client],
                are_present: true,
            },
            "1e 02 01 c1x16 01",
        ),
        (
            Command::MoveSessions {
                store,
                clients: vec![client],
                began_at: 300,
            },
            "1f 02 01 c1x16 ac 02",
        ),
        (
            Command::StartFailover {
                node: crate::arbitrary::node(2),
                store,
                parent: node,
            },
            "10 02 'dunlin-2' 01 'dunlin-2.example:7883' 'north' 01 01 02 02",
        ),
    ]
}

/// Returns a cluster state whose snapshot contains most kinds of items.
fn state() -> ClusterState {
    let up = |number| Proposal::Up {
        node: node(number),
        previous_epoch: Epoch(0),
        process: 7,
    };
    let (token, now, expires) = (TOKEN, UnixTime(5), UnixTime(9));
    let join = |number| Command::Join {
        node: node(number),
        token,
        now,
    };
    let interest = Interest {
        clean: Some(0),
        persistent: Some(2),
    };
    let (store, client) = (store_id(1), ClientHash([0xc1; 16]));
    let batch = Proposal::Batch {
        node: node_id(1),
        epoch: Epoch(2),
        sequence: 1,
        commands: vec![
            Command::AddToken {
                token,
                now,
                expires,
            },
            join(2),
            join(3),
            Command::Remove { node: node_id(3) },
            Command::Route {
                store,
                filter: "a/+".into(),
                interest,
            },
            Command::BeginSession { client, store },
        ],
    };
    let bootstrapped = Proposal::Bootstrap {
        cluster: cluster(),
        first_node: node(1),
    };
    let mut state = ClusterState::default();
    for (index, proposal) in (1..).zip([bootstrapped, up(1), batch, up(2)]) {
        let changes = state.apply(index, proposal).expect("a valid proposal");
        assert_eq!(changes.refused, []);
    }
    state
}

#[test]
fn snapshots_have_the_bytes_of_version_1() {
    let written = golden(
        "01 00
         01 04 05 00x15 03x16 01 03 03
         02 01 'dunlin-1' 01 'dunlin-1.example:7883' 'north' 01 01 01 01 02 07 01 01 00
         02 02 'dunlin-2' 01 'dunlin-2.example:7883' 'north' 01 01 02 00 04 07 01 00 00
         03 03
         04 07x32 09
         05 01 01 00 02 00
         06 01 'a/+' 01
         06 01 'a/+' 0c
         05 02 02 00 04 00
         07 c1x16 01 03
         08",
    );
    assert_eq!(state().snapshot().collect::<Vec<_>>(), [&written[..]]);
    let mut restore = SnapshotDecoder::default();
    restore.add(&written).expect("version 1");
    assert_eq!(restore.finish(), Ok(state()));
}

/// Returns a cluster state with a failover instance, and with a persistent session that ended while the owner of its
/// session store was down.
fn state_of_failover() -> ClusterState {
    let up = |number| Proposal::Up {
        node: node(number),
        previous_epoch: Epoch(0),
        process: 7,
    };
    let (token, now, expires) = (TOKEN, UnixTime(5), UnixTime(9));
    let (store, client) = (store_id(1), ClientHash([0xc1; 16]));
    let batch = |from, epoch, sequence, commands| Proposal::Batch {
        node: node_id(from),
        epoch: Epoch(epoch),
        sequence,
        commands,
    };
    let bootstrapped = Proposal::Bootstrap {
        cluster: cluster(),
        first_node: node(1),
    };
    let add = Command::AddToken {
        token,
        now,
        expires,
    };
    let join = Command::Join {
        node: node(2),
        token,
        now,
    };
    let follow = Command::AssignStore {
        store,
        incarnation: Incarnation(2),
        owner: node_id(1),
        follower: Some(node_id(2)),
    };
    let begin = Command::BeginSession { client, store };
    let (lost, epoch, generation) = (node_id(1), Epoch(2), Generation(5));
    let failover = vec![
        Command::Down { node: lost, epoch },
        Command::EndSession { client, generation },
        Command::StartFailover {
            node: node(3),
            store,
            parent: node_id(2),
        },
    ];
    let proposals = [
        bootstrapped,
        up(1),
        batch(1, 2, 1, vec![add, join]),
        up(2),
        batch(1, 2, 2, vec![follow, begin]),
        batch(2, 4, 1, failover),
    ];
    let mut state = ClusterState::default();
    for (index, proposal) in (1..).zip(proposals) {
        let changes = state.apply(index, proposal).expect("a valid proposal");
        assert_eq!(changes.refused, []);
    }
    state
}

#[test]
fn snapshots_of_a_failover_have_the_bytes_of_version_1() {
    let written = golden(
        "01 00
         01 06 05 00x15 03x16 01 03 02
         02 01 'dunlin-1' 01 'dunlin-1.example:7883' 'north' 01 01 01 01 02 07 00 02 00
         02 02 'dunlin-2' 01 'dunlin-2.example:7883' 'north' 01 01 02 00 04 07 01 01 00
         02 03 'dunlin-3' 01 'dunlin-3.example:7883' 'north' 01 01 01 00 00 00 00 00 00
         09 03 02
         04 07x32 09
         05 01 03 00 06 00
         05 02 02 00 04 00
         0a 01 c1x16
         08",
    );
    let state = state_of_failover();
    assert_eq!(state.snapshot().collect::<Vec<_>>(), [&written[..]]);
    let mut restore = SnapshotDecoder::default();
    restore.add(&written).expect("version 1");
    assert_eq!(restore.finish(), Ok(state));
    // Together with the snapshots in `snapshots_have_the_bytes_of_version_1`, `voters.rs`, `access.rs`, `leases.rs`,
    // `leaving.rs`, `own_copies.rs`, `streams.rs`, `rules/moves.rs` and `rules/replicas.rs`, this one contains all kinds of items.
    expect_numbers(
        (1..=10)
            .chain(40..=44)
            .chain([50, 55, 60, 61, 68, 69, 70, 71])
            .collect(),
        |kind| SnapshotDecoder::default().add(&[1, 0, kind]),
    );
}

#[test]
fn the_hash_of_routes_matches_version_1() {
    assert_eq!(state().routes_hash(), 0xd707_6e54_2840_9d68);
}

proptest! {
    #[test]
    fn proposals_round_trip(proposal in proposals()) {
        prop_assert_eq!(Proposal::decode(&proposal.encode()), Ok(proposal));
    }

    #[test]
    fn corrupt_proposals_are_refused_or_valid(
        proposal in proposals(),
        changed in vec((any::<usize>(), any::<u8>()), 0..4),
        length in any::<usize>(),
        noise in vec(any::<u8>(), 0..40),
    ) {
        let damaged = damaged(proposal.encode(), &changed, length);
        for bytes in [noise, damaged] {
            if let Ok(proposal) = Proposal::decode(&bytes) {
                prop_assert_eq!(Proposal::decode(&proposal.encode()), Ok(proposal));
            }
        }
    }

    #[test]
    fn corrupt_snapshots_cause_no_panic(
        changed in vec((any::<usize>(), any::<u8>()), 0..4),
        length in any::<usize>(),
        next in vec(proposals(), 0..9),
    ) {
        let mut restore = SnapshotDecoder::default();
        let taken = state().snapshot().try_for_each(|chunk| {
            restore.add(&damaged(chunk, &changed, length))
        });
        if let (Ok(()), Ok(mut state)) = (taken, restore.finish()) {
            for proposal in next {
                let _ = state.apply(state.last_applied().saturating_add(1), proposal);
            }
        }
    }
}

/// Changes some bytes, and truncates the result in half of the cases.
fn damaged(mut bytes: Vec<u8>, changed: &[(usize, u8)], length: usize) -> Vec<u8> {
    for (place, byte) in changed {
        let place = place % bytes.len();
        bytes[place] = *byte;
    }
    bytes.truncate(length % (bytes.len() * 2));
    bytes
}
