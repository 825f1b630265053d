use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_meta::wire::Reader;
use dunlin_meta::{Epoch, StoreId};
use dunlin_router::{QueueFillLevel, Recipients};
use dunlin_session::{Message, MessageNumber, MessageParts, SessionId};
use dunlin_time::WallTime;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

use super::golden::{expect_numbers, golden};
use crate::frames::messages::{
    BatchHeader, Envelope, MessageFrame, encode_busy, encode_confirmed, encode_pause, put_message,
    read_message, read_message_frame,
};
use crate::serving::queues::connect_servers;

const NOW: WallTime = WallTime(1_000);

/// Returns messages with all kinds of additional data, each with its expected encoding: flags,
/// publisher, stamp, number of nodes tried for a shared subscription, shared subscription,
/// milliseconds until expiry, provenance, topic, properties, payload.
fn messages() -> [(MessageParts<'static>, Envelope<'static>, &'static str); 7] {
    let plain = MessageParts {
        publisher: SessionId::new(0, 3),
        qos: Qos::AtMostOnce,
        retain: false,
        expires: None,
        topic: "t/1",
        forwarded: &[],
        provenance: &[],
        payload: b"on",
    };
    let retained = MessageParts {
        qos: Qos::AtLeastOnce,
        retain: true,
        expires: Some(NOW + Duration::from_millis(300)),
        forwarded: &[1, 1],
        ..plain
    };
    let shared = MessageParts {
        qos: Qos::ExactlyOnce,
        ..plain
    };
    let none = Envelope::default();
    [
        (plain, none, "00 03 't/1' 00 'on'"),
        (
            MessageParts {
                provenance: b"abc",
                ..plain
            },
            none,
            "20 03 'abc' 't/1' 00 'on'",
        ),
        (retained, none, "89 03 ac 02 't/1' 02 01 01 'on'"),
        (
            retained,
            Envelope {
                stamp: Some(300),
                ..none
            },
            "0d 03 ac 02 ac 02 't/1' 02 01 01 'on'",
        ),
        (
            retained,
            Envelope {
                stamp: Some(300),
                recipients: Recipients::RetainedOnly,
                ..none
            },
            "4d 03 ac 02 ac 02 't/1' 02 01 01 'on'",
        ),
        (
            retained,
            Envelope {
                stamp: Some(300),
                stored_in: 7.try_into().ok(),
                ..none
            },
            "8d 03 ac 02 07 ac 02 't/1' 02 01 01 'on'",
        ),
        (
            shared,
            Envelope {
                shared: Some(("$share/g/t", 2)),
                ..none
            },
            "12 03 02 '$share/g/t' 't/1' 00 'on'",
        ),
    ]
}

#[test]
fn source_properties_are_sent_in_full() {
    let encode = |parts: MessageParts<'_>| {
        let mut bytes = Vec::new();
        put_message(&parts, Envelope::default(), NOW, &mut bytes);
        bytes
    };
    let provenance = [&[0; 17][..], &b"\x04pumpann"[..]].concat();
    let source = Message::encode_source("pump", Some("ann"), false);
    let parts = MessageParts {
        forwarded: &source,
        provenance: &provenance,
        ..messages()[0].0
    };
    let packed = Message::new(parts, &mut Vec::new());
    assert!(packed.encoded_forwarded_properties().is_empty());
    let mut bytes = encode(packed.parts());
    assert_eq!(bytes, encode(parts));
    let (read, _) = read_message(&mut Reader(&bytes), NOW).expect("a message");
    assert_eq!(read.forwarded, source);
    assert_eq!(read.provenance, provenance);
    // Flags, publisher and length precede the provenance. Its last byte becomes the mark of the short form.
    bytes[2 + provenance.len()] = 0xff;
    assert!(read_message(&mut Reader(&bytes), NOW).is_err());
}

#[test]
fn messages_between_nodes_have_fixed_bytes() {
    for (message, envelope, written) in messages() {
        let mut bytes = Vec::new();
        put_message(&message, envelope, NOW, &mut bytes);
        assert_eq!(bytes, golden(written), "{message:?}");
        let mut input = Reader(&bytes);
        let (read, its) = read_message(&mut input, NOW).expect("a message");
        assert!(input.is_empty());
        // The receiver changes the publisher's ID, so that it matches none of the receiver's own
        // sessions.
        let publisher = SessionId::new(u16::MAX, 3);
        let expected = MessageParts {
            publisher,
            ..message
        };
        assert_eq!(format!("{read:?}"), format!("{expected:?}"));
        assert_eq!(its, envelope);
    }
}

#[test]
fn batches_and_their_answers_have_the_bytes_of_version_1() {
    let header = BatchHeader {
        epoch: Epoch(300),
        receiver_epoch: Epoch(5),
        thread: 6,
        batch_id: 7,
        first_message: None,
    };
    let mut batch = Vec::new();
    header.put(&mut batch);
    assert_eq!(batch, golden("01 ac 02 05 06 07"));
    batch.push(9);
    let Ok(MessageFrame::Batch(read, Reader([9]))) = read_message_frame(&batch) else {
        panic!("a batch with a byte behind its header");
    };
    assert_eq!(read, header);

    let frame = encode_confirmed(Epoch(300), 6, 7);
    assert_eq!(frame, golden("02 ac 02 06 07"));
    let Ok(MessageFrame::Confirmed {
        epoch: Epoch(300),
        thread: 6,
        number: 7,
    }) = read_message_frame(&frame)
    else {
        panic!("a confirmation");
    };

    let frame = encode_busy("$share/g/t");
    assert_eq!(frame, golden("03 '$share/g/t'"));
    let Ok(MessageFrame::Busy {
        subscription: "$share/g/t",
    }) = read_message_frame(&frame)
    else {
        panic!("a shared subscription without a free member");
    };
    // Numbers of all frame types on the channel for messages. This file tests the encoding of types 1 to 10, and
    // `frames.rs` that of types 16 to 38.
    let kinds = (1..=10).chain(16..=23).chain(28..=38);
    expect_numbers(kinds.collect(), |kind| {
        read_message_frame(&[kind]).map(drop)
    });
}

#[test]
fn a_numbered_batch_has_the_bytes_of_version_7() {
    let sequence = 300.try_into().expect("not 0");
    let number = |position| Some(MessageNumber { sequence, position });
    let header = BatchHeader {
        epoch: Epoch(4),
        receiver_epoch: Epoch(5),
        thread: 6,
        batch_id: 7,
        first_message: number(8),
    };
    let mut batch = Vec::new();
    header.put(&mut batch);
    assert_eq!(batch, golden("09 04 05 06 07 ac 02 08"));
    let Ok(MessageFrame::Batch(mut read, Reader([]))) = read_message_frame(&batch) else {
        panic!("an empty batch");
    };
    assert_eq!(read, header);

    let plain = Envelope::default();
    let shared = Envelope {
        shared: Some(("$share/g/t", 0)),
        ..plain
    };
    let value = Envelope {
        recipients: Recipients::RetainedOnly,
        ..plain
    };
    for (qos, envelope, expected) in [
        (Qos::AtLeastOnce, plain, number(8)),
        (Qos::AtLeastOnce, shared, None),
        (Qos::AtLeastOnce, value, None),
        (Qos::ExactlyOnce, plain, None),
        (Qos::AtLeastOnce, plain, number(9)),
    ] {
        assert_eq!(read.take_number(qos, &envelope), expected);
    }
}

#[test]
fn pauses_have_the_bytes_of_version_4() {
    for (level, written) in [
        (None, "04 00 02 07 ac 02"),
        (Some(QueueFillLevel::Full), "04 01 02 07 ac 02"),
        (Some(QueueFillLevel::Overflowing), "04 02 02 07 ac 02"),
    ] {
        let frame = encode_pause(level, &[7, 300]);
        assert_eq!(frame, golden(written));
        let Ok(MessageFrame::Pause {
            level: read,
            publishers,
        }) = read_message_frame(&frame)
        else {
            panic!("a pause");
        };
        assert_eq!(
            (read, publishers),
            (level, [7, 300].map(SessionId::from_u64).into())
        );
    }
}

#[test]
fn refusals_have_the_bytes_of_version_4() {
    let frame = crate::frames::messages::encode_refusal(&["a/#".into()], None);
    assert_eq!(frame, golden("05 01 03 61 2f 23"));
    let read = read_message_frame(&frame);
    assert!(
        matches!(read, Ok(MessageFrame::Refuse { filters, partition: None }) if filters == ["a/#".into()])
    );
}

#[test]
fn refusals_for_a_partition_have_the_bytes_of_version_5() {
    let full = dunlin_router::Partition::parse("3of18:topic");
    let frame = crate::frames::messages::encode_refusal(&["a/#".into()], full.as_ref());
    assert_eq!(frame, golden("08 '3of18:topic' 01 'a/#'"));
    let read = read_message_frame(&frame);
    assert!(matches!(read, Ok(MessageFrame::Refuse { partition, .. }) if partition == full));
}

#[test]
fn numbers_of_members_have_the_bytes_of_version_4() {
    let (connected, ready) = (3, 2);
    let groups = [("a", dunlin_router::ports::MemberCounts { connected, ready })];
    let frame = crate::frames::messages::encode_members(&groups);
    assert_eq!(frame, golden("06 01 61 03 02"));
    let read = read_message_frame(&frame);
    assert!(matches!(read, Ok(MessageFrame::Members(read)) if read == groups));
}

/// Nodes deliver queued messages to each other over MQTT 5. Both servers are asked for the provenance of messages.
#[tokio::test]
async fn nodes_connect_to_each_other_with_fixed_bytes() {
    const PROVENANCE: &[u8] = b"\x26\x00\x11dunlin-provenance\x00\x00";
    let connect = |property: &[u8], store: u8| {
        let length = property.len() as u8;
        let head = [
            0x10,
            0x1c + length,
            0,
            4,
            b'M',
            b'Q',
            b'T',
            b'T',
            5,
            0,
            0,
            0,
            8 + length,
        ];
        [
            &head[..],
            b"\x11\xff\xff\xff\xff\x21\x04\x00",
            property,
            b"\x00\x07$node.",
            &[store],
        ]
        .concat()
    };
    let store = |number| StoreId::new(number).expect("not 0");
    let (mut remote, there) = duplex(1_024);
    let (here, mut local) = duplex(1_024);
    let _joining = tokio::spawn(connect_servers(here, store(2), there, store(3)));
    let length = PROVENANCE.len() as u8;
    let connack = [&[0x20, 3 + length, 0, 0, length][..], PROVENANCE].concat();
    for (server, expected) in [
        (&mut remote, connect(PROVENANCE, b'2')),
        (&mut local, connect(PROVENANCE, b'3')),
    ] {
        let mut received = vec![0; expected.len()];
        server.read_exact(&mut received).await.expect("a CONNECT");
        assert_eq!(received, expected);
        server.write_all(&connack).await.expect("a CONNACK");
    }
}

#[test]
fn the_usage_of_tenants_has_the_bytes_of_version_4() {
    let usage = [(
        "a",
        dunlin_router::TenantUsage {
            connections: 1,
            sessions: 2,
            queued_bytes: 300,
        },
    )];
    let frame = crate::frames::messages::encode_usage(9, &usage);
    assert_eq!(frame, golden("07 09 01 61 01 02 ac 02"));
    let read = read_message_frame(&frame);
    assert!(matches!(read, Ok(MessageFrame::Usage { store: 9, tenants }) if tenants == usage));
}

#[test]
fn the_report_of_delivered_queues_has_the_bytes_of_version_7() {
    let own = dunlin_meta::StoreId::new(9).expect("not 0");
    let frame = crate::frames::messages::encode_queues_delivered(own, Epoch(300));
    assert_eq!(frame, golden("0a 09 ac 02"));
    let Ok(MessageFrame::QueuesDelivered { store, before }) = read_message_frame(&frame) else {
        panic!("a report");
    };
    assert_eq!((store, before), (own, Epoch(300)));
}
