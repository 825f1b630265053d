//! Checks that nodes hold the CONNECT of a client whose session is on a node that has stopped on purpose.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::incidents::{GRACE_TIME, Incidents, MachineIndex};
use crate::time::SimTime;
use crate::violation::{Violation, ViolationKind};

/// Time after the start of a planned stop during which other nodes hold CONNECTs: 30 s, less a margin for fast clocks.
const EXPECTED_BACK_WITHIN: Duration = Duration::from_millis(29_500);
/// Minimum time for which a CONNECT is held: the default of `limits.connect_timeout`, less a margin for the refusal.
const MIN_HOLD_TIME: Duration = Duration::from_secs(9);

/// A planned stop that is the only fault in the cluster.
pub struct PlannedStop {
    pub node: MachineIndex,
    pub started_at: SimTime,
    /// Client IDs of the persistent sessions on the node when the stop began.
    pub client_ids: BTreeSet<Arc<str>>,
    /// Number of machines. Nodes with higher indexes are failover instances, whose stops are part of the planned one.
    pub machines: usize,
}

impl PlannedStop {
    /// Checks that `node` was right to refuse a CONNECT at `now`, after the client had waited for `waited`. During the
    /// planned stop of the node with the client's session, other nodes must delay their CONNACK until the session has
    /// moved. `delayed_at` is the last time at which something could slow that move: a congested link, or a store that
    /// waited for the number of replicas that `cluster.min_copies` requires.
    ///
    /// # Errors
    /// The node did not hold the CONNECT, or held it although the session was available again.
    pub fn check_refusal(
        &self,
        client_id: &str,
        node: MachineIndex,
        waited: Duration,
        now: SimTime,
        incidents: &Incidents,
        delayed_at: Option<SimTime>,
    ) -> Result<(), Violation> {
        let mut since_stop = incidents.during(self.started_at, now);
        // Accept the refusal if the client had no session on the stopping node, if the planned stop began too long ago,
        // or if another node has had an incident since. The remaining nodes may then lack a majority, or not know of
        // the stop.
        if !self.client_ids.contains(client_id)
            || now - self.started_at > EXPECTED_BACK_WITHIN
            || since_stop.any(|it| it.node != self.node && it.node < self.machines)
        {
            return Ok(());
        }
        let since = now.saturating_sub(GRACE_TIME);
        let is_delayed = incidents.during(since, now).next().is_some() || delayed_at >= Some(since);
        if waited >= MIN_HOLD_TIME && is_delayed {
            return Ok(());
        }
        Err(ViolationKind::RefusedDuringStop.because(format!(
            "node {node} refused {client_id} after {waited:.3?} at {now:.3?}, although node {}, which has the session, \
             began a planned stop at {:.3?}",
            self.node, self.started_at
        )))
    }
}
