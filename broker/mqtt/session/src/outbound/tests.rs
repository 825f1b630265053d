use std::num::{NonZeroU16, NonZeroU32};

use dunlin_time::WallTime;
use triomphe::ThinArc;

use super::*;
use crate::alias::OutgoingAliases;
use crate::server_options::MAXIMUM_INFLIGHT_BYTES;
use crate::{Identifiers, Message, MessageParts, SessionId};

fn delivery(qos: Qos, payload: &[u8]) -> Delivery {
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos,
        retain: false,
        expires: None,
        topic: "t",
        forwarded: &[],
        provenance: &[],
        payload,
    };
    Delivery {
        message: Message::new(parts, &mut Vec::new()),
        identifiers: Identifiers::None,
        group: None,
        qos,
        retain: false,
        unchecked: false,
        stored: false,
    }
}

fn context() -> SendContext<'static> {
    SendContext {
        version: Version::Mqtt311,
        maximum_packet_size: 100,
        aliases: None,
        wall: WallTime(0),
        mount_point_bytes: 0,
        is_bridge: true,
        sends_message_origin_to_client: false,
        omits_payload: false,
    }
}

fn channel_5(maximum_packet_size: u32, aliases: Option<&mut OutgoingAliases>) -> SendContext<'_> {
    SendContext {
        version: Version::Mqtt5,
        maximum_packet_size,
        aliases,
        ..context()
    }
}

fn id(n: u16) -> PacketId {
    NonZeroU16::new(n).unwrap()
}

fn connected(window: u16) -> Outbound {
    let mut outbound = Outbound::default();
    outbound.start_connection(window, MAXIMUM_INFLIGHT_BYTES);
    outbound
}

#[test]
fn mqtt_3_3_4_9_the_window_limits_inflight_messages() {
    let mut outbound = connected(2);
    let mut out = Vec::new();
    for _ in 0..2 {
        assert!(outbound.send_quota() > 0);
        outbound.send(delivery(Qos::AtLeastOnce, b""), context(), &mut out);
    }
    assert!(outbound.send_quota() == 0);
    assert!(outbound.puback(id(2)).unwrap().is_some());
    assert!(outbound.send_quota() > 0);
}

#[test]
fn mqtt_4_4_0_1_inflight_messages_are_retransmitted_in_order() {
    let mut outbound = connected(10);
    let mut out = Vec::new();
    outbound.send(delivery(Qos::AtLeastOnce, b"1"), context(), &mut out);
    outbound.send(delivery(Qos::ExactlyOnce, b"2"), context(), &mut out);
    outbound
        .pubrec(id(2), ReasonCode::Success, Version::Mqtt311, &mut out)
        .unwrap();
    out.clear();
    outbound.start_connection(1, MAXIMUM_INFLIGHT_BYTES);
    outbound.resume(context(), &mut out);
    // PUBREL is sent although only one inflight message is allowed: it isn't subject to flow control [MQTT-3.3.4-10].
    assert_eq!(out, [0x3a, 6, 0, 1, b't', 0, 1, b'1', 0x62, 2, 0, 2]);
    assert!(outbound.send_quota() == 0);
    out.clear();
    outbound.puback(id(1)).unwrap();
    outbound.resend(context(), &mut out);
    assert_eq!(out, []);
    outbound.pubcomp(id(2)).unwrap();
    assert!(outbound.send_quota() > 0);
}

#[test]
fn an_early_acknowledgement_does_not_open_the_window() {
    let mut outbound = connected(10);
    let mut out = Vec::new();
    for payload in [b"1", b"2", b"3"] {
        outbound.send(delivery(Qos::AtLeastOnce, payload), context(), &mut out);
    }
    outbound.start_connection(1, MAXIMUM_INFLIGHT_BYTES);
    outbound.resume(context(), &mut out);
    out.clear();
    assert!(outbound.puback(id(2)).unwrap().is_some());
    outbound.resend(context(), &mut out);
    assert_eq!(out, b"");
    assert!(outbound.puback(id(1)).unwrap().is_some());
    outbound.resend(context(), &mut out);
    assert_eq!(out, [0x3a, 6, 0, 1, b't', 0, 3, b'3']);
}

#[test]
fn memory_is_freed_after_the_last_acknowledgement() {
    let mut outbound = connected(100);
    for _ in 0..100 {
        outbound.send(delivery(Qos::AtLeastOnce, b""), context(), &mut Vec::new());
    }
    for n in 1..=100 {
        assert_eq!(outbound.inflight_len(), usize::from(101 - n));
        assert!(outbound.puback(id(n)).unwrap().is_some());
    }
    assert_eq!(
        (
            outbound.inflight_len(),
            outbound.inflight.messages.capacity()
        ),
        (0, 0)
    );
}

#[test]
fn mqtt_2_2_1_4_an_id_in_use_is_not_reused() {
    let mut outbound = connected(10);
    let mut out = Vec::new();
    outbound.send(delivery(Qos::AtLeastOnce, b"held"), context(), &mut out);
    for n in 2..=65_535 {
        outbound.send(delivery(Qos::AtLeastOnce, b""), context(), &mut out);
        assert!(outbound.puback(id(n)).unwrap().is_some(), "{n}");
    }
    outbound.send(delivery(Qos::AtLeastOnce, b"next"), context(), &mut out);
    assert!(outbound.puback(id(2)).unwrap().is_some());
    assert_eq!(
        outbound.puback(id(1)).unwrap().unwrap().message.payload(),
        b"held"
    );
}

#[test]
fn mqtt_3_1_2_25_a_message_too_large_for_the_peer_is_dropped() {
    let mut outbound = connected(10);
    let sent = outbound.send(
        delivery(Qos::AtLeastOnce, &[0; 100]),
        context(),
        &mut Vec::new(),
    );
    assert_eq!(sent, SendOutcome::TooLarge);
    assert_eq!(outbound.inflight_len(), 0);
}

#[test]
fn mqtt_3_1_2_24_an_alias_is_omitted_if_the_packet_would_be_too_large() {
    let (mut outbound, mut out) = (connected(10), Vec::new());
    let mut aliases = OutgoingAliases::new(1).unwrap();
    for _ in 0..3 {
        let context = channel_5(8, Some(&mut aliases));
        out.clear();
        let sent = outbound.send(delivery(Qos::AtLeastOnce, b"1"), context, &mut out);
        assert_eq!((sent, out.len()), (SendOutcome::TooLarge, 0));
        let context = channel_5(9, Some(&mut aliases));
        let sent = outbound.send(delivery(Qos::AtLeastOnce, b"1"), context, &mut out);
        assert_eq!((sent, out.len()), (SendOutcome::Sent, 9));
    }
}

#[test]
fn mqtt_3_1_2_24_no_packet_exceeds_the_maximum_and_none_that_fits_is_dropped() {
    let maximum_length = NonZeroU32::new(268_435_455).unwrap();
    let longest = Identifiers::Many(ThinArc::from_header_and_slice((), &[maximum_length; 9]));
    let delivery = Delivery {
        identifiers: longest,
        ..delivery(Qos::AtMostOnce, b"0123456789")
    };
    let mut plain = Vec::new();
    connected(10).send(delivery.clone(), channel_5(u32::MAX, None), &mut plain);
    for maximum in 1..200 {
        let mut aliases = OutgoingAliases::new(1).unwrap();
        for _ in 0..3 {
            let (mut outbound, mut out) = (connected(10), Vec::new());
            let context = channel_5(maximum, Some(&mut aliases));
            let sent = outbound.send(delivery.clone(), context, &mut out);
            let fits = plain.len() <= maximum as usize;
            assert_eq!(sent == SendOutcome::Sent, fits, "{maximum}");
            assert!(out.len() <= maximum as usize, "{maximum}");
        }
    }
}

#[test]
fn an_alias_saves_the_topic_where_there_is_room_for_both() {
    let (mut outbound, mut aliases) = (connected(10), OutgoingAliases::new(1).unwrap());
    let lengths = [(); 3].map(|()| {
        let mut out = Vec::new();
        let context = channel_5(100, Some(&mut aliases));
        outbound.send(delivery(Qos::AtMostOnce, b"0123456789"), context, &mut out);
        out.len()
    });
    assert_eq!(lengths, [19, 18, 18]);
}

#[test]
fn mqtt_4_8_2_5_shared_messages_are_reassigned_except_qos_2() {
    let (mut outbound, mut out) = (connected(10), Vec::new());
    let shared = |qos, payload| Delivery {
        group: NonZeroU32::new(7),
        ..delivery(qos, payload)
    };
    outbound.send(shared(Qos::AtLeastOnce, b"1"), context(), &mut out);
    outbound.send(shared(Qos::ExactlyOnce, b"two"), context(), &mut out);
    outbound.send(delivery(Qos::AtLeastOnce, b"three"), context(), &mut out);
    let moved = outbound.take_shared_subscription_deliveries();
    let payloads: Vec<_> = moved.iter().map(|moved| moved.message.payload()).collect();
    assert_eq!(payloads, [b"1"]);
    assert_eq!((outbound.inflight_len(), outbound.send_quota()), (2, 8));
    outbound.start_connection(10, MAXIMUM_INFLIGHT_BYTES);
    out.clear();
    outbound.resume(context(), &mut out);
    let (two, three) = (
        b"\x3C\x08\x00\x01t\x00\x02two",
        b"\x3A\x0A\x00\x01t\x00\x03three",
    );
    assert_eq!(out, [&two[..], three].concat());
    assert!(
        outbound
            .pubrec(id(2), ReasonCode::QuotaExceeded, Version::Mqtt5, &mut out)
            .is_ok()
    );
    assert!(outbound.puback(id(3)).is_ok());
    assert_eq!((outbound.inflight_len(), outbound.bytes), (0, 0));
}

#[test]
fn mqtt_3_1_2_25_a_message_that_became_too_large_is_not_retransmitted() {
    let (mut outbound, mut out) = (connected(10), Vec::new());
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce, Qos::AtLeastOnce] {
        let payload = [0; 10];
        let payload = &payload[..if outbound.inflight_len() < 2 { 10 } else { 1 }];
        outbound.send(delivery(qos, payload), context(), &mut out);
    }
    out.clear();
    outbound.start_connection(10, MAXIMUM_INFLIGHT_BYTES);
    let context = SendContext {
        maximum_packet_size: 10,
        ..context()
    };
    let dropped = outbound.take_too_large(&context);
    assert_eq!(
        dropped.iter().map(|(id, _)| id.get()).collect::<Vec<_>>(),
        [1, 2]
    );
    outbound.resume(context, &mut out);
    assert_eq!(out[..4], [0x62, 2, 0, 2]);
    assert_eq!(out[4..], [0x3a, 6, 0, 1, b't', 0, 3, 0]);
    assert_eq!(outbound.inflight_len(), 2);
    assert_eq!(
        outbound.bytes,
        memory_bytes(&delivery(Qos::AtLeastOnce, &[0]))
    );
}

#[test]
fn mqtt_4_4_0_1_restored_messages_keep_their_packet_ids() {
    let restored = [
        (65_535, Some(b"a")),
        (2, None),
        (2, Some(b"b")),
        (7, Some(b"c")),
    ];
    let mut outbound = Outbound::restore(restored.map(|(number, payload)| {
        let payload = payload.map(|payload| delivery(Qos::ExactlyOnce, payload));
        (id(number), payload)
    }));
    let mut out = Vec::new();
    outbound.start_connection(10, MAXIMUM_INFLIGHT_BYTES);
    outbound.resume(context(), &mut out);
    let first = [0x3c, 6, 0, 1, b't', 0xff, 0xff, b'a'];
    let last = [0x3c, 6, 0, 1, b't', 0, 7, b'c'];
    assert_eq!(out, [&first[..], &[0x62, 2, 0, 2], &last].concat());
    outbound.send(delivery(Qos::ExactlyOnce, b"d"), context(), &mut out);
    assert_eq!(outbound.last_packet_id(), id(8));
    assert!(outbound.pubcomp(id(2)).is_ok());
    assert_eq!(outbound.inflight_len(), 3);
}

#[test]
fn inflight_messages_are_limited_in_bytes() {
    let mut outbound = connected(10);
    let mut out = Vec::new();
    let mebibyte = vec![0; 1024 * 1024];
    for room in [10, 9, 8, 7] {
        assert_eq!(outbound.send_quota(), room);
        let context = SendContext {
            maximum_packet_size: u32::MAX,
            ..context()
        };
        outbound.send(delivery(Qos::ExactlyOnce, &mebibyte), context, &mut out);
    }
    assert_eq!(outbound.send_quota(), 0);
    let version = Version::Mqtt311;
    for n in 1..=4 {
        outbound
            .pubrec(id(n), ReasonCode::Success, version, &mut out)
            .unwrap();
        assert_eq!(outbound.send_quota(), 6);
    }
    (1..=4).for_each(|n| assert!(outbound.pubcomp(id(n)).unwrap()));
    assert_eq!((outbound.send_quota(), outbound.bytes), (10, 0));
    let around = memory_bytes(&delivery(Qos::AtLeastOnce, b""));
    let exact = vec![0; (MAXIMUM_INFLIGHT_BYTES - around) as usize];
    let context = SendContext {
        maximum_packet_size: u32::MAX,
        ..context()
    };
    outbound.send(delivery(Qos::AtLeastOnce, &exact), context, &mut out);
    assert_eq!(outbound.send_quota(), 0);
}

#[test]
fn acknowledgements_of_the_wrong_kind_are_refused() {
    let mut outbound = connected(10);
    let mut out = Vec::new();
    outbound.send(delivery(Qos::AtLeastOnce, b""), context(), &mut out);
    outbound.send(delivery(Qos::ExactlyOnce, b""), context(), &mut out);
    let version = Version::Mqtt5;
    assert!(
        outbound
            .pubrec(id(1), ReasonCode::Success, version, &mut out)
            .is_err()
    );
    assert!(outbound.puback(id(2)).is_err());
    assert!(outbound.pubcomp(id(2)).is_err());
    assert!(outbound.puback(id(9)).unwrap().is_none());
}

fn try_choose_qos_2_packet_id(outbound: &mut Outbound) -> Result<PacketId, Vec<u8>> {
    let mut out = Vec::new();
    if outbound.try_choose_qos_2_packet_id(Version::Mqtt311, &mut out) {
        Ok(outbound.next_packet_id())
    } else {
        Err(out)
    }
}

#[test]
fn mqtt_4_3_3_10_an_id_that_the_peer_may_hold_is_released_before_its_use() {
    let (mut outbound, out) = (connected(3), &mut Vec::new());
    outbound.assume_peer_holds_stale_packet_ids();
    assert_eq!(
        try_choose_qos_2_packet_id(&mut outbound),
        Err(vec![0x62, 2, 0, 1])
    );
    assert_eq!(try_choose_qos_2_packet_id(&mut outbound), Err(Vec::new()));
    outbound.pubcomp(id(1)).unwrap();
    assert_eq!(try_choose_qos_2_packet_id(&mut outbound), Ok(id(1)));
    outbound.send(delivery(Qos::ExactlyOnce, b""), context(), out);
    let released = vec![0x62, 2, 0, 2, 0x62, 2, 0, 3];
    assert_eq!(try_choose_qos_2_packet_id(&mut outbound), Err(released));
    outbound.pubcomp(id(3)).unwrap();
    // Two IDs stay in flight, so all messages get the third one.
    for _ in 0..5 {
        assert_eq!(try_choose_qos_2_packet_id(&mut outbound), Ok(id(3)));
        outbound.send(delivery(Qos::ExactlyOnce, b""), context(), out);
        let received = outbound.pubrec(id(3), ReasonCode::Success, Version::Mqtt311, out);
        assert!(received.unwrap().is_some() && outbound.pubcomp(id(3)).unwrap());
    }
    assert!(outbound.pubcomp(id(2)).unwrap());
}

#[test]
fn the_id_of_a_qos_1_message_is_released_after_its_puback() {
    let (mut outbound, out) = (connected(3), &mut Vec::new());
    outbound.assume_peer_holds_stale_packet_ids();
    for _ in 0..2 {
        outbound.send(delivery(Qos::AtLeastOnce, b""), context(), out);
    }
    for number in 1..=2 {
        assert_eq!(try_choose_qos_2_packet_id(&mut outbound), Err(Vec::new()));
        outbound.puback(id(number)).unwrap();
        let released = try_choose_qos_2_packet_id(&mut outbound).unwrap_err();
        assert_eq!(released[..4], [0x62, 2, 0, number as u8]);
        outbound.pubcomp(id(number)).unwrap();
        assert_eq!(try_choose_qos_2_packet_id(&mut outbound), Ok(id(number)));
        outbound.send(delivery(Qos::ExactlyOnce, b""), context(), out);
    }
}

#[test]
fn the_shortcuts_for_qos_2_leave_unusual_acknowledgements_alone() {
    let mut outbound = connected(3);
    let stored = Delivery {
        stored: true,
        ..delivery(Qos::ExactlyOnce, b"")
    };
    for message in [
        delivery(Qos::ExactlyOnce, b""),
        delivery(Qos::AtLeastOnce, b""),
        stored,
    ] {
        outbound.send(message, context(), &mut Vec::new());
    }
    let mut out = Vec::new();
    assert!(!outbound.try_pubcomp_oldest(id(1)));
    for unusual in [2, 3, 4] {
        assert!(!outbound.try_pubrec(id(unusual), Version::Mqtt311, &mut out, |_| {}));
    }
    assert!(outbound.try_pubrec(id(1), Version::Mqtt311, &mut out, |_| {}));
    assert_eq!(out, [0x62, 2, 0, 1]);

    let mut reconnected = outbound.clone();
    reconnected.start_connection(1, MAXIMUM_INFLIGHT_BYTES);
    reconnected.resume(context(), &mut Vec::new());
    assert!(!reconnected.try_pubcomp_oldest(id(1)));

    assert!(outbound.try_pubcomp_oldest(id(1)));
    assert_eq!(outbound.send_quota(), 1);
    let remaining: usize = outbound.deliveries().map(Delivery::memory_bytes).sum();
    assert_eq!(outbound.inflight_bytes(), remaining);
}
