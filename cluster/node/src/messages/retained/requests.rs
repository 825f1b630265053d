//! Requests for the retained messages of another node, and their responses.

use std::time::Instant;

use dunlin_meta::NodeId;
use dunlin_router::RetainedCopy;

use super::comparison::{Comparison, Differences, DigestCache};
use super::pages::{PAGE_BYTES, PageChannel};
use crate::frames::control::{BulkFrame, RetainedDifferences, RetainedDigests};

/// Cluster version from which nodes compare digests instead of copying all messages.
const DIGESTS_VERSION: u16 = 6;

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
            digest_cache: DigestCache::default(),
        }
    }

    /// Returns the request for the next page, in the format of the cluster version `version`.
    pub fn next_request(&mut self, number: u64, version: u16, channel: &PageChannel) -> BulkFrame {
        let after = self.after.clone();
        if version < DIGESTS_VERSION {
            return BulkFrame::RequestRetained { after };
        }
        let window = channel.window_after(&after);
        let (comparison, request) = Comparison::start(
            number,
            after,
            window,
            channel.own_store,
            &mut self.digest_cache,
        );
        self.comparison = Some(comparison);
        BulkFrame::CompareRetained { request }
    }
}

/// Request of another node for the next retained messages.
pub(super) enum Request {
    /// Request for all messages of a page, as used in cluster version 5.
    Page { after: String },
    /// Request for the messages that differ.
    Differences(RetainedDigests),
}

impl Request {
    /// Returns the response. `is_complete` says whether this node has the messages of all stores.
    pub fn into_response(self, channel: &PageChannel, is_complete: bool) -> BulkFrame {
        match self {
            Request::Page { after } => {
                let copies = channel.router.retained_after(&after, PAGE_BYTES);
                BulkFrame::RetainedPage {
                    after,
                    messages: encode_all(&copies, channel),
                    is_complete,
                }
            }
            Request::Differences(request) => {
                let window = channel.window_after(&request.after);
                let differences = Differences::find(&request, window, channel.own_store);
                let response = RetainedDifferences {
                    number: request.number,
                    last: differences.last,
                    equal: differences.equal,
                    messages: encode_all(&differences.copies, channel),
                    is_complete,
                };
                BulkFrame::ComparedRetained { response }
            }
        }
    }
}

fn encode_all(copies: &[RetainedCopy], channel: &PageChannel) -> Vec<u8> {
    let mut messages = Vec::new();
    for copy in copies {
        channel.put(copy, &mut messages);
    }
    messages
}
