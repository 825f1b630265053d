//! Errors that remote systems exchange with the broker.

use dunlin_net::client::{InvalidProxiedHost, TlsConfigError};
use dunlin_session::MessageLimit;
use dunlin_topic::TopicError;

/// Reason why the settings of a remote system cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// A value is missing, out of range, or contradicts another one.
    #[error("{0}")]
    Invalid(&'static str),
    #[error("dead_letter_topic is invalid: it {0}")]
    DeadLetterTopic(InvalidDeadLetterTopic),
    #[error("topic {0:?}: {1}")]
    Topic(String, TopicError),
    #[error("address {0:?} is not host:port")]
    Address(String),
    #[error("address {0:?}: {1}")]
    ProxiedHost(String, InvalidProxiedHost),
    #[error(transparent)]
    Tls(#[from] TlsConfigError),
    /// The HTTP requests of a webhook cannot be built from its URL, headers or templates.
    #[error("{0}")]
    Request(String),
}

/// Reason why dead letters cannot be published on a topic.
#[derive(Debug, thiserror::Error)]
pub enum InvalidDeadLetterTopic {
    #[error("needs a topic name without wildcards, such as \"dead-letters/cloud\"")]
    NotAName,
    #[error("must not begin with $SYS/, which is reserved for the broker")]
    Reserved,
}

/// Reason why a message cannot be passed on.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    #[error("the payload exceeds limits.payload_size")]
    PayloadSize,
    #[error("{0}")]
    Topic(MessageLimit),
    #[error("response topic: {0}")]
    ResponseTopic(MessageLimit),
    /// The message does not fit into the memory of a plugin. Contains the plugin's error, which describes the limit.
    #[error(transparent)]
    TooLarge(Box<dyn std::error::Error + Send + Sync>),
}
