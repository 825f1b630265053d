//! Adapts a bridge plugin to the mapper interface of bridges.

use std::sync::Arc;

use dunlin_bridge::{Mapper, MapperError, TransitMessage};
use dunlin_plugins::{BridgeMessage, BridgeOutput, BridgePlugin, CallError, MappedMessage};

/// A plugin that maps the messages of one bridge.
pub struct PluginMapper {
    /// Name of the bridge.
    pub bridge: String,
    /// Plugin that changes the messages of the bridge.
    pub plugin: Arc<BridgePlugin>,
}

impl Mapper for PluginMapper {
    fn egress(&self, batch: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
        map(batch, |shown| self.plugin.egress(&self.bridge, shown))
    }

    fn ingress(&self, batch: &mut Vec<TransitMessage>) -> Result<(), MapperError> {
        map(batch, |shown| self.plugin.ingress(&self.bridge, shown))
    }

    fn check(&self, mapped: &TransitMessage) -> Result<(), MapperError> {
        let checked = self.plugin.check_size(&message(mapped));
        checked.map_err(|error| MapperError(error.to_string()))
    }
}

/// Passes a batch of messages to the plugin, and replaces the batch by the plugin's output. If the plugin fails, the
/// batch is unchanged.
fn map(
    batch: &mut Vec<TransitMessage>,
    ask: impl FnOnce(&[BridgeMessage<'_>]) -> Result<Vec<BridgeOutput>, CallError>,
) -> Result<(), MapperError> {
    let shown: Vec<_> = batch.iter().map(message).collect();
    let answer = ask(&shown).map_err(|error| MapperError(error.to_string()))?;
    *batch = apply_output(answer, std::mem::take(batch));
    Ok(())
}

/// Returns a message as plugins see it.
pub fn message(mapped: &TransitMessage) -> BridgeMessage<'_> {
    BridgeMessage {
        topic: &mapped.topic,
        payload: &mapped.payload,
        qos: mapped.qos,
        retain: mapped.retain,
        properties: mapped.properties.as_properties(),
        expiry: mapped.expiry,
        birth: mapped.birth.as_ref(),
    }
}

fn apply_output(answer: Vec<BridgeOutput>, batch: Vec<TransitMessage>) -> Vec<TransitMessage> {
    let mut batch: Vec<_> = batch.into_iter().map(Some).collect();
    // The plugin host has checked that each index is valid and used only once.
    let mut take = |place: usize| batch.get_mut(place).and_then(Option::take);
    let carry = |mapped| match mapped {
        BridgeOutput::Pass(place) => take(place),
        BridgeOutput::Replace(place, message) => {
            take(place).map(|it| with_mapped_content(it, message))
        }
        BridgeOutput::Add(message) => Some(to_transit_message(message)),
    };
    answer.into_iter().filter_map(carry).collect()
}

/// Converts a message that a plugin has created.
pub fn to_transit_message(message: MappedMessage) -> TransitMessage {
    with_mapped_content(TransitMessage::new(String::new(), Vec::new()), message)
}

fn with_mapped_content(mut mapped: TransitMessage, message: MappedMessage) -> TransitMessage {
    let MappedMessage {
        topic,
        payload,
        qos,
        retain,
        properties,
        expiry,
    } = message;
    (mapped.topic, mapped.payload, mapped.properties) = (topic, payload, properties);
    (mapped.qos, mapped.retain, mapped.expiry) = (qos, retain, expiry);
    mapped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_passed_replaced_and_added() {
        let named = |topic: &str| TransitMessage::new(topic.into(), topic.as_bytes().to_vec());
        let other = MappedMessage {
            topic: "other".into(),
            payload: b"x".to_vec(),
            qos: dunlin_codec::Qos::AtLeastOnce,
            retain: true,
            properties: dunlin_codec::PropertiesBuf::new(),
            expiry: Some(5),
        };
        let answer = vec![
            BridgeOutput::Add(other.clone()),
            BridgeOutput::Pass(1),
            BridgeOutput::Replace(2, other),
        ];
        let mapped = apply_output(answer, vec![named("a"), named("b"), named("c")]);
        let topics: Vec<_> = mapped.iter().map(|it| it.topic.as_str()).collect();
        assert_eq!(topics, ["other", "b", "other"]);
        assert!(mapped[2].retain && mapped[2].payload == b"x" && mapped[2].expiry == Some(5));
    }
}
