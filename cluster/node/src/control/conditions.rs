//! Exchange of [`NodeCondition`]s, [`NodeMemory`] and reports of damage between nodes.
//!
//! Damage and memory use are reported after a change, on a new link, and every five seconds.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use dunlin_meta::{ClusterState, NodeId};

use crate::control::channel::ControlChannel;
use crate::frames::control::{ControlFrame, NodeCondition, NodeMemory};

/// Interval at which unchanged reports are sent again, because control frames can be lost.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

/// Change of the memory use that is reported without waiting for [`REPEAT_INTERVAL`].
const MIN_MEMORY_CHANGE_BYTES: u64 = 1 << 20;

pub(crate) struct Conditions {
    me: NodeId,
    channel: ControlChannel,
    /// Last known condition of each member, including this node.
    pub by_node: BTreeMap<NodeId, NodeCondition>,
    /// Last reported memory use of this node, and of each member with a link.
    pub memory: BTreeMap<NodeId, NodeMemory>,
    /// Last reported damage of this node, and of each member with a link.
    pub damage: BTreeMap<NodeId, String>,
    /// Time when all reports of this node were last sent. `None` if another node may lack one.
    sent_at: Option<Instant>,
    /// Memory use that this node has sent last.
    sent_memory: Option<NodeMemory>,
}

impl Conditions {
    pub fn new(me: NodeId, channel: ControlChannel) -> Self {
        Conditions {
            me,
            channel,
            by_node: BTreeMap::new(),
            memory: BTreeMap::new(),
            damage: BTreeMap::new(),
            sent_at: None,
            sent_memory: None,
        }
    }

    pub fn is_disk_full(&self, node: NodeId) -> bool {
        self.by_node
            .get(&node)
            .is_some_and(|condition| condition.is_disk_full)
    }

    /// Records the condition of this node or of another one.
    pub fn record(&mut self, node: NodeId, condition: NodeCondition) {
        if node == self.me && self.by_node.get(&node) != Some(&condition) {
            self.sent_at = None;
        }
        self.by_node.insert(node, condition);
    }

    /// Records the memory use of this node, and sends it to the other members if it has changed notably.
    pub fn report_memory(&mut self, memory: NodeMemory, state: &ClusterState) {
        self.memory.insert(self.me, memory);
        if self
            .sent_memory
            .is_none_or(|sent| differs_notably(sent, memory))
        {
            self.send_memory(memory, state);
        }
    }

    /// Records the damage of this node, and sends it to the other members if it has changed.
    pub fn report_damage(&mut self, text: String, state: &ClusterState) {
        if self.damage.get(&self.me) != Some(&text) {
            self.damage.insert(self.me, text.clone());
            self.channel
                .send_to_all(state, &ControlFrame::Damage { text });
        }
    }

    /// Causes this node's reports to be sent at the next tick, because there is a new link.
    pub fn schedule_resend_for_new_link(&mut self) {
        self.sent_at = None;
    }

    /// Forgets the reports of a node to which the link has ended, except for its machine and its host name.
    pub fn disconnected(&mut self, node: NodeId) {
        self.memory.remove(&node);
        self.damage.remove(&node);
        if let Some(condition) = self.by_node.get_mut(&node) {
            let NodeCondition { machine, host, .. } = std::mem::take(condition);
            (condition.machine, condition.host) = (machine, host);
        }
    }

    /// Sends this node's reports if they are due, and forgets nodes that are not members.
    pub fn tick(&mut self, state: &ClusterState, now: Instant) {
        let me = self.me;
        let is_member = |node: &NodeId| *node == me || state.member(*node).is_ok();
        self.by_node.retain(|node, _| is_member(node));
        self.memory.retain(|node, _| is_member(node));
        self.damage.retain(|node, _| is_member(node));
        if self.sent_at.is_some_and(|at| now - at <= REPEAT_INTERVAL) {
            return;
        }
        self.sent_at = Some(now);
        if let Some(condition) = self.by_node.get(&me).cloned() {
            self.channel
                .send_to_all(state, &ControlFrame::Condition { condition });
        }
        if let Some(text) = self.damage.get(&me).cloned() {
            self.channel
                .send_to_all(state, &ControlFrame::Damage { text });
        }
        if let Some(memory) = self.memory.get(&me).copied() {
            self.send_memory(memory, state);
        }
    }

    fn send_memory(&mut self, memory: NodeMemory, state: &ClusterState) {
        self.sent_memory = Some(memory);
        self.channel
            .send_to_all(state, &ControlFrame::Memory { memory });
    }
}

fn differs_notably(sent: NodeMemory, current: NodeMemory) -> bool {
    sent.limit_bytes != current.limit_bytes
        || sent.has_room_for(0) != current.has_room_for(0)
        || sent.used_bytes.abs_diff(current.used_bytes) >= MIN_MEMORY_CHANGE_BYTES
        || sent.own_bytes.abs_diff(current.own_bytes) >= MIN_MEMORY_CHANGE_BYTES
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::control::local_member::tests::three_nodes;
    use crate::testing::{MockTransport, id};

    #[test]
    fn reports_are_sent_after_a_change_for_a_new_link_and_periodically() {
        let member = three_nodes();
        let state = member.state_machine.state();
        let transport = Arc::new(MockTransport::default());
        let mut conditions = Conditions::new(id(1), ControlChannel::new(id(1), transport.clone()));
        let frames_per_peer = || transport.take().len() / 2;
        let start = Instant::now();
        conditions.tick(state, start);

        for (used_bytes, damage, frames) in [
            (0, "", 2),
            (4096, "", 0),
            (1 << 20, "", 1),
            (1 << 20, "bad", 1),
        ] {
            let memory = NodeMemory {
                used_bytes,
                own_bytes: 0,
                limit_bytes: 1 << 30,
            };
            conditions.report_memory(memory, state);
            conditions.report_damage(damage.into(), state);
            conditions.tick(state, start);
            assert_eq!(frames_per_peer(), frames, "{used_bytes} {damage}");
        }

        conditions.schedule_resend_for_new_link();
        conditions.tick(state, start);
        assert_eq!(frames_per_peer(), 2);
        conditions.tick(state, start + 2 * REPEAT_INTERVAL);
        assert_eq!(frames_per_peer(), 2);
    }
}
