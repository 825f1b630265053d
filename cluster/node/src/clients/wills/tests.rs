use dunlin_codec::Qos;

use super::*;
use crate::frames::decode;
use crate::testing::{MockTransport, id};

const EPOCH: Epoch = Epoch(1);

struct TestNode {
    wills: Wills,
    attaching: Arc<AttachingClients>,
    transport: Arc<MockTransport>,
    events: mpsc::UnboundedReceiver<WillEvent>,
    is_up: bool,
    /// Whether the link between this node and the first one is interrupted.
    is_cut_off: bool,
}

/// Nodes that are all up. The client `meter` connects to the first one.
struct Cluster(Vec<TestNode>);

fn node(index: usize) -> NodeEpoch {
    NodeEpoch {
        node: id(index as u64 + 1),
        epoch: EPOCH,
    }
}

fn meter() -> Arc<str> {
    "meter".into()
}

fn will() -> Will {
    Will {
        delay: Default::default(),
        expiry: None,
        qos: Qos::AtLeastOnce,
        retain: false,
        topic: "gone".into(),
        forwarded: [].into(),
        payload: [].into(),
    }
}

impl Cluster {
    fn new(size: usize) -> Self {
        let start = |index| {
            let transport = Arc::new(MockTransport::default());
            let attaching = Arc::new(AttachingClients::new(mpsc::unbounded_channel().0));
            let (sender, events) = mpsc::unbounded_channel();
            let wills = Wills::new(
                node(index).node,
                transport.clone(),
                attaching.clone(),
                sender,
            );
            wills.handle_own_node_up(EPOCH);
            let others = (0..size).filter(|other| *other != index);
            others.for_each(|other| wills.node_up(node(other), true));
            TestNode {
                wills,
                attaching,
                transport,
                events,
                is_up: true,
                is_cut_off: false,
            }
        };
        Cluster((0..size).map(start).collect())
    }

    fn first(&self) -> &Wills {
        &self.0[0].wills
    }

    /// Lets enough time pass for retries, and delivers frames between nodes that are up until none are left.
    fn settle(&self) {
        for _ in 0..10 {
            for (from, sender) in self.0.iter().enumerate() {
                sender.wills.retry_backup_requests();
                for (to, frame) in sender.transport.take() {
                    let receiver = &self.0[to.0.get() as usize - 1];
                    if from == 0 && receiver.is_cut_off {
                        // Unlike a real transport, the mock has accepted the frame.
                        sender.wills.peer_disconnected(to);
                    } else if sender.is_up && receiver.is_up {
                        let frame = decode(&frame).expect("a frame about a will");
                        receiver.wills.receive(node(from).node, frame);
                    }
                }
            }
        }
    }

    /// Interrupts the link between the first node and another one.
    fn cut(&mut self, index: usize) {
        self.0[index].is_cut_off = true;
        self.first().peer_disconnected(node(index).node);
    }

    fn mark_down(&mut self, index: usize) {
        self.0[index].is_up = false;
        self.0[index].wills.handle_own_node_down();
        for other in self.0.iter().filter(|other| other.is_up) {
            other.wills.node_down(node(index).node);
        }
    }

    /// Returns the wills that have become due, each with the node that must publish it.
    fn take_due(&mut self) -> Vec<(usize, WillId)> {
        let mut due = Vec::new();
        for (index, node) in self.0.iter_mut().enumerate() {
            while let Ok(event) = node.events.try_recv() {
                if let WillEvent::Due(will) = event {
                    due.push((index, will.id));
                }
            }
        }
        due
    }

    /// Returns the only will that has become due.
    fn take_one_due(&mut self) -> (usize, WillId) {
        let due = self.take_due();
        assert_eq!(due.len(), 1, "{due:?}");
        due[0]
    }

    /// Marks one node after the other as down, and checks that no will becomes due.
    fn expect_no_backups(mut self) {
        for index in 0..self.0.len() {
            self.mark_down(index);
            assert_eq!(self.take_due(), []);
        }
    }
}

#[test]
fn connack_waits_for_the_backup_even_if_frames_are_lost() {
    let cluster = Cluster::new(3);
    assert!(
        cluster
            .first()
            .register_will_on_connect(&"no will".into(), None, None)
            .is_none()
    );
    let saved = cluster
        .first()
        .register_will_on_connect(&meter(), Some(will()), None);
    let saved = saved.expect("a confirmation is missing");
    cluster.0[0].transport.take();
    assert!(!saved.is_complete());
    cluster.settle();
    assert!(saved.is_complete());
}

#[test]
fn the_client_id_is_held_until_a_published_will_has_left_its_backup_nodes() {
    let mut cluster = Cluster::new(5);
    cluster
        .first()
        .register_will_on_connect(&meter(), Some(will()), None);
    cluster.settle();
    cluster
        .first()
        .start_publishing_will(&meter(), SessionId::SERVER, &will(), None);
    let next_connack = cluster
        .first()
        .register_will_on_connect(&meter(), None, None)
        .expect("the will comes first");
    let (_, id) = cluster.take_one_due();
    cluster.first().published(id);
    assert!(!next_connack.is_complete());
    assert!(cluster.0[0].attaching.has_guard_for("meter"));
    cluster.settle();
    assert!(next_connack.is_complete());
    assert!(!cluster.0[0].attaching.has_guard_for("meter"));
    cluster.expect_no_backups();
}

#[test]
fn a_discarded_will_is_not_published() {
    let cluster = Cluster::new(5);
    cluster
        .first()
        .register_will_on_connect(&meter(), Some(will()), None);
    cluster.settle();
    cluster.first().discard_will_unless_due(&meter());
    cluster.settle();
    assert!(!cluster.first().has_unfinished_wills());
    cluster.expect_no_backups();
}

#[test]
fn a_node_that_is_marked_as_down_leaves_its_wills_to_one_other_node() {
    let mut cluster = Cluster::new(5);
    cluster
        .first()
        .register_will_on_connect(&meter(), Some(will()), None);
    cluster.settle();
    cluster.mark_down(0);
    cluster
        .first()
        .start_publishing_will(&meter(), SessionId::SERVER, &will(), None);
    let (backup, id) = cluster.take_one_due();
    assert_ne!(backup, 0);
    assert!(cluster.0[backup].attaching.has_guard_for("meter"));
    cluster.0[backup].wills.published(id);
    cluster.settle();
    cluster.expect_no_backups();
}

#[test]
fn a_will_survives_two_of_five_nodes_in_either_order() {
    for other in 1..5 {
        for order in [[0, other], [other, 0]] {
            let mut cluster = Cluster::new(5);
            cluster
                .first()
                .register_will_on_connect(&meter(), Some(will()), None);
            cluster.settle();
            order.into_iter().for_each(|index| cluster.mark_down(index));
            let mut due = cluster.take_due();
            due.retain(|(index, id)| cluster.0[*index].wills.is_due(*id));
            assert_eq!(due.len(), 1, "{order:?}");
        }
    }
}

#[test]
fn a_backup_node_that_is_down_is_replaced() {
    for other in 1..3 {
        let mut cluster = Cluster::new(3);
        cluster
            .first()
            .register_will_on_connect(&meter(), Some(will()), None);
        cluster.settle();
        cluster.mark_down(other);
        cluster.settle();
        cluster.mark_down(0);
        assert_eq!(cluster.take_one_due().0, 3 - other);
    }
}

#[test]
fn an_adopted_will_survives_each_node_that_adopts_it() {
    for size in [3, 5] {
        let mut cluster = Cluster::new(size);
        cluster
            .first()
            .register_will_on_connect(&meter(), Some(will()), None);
        cluster.settle();
        let mut responsible = 0;
        for _ in 1..size {
            cluster.settle();
            cluster.mark_down(responsible);
            (responsible, _) = cluster.take_one_due();
        }
    }
}

#[test]
fn a_published_will_leaves_the_backups_that_its_adoption_has_added() {
    let mut cluster = Cluster::new(5);
    cluster
        .first()
        .register_will_on_connect(&meter(), Some(will()), None);
    cluster.settle();
    cluster.mark_down(0);
    let (adopter, id) = cluster.take_one_due();
    cluster.settle();
    assert!(cluster.0[adopter].wills.is_confirmed(id));
    cluster.0[adopter].wills.published(id);
    cluster.settle();
    cluster.expect_no_backups();
}

#[test]
fn only_one_node_adopts_a_will_whose_backup_node_was_replaced() {
    for replaced in 1..6 {
        let mut cluster = Cluster::new(6);
        cluster
            .first()
            .register_will_on_connect(&meter(), Some(will()), None);
        cluster.settle();
        cluster.mark_down(replaced);
        let mut responsible = 0;
        for _ in 0..3 {
            cluster.settle();
            cluster.mark_down(responsible);
            (responsible, _) = cluster.take_one_due();
        }
    }
}

#[test]
fn a_will_survives_a_node_that_is_cut_off_in_two_steps() {
    for (other, is_due) in [(1, false), (2, false), (1, true), (2, true)] {
        let mut cluster = Cluster::new(3);
        cluster
            .first()
            .register_will_on_connect(&meter(), Some(will()), None);
        cluster.settle();
        cluster.cut(other);
        if is_due {
            cluster
                .first()
                .start_publishing_will(&meter(), SessionId::SERVER, &will(), None);
            let (_, id) = cluster.take_one_due();
            cluster.first().request_backup_confirmations(id);
        }
        cluster.settle();
        cluster.mark_down(other);
        cluster.mark_down(0);
        assert_eq!(cluster.take_one_due().0, 3 - other);
    }
}

#[test]
fn an_adopted_will_leaves_backup_nodes_that_its_adopter_does_not_know() {
    for reachable in 1..7 {
        let mut cluster = Cluster::new(7);
        cluster
            .first()
            .register_will_on_connect(&meter(), Some(will()), None);
        cluster.settle();
        for other in (1..7).filter(|other| *other != reachable) {
            cluster.cut(other);
            cluster.settle();
        }
        cluster.mark_down(0);
        let (adopter, id) = cluster.take_one_due();
        cluster.0[adopter].wills.published(id);
        cluster.settle();
        assert!(!cluster.0[adopter].wills.has_unfinished_wills());
        for other in (1..7).filter(|other| *other != reachable) {
            cluster.mark_down(other);
        }
        assert_eq!(cluster.take_due(), []);
    }
}

#[test]
fn of_two_nodes_that_adopt_a_will_only_one_may_publish_it() {
    let mut contests = 0;
    for reachable in 1..7 {
        let mut cluster = Cluster::new(7);
        cluster
            .first()
            .register_will_on_connect(&meter(), Some(will()), None);
        cluster.settle();
        for other in (1..7).filter(|other| *other != reachable) {
            cluster.cut(other);
        }
        cluster.settle();
        cluster.mark_down(0);
        let (first, id) = cluster.take_one_due();
        assert!(!cluster.0[first].wills.is_contested(id));
        cluster.settle();
        cluster.mark_down(first);
        let (second, _) = cluster.take_one_due();
        cluster.mark_down(second);
        let mut adopters = Vec::from_iter(cluster.take_due().into_iter().map(|(index, _)| index));
        contests += adopters.len() - 1;
        cluster.settle();
        adopters.retain(|index| !cluster.0[*index].wills.is_contested(id));
        let [winner] = adopters[..] else {
            panic!("{adopters:?} may publish the will");
        };
        cluster.0[winner].wills.published(id);
        cluster.settle();
        assert!(
            cluster
                .0
                .iter()
                .all(|node| !node.wills.has_unfinished_wills())
        );
        cluster.expect_no_backups();
    }
    assert!(contests > 0);
}
