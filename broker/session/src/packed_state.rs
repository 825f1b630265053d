//! Compact form of a session's state between two connections.

use std::collections::BTreeSet;

use dunlin_codec::PacketId;

use crate::outbound::idle::IdleOutbound;
use crate::{Delivery, SessionState};

/// [`SessionState`] of an offline client. Needs no allocation unless a QoS 1 or 2 exchange is unfinished.
#[derive(Clone, Debug)]
pub struct PackedSessionState(Form);

#[derive(Clone, Debug)]
enum Form {
    Idle {
        outbound: IdleOutbound,
        is_recovered: bool,
    },
    Unfinished(Box<SessionState>),
}

impl PackedSessionState {
    /// Packs the state of a session whose connection has ended.
    pub fn new(mut state: SessionState) -> Self {
        let form = match IdleOutbound::of(&state.outbound) {
            Some(outbound) if state.received.is_empty() => Form::Idle {
                outbound,
                is_recovered: state.is_recovered,
            },
            _ => {
                state.outbound.shrink_to_fit();
                Form::Unfinished(Box::new(state))
            }
        };
        PackedSessionState(form)
    }

    /// Returns the state for the session's next connection.
    pub fn unpack(self) -> SessionState {
        match self.0 {
            Form::Idle {
                outbound,
                is_recovered,
            } => SessionState {
                outbound: outbound.unpack(),
                received: BTreeSet::new(),
                is_recovered,
            },
            Form::Unfinished(state) => *state,
        }
    }

    /// Returns the number of messages that were sent to the client and aren't fully acknowledged.
    pub fn inflight_len(&self) -> usize {
        match &self.0 {
            Form::Idle { .. } => 0,
            Form::Unfinished(state) => state.outbound.inflight_len(),
        }
    }

    /// Removes matching inflight messages like [`Outbound::remove_deliveries`](crate::Outbound::remove_deliveries).
    pub fn remove_deliveries(
        &mut self,
        is_removed: impl FnMut(&Delivery) -> bool,
    ) -> Vec<(PacketId, Delivery)> {
        match &mut self.0 {
            Form::Idle { .. } => Vec::new(),
            Form::Unfinished(state) => state.outbound.remove_deliveries(is_removed),
        }
    }
}

impl Default for PackedSessionState {
    fn default() -> Self {
        PackedSessionState::new(SessionState::default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outbound;

    #[test]
    fn an_idle_state_needs_no_allocation() {
        assert!(matches!(PackedSessionState::default().0, Form::Idle { .. }));
        assert!(size_of::<PackedSessionState>() <= 16);
    }

    #[test]
    fn an_unfinished_outgoing_exchange_is_kept() {
        let packed = PackedSessionState::new(SessionState {
            outbound: Outbound::restore([(PacketId::MAX, None)]),
            ..SessionState::default()
        });
        assert_eq!(packed.inflight_len(), 1);
        assert!(packed.unpack().outbound.is_oldest(PacketId::MAX));
    }

    #[test]
    fn an_unfinished_incoming_exchange_is_kept() {
        let packed = PackedSessionState::new(SessionState {
            outbound: Outbound::default(),
            received: BTreeSet::from([PacketId::MAX]),
            is_recovered: true,
        });
        let state = packed.unpack();
        assert!(state.received.contains(&PacketId::MAX) && state.is_recovered);
    }
}
