//! Numbered messages that are large enough to make a backlog on disk.

use std::collections::BTreeSet;
use std::ops::Range;

use dunlin_codec::{Packet, Publish, Qos, ReasonCode};

use crate::{Client, id};

/// Size of each payload.
pub const PAYLOAD_BYTES: u64 = 16_000;

/// Number of messages that are published before their acknowledgements are read.
const WINDOW: usize = 16;

fn payload(number: u32) -> Vec<u8> {
    number.to_be_bytes().repeat(PAYLOAD_BYTES as usize / 4)
}

/// Publishes messages to the topic `t` with QoS 1, and expects that all are accepted.
pub fn fill(publisher: &mut Client, numbers: Range<u32>) {
    for window in Vec::from_iter(numbers).chunks(WINDOW) {
        for (number, packet_id) in window.iter().zip(1..) {
            publisher.send(&Packet::Publish(Publish {
                topic: "t",
                payload: &payload(*number),
                qos: Qos::AtLeastOnce,
                packet_id: Some(id(packet_id)),
                ..Publish::default()
            }));
        }
        for number in window {
            assert_eq!(
                publisher.receive().puback().1,
                ReasonCode::Success,
                "{number}"
            );
        }
    }
}

/// Publishes one message with QoS 1, and returns the reason code.
pub fn offer(publisher: &mut Client, topic: &str, number: u32) -> ReasonCode {
    publisher.send(&Packet::Publish(Publish {
        topic,
        payload: &payload(number),
        qos: Qos::AtLeastOnce,
        packet_id: Some(id(1)),
        ..Publish::default()
    }));
    publisher.receive().puback().1
}

/// Receives and acknowledges these messages in their order. Earlier ones may arrive again first.
pub fn drain(subscriber: &mut Client, numbers: Range<u32>) {
    let mut next = numbers.start;
    while next < numbers.end {
        let frame = subscriber.receive();
        let publish = frame.publish();
        let number = u32::from_be_bytes(*publish.payload.first_chunk().expect("a number"));
        assert!(
            publish.payload == payload(number),
            "message {number} has changed"
        );
        if number >= numbers.start || next > numbers.start {
            assert_eq!(number, next);
            next += 1;
        }
        subscriber.puback(publish.packet_id.expect("QoS 1"));
    }
}

/// Receives and acknowledges each of these messages once, in any order.
pub fn drain_unordered(subscriber: &mut Client, numbers: Range<u32>) {
    let mut missing = BTreeSet::from_iter(numbers);
    while !missing.is_empty() {
        let frame = subscriber.receive();
        let publish = frame.publish();
        let number = u32::from_be_bytes(*publish.payload.first_chunk().expect("a number"));
        assert!(
            missing.remove(&number),
            "message {number} is repeated or unexpected"
        );
        subscriber.puback(publish.packet_id.expect("QoS 1"));
    }
}
