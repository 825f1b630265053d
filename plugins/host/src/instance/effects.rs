//! Requests of plugins to the broker.

use dunlin_codec::Qos;

use crate::error::PublishError;

/// Functions of the broker that a plugin may call if the configuration grants it `broker`.
pub trait Broker: Send + Sync + 'static {
    /// Publishes a message on behalf of the broker. Must not block.
    ///
    /// # Errors
    /// If the message cannot be published. The text is logged.
    fn publish(
        &self,
        topic: &str,
        payload: &[u8],
        qos: Qos,
        retain: bool,
    ) -> Result<(), PublishError>;

    /// Disconnects a client with reason code 0x98 (administrative action), if its session is on
    /// this node. Must not block.
    fn disconnect(&self, client_id: &str);
}

/// Requests to the broker that a plugin has made during one call.
#[derive(Default)]
pub(crate) struct Effects {
    effects: Vec<Effect>,
    bytes: usize,
}

enum Effect {
    Publish {
        topic: String,
        payload: Vec<u8>,
        qos: Qos,
        retain: bool,
    },
    Disconnect(String),
}

/// Maximum total size of the messages that a plugin may publish during one call.
const MAX_EFFECT_BYTES: usize = 4 << 20;

impl Effects {
    /// Queues a message to be published.
    ///
    /// # Errors
    /// If the plugin call would publish too many bytes. The plugin receives the error text.
    pub(crate) fn publish(
        &mut self,
        topic: String,
        payload: Vec<u8>,
        qos: Qos,
        retain: bool,
    ) -> Result<(), String> {
        let bytes = self.bytes + topic.len() + payload.len();
        if bytes > MAX_EFFECT_BYTES {
            return Err(format!(
                "limit of {MAX_EFFECT_BYTES} published bytes per call exceeded"
            ));
        }
        self.bytes = bytes;
        self.effects.push(Effect::Publish {
            topic,
            payload,
            qos,
            retain,
        });
        Ok(())
    }

    pub(crate) fn disconnect(&mut self, client_id: String) {
        self.effects.push(Effect::Disconnect(client_id));
    }

    /// Passes the requests of a plugin to the broker. Most plugin calls make no requests.
    pub(crate) fn execute(&mut self, plugin: &str, broker: &dyn Broker) {
        if self.effects.is_empty() {
            return;
        }
        self.bytes = 0;
        for effect in self.effects.drain(..) {
            match effect {
                Effect::Publish {
                    topic,
                    payload,
                    qos,
                    retain,
                } => {
                    if let Err(error) = broker.publish(&topic, &payload, qos, retain) {
                        tracing::warn!(
                            plugin,
                            topic,
                            error = error.to_string(),
                            "cannot publish a message from a plugin, dropping it"
                        );
                    }
                }
                Effect::Disconnect(client_id) => broker.disconnect(&client_id),
            }
        }
    }
}
