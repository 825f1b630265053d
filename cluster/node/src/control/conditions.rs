//! Exchange of [`NodeCondition`]s, [`NodeMemory`] and reports of damage between nodes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use dunlin_meta::{ClusterState, NodeId};

use crate::control::channel::ControlChannel;
use crate::frames::control::{ControlFrame, NodeCondition, NodeMemory};

/// Interval at which an unchanged condition is sent again, because control frames can be lost.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Conditions {
    me: NodeId,
    channel: ControlChannel,
    /// Last known condition of each member, including this node.
    pub by_node: BTreeMap<NodeId, NodeCondition>,
    /// Last reported memory use of this node, and of each member with a link.
    pub memory: BTreeMap<NodeId, NodeMemory>,
    /// Last reported damage of this node, and of each member with a link.
    pub damage: BTreeMap<NodeId, String>,
    /// Time when this node's condition was last sent. `None` if another node may not know it.
    sent_at: Option<Instant>,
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

    /// Records the memory use of this node, and sends it to the other members if all of them can read it.
    pub fn report_memory(&mut self, memory: NodeMemory, state: &ClusterState) {
        self.memory.insert(self.me, memory);
        let frame = ControlFrame::Memory { memory };
        self.channel.send_to_all(state, &frame);
    }

    /// Records the damage of this node, and sends it to the other members if all of them can read it.
    pub fn report_damage(&mut self, text: String, state: &ClusterState) {
        self.damage.insert(self.me, text.clone());
        let frame = ControlFrame::Damage { text };
        self.channel.send_to_all(state, &frame);
    }

    /// Causes this node's condition to be sent at the next tick, because there is a new link.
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

    /// Sends this node's condition if it is due and all members can read it, and forgets nodes that
    /// are not members.
    pub fn tick(&mut self, state: &ClusterState, now: Instant) {
        let me = self.me;
        let is_member = |node: &NodeId| *node == me || state.member(*node).is_ok();
        self.by_node.retain(|node, _| is_member(node));
        self.memory.retain(|node, _| is_member(node));
        self.damage.retain(|node, _| is_member(node));
        let is_due = self.sent_at.is_none_or(|at| now - at > REPEAT_INTERVAL);
        let Some(condition) = self.by_node.get(&me).filter(|_| is_due).cloned() else {
            return;
        };
        let frame = ControlFrame::Condition { condition };
        self.channel.send_to_all(state, &frame);
        self.sent_at = Some(now);
    }
}
