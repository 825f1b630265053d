use dunlin_meta::{ClientHash, ClusterIdentity};

use super::id;
use crate::clients::members::rendezvous_node;
use crate::clients::session_directory::SessionDirectory;
use crate::node::inbox::process_id_from_exit_secret;

/// Nodes of all releases must agree on the coordinator of a client ID and on the backup node of a
/// will.
#[test]
fn the_coordinator_of_a_client_id_matches_version_1() {
    let nodes = || [1, 2, 3].map(id).into_iter();
    let keepers =
        ["", "a", "b", "c", "d", "pump"].map(|client_id| rendezvous_node(nodes(), client_id));
    let keepers = keepers.map(|keeper| keeper.expect("one of them").0.get());
    assert_eq!(keepers, [3, 3, 2, 1, 3, 3]);
}

#[test]
fn hashes_of_client_ids_and_processes_match_version_1() {
    let places = SessionDirectory::default();
    places.set_cluster(ClusterIdentity {
        id: 1,
        client_id_key: [2; 16],
    });
    let hash = 0x2f50_ef9c_8896_a3fc_a6ec_74ad_1096_d8c1_u128;
    assert_eq!(
        places.client_hash("pump"),
        Some(ClientHash(hash.to_be_bytes()))
    );
    assert_eq!(process_id_from_exit_secret(&[7; 32]), 0x4bb0_6f8e_4e3a_7715);
}
