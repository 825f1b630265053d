//! Requests of plugins to the broker.

use dunlin_auth::DerivedMessage;
use dunlin_codec::Qos;
use dunlin_sdk::sparkplug::LazyBirth;
use dunlin_topic::tenant;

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

    /// Returns the retained birth certificate for a topic of Sparkplug B, and `None` for other topics.
    fn birth(&self, _topic: &str) -> Option<LazyBirth> {
        None
    }
}

/// Broker of shadow plugins, tests and previews, which accepts all requests and executes none.
pub struct DiscardingBroker;

impl Broker for DiscardingBroker {
    fn publish(&self, _: &str, _: &[u8], _: Qos, _: bool) -> Result<(), PublishError> {
        Ok(())
    }

    fn disconnect(&self, _: &str) {}
}

/// Requests to the broker that a plugin has made during one call.
#[derive(Default)]
pub(crate) struct PendingBrokerRequests {
    effects: Vec<Effect>,
    bytes: usize,
    /// Messages that a filter plugin has derived from the filtered message during the current call.
    /// `None` in all calls that don't derive messages.
    pub(crate) derived: Option<Vec<DerivedMessage>>,
}

enum Effect {
    Publish(DerivedMessage),
    Disconnect(String),
}

impl Effect {
    /// Returns the topic or client ID.
    fn target(&self) -> &str {
        match self {
            Effect::Publish(message) => &message.topic,
            Effect::Disconnect(client_id) => client_id,
        }
    }
}

/// Maximum total size of the messages that a plugin may publish during one call.
const MAX_EFFECT_BYTES: usize = 4 << 20;

/// Maximum number of messages that a plugin may derive from one message.
const MAX_DERIVED_MESSAGES: usize = 10_000;

impl PendingBrokerRequests {
    /// Queues a message to be published.
    ///
    /// # Errors
    /// If the plugin call would publish too much. The plugin receives the error text.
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
        let message = DerivedMessage {
            topic,
            payload,
            qos,
            retain,
        };
        match &mut self.derived {
            Some(derived) if derived.len() == MAX_DERIVED_MESSAGES => {
                return Err(format!(
                    "limit of {MAX_DERIVED_MESSAGES} derived messages per call exceeded"
                ));
            }
            Some(derived) => derived.push(message),
            None => self.effects.push(Effect::Publish(message)),
        }
        self.bytes = bytes;
        Ok(())
    }

    pub(crate) fn disconnect(&mut self, client_id: String) {
        self.effects.push(Effect::Disconnect(client_id));
    }

    /// Passes a plugin's publish and disconnect requests to the broker. If `client_id`, the client
    /// that caused the call, belongs to a tenant, their topics and client IDs get that tenant's
    /// prefix.
    pub(crate) fn execute(&mut self, plugin: &str, client_id: Option<&str>, broker: &dyn Broker) {
        if self.effects.is_empty() {
            return;
        }
        self.bytes = 0;
        for mut effect in self.effects.drain(..) {
            if let Some(name) = client_id.and_then(tenant::of) {
                match &mut effect {
                    Effect::Publish(message) => message.topic = tenant::topic(name, &message.topic),
                    Effect::Disconnect(client_id) => {
                        *client_id = tenant::client_id(name, client_id)
                    }
                }
            } else if client_id.is_some() && effect.target().starts_with(tenant::PREFIX) {
                // The plugin may have taken the topic or client ID from the client, which must not
                // be able to reach into a tenant.
                tracing::warn!(
                    plugin,
                    client_id,
                    name = effect.target(),
                    "a plugin tried to publish to a tenant's topic or to disconnect a tenant's client while it \
                     handled a client that belongs to no tenant; ignoring the request to keep tenants isolated"
                );
                continue;
            }
            match effect {
                Effect::Publish(message) => {
                    let topic = &message.topic;
                    if let Err(error) =
                        broker.publish(topic, &message.payload, message.qos, message.retain)
                    {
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

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    struct Targets(Sender<String>);

    impl Broker for Targets {
        fn publish(&self, topic: &str, _: &[u8], _: Qos, _: bool) -> Result<(), PublishError> {
            self.0.send(topic.into()).expect("a receiver");
            Ok(())
        }

        fn disconnect(&self, client_id: &str) {
            self.0.send(client_id.into()).expect("a receiver");
        }
    }

    #[test]
    fn a_call_about_an_outside_client_reaches_no_tenant() {
        for (client_id, target, expected) in [
            (Some("c"), "$tenant/a/x", 0),
            (Some("c"), "x", 2),
            (None, "$tenant/a/x", 2),
        ] {
            let mut effects = PendingBrokerRequests::default();
            effects
                .publish(target.into(), Vec::new(), Qos::AtMostOnce, false)
                .expect("it fits");
            effects.disconnect(target.into());
            let (sender, targets) = channel();
            effects.execute("plugin", client_id, &Targets(sender));
            assert_eq!(Vec::from_iter(targets), vec![target; expected]);
        }
    }
}
