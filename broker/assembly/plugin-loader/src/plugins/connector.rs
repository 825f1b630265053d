//! Adapts a connector plugin to the interface of the bridge crate.

use std::sync::Arc;

use dunlin_bridge::{
    CallError, Delivery, Instance, InstanceFactory, MessageError, MessageOutcome, PollLimits,
    PolledMessage, Role, TransitMessage,
};
use dunlin_plugins::{
    Cancellation, ConnectorBatch, ConnectorDirection, ConnectorError, ConnectorInstance,
    ConnectorMessage, ConnectorPlugin, FaultKind, MessageMetadata, Outcome, Polled,
};

use super::mapper::{message, to_transit_message};

/// One version of a connector's plugin.
pub struct PluginConnector {
    /// Address of the remote system for the log.
    pub address: String,
    pub plugin: Arc<ConnectorPlugin>,
}

impl dunlin_bridge::ConnectorPlugin for PluginConnector {
    fn address(&self) -> String {
        self.address.clone()
    }

    fn message_bytes(&self, transit: &TransitMessage) -> Result<usize, MessageError> {
        let message = message(transit);
        let fits = self.plugin.fits(&message);
        fits.map_err(|error| MessageError::TooLarge(error.into()))?;
        Ok(ConnectorPlugin::batch_bytes_of(&message))
    }

    fn max_delivery_bytes(&self) -> usize {
        self.plugin.max_batch_bytes()
    }

    fn factory(&self) -> Arc<dyn InstanceFactory> {
        Arc::new(PluginFactory {
            plugin: self.plugin.clone(),
            cancellation: Cancellation::new(),
        })
    }
}

struct PluginFactory {
    plugin: Arc<ConnectorPlugin>,
    cancellation: Cancellation,
}

impl InstanceFactory for PluginFactory {
    fn create(&self) -> Result<Box<dyn Instance>, CallError> {
        let instance = self.plugin.instance(&self.cancellation);
        Ok(Box::new(PluginInstance(instance.map_err(call_error)?)))
    }

    fn cancel(&self) {
        self.cancellation.cancel();
    }
}

struct PluginInstance(ConnectorInstance);

impl Instance for PluginInstance {
    fn open(&mut self, role: Role) -> Result<(), CallError> {
        let direction = match role {
            Role::Send => ConnectorDirection::Send,
            Role::Receive => ConnectorDirection::Receive,
        };
        self.0.open(direction).map_err(call_error)
    }

    fn deliver(&mut self, delivery: &Delivery<'_>) -> Result<Vec<MessageOutcome>, CallError> {
        let messages = delivery.messages.iter().map(|transit| ConnectorMessage {
            message: message(transit),
            timestamp_ms: transit.timestamp,
            metadata: MessageMetadata {
                message_id: transit.id.as_deref(),
                client_id: transit.client_id.as_deref(),
                username: transit.user_name.as_deref(),
            },
        });
        let outcomes = self.0.deliver(&ConnectorBatch {
            id: delivery.id,
            attempt: delivery.attempt,
            messages: &messages.collect::<Vec<_>>(),
            settled: delivery.settled,
        });
        let convert = |outcome| match outcome {
            Outcome::Done => MessageOutcome::Done,
            Outcome::Retry(reason) => MessageOutcome::Retry(reason),
            Outcome::Rejected(reason) => MessageOutcome::Rejected(reason),
        };
        let outcomes = outcomes.map_err(call_error)?;
        Ok(outcomes.into_iter().map(convert).collect())
    }

    fn poll(&mut self, limits: PollLimits) -> Result<Vec<PolledMessage>, CallError> {
        let polled = self.0.poll(dunlin_plugins::PollLimits {
            max_messages: limits.max_messages,
            max_bytes: limits.max_bytes,
            wait: limits.wait,
        });
        let convert = |polled| match polled {
            Polled::Message(message) => PolledMessage {
                message: to_transit_message(message),
                error: None,
            },
            Polled::Invalid {
                topic,
                payload,
                reason,
            } => PolledMessage {
                message: TransitMessage::new(topic, payload),
                error: Some(reason),
            },
        };
        let polled = polled.map_err(call_error)?;
        Ok(polled.into_iter().map(convert).collect())
    }

    fn commit(&mut self) -> Result<(), CallError> {
        self.0.commit().map_err(call_error)
    }

    fn memory_bytes(&self) -> usize {
        self.0.memory_bytes()
    }

    fn close(self: Box<Self>) {
        self.0.close();
    }
}

fn call_error(error: ConnectorError) -> CallError {
    match error {
        ConnectorError::Answer(text) => CallError::Returned(text),
        ConnectorError::Fault {
            kind:
                FaultKind::Trap | FaultKind::Memory | FaultKind::InvalidAnswer | FaultKind::Oversized,
            ..
        } => CallError::Trapped(error.to_string()),
        // A call can exceed its deadline because the remote system is down.
        ConnectorError::Fault { .. } | ConnectorError::Cancelled => {
            CallError::Aborted(error.to_string())
        }
    }
}
