//! Compact form of a session's state between two connections.

use std::collections::BTreeSet;

use crate::SessionState;
use crate::outbound::idle::IdleOutbound;

/// [`SessionState`] of an offline client without unfinished QoS 1 or 2 exchanges.
#[derive(Clone, Copy, Debug)]
pub struct IdleSessionState {
    outbound: IdleOutbound,
    is_recovered: bool,
}

impl IdleSessionState {
    /// Packs the state of a session whose connection has ended. Returns `None` if an exchange is unfinished.
    pub fn of(state: &SessionState) -> Option<Self> {
        let outbound = IdleOutbound::of(&state.outbound)?;
        state.received.is_empty().then_some(IdleSessionState {
            outbound,
            is_recovered: state.is_recovered,
        })
    }

    /// Returns the state for the session's next connection.
    pub fn unpack(self) -> SessionState {
        SessionState {
            outbound: self.outbound.unpack(),
            received: BTreeSet::new(),
            is_recovered: self.is_recovered,
        }
    }
}
