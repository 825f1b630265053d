//! Tracks the subscriptions of a bridge's connection and the broker's responses to them.

use dunlin_codec::{PacketId, Qos, ReasonCode, Suback};

/// Subscriptions of a connection that were requested from the broker.
#[derive(Debug, Default)]
pub(crate) struct PendingSubscriptions {
    /// Topic filters of the SUBSCRIBE packets without a SUBACK, by packet ID. The MQTT client limits the number of
    /// these packets.
    unanswered: Vec<(PacketId, Vec<String>)>,
    refused: Vec<(String, ReasonCode)>,
}

impl PendingSubscriptions {
    /// Records the topic filters of a SUBSCRIBE packet that was sent.
    pub fn sent(&mut self, packet_id: PacketId, filters: &[(&str, Qos)]) {
        let filters = filters.iter().map(|(filter, _)| (*filter).to_owned());
        self.unanswered.push((packet_id, filters.collect()));
    }

    /// Records the results of a SUBACK packet.
    pub fn on_suback(&mut self, answer: &Suback<'_>) {
        let is_its = |(packet_id, _): &(PacketId, _)| *packet_id == answer.packet_id;
        let Some(at) = self.unanswered.iter().position(is_its) else {
            return;
        };
        let (_, filters) = self.unanswered.swap_remove(at);
        let answers = filters.into_iter().zip(answer.reasons.iter());
        self.refused
            .extend(answers.filter(|(_, reason)| reason.is_error()));
    }

    /// Whether the broker has answered all SUBSCRIBE packets.
    pub fn is_complete(&self) -> bool {
        self.unanswered.is_empty()
    }

    /// Returns the topic filters that the broker has refused since the last call, with the reason codes.
    pub fn take_refused(&mut self) -> Vec<(String, ReasonCode)> {
        std::mem::take(&mut self.refused)
    }
}
