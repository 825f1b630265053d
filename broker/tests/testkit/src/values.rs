//! Names, IDs and properties for packets.

use std::sync::atomic::{AtomicU32, Ordering};

use dunlin_codec::{PacketId, PropertiesBuf, Property, Version};

/// MQTT 3.1.1 and 5, for tests that run with both versions.
pub const BOTH: [Version; 2] = [Version::Mqtt311, Version::Mqtt5];

/// Returns a client ID or topic that no other test uses.
pub fn fresh(name: &str) -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("{name}{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Creates a packet ID, which must not be 0.
pub fn id(id: u16) -> PacketId {
    PacketId::new(id).expect("not zero")
}

/// Encodes MQTT 5 properties in this order.
pub fn properties(list: &[Property<'_>]) -> PropertiesBuf {
    let mut properties = PropertiesBuf::new();
    for property in list {
        properties.push(*property).expect("it has an encoding");
    }
    properties
}
