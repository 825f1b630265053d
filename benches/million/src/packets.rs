//! Packets that the clients send. Each client subscribes to its own topic.

use std::time::Duration;

use dunlin_codec::{
    AckKind, Connect, Packet, PacketId, Publish, Qos, ReasonCode, Subscribe, SubscribeFiltersBuf,
    SubscriptionOptions, Version, encode, encode_ack,
};

pub const VERSION: Version = Version::Mqtt311;
const PAYLOAD_BYTES: usize = 64;

pub fn connect(client: u32, keep_alive: Duration) -> Vec<u8> {
    encoded(&Packet::Connect(Connect {
        version: VERSION,
        clean_start: true,
        keep_alive: keep_alive.as_secs().try_into().unwrap_or(u16::MAX),
        client_id: &format!("device-{client}"),
        ..Connect::default()
    }))
}

pub fn subscribe(client: u32) -> Vec<u8> {
    let mut filters = SubscribeFiltersBuf::new();
    let options = SubscriptionOptions {
        qos: Qos::AtLeastOnce,
        ..SubscriptionOptions::default()
    };
    let pushed = filters.push(&topic(client), options);
    pushed.expect("the topic is short");
    encoded(&Packet::Subscribe(Subscribe {
        packet_id: PacketId::MIN,
        properties: Default::default(),
        filters: filters.as_filters(),
    }))
}

/// Returns a QoS 1 message for `receiver`, whose payload starts with `sent_ns`.
pub fn publish(receiver: u32, packet_id: PacketId, sent_ns: u64) -> Vec<u8> {
    let mut payload = [0; PAYLOAD_BYTES];
    payload[..8].copy_from_slice(&sent_ns.to_le_bytes());
    encoded(&Packet::Publish(Publish {
        dup: false,
        qos: Qos::AtLeastOnce,
        retain: false,
        topic: &topic(receiver),
        packet_id: Some(packet_id),
        properties: Default::default(),
        payload: &payload,
    }))
}

pub fn puback(packet_id: PacketId) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_ack(
        AckKind::Puback,
        packet_id,
        ReasonCode::Success,
        VERSION,
        &mut bytes,
    );
    bytes
}

pub fn pingreq() -> Vec<u8> {
    encoded(&Packet::Pingreq)
}

fn topic(client: u32) -> String {
    format!("devices/{client}/commands")
}

fn encoded(packet: &Packet<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(packet, VERSION, &mut bytes).expect("the packet is small and valid");
    bytes
}
