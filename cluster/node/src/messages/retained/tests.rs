//! The copy of retained messages by a starting node.

use dunlin_meta::Member;
use dunlin_router::ports::NoStore;
use dunlin_time::Clock;

use super::*;
use crate::frames::control::RetainedDigests;
use crate::frames::decode;
use crate::testing::{MockTransport, apply_command, cluster_of_version, id};

/// Node 1 in a cluster of three.
struct StartingNode {
    sync: RetainedSync,
    transport: Arc<MockTransport>,
    state: ClusterState,
    now: Instant,
}

impl StartingNode {
    fn new() -> Self {
        let transport = Arc::new(MockTransport::default());
        let router = Router::new(
            Default::default(),
            Clock::start(),
            Arc::new(NoStore),
            Arc::default(),
        );
        StartingNode {
            sync: RetainedSync::new(router, transport.clone()),
            transport,
            state: cluster_of_version(5),
            now: Instant::now(),
        }
    }

    /// Lets time pass, and returns the node that is then asked for a page.
    fn request_after(&mut self, time: Duration) -> Option<NodeId> {
        self.now += time;
        let applied = HashMap::from([(id(2), u64::MAX), (id(3), u64::MAX)]);
        self.sync
            .poll(&self.state, id(1), &applied, |_| false, self.now);
        let mut frames = self.transport.take().into_iter();
        let request = frames
            .find(|(_, frame)| matches!(decode(frame), Ok(BulkFrame::RequestRetained { .. })));
        request.map(|(node, _)| node)
    }

    fn receive_last_page(&mut self, from: NodeId, is_complete: bool) {
        let page = BulkFrame::RetainedPage {
            after: String::new(),
            messages: Vec::new(),
            is_complete,
        };
        self.sync.receive(from, page, self.now).unwrap();
    }
}

#[test]
fn only_the_response_to_the_current_comparison_counts() {
    let mut node = StartingNode::new();
    node.state = cluster_of_version(6);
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
        let response = Request::Differences(request).into_response(&node.sync.channel, true);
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
