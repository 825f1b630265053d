//! Control messages to connections, and the handover of a session between them.

use std::borrow::Cow;

use dunlin_codec::ReasonCode;
use tokio::sync::oneshot;

use super::client_info::ConnectionDetails;
use super::detached::DetachedSession;

/// Control message to the connection that owns a session. The connection handles it before queued messages.
#[derive(Debug)]
pub enum Control {
    /// A newer connection has the same client ID: close this connection and hand over the session.
    TakeOver {
        new_owner: oneshot::Sender<Box<DetachedSession>>,
        /// Whether the new owner discards the session.
        is_clean_start: bool,
    },
    /// Reply with details about the client that only the connection knows.
    Describe(oneshot::Sender<ConnectionDetails>),
    /// Queues or streams were declared or removed, which may change the meaning of subscriptions.
    FeedsChanged,
    /// Close the connection.
    Close {
        /// Number of the connection to close, or [`ANY_CONNECTION`]. Other connections of the session ignore the
        /// message.
        connection: u64,
        /// Reason code for DISCONNECT.
        reason: ReasonCode,
        /// Human-readable reason, for the log and for the Reason String of DISCONNECT.
        message: Cow<'static, str>,
    },
}

/// Connection number in [`Control::Close`] that closes any connection of the session.
pub const ANY_CONNECTION: u64 = 0;
