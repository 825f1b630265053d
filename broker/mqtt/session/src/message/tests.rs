use super::*;

#[test]
fn a_message_returns_its_parts() {
    let parts = MessageParts {
        publisher: SessionId::new(0, 7),
        qos: Qos::AtLeastOnce,
        retain: true,
        expires: Some(WallTime(9)),
        topic: "a/b",
        forwarded: &[1, 1],
        provenance: &[],
        payload: b"payload",
    };
    let message = Message::new(parts, &mut Vec::new());
    assert_eq!(message.topic(), "a/b");
    assert_eq!(message.encoded_forwarded_properties(), [1, 1]);
    assert_eq!(message.payload(), b"payload");
    assert_eq!(message.publisher().number(), 7);
    assert_eq!(message.qos(), Qos::AtLeastOnce);
    assert_eq!(message.topic_bytes(), b"a/b");
    assert_eq!(message.id(), None);
    message.set_id(MessageId::from_u64(9).unwrap());
    assert_eq!(message.id(), MessageId::from_u64(9));
    assert_eq!(message.expires(), Some(WallTime(9)));
    assert_eq!(message.arrival(), None);
    for from_node in [true, false] {
        let arrival = Arrival {
            at_us: 1000,
            from_node,
        };
        message.set_arrival(arrival);
        assert_eq!(message.arrival(), Some(arrival));
    }
    assert!(message.retain() && !message.is_held_until_durable());
    message.hold_until_durable();
    assert!(message.retain() && message.is_held_until_durable());
}

#[test]
fn a_message_shares_its_packet_only_if_the_payload_takes_most_of_it() {
    let (packet, other) = (Bytes::from_iter(0..100), [7; 100]);
    for (payload, is_shared) in [
        (&packet[9..], true),
        (&packet[50..], false),
        (&other, false),
    ] {
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: Qos::AtMostOnce,
            retain: false,
            expires: Some(WallTime(9)),
            topic: "t",
            forwarded: &[1, 1],
            provenance: &[],
            payload,
        };
        let message = Message::from_packet(parts, &packet, &mut Vec::new());
        assert_eq!(std::ptr::eq(message.payload(), payload), is_shared);
        assert_eq!(format!("{:?}", message.parts()), format!("{parts:?}"));
        assert_eq!(message.memory_bytes(), parts.memory_bytes());
    }
}

#[test]
fn memory_use_is_content_plus_constant_overhead() {
    let of = |payload: &[u8]| {
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: Qos::AtMostOnce,
            retain: false,
            expires: None,
            topic: "t",
            forwarded: &[],
            provenance: &[],
            payload,
        };
        Message::new(parts, &mut Vec::new()).memory_bytes()
    };
    // Besides its contents, a message needs memory for a reference count, the length, the header and rounding.
    let overhead = size_of::<([usize; 2], Header)>() + 8;
    assert_eq!(of(b""), overhead + 1);
    assert_eq!(of(&[0; 1000]), overhead + 1001);
}

#[test]
fn a_large_payload_leaves_no_large_scratch_buffer() {
    let payload = vec![7; 1 << 20];
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::AtMostOnce,
        retain: false,
        expires: None,
        topic: "t",
        forwarded: &[],
        provenance: &[],
        payload: &payload,
    };
    let mut scratch = Vec::new();
    let message = Message::new(parts, &mut scratch);
    assert!(message.payload() == payload);
    assert_eq!(message.memory_bytes(), parts.memory_bytes());
    assert!(scratch.capacity() < 1024);
}

#[test]
fn flags_do_not_change_the_qos() {
    for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
        for retain in [false, true] {
            let parts = MessageParts {
                publisher: SessionId::SERVER,
                qos,
                retain,
                expires: None,
                topic: "t",
                forwarded: &[],
                provenance: &[],
                payload: b"payload",
            };
            let message = Message::new(parts, &mut Vec::new());
            assert!(!message.is_held_until_durable());
            message.hold_until_durable();
            assert_eq!((message.qos(), message.retain()), (qos, retain));
        }
    }
}
