use std::fmt;

use dunlin_codec::ReasonCode;

/// Error of `dunlin pub` or `dunlin sub`. Ends the command, unless it can reconnect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// Message for the user, with a solution if there is one, and without a line break. Empty if nothing should be
    /// printed.
    pub message: String,
    /// Exit code of the process, compatible with Mosquitto's tools.
    pub exit_code: u8,
    pub(crate) recovery: Recovery,
}

/// Possible recovery from a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recovery {
    GiveUp,
    /// Try an older protocol version, because the broker doesn't support the current one.
    OlderVersion,
    /// Reconnect, because the broker may become available again.
    Reconnect,
}

impl Failure {
    /// Exit code of `dunlin sub` if the time limit of the option `-W` expires.
    pub(crate) const TIMED_OUT: u8 = 27;

    pub(crate) fn new(message: impl Into<String>) -> Self {
        Failure {
            message: message.into(),
            exit_code: 1,
            recovery: Recovery::GiveUp,
        }
    }

    /// Removes the error message if `quiet` is set.
    pub(crate) fn silenced_if(mut self, quiet: bool) -> Self {
        if quiet {
            self.message.clear();
        }
        self
    }

    /// Creates a failure that a new connection may resolve.
    pub(crate) fn transient(message: impl Into<String>) -> Self {
        Failure {
            recovery: Recovery::Reconnect,
            ..Failure::new(message)
        }
    }

    /// Creates a failure for a lost connection.
    pub(crate) fn lost(reason: impl fmt::Display) -> Self {
        Failure::transient(format!("connection lost: {reason}"))
    }

    /// Creates a failure for a request that the broker refused with this reason code.
    pub(crate) fn refused(message: impl Into<String>, reason: ReasonCode) -> Self {
        Failure {
            exit_code: reason as u8,
            ..Failure::new(message)
        }
    }

    /// Creates a failure for a DISCONNECT from the broker. Some reason codes allow the client to reconnect.
    pub(crate) fn disconnected(message: &str, reason: ReasonCode) -> Self {
        let recovery = match reason {
            ReasonCode::ServerBusy
            | ReasonCode::ServerShuttingDown
            | ReasonCode::KeepAliveTimeout
            | ReasonCode::UseAnotherServer
            | ReasonCode::ConnectionRateExceeded
            | ReasonCode::MaximumConnectTime => Recovery::Reconnect,
            _ => Recovery::GiveUp,
        };
        let message = format!("the broker closed the connection: {message}");
        Failure {
            recovery,
            ..Failure::refused(message, reason)
        }
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Failure::new(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disconnected_client_reconnects() {
        for (reason, recovery) in [
            (ReasonCode::UseAnotherServer, Recovery::Reconnect),
            (ReasonCode::ServerShuttingDown, Recovery::Reconnect),
            (ReasonCode::KeepAliveTimeout, Recovery::Reconnect),
            (ReasonCode::SessionTakenOver, Recovery::GiveUp),
            (ReasonCode::AdministrativeAction, Recovery::GiveUp),
        ] {
            assert_eq!(
                Failure::disconnected("", reason).recovery,
                recovery,
                "{reason:?}"
            );
        }
    }
}
