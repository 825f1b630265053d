//! Notes that add to a trace what the packets alone don't show: why a packet was refused (MQTT 3.1.1 has no reason codes for
//! this), and which queues and streams a message enters or leaves.

use std::collections::{BTreeMap, VecDeque};

use dunlin_codec::{Packet, PacketId};

/// Length in bytes at which a note is cut. A SUBSCRIBE can have many refused filters.
const MAX_NOTE_BYTES: usize = 1024;

/// Notes for the packets of one turn. Disabled by default, and then without cost.
#[derive(Default)]
pub(crate) struct TraceNotes(Option<Box<PacketExplanations>>);

#[derive(Default)]
struct PacketExplanations {
    /// Note for the packet that is being handled.
    current: Option<String>,
    /// Explanations for the packet trace, such as the reason for a refusal, by the ID of the received packet. Each is
    /// kept until the packet's acknowledgement is traced. Bounded by the input of one poll of the connection.
    unacknowledged: BTreeMap<PacketId, String>,
    /// Notes of messages in the output of the turn, in their order.
    deliveries: VecDeque<DeliveryNote>,
}

/// Note for a message in the output, with the packet ID and topic that identify its PUBLISH.
pub(crate) struct DeliveryNote {
    pub packet_id: Option<PacketId>,
    /// Topic as the client gets it.
    pub topic: String,
    pub text: String,
}

impl TraceNotes {
    /// Collects notes for the rest of the turn.
    #[cold]
    pub fn enable(&mut self) {
        self.0.get_or_insert_default();
    }

    #[inline]
    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Adds a note to the packet that is being handled. Calls `text` only if the note is needed.
    pub fn add(&mut self, text: impl FnOnce() -> String) {
        let Some(notes) = &mut self.0 else { return };
        let note = notes.current.get_or_insert_default();
        if note.len() > MAX_NOTE_BYTES {
            return;
        }
        if !note.is_empty() {
            note.push_str("; ");
        }
        note.push_str(&text());
        if note.len() > MAX_NOTE_BYTES {
            note.truncate(note.ceil_char_boundary(MAX_NOTE_BYTES));
            note.push_str("...");
        }
    }

    /// Adds a note to the message that was just written to the output.
    #[cold]
    pub fn add_delivery(&mut self, note: DeliveryNote) {
        self.0.get_or_insert_default().deliveries.push_back(note);
    }

    /// Takes the explanation, such as the reason for a refusal, that the packet trace shows for the packet that was
    /// just received. Keeps a copy to show with the acknowledgement of `packet_id`.
    pub fn take_note_for_received_packet(&mut self, packet_id: Option<PacketId>) -> Option<String> {
        let notes = self.0.as_mut()?;
        let note = notes.current.take()?;
        if let Some(packet_id) = packet_id {
            notes.unacknowledged.insert(packet_id, note.clone());
        }
        Some(note)
    }

    /// Returns the note for a sent packet: that of its message, or of the packet that it acknowledges.
    pub fn for_output(&mut self, packet: &Packet<'_>, topic: Option<&str>) -> Option<String> {
        let packet_id = match packet {
            Packet::Publish(publish) => {
                let deliveries = &mut self.0.as_mut()?.deliveries;
                let is_own = |it: &mut DeliveryNote| {
                    it.packet_id == publish.packet_id && topic == Some(&it.topic)
                };
                return deliveries.pop_front_if(is_own).map(|note| note.text);
            }
            Packet::Puback(ack) | Packet::Pubrec(ack) => ack.packet_id,
            Packet::Suback(suback) => suback.packet_id,
            _ => return None,
        };
        self.0.as_mut()?.unacknowledged.remove(&packet_id)
    }
}
