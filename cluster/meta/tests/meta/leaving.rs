//! Tests the state from which nodes plan a removal.

use dunlin_meta::{Command, SnapshotDecoder, StoreId};

use crate::arbitrary::node_id;
use crate::golden::golden;
use crate::voters::state;

#[test]
fn snapshots_with_leaving_members_have_the_bytes_of_version_5() {
    let store = StoreId::new(1).expect("not 0");
    let leave = Command::SetLeaving {
        node: node_id(1),
        is_leaving: true,
    };
    let state = state(5, vec![leave, Command::WantCopies { store, count: 3 }]);
    let written = golden(
        "01 00
         01 03 05 00x15 03x16 05 03 01
         02 01 'dunlin-1' 01 'dunlin-1.example:7883' 'north' 01 05 01 01 02 07 01 01 00
         3c 01
         05 01 01 00 02 00
         3d 01 03
         08",
    );
    assert_eq!(state.snapshot().collect::<Vec<_>>(), [&written[..]]);
    let mut restore = SnapshotDecoder::default();
    restore.add(&written).expect("a known version");
    assert_eq!(restore.finish(), Ok(state));
}
