//! Topics for which a failover instance may have fetched an outdated message (decision 097).
//!
//! An instance can fetch from a node just before an offer corrects that node. It would keep the old message after the
//! tombstones are purged. So it is offered the corrections too, even for topics that it lacked in its comparison.

use std::collections::BTreeMap;

use dunlin_meta::NodeId;
use dunlin_router::{OnDemand, RetainedCopy, Router};
use dunlin_topic::TopicFilter;

use super::offers::Offers;

/// Number of topics that are looked up for an instance before the metadata thread continues with its other work.
const TOPICS_PER_STEP: usize = 1024;

/// Corrections since this node was last marked as ready.
#[derive(Default)]
pub(super) struct Corrections {
    /// Topics in which other nodes were outdated. A pass adds each at most once.
    topics: Vec<Box<str>>,
    /// Failover instances without a full copy, and the number of `topics` that each was offered.
    instances: BTreeMap<NodeId, usize>,
}

impl Corrections {
    pub fn add<'c>(&mut self, copies: impl IntoIterator<Item = &'c RetainedCopy>) {
        let topics = copies.into_iter().map(|copy| copy.message.topic());
        self.topics.extend(topics.map(Box::from));
    }

    pub fn add_instance(&mut self, node: NodeId) {
        self.instances.entry(node).or_default();
    }

    /// Offers the next corrections. It takes the current messages, because an instance may have started after a later change.
    pub fn offer(&mut self, router: &Router, offers: &mut Offers) {
        for (node, offered) in &mut self.instances {
            let end = self.topics.len().min(*offered + TOPICS_PER_STEP);
            for topic in &self.topics[*offered..end] {
                if let Ok(filter) = TopicFilter::new_bounded(topic, usize::MAX) {
                    let (copies, _) = OnDemand(router).find(filter, "", TOPICS_PER_STEP);
                    offers.add(*node, &copies);
                }
            }
            *offered = end;
        }
    }
}
