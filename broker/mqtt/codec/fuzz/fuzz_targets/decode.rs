//! Decodes arbitrary bytes. The first one selects the protocol version. Checks that decoding never panics, that each
//! packet consumes input, and that `decode_publish` returns the same PUBLISH packets as `decode`, also for a burst.
#![no_main]

use dunlin_codec::{Burst, BurstLimits, Decoded, Packet, Sender, Version, decode, decode_publish};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let Some((&selector, mut bytes)) = input.split_first() else {
        return;
    };
    let versions = [Version::Mqtt31, Version::Mqtt311, Version::Mqtt5];
    let version = versions[usize::from(selector) % 3];
    check_burst(bytes, version);
    while let Ok(Decoded::Packet { packet, length }) = decode(bytes, version, 1 << 20) {
        assert!(length >= 2 && length <= bytes.len());
        let _ = packet.check_sender(Sender::Client, version);
        let _ = packet.check_sender(Sender::Server, version);
        let publish = match packet {
            Packet::Publish(publish) => Some((publish, length)),
            _ => None,
        };
        assert_eq!(decode_publish(bytes, version, 1 << 20, "t"), Ok(publish));
        bytes = &bytes[length..];
    }
    // The remaining bytes don't start with a complete packet, so `decode_publish` must not return one.
    assert!(!matches!(
        decode_publish(bytes, version, 1 << 20, "t"),
        Ok(Some(_))
    ));
});

fn check_burst(bytes: &[u8], version: Version) {
    let limits = BurstLimits {
        count: 256,
        bytes: 1 << 14,
        packet_bytes: 1 << 11,
    };
    let Some(burst) = Burst::find(bytes, "t", version, limits) else {
        return;
    };
    let mut rest = burst.packets;
    for payload in burst.payloads() {
        let Ok(Some((publish, length))) = decode_publish(rest, version, 1 << 20, "") else {
            panic!("a burst contains only valid packets");
        };
        assert_eq!((publish.topic, publish.payload), ("t", payload));
        rest = &rest[length..];
    }
    assert!(rest.is_empty());
}
