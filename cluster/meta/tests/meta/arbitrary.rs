//! Random commands for a few nodes, stores, clients and filters, so that the commands affect each
//! other.

use std::num::NonZeroU64;

use dunlin_meta::{
    ClientHash, ClusterIdentity, Command, Epoch, Generation, Incarnation, Interest, NodeId,
    NodeInfo, Proposal, RaftRole, RetainedState, StoreId, TokenHash, UnixTime, Versions,
};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;

pub const TOKEN: TokenHash = TokenHash([7; 32]);

pub fn node_id(number: u64) -> NodeId {
    NodeId(NonZeroU64::new(number).expect("a node's number is not 0"))
}

pub fn store_id(number: u16) -> StoreId {
    StoreId::new(number).expect("a valid store ID")
}

/// Cluster versions that the first release supports.
pub const FIRST_RELEASE: Versions = Versions {
    oldest: 1,
    newest: 1,
};

pub fn node(number: u64) -> NodeInfo {
    NodeInfo {
        id: node_id(number),
        name: format!("dunlin-{number}"),
        addresses: vec![format!("dunlin-{number}.example:7883")],
        zone: "north".into(),
        versions: FIRST_RELEASE,
    }
}

pub fn cluster() -> ClusterIdentity {
    ClusterIdentity {
        id: 5,
        client_id_key: [3; 16],
    }
}

fn nodes() -> impl Strategy<Value = NodeId> {
    (1..6u64).prop_map(node_id)
}

fn stores() -> impl Strategy<Value = StoreId> {
    (1..6u16).prop_map(store_id)
}

fn clients() -> impl Strategy<Value = ClientHash> {
    (0..6u8).prop_map(|client| ClientHash([client; 16]))
}

/// Generates log indexes and sequence numbers. Most of them are small, so that they exist in a short log.
fn numbers() -> impl Strategy<Value = u64> {
    prop_oneof![4 => 0..40u64, 1 => any::<u64>()]
}

fn tokens() -> impl Strategy<Value = TokenHash> {
    prop_oneof![Just(TOKEN), any::<[u8; 32]>().prop_map(TokenHash)]
}

fn times() -> impl Strategy<Value = UnixTime> {
    (0..10u64).prop_map(UnixTime)
}

fn descriptions() -> impl Strategy<Value = NodeInfo> {
    let versions = prop_oneof![
        9 => Just(Versions { oldest: 1, ..Versions::SUPPORTED }),
        1 => any::<(u16, u16)>().prop_map(|(oldest, newest)| Versions { oldest, newest }),
    ];
    (nodes(), ".{0,9}", vec(".{0,9}", 0..3), ".{0,3}", versions).prop_map(
        |(id, name, addresses, zone, versions)| NodeInfo {
            id,
            name,
            addresses,
            zone,
            versions,
        },
    )
}

fn interests() -> impl Strategy<Value = Interest> {
    let qos = || option::of(0..3u8);
    (qos(), qos()).prop_map(|(clean, persistent)| Interest { clean, persistent })
}

pub fn commands() -> impl Strategy<Value = Command> {
    let roles = prop_oneof![Just(RaftRole::Learner), Just(RaftRole::Voter)];
    let retained = prop_oneof![
        Just(RetainedState::Loading),
        Just(RetainedState::Ready),
        Just(RetainedState::Stale)
    ];
    prop_oneof![
        2 => (descriptions(), tokens(), times())
            .prop_map(|(node, token, now)| Command::Join { node, token, now }),
        2 => Just(Command::Ready),
        1 => (nodes(), numbers().prop_map(Epoch))
            .prop_map(|(node, epoch)| Command::Down { node, epoch }),
        1 => nodes().prop_map(|node| Command::Remove { node }),
        1 => (nodes(), any::<bool>()).prop_map(|(node, is_leaving)| Command::SetLeaving { node, is_leaving }),
        1 => (nodes(), any::<bool>()).prop_map(|(node, has_stopped)| Command::CompleteRemoval { node, has_stopped }),
        1 => (stores(), 1..4u16).prop_map(|(store, count)| Command::WantCopies { store, count }),
        1 => numbers().prop_map(|name| Command::NameStream { name }),
        1 => (nodes(), roles).prop_map(|(node, role)| Command::Role { node, role }),
        1 => numbers().prop_map(|lease_ms| Command::Lease { lease_ms }),
        1 => any::<u16>().prop_map(|count| Command::Voters { count }),
        1 => (0..3u16).prop_map(|version| Command::Version { version }),
        1 => btree_map(".{0,9}", any::<[u8; 32]>(), 0..3)
            .prop_map(|digests| Command::Digests { digests }),
        2 => (tokens(), times(), times())
            .prop_map(|(token, now, expires)| Command::AddToken { token, now, expires }),
        1 => tokens().prop_map(|token| Command::RevokeToken { token }),
        3 => (stores(), numbers().prop_map(Incarnation), nodes(), option::of(nodes())).prop_map(
            |(store, incarnation, owner, follower)| Command::AssignStore {
                store,
                incarnation,
                owner,
                follower,
            }
        ),
        2 => (stores(), retained).prop_map(|(store, state)| Command::Retained { store, state }),
        12 => (stores(), "[ab/+#]{1,3}", interests()).prop_map(|(store, filter, interest)| {
            Command::Route {
                store,
                filter: filter.into(),
                interest,
            }
        }),
        6 => (clients(), stores())
            .prop_map(|(client, store)| Command::BeginSession { client, store }),
        2 => (clients(), vec(numbers(), 0..3))
            .prop_map(|(client, filters)| Command::DurableFilters { client, filters }),
        4 => (clients(), numbers().prop_map(Generation))
            .prop_map(|(client, generation)| Command::EndSession { client, generation }),
        2 => (clients(), stores(), any::<bool>())
            .prop_map(|(client, store, are_present)| Command::SetCopies { store, clients: vec![client], are_present }),
        3 => (clients(), stores(), numbers())
            .prop_map(|(client, store, began_at)| Command::MoveSessions { store, clients: vec![client], began_at }),
        2 => (descriptions(), tokens(), times(), nodes()).prop_map(
            |(node, token, now, replaced)| Command::Replace {
                node,
                token,
                now,
                replaced,
            }
        ),
        2 => stores().prop_map(|store| Command::FailBack { store }),
        2 => (descriptions(), stores(), nodes())
            .prop_map(|(node, store, parent)| Command::StartFailover { node, store, parent }),
    ]
}

pub fn proposals() -> impl Strategy<Value = Proposal> {
    let clusters = any::<(u128, [u8; 16])>()
        .prop_map(|(id, client_id_key)| ClusterIdentity { id, client_id_key });
    prop_oneof![
        1 => (clusters, descriptions())
            .prop_map(|(cluster, first_node)| Proposal::Bootstrap { cluster, first_node }),
        3 => (descriptions(), numbers().prop_map(Epoch), any::<u64>())
            .prop_map(|(node, previous_epoch, process)| Proposal::Up { node, previous_epoch, process }),
        1 => (nodes(), numbers().prop_map(Epoch), numbers())
            .prop_map(|(node, epoch, lease_ms)| Proposal::Expire { node, epoch, lease_ms }),
        1 => (nodes(), any::<u64>(), commands())
            .prop_map(|(node, process, command)| Proposal::RemoveLost { node, process, command }),
        12 => (nodes(), numbers().prop_map(Epoch), numbers(), vec(commands(), 0..8)).prop_map(
            |(node, epoch, sequence, commands)| Proposal::Batch {
                node,
                epoch,
                sequence,
                commands,
            }
        ),
    ]
}
