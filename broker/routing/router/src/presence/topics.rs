//! Topics of client events and states. The topics for a tenant's client belong to that tenant.

use std::fmt::Write;

use dunlin_topic::tenant;

/// Filters that match the retained online states of all clients. The second filter can also match topics on which a
/// tenant's clients publish.
pub const STATE_FILTERS: [&str; 2] = ["$SYS/clients/+/state", "$tenant/+/clients/+/state"];
const EVENT_TOPIC_PREFIX: &str = "$SYS/brokers/";
const STATE_TOPIC_PREFIX: &str = "$SYS/clients/";
const LATE_DISCONNECT_SUFFIX: &str = "/late";
/// Maximum bytes of a client ID in a topic. A checksum stands for the rest of a longer one.
const MAX_ID_BYTES: usize = 1024;

pub fn event_topic(node: &str, client_id: &str, is_connected: bool) -> String {
    let kind = if is_connected {
        "connected"
    } else {
        "disconnected"
    };
    client_topic(client_id, |id| {
        format!(
            "{EVENT_TOPIC_PREFIX}{}/clients/{id}/{kind}",
            encode_topic_level(node)
        )
    })
}

pub fn state_topic(client_id: &str) -> String {
    client_topic(client_id, |id| format!("{STATE_TOPIC_PREFIX}{id}/state"))
}

/// Returns the topic on which the disconnect event with this `seq` is retained until it is published.
pub fn late_disconnect_topic(client_id: &str, seq: u64) -> String {
    client_topic(client_id, |id| {
        format!("{STATE_TOPIC_PREFIX}{id}/{seq}{LATE_DISCONNECT_SUFFIX}")
    })
}

pub fn is_late_disconnect(topic: &str) -> bool {
    topic.ends_with(LATE_DISCONNECT_SUFFIX) && is_state(topic)
}

pub fn is_state(topic: &str) -> bool {
    tenant::local(topic).starts_with(STATE_TOPIC_PREFIX)
}

/// Returns whether a topic is that of a client's connect event, disconnect event or retained online state.
#[inline]
pub fn is_presence(topic: &str) -> bool {
    topic.starts_with('$')
        && (is_state(topic) || tenant::local(topic).starts_with(EVENT_TOPIC_PREFIX))
}

fn client_topic(client_id: &str, topic: impl FnOnce(String) -> String) -> String {
    match tenant::split(client_id) {
        Some((name, id)) => tenant::topic(name, &topic(encode_topic_level(id))),
        None => topic(encode_topic_level(client_id)),
    }
}

/// Percent-encodes the characters that would end a topic level or make a subscriber close its connection (MQTT 5,
/// section 1.5.4).
fn encode_topic_level(name: &str) -> String {
    let (kept, rest) = name.split_at(name.floor_char_boundary(MAX_ID_BYTES));
    let mut level = String::with_capacity(kept.len());
    for character in kept.chars() {
        let code = u32::from(character);
        let is_noncharacter = code & 0xFFFE == 0xFFFE || (0xFDD0..=0xFDEF).contains(&code);
        if matches!(character, '/' | '+' | '#' | '%') || character.is_control() || is_noncharacter {
            for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                // Writing to a string can't fail.
                let _ = write!(level, "%{byte:02X}");
            }
        } else {
            level.push(character);
        }
    }
    if !rest.is_empty() {
        let _ = write!(level, "%%{:08x}", crc32fast::hash(rest.as_bytes()));
    }
    level
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_client_id_is_one_level() {
        assert_eq!(
            state_topic("a/+#%\n\u{ffff}é"),
            "$SYS/clients/a%2F%2B%23%25%0A%EF%BF%BFé/state"
        );
        assert_eq!(
            event_topic("n", "$tenant/a/b", true),
            "$tenant/a:$SYS/brokers/n/clients/b/connected"
        );
        let [one, other] = ["1", "2"].map(|end| state_topic(&("/".repeat(65_534) + end)));
        assert!(one != other && one.len() < 4096);
    }
}
