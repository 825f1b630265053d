//! The copy of retained messages by a starting node.

use dunlin_codec::Qos;
use dunlin_meta::{Member, NodeInfo, Proposal};
use dunlin_router::RetainedCopy;
use dunlin_router::ports::NoStore;
use dunlin_session::{Message, MessageParts, SessionId};
use dunlin_time::Clock;
use dunlin_topic::TopicFilter;

use super::pages::PAGE_TIMEOUT;
use super::*;
use crate::frames::control::RetainedDigests;
use crate::frames::decode;
use crate::testing::{MockTransport, apply_command, cluster_of_version, id};

pub(super) fn empty_router() -> Arc<Router> {
    Router::new(
        Default::default(),
        Clock::start(),
        Arc::new(NoStore),
        Arc::default(),
    )
}

/// Returns a retained message with the stamp 7.
pub(super) fn copy_of(topic: &str, payload: &[u8]) -> RetainedCopy {
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::AtLeastOnce,
        retain: true,
        expires: None,
        topic,
        forwarded: &[],
        provenance: &[],
        payload,
    };
    let message = Message::new(parts, &mut Vec::new());
    message.set_stamp(7);
    message.into()
}

/// Node 1 in a cluster of three.
struct StartingNode {
    sync: RetainedSync,
    transport: Arc<MockTransport>,
    state: ClusterState,
    now: Instant,
    /// The last request of the node, until it is answered.
    request: Option<RetainedDigests>,
}

impl StartingNode {
    fn new() -> Self {
        let transport = Arc::new(MockTransport::default());
        StartingNode {
            sync: RetainedSync::new(empty_router(), transport.clone()),
            transport,
            state: cluster_of_version(6),
            now: Instant::now(),
            request: None,
        }
    }

    /// Lets time pass, and returns the node that is then asked for a page.
    fn request_after(&mut self, time: Duration) -> Option<NodeId> {
        self.now += time;
        let applied = HashMap::from([(id(2), u64::MAX), (id(3), u64::MAX)]);
        self.sync
            .poll(&self.state, id(1), &applied, |_| false, self.now);
        for (node, frame) in self.transport.take() {
            if let Ok(BulkFrame::CompareRetained { request }) = decode(&frame) {
                self.request = Some(request);
                return Some(node);
            }
        }
        None
    }

    fn receive_last_page(&mut self, from: NodeId, is_complete: bool) {
        let request = Request::Differences(self.request.take().unwrap());
        let page = request.into_response(&self.sync.channel, is_complete, Vec::new());
        self.sync.receive(from, page, self.now).unwrap();
    }
}

#[test]
fn only_the_response_to_the_current_comparison_counts() {
    let mut node = StartingNode::new();
    let applied = HashMap::from([(id(2), u64::MAX), (id(3), u64::MAX)]);
    node.sync
        .poll(&node.state, id(1), &applied, |_| false, node.now);
    let (source, frame) = node.transport.take().pop().unwrap();
    let Ok(BulkFrame::CompareRetained { request }) = decode(&frame) else {
        panic!("the node has sent no digests");
    };
    let current = request.number;
    let earlier = RetainedDigests {
        number: current - 1,
        ..request.clone()
    };
    for request in [earlier, request] {
        let is_current = request.number == current;
        let response =
            Request::Differences(request).into_response(&node.sync.channel, true, Vec::new());
        node.sync.receive(source, response, node.now).unwrap();
        assert_eq!(node.sync.copied_nodes.contains(&source), is_current);
        assert_eq!(node.sync.is_complete, is_current);
    }
}

#[test]
fn a_source_without_a_link_is_replaced() {
    let first_choice = StartingNode::new().request_after(Duration::ZERO).unwrap();
    let mut node = StartingNode::new();
    *node.transport.capacity.lock() = Some(0);
    assert_eq!(node.request_after(Duration::ZERO), None);
    *node.transport.capacity.lock() = None;
    assert_ne!(node.request_after(2 * PAGE_TIMEOUT).unwrap(), first_choice);
}

#[test]
fn a_copy_is_repeated_if_its_source_has_dropped_a_message_meanwhile() {
    let mut node = StartingNode::new();
    let source = node.request_after(Duration::ZERO).unwrap();
    node.sync
        .receive(source, BulkFrame::MissedRetained {}, node.now)
        .unwrap();
    node.receive_last_page(source, true);
    let other = node.request_after(Duration::ZERO).unwrap();
    assert!(node.sync.may_serve);
    node.receive_last_page(other, true);
    assert_eq!(node.request_after(Duration::ZERO), Some(source));
    node.receive_last_page(source, true);
    assert_eq!(node.request_after(Duration::ZERO), None);
}

#[test]
fn clients_wait_for_a_missing_store_for_a_limited_time() {
    let mut node = StartingNode::new();
    let &Member { epoch, store, .. } = node.state.member(id(3)).unwrap();
    apply_command(&mut node.state, 3, Command::WantCopies { store, count: 2 });
    apply_command(&mut node.state, 3, Command::Down { node: id(3), epoch });
    assert_eq!(node.request_after(Duration::ZERO), Some(id(2)));
    node.receive_last_page(id(2), false);
    node.request_after(MISSING_STORE_TIMEOUT);
    assert!(!node.sync.may_serve);
    node.request_after(Duration::from_secs(1));
    assert!(node.sync.may_serve);
}

#[test]
fn two_congested_sources_do_not_delay_the_start() {
    let mut node = StartingNode::new();
    for _ in 0..2 {
        let source = node.request_after(Duration::ZERO).unwrap();
        for other in [id(2), id(3)] {
            node.sync
                .receive(other, BulkFrame::MissedRetained {}, node.now)
                .unwrap();
        }
        node.receive_last_page(source, true);
    }
    node.request_after(Duration::ZERO);
    assert!(node.sync.may_serve);
    assert!(node.request_after(Duration::ZERO).is_some());
}

#[test]
fn a_stalled_copy_is_not_passed_on_as_complete() {
    let mut node = StartingNode::new();
    node.request_after(Duration::ZERO);
    node.request_after(2 * MISSING_STORE_TIMEOUT);
    assert!(node.sync.may_serve);
    assert!(!node.sync.is_complete);
}

#[test]
fn a_copy_that_was_left_unfinished_does_not_hide_a_later_drop() {
    let mut node = StartingNode::new();
    let source = node.request_after(Duration::ZERO).unwrap();
    let store = node.state.member(id(1)).unwrap().store;
    let state = RetainedState::Ready;
    apply_command(&mut node.state, 1, Command::Retained { store, state });
    node.request_after(Duration::ZERO);
    node.sync
        .receive(source, BulkFrame::MissedRetained {}, node.now)
        .unwrap();
    node.request_after(Duration::ZERO);
    assert_eq!(node.sync.proposed_state, Some(RetainedState::Loading));
}

/// Marks node 3 as down. Node 2 has the replica of its store, which is returned.
fn lose_third_node(state: &mut ClusterState) -> StoreId {
    let &Member { epoch, store, .. } = state.member(id(3)).unwrap();
    apply_command(state, 3, Command::WantCopies { store, count: 2 });
    let assign = Command::AssignStore {
        store,
        incarnation: state.store(store).unwrap().incarnation,
        owner: id(3),
        follower: Some(id(2)),
    };
    apply_command(state, 3, assign);
    apply_command(state, 2, Command::Down { node: id(3), epoch });
    store
}

/// Node 3 is down, and node 1 and the failover instance 4 with its store are starting. Node 2 has all messages.
struct Cluster {
    state: ClusterState,
    nodes: BTreeMap<NodeId, (RetainedSync, Arc<MockTransport>)>,
    now: Instant,
}

impl Cluster {
    fn new(messages: &[RetainedCopy]) -> Self {
        let mut state = cluster_of_version(6);
        let store = lose_third_node(&mut state);
        let node = NodeInfo {
            id: id(4),
            name: "n3 beside n2".into(),
            ..state.member(id(3)).unwrap().node.clone()
        };
        let failover = Command::StartFailover {
            node: node.clone(),
            store,
            parent: id(2),
        };
        apply_command(&mut state, 2, failover);
        let up = Proposal::Up {
            node,
            previous_epoch: state.member(id(4)).unwrap().epoch,
            process: 4,
        };
        assert!(state.apply(state.last_applied() + 1, up).is_ok());
        let ready = Command::Retained {
            store: state.member(id(2)).unwrap().store,
            state: RetainedState::Ready,
        };
        apply_command(&mut state, 2, ready);
        let mut cluster = Cluster::with_state(state);
        cluster.sync(2).router.apply_retained(messages);
        cluster.step(&[2]);
        cluster
    }

    fn with_state(state: ClusterState) -> Self {
        let nodes = [1, 2, 4].map(|number| {
            let transport = Arc::new(MockTransport::default());
            let sync = RetainedSync::new(empty_router(), transport.clone());
            (id(number), (sync, transport))
        });
        Cluster {
            state,
            nodes: nodes.into(),
            now: Instant::now(),
        }
    }

    fn sync(&self, number: u64) -> &RetainedSync {
        &self.nodes[&id(number)].0
    }

    fn topics(&self, number: u64) -> Vec<String> {
        let copies = self.sync(number).router.retained_after("", usize::MAX);
        Vec::from_iter(copies.iter().map(|copy| copy.message.topic().to_owned()))
    }

    /// Polls the nodes in this order, and delivers their frames.
    fn step(&mut self, numbers: &[u64]) {
        let applied = HashMap::from([1, 2, 4].map(|number| (id(number), u64::MAX)));
        for &number in numbers {
            let (sync, transport) = self.nodes.get_mut(&id(number)).unwrap();
            let command = sync.poll(&self.state, id(number), &applied, |_| false, self.now);
            let frames = transport.take();
            if let Some(command) = command {
                apply_command(&mut self.state, number, command);
            }
            for (to, frame) in frames {
                let (sync, _) = self.nodes.get_mut(&to).unwrap();
                let frame = decode(&frame).unwrap();
                sync.receive(id(number), frame, self.now).unwrap();
            }
        }
    }

    fn settle(&mut self) {
        for _ in 0..20 {
            self.step(&[1, 2, 4]);
        }
    }
}

#[test]
fn a_node_serves_once_it_has_the_system_topics() {
    let messages = ["$SYS/clients/a/state", "/a"].map(|topic| copy_of(topic, b"1"));
    let mut cluster = Cluster::new(&messages);
    cluster.step(&[1, 2, 1]);
    assert!(cluster.sync(1).may_serve && cluster.sync(1).router.may_lack_retained());
    assert_eq!(cluster.topics(1), ["$SYS/clients/a/state"]);
    cluster.settle();
    assert!(!cluster.sync(1).router.may_lack_retained());
    assert_eq!(cluster.topics(1), cluster.topics(2));
}

#[test]
fn the_system_topics_include_the_topic_of_a_single_dollar_sign() {
    // Each large message has a page of its own.
    let large = vec![1; 200_000];
    let messages = ["\"a", "$", "$a"].map(|topic| copy_of(topic, &large));
    let mut cluster = Cluster::new(&messages);
    for _ in 0..3 {
        assert!(!cluster.sync(1).may_serve);
        cluster.step(&[1, 2]);
    }
    cluster.step(&[1]);
    assert!(cluster.sync(1).may_serve);
    assert_eq!(cluster.topics(1), cluster.topics(2));
}

#[test]
fn readers_keep_fetching_while_the_copy_is_stalled() {
    let mut cluster = Cluster::new(&[copy_of("a", b"1")]);
    cluster.step(&[1, 2, 1]);
    cluster.now += 2 * MISSING_STORE_TIMEOUT;
    cluster.step(&[1]);
    assert!(cluster.sync(1).has_copied && cluster.sync(1).router.may_lack_retained());
    cluster.settle();
    assert!(!cluster.sync(1).router.may_lack_retained());
}

#[test]
fn an_instance_updates_and_offers_its_messages_and_fetches_the_others() {
    let messages = ["$a", "fetched", "held", "other"].map(|topic| copy_of(topic, b"2"));
    let mut cluster = Cluster::new(&messages);
    let own = ["held", "own"].map(|topic| copy_of(topic, b"1"));
    own[0].message.set_stamp(6);
    let instance = cluster.sync(4).router.clone();
    instance.apply_retained(&own);
    cluster.settle();
    assert!(cluster.sync(4).may_serve);
    for (_, store) in cluster.state.stores() {
        assert_eq!(store.retained, RetainedState::Ready);
    }
    assert_eq!(cluster.topics(4), ["$a", "held", "own"]);
    assert_eq!(instance.retained_after("$a", 0)[0].message.payload(), b"2");
    for node in [1, 2] {
        assert_eq!(
            cluster.topics(node),
            ["$a", "fetched", "held", "other", "own"]
        );
    }

    let filter = TopicFilter::new("fetched").unwrap();
    assert!(instance.fetch_retained(filter).is_some());
    cluster.settle();
    assert_eq!(cluster.topics(4), ["$a", "fetched", "held", "own"]);
}

#[test]
fn an_instance_gets_a_tombstone_that_its_source_lacked() {
    let mut cluster = Cluster::new(&["cleared", "other"].map(|topic| copy_of(topic, b"1")));
    for node in [1, 2, 4] {
        // From now on, the routers compare stamps.
        cluster.sync(node).router.purge_retained_tombstones(0);
    }
    let tombstone = copy_of("cleared", b"");
    tombstone.message.set_stamp(8);
    cluster.sync(1).router.apply_retained(&[tombstone]);
    cluster.settle();
    assert_eq!(cluster.topics(4), ["cleared"]);
    let late_response = [copy_of("cleared", b"1")];
    let instance = &cluster.sync(4).router;
    assert!(instance.apply_retained(&late_response).is_empty());
}

#[test]
fn messages_fetched_from_a_compared_node_are_not_offered() {
    let mut cluster = Cluster::new(&[copy_of("a", b"1")]);
    // Node 1 doesn't answer, so the instance keeps comparing with it.
    for _ in 0..5 {
        cluster.step(&[4, 2]);
    }
    let instance = cluster.sync(4).router.clone();
    let filter = TopicFilter::new("a").unwrap();
    assert!(instance.fetch_retained(filter).is_some());
    cluster.step(&[4, 2]);
    assert_eq!(cluster.topics(4), ["a"]);
    assert!(cluster.sync(4).offers.is_empty());
}

#[test]
fn an_instance_copies_everything_if_a_reader_cannot_fetch() {
    let messages = ["a", "site/$sparkplug/certificates/a"].map(|topic| copy_of(topic, b"1"));
    let mut cluster = Cluster::new(&messages);
    cluster.settle();
    assert!(!cluster.sync(4).router.may_lack_retained());
    assert_eq!(cluster.topics(4), cluster.topics(2));
}

#[test]
fn the_replica_of_a_missing_store_ends_the_wait_of_all_nodes() {
    let mut state = cluster_of_version(6);
    lose_third_node(&mut state);
    let mut cluster = Cluster::with_state(state);
    cluster.settle();
    assert!(!cluster.sync(1).may_serve && !cluster.sync(2).may_serve);
    assert_eq!(cluster.sync(1).awaited_replicas(&cluster.state, id(1)), []);
    let replica = cluster.sync(2).awaited_replicas(&cluster.state, id(2))[0];
    let messages = ["$SYS/retained/stamp-floor", "a"].map(|topic| copy_of(topic, b"1").message);
    let (follower, _) = cluster.nodes.get_mut(&id(2)).unwrap();
    follower.add_replica(replica, messages.into());
    cluster.settle();
    for node in [1, 2] {
        assert!(cluster.sync(node).may_serve);
        assert_eq!(cluster.topics(node), ["a"]);
    }
}

#[test]
fn a_message_that_reached_only_one_node_is_spread_when_it_is_adopted() {
    let mut state = cluster_of_version(6);
    let lost = lose_third_node(&mut state);
    for node in [1, 2] {
        let ready = Command::Retained {
            store: state.member(id(node)).unwrap().store,
            state: RetainedState::Ready,
        };
        apply_command(&mut state, node, ready);
    }
    let mut cluster = Cluster::with_state(state);
    cluster.settle();
    let last = RetainedCopy {
        stored_in: Some(lost.into()),
        ..copy_of("a", b"1")
    };
    cluster.sync(2).router.apply_retained(&[last]);
    cluster.settle();
    assert!(cluster.topics(1).is_empty());
    cluster.now += Duration::from_secs(60);
    cluster.settle();
    assert_eq!(cluster.topics(1), ["a"]);
}
