//! Totals and indexes of the retained messages that are states of clients.

use std::collections::BTreeSet;

use dunlin_session::Message;

use crate::presence::topics;
use crate::tenants::Tenants;

/// Bookkeeping for the retained states of clients. The limits apply to the states separately, so that they don't take
/// the space of other retained messages. The sets only contain topics that have a retained message.
#[derive(Default)]
pub(super) struct ClientStates {
    pub count: usize,
    pub bytes: usize,
    /// Topics of "offline" states that were copied from another node, so that the subscribers on this node have not
    /// received them.
    pub unannounced: BTreeSet<Box<str>>,
    /// Topics of the [late disconnect events](super::late_disconnects) that must still be published.
    pub late_disconnects: BTreeSet<Box<str>>,
    /// Whether a session store on another node may have states that this node lacks.
    pub may_be_incomplete: bool,
}

impl ClientStates {
    pub fn add(&mut self, state: &Message, tenants: &Tenants) {
        self.count += 1;
        self.bytes += state.memory_bytes();
        if topics::is_late_disconnect(state.topic()) {
            self.late_disconnects.insert(state.topic().into());
        }
        if let Some(account) = tenants.owner_of(state.topic()) {
            account.states.add(1);
            account.state_bytes.add(state.memory_bytes() as u64);
        }
    }

    pub fn remove(&mut self, state: &Message, tenants: &Tenants) {
        self.count -= 1;
        self.bytes -= state.memory_bytes();
        self.unannounced.remove(state.topic());
        self.late_disconnects.remove(state.topic());
        if let Some(account) = tenants.owner_of(state.topic()) {
            account.states.subtract(1);
            account.state_bytes.subtract(state.memory_bytes() as u64);
        }
    }
}
