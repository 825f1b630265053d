//! Interface to the protocols of remote systems that receive messages in batches.

use std::fmt::Display;
use std::pin::Pin;
use std::time::Duration;

use crate::system::mapper::TransitMessage;

/// Protocol of a remote system that receives messages in batches.
///
/// One instance serves a remote system until it stops. Dropping the instance cancels an open request.
pub trait BatchProtocol: Send + 'static {
    /// An encoded batch of messages. If its delivery fails, the same request is sent again.
    type Request: Send;
    /// Reason why messages cannot be encoded, which is written to the log and to their dead letters.
    type Error: Display;

    /// Returns the address of the remote system for the log, without secrets.
    fn address(&self) -> String;

    /// Checks a message before it is encoded.
    ///
    /// # Errors
    /// The message can never be sent. It is skipped, and the rest of its batch stays together.
    fn check(&self, _message: &TransitMessage) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Returns how many messages at the start of `messages` can share a request. The others are sent in later requests.
    fn request_len(&self, messages: &[TransitMessage]) -> usize {
        messages.len()
    }

    /// Encodes a batch of at least one message.
    ///
    /// # Errors
    /// The messages cannot be encoded. The batch is split, and single messages that fail are skipped.
    fn encode(&mut self, messages: &[TransitMessage]) -> Result<Self::Request, Self::Error>;

    /// Sends a request without blocking. At most [`concurrency`](crate::BatchSettings::concurrency) requests are open.
    /// Runs in a tokio runtime with I/O and time enabled.
    fn send(&mut self, request: &Self::Request) -> PendingOutcome;
}

/// Future that completes when the remote system has answered a request, or when the request has failed.
pub type PendingOutcome = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// Outcome of sending a batch of messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The remote system has accepted the batch.
    Delivered,
    /// The remote system may accept the batch later.
    Retry {
        /// Description of why the request failed, which is written to the log.
        error: String,
        /// Delay requested by the remote system. Otherwise, delays increase with each failure.
        after: Option<Duration>,
    },
    /// The connection or the login has failed, so no message can be the cause. The batch is sent again later. Contains
    /// the reason for the log.
    Unreachable(String),
    /// The remote system rejects the batch permanently.
    Rejected {
        /// Description of why the remote system rejects the batch, which is written to the log.
        error: String,
        /// Whether the remote system may accept parts of the batch, because a single message or the size caused the
        /// error. The batch is then split. Otherwise, its messages are skipped.
        divisible: bool,
    },
    /// The remote system has answered each message separately. Messages with [`Outcome::Retry`] or without an outcome
    /// are encoded and sent again.
    PerMessage(Vec<Outcome>),
}
