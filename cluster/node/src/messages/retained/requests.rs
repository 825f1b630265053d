//! Requests for the retained messages of another node, and their responses.

use std::time::Instant;

use dunlin_meta::{NodeId, StoreId};
use dunlin_router::{OnDemand, RetainedCopy};

use super::comparison::{Comparison, Differences, DigestCache, Window};
use super::pages::PageChannel;
use crate::frames::control::{BulkFrame, RetainedDifferences, RetainedDigests};

/// Topic after which the pass over the topics that start with `$` begins, so that it includes `$` itself. No topic starts
/// with `#`, the only character in between.
pub(super) const BEFORE_SYSTEM_TOPICS: char = '"';

/// Node that retained messages are copied from.
pub(super) struct CopySource {
    pub node: NodeId,
    /// Topic after which the next page starts.
    pub after: String,
    /// Time when the current page was requested.
    pub requested_at: Option<Instant>,
    /// Comparison that waits for the node's response.
    pub comparison: Option<Comparison>,
    /// Whether the node had the messages of all stores when it sent each of its pages.
    pub is_complete: bool,
    /// Unserved stores that the node covered when it sent each of its pages. `None` before the first page.
    pub covered: Option<Vec<StoreId>>,
    /// Whether only the topics that start with `$` are copied.
    pub is_system_pass: bool,
    digest_cache: DigestCache,
}

impl CopySource {
    pub fn new(node: NodeId) -> Self {
        CopySource {
            node,
            after: String::new(),
            requested_at: None,
            comparison: None,
            is_complete: true,
            covered: None,
            is_system_pass: false,
            digest_cache: DigestCache::default(),
        }
    }

    /// Returns a source of the topics that start with `$`.
    pub fn for_system_topics(node: NodeId) -> Self {
        CopySource {
            after: BEFORE_SYSTEM_TOPICS.into(),
            is_system_pass: true,
            ..CopySource::new(node)
        }
    }

    /// Returns the request for the next page.
    pub fn next_request(&mut self, number: u64, channel: &PageChannel) -> BulkFrame {
        let after = self.after.clone();
        let window = channel.window_after(&after);
        let partial = channel.partial_store.map(|store| (store, window.topics()));
        let (comparison, request) = Comparison::start(
            number,
            after,
            window,
            channel.own_store,
            &mut self.digest_cache,
        );
        self.comparison = Some(comparison);
        match partial {
            Some((store, topics)) => BulkFrame::RefreshRetained {
                request,
                store,
                topics,
            },
            None => BulkFrame::CompareRetained { request },
        }
    }
}

/// Request of another node for the next retained messages.
pub(super) enum Request {
    /// Request for the messages that differ.
    Differences(RetainedDigests),
    /// Request of the failover instance of `store` for the messages that differ, as far as it needs them.
    Refresh {
        request: RetainedDigests,
        store: StoreId,
        topics: Vec<String>,
    },
}

impl Request {
    /// Returns the response. `is_complete` says whether this node has the messages of all stores, and `covered`
    /// names the stores whose messages it has from replicas.
    pub fn into_response(
        self,
        channel: &PageChannel,
        is_complete: bool,
        covered: Vec<StoreId>,
    ) -> BulkFrame {
        match self {
            Request::Differences(request) => {
                let window = channel.window_after(&request.after);
                compare(&request, window, channel, is_complete, covered)
            }
            Request::Refresh {
                request,
                store,
                topics,
            } => {
                let mut window = channel.window_after(&request.after);
                window.restrict_to_instance(store, &topics);
                compare(&request, window, channel, is_complete, covered)
            }
        }
    }
}

fn compare(
    request: &RetainedDigests,
    window: Window,
    channel: &PageChannel,
    is_complete: bool,
    covered: Vec<StoreId>,
) -> BulkFrame {
    let differences = Differences::find(request, window, channel.own_store);
    let response = RetainedDifferences {
        number: request.number,
        last: differences.last,
        equal: differences.equal,
        messages: encode_all(&differences.copies, channel),
        is_complete,
        partial_store: channel.partial_store,
        newest_stamp: channel.router.newest_retained_stamp(),
        are_all_needed: OnDemand(&channel.router).are_all_needed(),
        covered,
    };
    BulkFrame::ComparedRetained { response }
}

fn encode_all(copies: &[RetainedCopy], channel: &PageChannel) -> Vec<u8> {
    let mut messages = Vec::new();
    for copy in copies {
        channel.put(copy, &mut messages);
    }
    messages
}
