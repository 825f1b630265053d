use dunlin_codec::Qos;

use super::*;
use crate::frames::decode;
use crate::testing::MockTransport;

fn node(number: u64) -> NodeId {
    NodeId(number.try_into().expect("not 0"))
}

fn will(topic: &str) -> Will {
    Will {
        delay: Default::default(),
        expiry: None,
        qos: Qos::AtLeastOnce,
        retain: false,
        topic: topic.into(),
        forwarded: [].into(),
        payload: [].into(),
    }
}

/// Two nodes: node 1 has clients with wills, and node 2 is the backup node for these wills.
struct NodePair {
    members: Vec<NodeId>,
    transport: Arc<MockTransport>,
    local: UnconfirmedBackups,
    backup: UnconfirmedBackups,
}

impl NodePair {
    fn new() -> Self {
        let members = vec![node(1), node(2)];
        let transport = Arc::new(MockTransport::default());
        let [local, backup] =
            [1, 2].map(|number| UnconfirmedBackups::new(node(number), transport.clone()));
        let mut pair = NodePair {
            members,
            transport,
            local,
            backup,
        };
        pair.start(1);
        pair
    }

    /// Restarts node 1, which starts a new epoch of the node.
    fn start(&mut self, epoch: u64) {
        self.local = UnconfirmedBackups::new(node(1), self.transport.clone());
        self.local.set_members(self.members.clone());
        self.local.peer_connected(node(2));
        self.deliver();
        self.local.set_epoch(Epoch(epoch));
        self.local.peer_connected(node(2));
        self.deliver();
    }

    fn deliver(&self) {
        for (_, frame) in self.transport.take() {
            let frame = decode(&frame).expect("a frame about a will");
            self.backup.receive(node(1), frame);
        }
    }

    /// Marks node 1 as down, which ends this epoch of the node. Returns the topics of the wills
    /// that the backup node then publishes.
    fn published(&mut self, epoch: u64) -> Vec<String> {
        let due = self
            .backup
            .node_down(node(1), Epoch(epoch), &self.members[1..]);
        due.into_iter().map(|(_, will)| will.topic.into()).collect()
    }
}

#[test]
fn wills_of_two_epochs_are_kept_apart() {
    let mut pair = NodePair::new();
    pair.local.set(&"client".into(), Some(will("first")));
    pair.deliver();
    pair.start(2);
    pair.local.set(&"other".into(), Some(will("second")));
    pair.deliver();
    assert_eq!(pair.published(1), ["first"]);
    assert_eq!(pair.published(2), ["second"]);
}

#[test]
fn wills_sent_after_the_end_of_the_epoch_are_not_published() {
    let mut pair = NodePair::new();
    pair.local.set(&"client".into(), Some(will("gone")));
    pair.deliver();
    assert_eq!(pair.published(1), ["gone"]);
    // Node 1 is disconnected and does not know yet that it was marked as down, so it sends its
    // wills again.
    pair.local.peer_connected(node(2));
    pair.deliver();
    pair.local.clear();
    pair.local.set_epoch(Epoch(2));
    pair.local.peer_connected(node(2));
    pair.deliver();
    assert_eq!(pair.published(2), [""; 0]);
}

#[test]
fn wills_are_sent_later_if_the_link_is_full() {
    // Expected frames: one for each of two changed wills, or a reset and the three remaining wills
    // after the link has come up again.
    for (link_begins, frames) in [(false, 2), (true, 4)] {
        let mut pair = NodePair::new();
        let clients = ["a", "b", "c", "d"].map(Arc::from);
        for client in &clients {
            pair.local.set(client, Some(will(client)));
        }
        pair.deliver();
        let room = |room| *pair.transport.capacity.lock() = Some(room);
        room(0);
        pair.local.set(&clients[0], None);
        pair.local.set(&clients[1], Some(will("new")));
        if link_begins {
            pair.local.peer_connected(node(2));
        }
        for _ in 0..frames {
            room(1);
            pair.local.retry_unsent();
            pair.deliver();
        }
        assert_eq!(pair.published(1), ["new", "c", "d"]);
    }
}

#[test]
fn each_will_has_one_backup_node() {
    let members: Vec<_> = (1..5).map(node).collect();
    for client in 0..100 {
        let client_id = format!("client {client}");
        let backup = UnconfirmedBackups::backup_node(&members, node(2), &client_id);
        // The backup node stays the same after the failed node was removed from the list of
        // members.
        let left = [node(1), node(3), node(4)];
        assert_eq!(
            backup,
            UnconfirmedBackups::backup_node(&left, node(2), &client_id)
        );
        assert!(backup.is_some_and(|backup| backup != node(2)));
    }
    assert_eq!(
        UnconfirmedBackups::backup_node(&[node(2)], node(2), "alone"),
        None
    );
}

#[test]
fn the_will_of_a_disconnected_client_is_not_published() {
    let client_id: Arc<str> = "client".into();
    let all: Vec<_> = (1..5).map(node).collect();
    let backup = UnconfirmedBackups::backup_node(&all, node(1), &client_id).expect("three others");
    let few: Vec<_> = all.iter().copied().filter(|it| *it != backup).collect();
    let former = UnconfirmedBackups::backup_node(&few, node(1), &client_id).expect("two others");
    for hears in [true, false] {
        let transport = Arc::new(MockTransport::default());
        let local = UnconfirmedBackups::new(node(1), transport.clone());
        let former_backup = UnconfirmedBackups::new(former, transport.clone());
        let deliver = || {
            for (to, frame) in transport.take() {
                if to == former {
                    former_backup.receive(node(1), decode(&frame).expect("a frame about a will"));
                }
            }
        };
        local.set_epoch(Epoch(1));
        local.set_members(few.clone());
        local.set(&client_id, Some(will("gone")));
        deliver();
        assert_eq!(former_backup.remote.len(), 1);
        local.set_members(all.clone());
        local.set(&client_id, None);
        if !hears {
            // The link to the former backup node breaks and comes up again.
            transport.take();
            local.peer_connected(former);
        }
        deliver();
        assert_eq!(former_backup.node_down(node(1), Epoch(1), &few), []);
    }
}
