use dunlin_meta::{Epoch, StoreId};

use super::golden::expect_kinds;
use super::id;
use crate::frames::clients::{ClaimFrame, NodeEpoch, StoreWill, WillContent, WillFrame, WillId};
use crate::frames::control::{
    BulkFrame, ControlFrame, LogStatus, NodeCondition, NodeMemory, RetainedDifferences,
    RetainedDigests, RetainedMatches,
};

#[test]
fn control_frames_have_the_bytes_of_version_1() {
    let (node, epoch) = (id(2), Epoch(300));
    let addresses = vec!["a:1".to_owned()];
    expect_kinds(&[
        (
            ControlFrame::Raft {
                message: vec![7, 8],
            },
            "01 02 07 08",
        ),
        (ControlFrame::Propose { proposal: vec![9] }, "02 01 09"),
        (
            ControlFrame::Applied {
                index: 300,
                routes: 5,
            },
            "03 ac 02 05",
        ),
        (ControlFrame::Renew { epoch, asked_at: 5 }, "04 ac 02 05"),
        (ControlFrame::Renewed { epoch, asked_at: 5 }, "05 ac 02 05"),
        (ControlFrame::RequestAuthority {}, "06"),
        (
            ControlFrame::Authority {
                pem: b"key".to_vec(),
            },
            "07 'key'",
        ),
        (
            ControlFrame::Address {
                node,
                addresses: addresses.clone(),
            },
            "08 02 01 'a:1'",
        ),
        (
            ControlFrame::Trust {
                certificates: vec![vec![1, 2], vec![3]],
            },
            "09 02 02 01 02 01 03",
        ),
        (ControlFrame::Clock { unix_ms: 300 }, "0a ac 02"),
        (ControlFrame::Member { node, addresses }, "0b 02 01 'a:1'"),
        (
            ControlFrame::Condition {
                condition: NodeCondition {
                    machine: "m".into(),
                    host: "h".into(),
                    unready_reason: "full".into(),
                    is_disk_full: true,
                    configuration_error: "typo".into(),
                },
            },
            "28 'm' 'h' 'full' 01 'typo'",
        ),
        (
            ControlFrame::LeaderSilence {
                term: 7,
                silent_ms: 300,
            },
            "3c 07 ac 02",
        ),
        (
            ControlFrame::Memory {
                memory: NodeMemory {
                    used_bytes: 7,
                    own_bytes: 5,
                    limit_bytes: 300,
                },
            },
            "3d 07 05 ac 02",
        ),
        (
            ControlFrame::Disk {
                is_slow: true,
                is_stalled: false,
            },
            "51 01 00",
        ),
        (ControlFrame::RequestLogStatus {}, "46"),
        (
            ControlFrame::LogStatus {
                status: LogStatus {
                    term: 7,
                    last_term: 5,
                    last_index: 300,
                    voters: vec![id(2)],
                },
            },
            "47 07 05 ac 02 01 02",
        ),
        (ControlFrame::Campaign {}, "48"),
        (ControlFrame::Damage { text: "bad".into() }, "5f 'bad'"),
        (ControlFrame::Revoke { term: 7, number: 5 }, "64 07 05"),
        (ControlFrame::Released { term: 7, number: 5 }, "65 07 05"),
        (
            ControlFrame::NoLink {
                origin: id(2),
                target: id(3),
                links: 7,
            },
            "66 02 03 07",
        ),
    ]);
}

#[test]
fn bulk_frames_have_fixed_bytes() {
    expect_kinds(&[
        (
            BulkFrame::SnapshotChunk { chunk: vec![7, 8] },
            "01 02 07 08",
        ),
        (BulkFrame::SnapshotEnd { message: vec![9] }, "02 01 09"),
        (BulkFrame::MissedRetained {}, "06"),
        (
            BulkFrame::PushRetained {
                number: 3,
                messages: vec![7],
                is_last: false,
            },
            "08 03 01 07 00",
        ),
        (BulkFrame::ConfirmRetained { number: 3 }, "09 03"),
        (
            BulkFrame::CompareRetained {
                request: RetainedDigests {
                    number: 3,
                    after: "t/1".into(),
                    range_ends: vec!["t/2".into()],
                    last: Some("t/3".into()),
                    digests: vec![[7; 16]],
                },
            },
            "14 03 't/1' 01 't/2' 01 't/3' 01 07x16",
        ),
        (
            BulkFrame::ComparedRetained {
                response: RetainedDifferences {
                    number: 3,
                    last: None,
                    equal: vec![[7; 16]],
                    messages: vec![8],
                    is_complete: true,
                    partial_store: StoreId::new(2),
                    newest_stamp: 300,
                    are_all_needed: false,
                    covered: vec![StoreId::new(3).expect("not 0")],
                },
            },
            "15 03 00 01 07x16 01 08 01 01 02 ac 02 00 01 03",
        ),
        (
            BulkFrame::RefreshRetained {
                request: RetainedDigests {
                    number: 3,
                    after: "t/1".into(),
                    range_ends: Vec::new(),
                    last: None,
                    digests: vec![[7; 16]],
                },
                store: StoreId::new(2).expect("not 0"),
                topics: vec!["t/2".into()],
            },
            "16 03 't/1' 00 00 01 07x16 02 01 't/2'",
        ),
        (
            BulkFrame::FetchRetained {
                number: 3,
                filters: vec![("t/+".into(), "t/1".into())],
            },
            "17 03 01 't/+' 't/1'",
        ),
        (
            BulkFrame::FetchedRetained {
                response: RetainedMatches {
                    number: 3,
                    finished: 2,
                    next: Some("t/2".into()),
                    messages: vec![8],
                    is_complete: true,
                    are_all_needed: false,
                },
            },
            "18 03 02 01 't/2' 01 08 01 00",
        ),
        (
            BulkFrame::CoversRetained {
                stores: vec![StoreId::new(3).expect("not 0")],
            },
            "19 01 03",
        ),
    ]);
}

#[test]
fn frames_about_client_ids_have_the_bytes_of_their_versions() {
    let (request, members_id, client_id) = (300, 5, "c".to_owned());
    expect_kinds(&[
        (
            ClaimFrame::Claim {
                request,
                members_id,
                client_id: client_id.clone(),
            },
            "10 ac 02 05 'c'",
        ),
        (
            ClaimFrame::Granted {
                request,
                is_takeover: true,
            },
            "11 ac 02 01",
        ),
        (
            ClaimFrame::Yield {
                client_id: client_id.clone(),
            },
            "12 'c'",
        ),
        (
            ClaimFrame::Yielded {
                client_id: client_id.clone(),
            },
            "13 'c'",
        ),
        (
            ClaimFrame::Released {
                client_id: client_id.clone(),
                last: 300,
            },
            "14 'c' ac 02",
        ),
        (
            ClaimFrame::Holds {
                members_id,
                client_ids: vec![client_id.clone(), "d".into()],
                is_all: true,
            },
            "15 05 02 'c' 'd' 01",
        ),
        (
            ClaimFrame::Contested {
                as_of: 9,
                request,
                client_id: client_id.clone(),
                ends_session: true,
            },
            "20 ac 02 09 'c' 01",
        ),
        (
            ClaimFrame::Insist {
                as_of: 9,
                request,
                members_id,
                client_id: client_id.clone(),
                ends_session: false,
            },
            "21 ac 02 09 05 'c' 00",
        ),
        (
            ClaimFrame::Kept {
                client_id: client_id.clone(),
            },
            "22 'c'",
        ),
        (
            ClaimFrame::Redirect {
                request,
                node: id(2),
            },
            "23 ac 02 02",
        ),
        (
            ClaimFrame::Follow {
                request,
                client_id: client_id.clone(),
            },
            "24 ac 02 'c'",
        ),
        (
            ClaimFrame::Overruled {
                client_id: client_id.clone(),
            },
            "26 'c'",
        ),
        (ClaimFrame::End { request, client_id }, "16 ac 02 'c'"),
        (ClaimFrame::Refused { request }, "17 ac 02"),
    ]);
}

#[test]
fn frames_about_wills_have_the_bytes_of_their_versions() {
    let (epoch, client_id) = (Epoch(300), "c".to_owned());
    let will = WillContent {
        // QoS 1, retained.
        flags: 5,
        // Expires after 9 seconds, encoded as the number of seconds plus 1.
        expiry: 10,
        topic: "w".into(),
        forwarded: vec![1, 1],
        payload: b"gone".to_vec(),
    };
    let node = |number| NodeEpoch {
        node: id(number),
        epoch,
    };
    let id = WillId {
        owner: node(2),
        number: 7,
    };
    let request = StoreWill {
        id,
        receiver_epoch: Epoch(4),
        earlier_backups: vec![node(3)],
        client_id,
        will,
    };
    expect_kinds(&[
        (
            WillFrame::Stored {
                id,
                epoch: Epoch(4),
            },
            "1c 02 ac 02 07 04",
        ),
        (WillFrame::Remove { id }, "1d 02 ac 02 07"),
        (WillFrame::Forgotten { id }, "1e 02 ac 02 07"),
        (
            WillFrame::StorePresence {
                request: request.clone().map(|_| b"{}".into()),
                sender: node(5),
                later_backups: vec![node(6)],
            },
            "25 02 ac 02 07 04 01 03 ac 02 'c' '{}' 05 ac 02 01 06 ac 02",
        ),
        (
            WillFrame::StoreForAdoption {
                request,
                identity: "u".into(),
                sender: node(5),
                later_backups: vec![node(6)],
            },
            "1f 02 ac 02 07 04 01 03 ac 02 'c' 05 0a 'w' 02 01 01 'gone' 'u' 05 ac 02 01 06 ac 02",
        ),
    ]);
}
