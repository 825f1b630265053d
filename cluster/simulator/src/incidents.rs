//! Records when nodes had faults and outages, so that checks can apply the exceptions of a guarantee.

use std::time::Duration;

use crate::time::SimTime;

/// Index of a simulated machine. Each machine runs one regular node, whose process may be restarted.
pub type MachineIndex = usize;

/// Index of a node. A regular node has the index of its machine, and failover instances have higher ones.
pub type NodeIndex = usize;

/// Time that nodes without faults get to tell each other about a change, such as a published will.
pub const GRACE_TIME: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncidentKind {
    /// An injected fault affects the node or one of its links. It ends when the node serves clients and has links to
    /// all running nodes.
    Fault,
    /// The node has no process, has no lease, or is marked as down. For a failover instance that was removed from the
    /// cluster, the outage lasts until another node serves its store.
    Outage,
    /// The node sends its clients to other nodes for a planned stop. An outage follows.
    Stopping,
    /// The disk of the node is full, so the node refuses messages. An incident of the kind `Fault` is recorded for the
    /// same period, so checks that only look for faults cover full disks too.
    FullDisk,
    /// The disk of the node is stuck or slow, so its commits wait. There is also a fault during this time.
    SlowDisk,
}

pub struct Incident {
    pub node: NodeIndex,
    pub kind: IncidentKind,
    pub start: SimTime,
    /// `SimTime::MAX` while the incident lasts.
    pub end: SimTime,
}

#[derive(Default)]
pub struct Incidents(Vec<Incident>);

impl Incidents {
    pub fn begin(&mut self, node: NodeIndex, kind: IncidentKind, now: SimTime) {
        self.0.push(Incident {
            node,
            kind,
            start: now,
            end: SimTime::MAX,
        });
    }

    /// Ends all incidents of one kind on a node.
    pub fn end(&mut self, node: NodeIndex, kind: IncidentKind, now: SimTime) {
        let incidents = self.0.iter_mut();
        for incident in incidents.filter(|it| it.node == node && it.kind == kind) {
            incident.end = incident.end.min(now);
        }
    }

    /// Ends all incidents on a node.
    pub fn end_all(&mut self, node: NodeIndex, now: SimTime) {
        for incident in self.0.iter_mut().filter(|it| it.node == node) {
            incident.end = incident.end.min(now);
        }
    }

    /// Returns the incidents that overlap the time from `from` to `to`.
    pub fn during(&self, from: SimTime, to: SimTime) -> impl Iterator<Item = &Incident> + Clone {
        let incidents = self.0.iter();
        incidents.filter(move |it| it.start <= to && it.end >= from)
    }

    /// Returns the outages that overlap the time from `from` to `to`.
    pub fn outages(&self, from: SimTime, to: SimTime) -> impl Iterator<Item = &Incident> + Clone {
        let incidents = self.during(from, to);
        incidents.filter(|it| it.kind == IncidentKind::Outage)
    }

    /// Returns the outages and planned stops that overlap the time from `from` to `to`. Both can reorder a client's
    /// messages, because the client moves to another node while its earlier messages are still queued on the old node.
    pub fn outages_and_planned_stops(
        &self,
        from: SimTime,
        to: SimTime,
    ) -> impl Iterator<Item = &Incident> {
        let incidents = self.during(from, to);
        incidents.filter(|it| matches!(it.kind, IncidentKind::Outage | IncidentKind::Stopping))
    }

    /// Returns the time by which all nodes must know what happened at `from`: the first moment after `from` at which
    /// the cluster has been free of incidents for [`GRACE_TIME`].
    pub fn settled_after(&self, from: SimTime) -> SimTime {
        // Incidents are ordered by their start, so one pass is enough.
        self.0.iter().fold(from + GRACE_TIME, |settled, incident| {
            if incident.start <= settled {
                settled.max(incident.end.saturating_add(GRACE_TIME))
            } else {
                settled
            }
        })
    }

    /// Returns the earliest time at which a message could have been sent and still be undelivered at `until`, because
    /// incidents less than [`GRACE_TIME`] apart kept delaying it. This is the inverse of [`Incidents::settled_after`].
    pub fn start_of_disruption_lasting_until(&self, until: SimTime) -> SimTime {
        let mut since = until.saturating_sub(GRACE_TIME);
        loop {
            let starts = self
                .during(since, until)
                .map(|it| it.start.saturating_sub(GRACE_TIME));
            match starts.min().filter(|start| *start < since) {
                Some(start) => since = start,
                None => return since,
            }
        }
    }
}
