//! Answers the requests of other nodes for the retained messages that match topic filters (decision 097).

use std::collections::{BTreeMap, VecDeque};

use dunlin_meta::NodeId;
use dunlin_router::OnDemand;
use dunlin_topic::TopicFilter;

use super::fetcher::{MAX_FILTERS, MAX_REQUESTS};
use super::pages::{PAGE_BYTES, PageChannel};
use crate::frames::control::{BulkFrame, RetainedMatches};

/// Number of topics that the source visits while it locks its retained messages.
const TOPICS_PER_STEP: usize = 64;
/// Number of topics after which the source ends a response, even if few have matched.
const TOPICS_PER_RESPONSE: usize = 4096;

/// Unanswered requests of other nodes, at most [`MAX_REQUESTS`] of each.
#[derive(Default)]
pub(super) struct IncomingFetches(BTreeMap<NodeId, VecDeque<IncomingFetch>>);

struct IncomingFetch {
    number: u64,
    filters: Vec<(String, String)>,
}

impl IncomingFetches {
    pub fn add(&mut self, node: NodeId, number: u64, filters: Vec<(String, String)>) {
        let requests = self.0.entry(node).or_default();
        // The node has given up its oldest request.
        if requests.len() == MAX_REQUESTS {
            requests.pop_front();
        }
        requests.push_back(IncomingFetch { number, filters });
    }

    /// Answers all requests. `is_complete` says whether this node has the messages of all stores.
    pub fn answer(&mut self, channel: &PageChannel, is_complete: bool) {
        for (node, requests) in std::mem::take(&mut self.0) {
            for IncomingFetch { number, filters } in requests {
                let mut response = RetainedMatches {
                    number,
                    finished: 0,
                    next: None,
                    messages: Vec::new(),
                    is_complete,
                    are_all_needed: OnDemand(&channel.router).are_all_needed(),
                };
                if is_complete {
                    add_matches(channel, filters, &mut response);
                }
                channel.send(node, &BulkFrame::FetchedRetained { response });
            }
        }
    }
}

/// Adds the messages that match the filters to a response, until it is full.
fn add_matches(
    channel: &PageChannel,
    filters: Vec<(String, String)>,
    response: &mut RetainedMatches,
) {
    let mut visited = 0;
    for (filter, from) in filters.into_iter().take(MAX_FILTERS) {
        // An invalid filter matches nothing.
        if let Ok(filter) = TopicFilter::new_bounded(&filter, usize::MAX) {
            let mut next = Some(from);
            while let Some(from) = next {
                if visited >= TOPICS_PER_RESPONSE || response.messages.len() >= PAGE_BYTES {
                    response.next = Some(from);
                    return;
                }
                let (copies, rest) = OnDemand(&channel.router).find(filter, &from, TOPICS_PER_STEP);
                visited += rest.as_ref().map_or(copies.len() + 1, |_| TOPICS_PER_STEP);
                next = rest;
                for copy in &copies {
                    if response.messages.len() >= PAGE_BYTES {
                        next = Some(copy.message.topic().to_owned());
                        break;
                    }
                    channel.put(copy, &mut response.messages);
                }
            }
        }
        response.finished += 1;
    }
}
