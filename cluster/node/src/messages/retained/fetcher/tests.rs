//! Fetches between two nodes.

use std::sync::Arc;

use dunlin_router::Router;
use dunlin_topic::{TopicFilter, TopicName};

use super::*;
use crate::frames::decode;
use crate::messages::retained::incoming_fetches::IncomingFetches;
use crate::messages::retained::tests::{copy_of, empty_router};
use crate::testing::{MockTransport, cluster_of_version, id};

/// Node 1, and the messages of the nodes that it fetches from.
struct Nodes {
    fetcher: Fetcher,
    own: PageChannel,
    source: PageChannel,
    transport: Arc<MockTransport>,
    now: Instant,
}

impl Nodes {
    fn new(messages: &[RetainedCopy]) -> Self {
        let transport = Arc::new(MockTransport::default());
        let own = PageChannel::new(empty_router(), transport.clone());
        let source = PageChannel::new(empty_router(), transport.clone());
        source.router.apply_retained(messages);
        OnDemand(&own.router).begin();
        let mut nodes = Nodes {
            fetcher: Fetcher::default(),
            own,
            source,
            transport,
            now: Instant::now(),
        };
        nodes.exchange(|_| true);
        nodes
    }

    /// Orders a fetch, and returns whether a reader would have to wait for it.
    fn must_wait(&self, filter: &str) -> bool {
        let filter = TopicFilter::new(filter).unwrap();
        self.own.router.fetch_retained(filter).is_some()
    }

    /// Sends and answers the due requests. Returns the nodes that were asked.
    fn exchange(&mut self, is_complete: impl Fn(NodeId) -> bool) -> Vec<NodeId> {
        let state = cluster_of_version(6);
        self.fetcher.poll(&self.own, &state, id(1), false, self.now);
        let mut asked = Vec::new();
        for (node, frame) in self.transport.take() {
            let Ok(BulkFrame::FetchRetained { number, filters }) = decode(&frame) else {
                panic!("the frame is no request");
            };
            let mut incoming = IncomingFetches::default();
            incoming.add(id(1), number, filters);
            incoming.answer(&self.source, is_complete(node));
            let (_, frame) = self.transport.take().remove(0);
            assert!(frame.len() < 2 * PAGE_BYTES);
            let Ok(BulkFrame::FetchedRetained { response }) = decode(&frame) else {
                panic!("the frame is no response");
            };
            let received = self.fetcher.receive(&self.own, node, response, self.now);
            assert!(received.is_ok());
            asked.push(node);
        }
        asked
    }
}

fn has(router: &Router, topic: &str) -> bool {
    let topic = TopicName::new(topic).unwrap();
    router.retained_message(topic).is_some()
}

#[test]
fn a_large_fetch_takes_several_pages_and_lets_others_pass() {
    let topics = (0..300).map(|number| format!("a/{number}/state"));
    let mut messages = Vec::from_iter(topics.map(|topic| copy_of(&topic, &[0; 1000])));
    messages.extend(["b", "c"].map(|topic| copy_of(topic, b"1")));
    let mut nodes = Nodes::new(&messages);
    assert!(nodes.must_wait("a/+/state") && nodes.must_wait("b"));
    nodes.exchange(|_| true);
    nodes.exchange(|_| true);
    assert!(nodes.must_wait("a/+/state") && !nodes.must_wait("b"));
    while !nodes.exchange(|_| true).is_empty() {}
    assert!(!nodes.must_wait("a/+/state"));
    assert_eq!(nodes.own.router.retained_count_and_bytes().0, 301);
    assert!(!has(&nodes.own.router, "c"));
}

#[test]
fn a_fetched_tombstone_clears_an_outdated_message() {
    let mut nodes = Nodes::new(&[copy_of("a", b"")]);
    nodes.own.router.apply_retained(&[copy_of("a", b"old")]);
    assert!(nodes.must_wait("#"));
    nodes.exchange(|_| true);
    assert!(!has(&nodes.own.router, "a"));
}

#[test]
fn an_incomplete_source_is_replaced() {
    let mut nodes = Nodes::new(&[copy_of("a", b"1")]);
    assert!(nodes.must_wait("a"));
    assert_eq!(nodes.exchange(|node| node == id(2)), [id(3)]);
    assert!(nodes.must_wait("a"));
    assert_eq!(nodes.exchange(|node| node == id(2)), [id(2)]);
    assert!(!nodes.must_wait("a") && has(&nodes.own.router, "a"));
}

#[test]
fn a_full_copy_is_needed_if_no_source_is_complete() {
    let mut nodes = Nodes::new(&[]);
    assert!(nodes.must_wait("a"));
    nodes.exchange(|_| false);
    assert!(!nodes.fetcher.needs_full_copy(nodes.now));
    nodes.now += 2 * STALL_TIMEOUT;
    nodes.exchange(|_| false);
    assert!(nodes.fetcher.needs_full_copy(nodes.now));
}

#[test]
fn a_full_copy_is_needed_even_while_the_next_source_is_asked() {
    let mut nodes = Nodes::new(&[]);
    assert!(nodes.must_wait("a"));
    nodes.exchange(|_| false);
    nodes.now += 2 * STALL_TIMEOUT;
    let state = cluster_of_version(6);
    let fetcher = &mut nodes.fetcher;
    fetcher.poll(&nodes.own, &state, id(1), false, nodes.now);
    assert!(fetcher.jobs.is_empty() && fetcher.needs_full_copy(nodes.now));
}
