use std::num::NonZeroU32;

use dunlin_codec::{PacketId, Qos};
use dunlin_router::MovedEntry;
use dunlin_session::{Delivery, Identifiers, Message, MessageParts, SessionId};
use dunlin_time::WallTime;

use super::golden::{expect_kinds, golden};
use crate::frames::moves::{
    FreezeSessionsRequest, FrozenSessionState, MoveFrame, RelayPosition, TopicAlias, put_entry,
    read_entries,
};

#[test]
fn move_frames_have_fixed_bytes() {
    let request = FreezeSessionsRequest {
        began_at: 300,
        relays: vec![RelayPosition {
            id: 7,
            forwarded_bytes: 9,
        }],
        spare: 2,
        bridges: vec!["b".into()],
    };
    let session = FrozenSessionState {
        record: vec![18],
        now_ms: 300,
        relay: 7,
        sent_bytes: 9,
        aliases: vec![TopicAlias {
            alias: 2,
            topic: "t".into(),
        }],
    };
    expect_kinds(&[
        (MoveFrame::Flush { index: 300 }, "32 ac 02"),
        (
            MoveFrame::Session { session },
            "34 01 12 ac 02 07 09 01 02 't'",
        ),
        (MoveFrame::Export {}, "36"),
        (
            MoveFrame::Queue {
                session: 3,
                entries: vec![5, 0],
                is_last: true,
            },
            "37 03 02 05 00 01",
        ),
        (MoveFrame::Finish {}, "38"),
        (MoveFrame::Done {}, "39"),
        (MoveFrame::Hurry {}, "3a"),
        (MoveFrame::Fetch { session: 3 }, "3e 03"),
        (
            MoveFrame::Part {
                entries: vec![5, 0],
                first_offset: 300,
            },
            "3f 02 05 00 ac 02",
        ),
        (
            MoveFrame::Damaged {
                numbers: vec![7, 5],
            },
            "44 02 07 05",
        ),
        (
            MoveFrame::HoldWithBacklogs {
                request,
                free_bytes: 5,
            },
            "50 ac 02 01 07 09 02 01 'b' 05",
        ),
        (MoveFrame::HasBacklog {}, "51"),
        (
            MoveFrame::Reserve {
                client_ids: vec!["q".into()],
                free_bytes: 5,
            },
            "52 01 'q' 05",
        ),
        (MoveFrame::TooLarge {}, "58"),
        (MoveFrame::Busy {}, "53"),
        (MoveFrame::Precopy { session: 1 }, "54 01"),
        (MoveFrame::Page { entries: vec![7] }, "55 01 07"),
        (MoveFrame::Stop {}, "56"),
        (
            MoveFrame::Precopied {
                numbers: vec![3, 2],
            },
            "57 02 03 02",
        ),
    ]);
}

#[test]
fn queue_entries_have_fixed_bytes() {
    let parts = MessageParts {
        publisher: SessionId::new(0, 5),
        qos: Qos::ExactlyOnce,
        retain: false,
        expires: Some(WallTime(1_300)),
        topic: "t",
        forwarded: &[],
        provenance: &[],
        payload: b"p",
    };
    let delivery = Delivery {
        message: Message::new(parts, &mut Vec::new()),
        identifiers: Identifiers::One(NonZeroU32::MIN),
        group: Some(NonZeroU32::MIN),
        qos: Qos::AtLeastOnce,
        retain: true,
        unchecked: false,
        stored: true,
    };
    let mut bytes = Vec::new();
    put_entry(
        &MovedEntry::Pending(delivery.clone()),
        WallTime(1_000),
        &mut bytes,
    );
    assert_eq!(bytes, golden("00 7d 01 01 01 0a 05 ac 02 't' 00 'p'"));
    let entries = read_entries(&bytes, WallTime(0)).expect("a valid entry");
    assert_eq!(
        entries[0].delivery().expect("a message").group,
        delivery.group
    );

    bytes.clear();
    for entry in [
        MovedEntry::Sent(PacketId::new(9).expect("not 0"), None),
        MovedEntry::Pending(delivery),
    ] {
        put_entry(&entry, WallTime(1_000), &mut bytes);
    }
    assert_eq!(bytes, golden("09 00 00 7d 01 01 01 0a 05 ac 02 't' 00 'p'"));
    let entries = read_entries(&bytes, WallTime(5_000)).expect("valid entries");
    let [MovedEntry::Sent(packet_id, None), MovedEntry::Pending(read)] = &entries[..] else {
        panic!("{entries:?}");
    };
    assert_eq!(
        (packet_id.get(), read.qos, read.message.expires()),
        (9, Qos::AtLeastOnce, Some(WallTime(5_300)))
    );
    assert!(read.retain && read.stored && read.group == Some(NonZeroU32::MIN));
    assert!(read_entries(&[0, 0], WallTime(0)).is_err());
}
