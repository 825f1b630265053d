//! Interface to the plugin that implements the protocol of a connector. `sdk/wit/0.1.0/connector.wit` describes the
//! calls from the plugin's point of view.

use std::sync::Arc;
use std::time::Duration;

use crate::error::MessageError;
use crate::system::mapper::TransitMessage;

/// One version of a connector's plugin, with its configuration.
pub trait ConnectorPlugin: Send + Sync {
    /// Returns the address of the remote system for the log, without secrets.
    fn address(&self) -> String;

    /// Returns the memory in bytes that a message needs in a plugin instance.
    ///
    /// # Errors
    /// The message doesn't fit into an instance, and is skipped.
    fn message_bytes(&self, message: &TransitMessage) -> Result<usize, MessageError>;

    /// Returns the maximum sum of [`ConnectorPlugin::message_bytes`] in a delivery of several messages.
    fn max_delivery_bytes(&self) -> usize;

    /// Returns a new factory, which creates the instances for one thread.
    fn factory(&self) -> Arc<dyn InstanceFactory>;
}

/// Creates instances of a plugin, one after the other.
pub trait InstanceFactory: Send + Sync {
    /// Creates an instance. May block.
    ///
    /// # Errors
    /// The plugin has failed, or the factory was cancelled.
    fn create(&self) -> Result<Box<dyn Instance>, CallError>;

    /// Ends the running call and all later calls of this factory's instances with an error. Doesn't block.
    fn cancel(&self);
}

/// Instance of a plugin. It stays on the thread that has created it, and all calls may block.
pub trait Instance {
    /// Connects to the remote system. Called until it succeeds, before all other calls.
    ///
    /// # Errors
    /// The remote system is unreachable, or the instance has failed.
    fn open(&mut self, role: Role) -> Result<(), CallError>;

    /// Sends messages, and returns one outcome for each. The outcomes of the messages listed in [`Delivery::settled`]
    /// are ignored.
    ///
    /// # Errors
    /// The remote system has confirmed none of the messages, or the instance has failed.
    fn deliver(&mut self, delivery: &Delivery<'_>) -> Result<Vec<MessageOutcome>, CallError>;

    /// Returns the next messages from the remote system.
    ///
    /// # Errors
    /// The remote system is unreachable, or the instance has failed.
    fn poll(&mut self, limits: PollLimits) -> Result<Vec<PolledMessage>, CallError>;

    /// Confirms to the remote system that the local broker has stored all messages from [`Instance::poll`].
    ///
    /// # Errors
    /// The remote system is unreachable, or the instance has failed.
    fn commit(&mut self) -> Result<(), CallError>;

    /// Returns the size of the instance's memory, which only a new instance gives back.
    fn memory_bytes(&self) -> usize;

    /// Closes the connections. Not called after the instance has failed.
    fn close(self: Box<Self>);
}

/// Direction in which a plugin instance transfers messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The instance sends messages to the remote system.
    Send,
    /// The instance receives messages from the remote system.
    Receive,
}

/// One attempt to deliver a batch.
#[derive(Clone, Copy, Debug)]
pub struct Delivery<'m> {
    /// Random number that is the same in all attempts to deliver these messages.
    pub id: u64,
    /// Number of earlier attempts.
    pub attempt: u32,
    /// Messages to deliver. Never empty.
    pub messages: &'m [TransitMessage],
    /// Ascending indexes of the messages that an earlier attempt has delivered or rejected.
    pub settled: &'m [u32],
}

/// Outcome of sending one message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MessageOutcome {
    /// The remote system has stored the message.
    Done,
    /// The remote system may accept the message later. Contains the reason.
    Retry(String),
    /// The remote system will never accept the message. Contains the reason.
    Rejected(String),
}

/// Limits of one call of [`Instance::poll`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PollLimits {
    /// Maximum number of messages.
    pub max_messages: usize,
    /// Maximum total payload size in bytes. A single message may exceed it.
    pub max_bytes: usize,
    /// Maximum time to wait for the first message.
    pub wait: Duration,
}

/// A message from the remote system.
#[derive(Debug)]
pub struct PolledMessage {
    /// The message to publish.
    pub message: TransitMessage,
    /// Reason why the message can't be published, if the plugin host has found one.
    pub error: Option<String>,
}

/// Reason why a call of an instance has failed, with a text for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    /// The plugin has returned an error. The instance is called again.
    Returned(String),
    /// The instance has trapped or run out of memory, which a message may have caused. It is replaced.
    Trapped(String),
    /// The instance has exceeded its deadline, or has ended for another reason that says nothing about the messages. It
    /// is replaced.
    Aborted(String),
}

impl CallError {
    /// Whether the instance can't be called again.
    pub(super) fn is_fatal(&self) -> bool {
        !matches!(self, CallError::Returned(_))
    }

    pub(super) fn text(&self) -> &str {
        let (CallError::Returned(text) | CallError::Trapped(text) | CallError::Aborted(text)) =
            self;
        text
    }
}
