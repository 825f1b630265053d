//! `events`: stream of changes of the whole broker.

use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use dunlin_api::overview::{BrokerEvent, EVENTS, SHOW, Sample, Summary};
use tokio::sync::broadcast::error::RecvError;
use tokio::time::Instant;

use super::merge::{max_delivery_time, merge};
use super::summary::collect;
use crate::call::Call;
use crate::context::Admin;
use crate::http::guard::Caller;
use crate::http::reply::Answer;
use crate::http::stream::{self, Sender, Stream};
use crate::peers::events::{self, Received};
use crate::peers::replies::NodeReplies;
use crate::peers::request::NodeRequest;

/// Maximum age of another node's statistics. Older ones are left out when the statistics of all nodes are summed.
const MAX_AGE: Duration = Duration::from_secs(5);

/// Time within which every node sends its statistics at least once.
const FIRST_SAMPLES_WAIT: Duration = Duration::from_millis(1_200);

pub async fn stream_events(call: &Call) -> Answer<Stream<BrokerEvent>> {
    let reader = Reader {
        admin: call.admin.clone(),
        caller: call.caller.clone(),
        is_single_node: call.caller.is_node || call.text("node").is_some(),
        figures: HashMap::new(),
    };
    Ok(stream::from_task(async |sender| reader.read(sender).await))
}

/// State of an open event stream (`GET events`), which covers this node or all nodes.
struct Reader {
    admin: Rc<Admin>,
    caller: Caller,
    is_single_node: bool,
    /// Latest statistics of each other node, with their time of arrival.
    figures: HashMap<String, (Instant, Sample)>,
}

impl Reader {
    async fn read(mut self, sender: Sender<BrokerEvent>) {
        let mut own_events = self.admin.live_stats.subscribe();
        // Only dashboards get the full overview. Another node that subscribes only needs the per-second statistics, and
        // an overview with long client IDs could exceed the size limit of events between nodes.
        let wants_overview = !self.caller.is_node;
        if wants_overview {
            let own = collect(&self.admin).await;
            sender.send(&self.overview(own).await).await;
        }
        let mut others = if self.is_single_node {
            None
        } else {
            let request = NodeRequest::on_behalf_of(&self.caller, EVENTS);
            Some(events::subscribe(request, &self.admin.cluster).await)
        };
        // Sums are only sent after all nodes had time to send their statistics. Otherwise, the number of clients would
        // seem to drop for a moment.
        let waits = others.is_some() && self.admin.cluster.has_live_peers();
        let complete = Instant::now()
            + if waits {
                FIRST_SAMPLES_WAIT
            } else {
                Duration::ZERO
            };
        loop {
            let others = async { others.as_mut()?.recv().await };
            tokio::select! {
                event = own_events.recv() => match event.as_deref() {
                    Ok(BrokerEvent::Figures(_)) if Instant::now() < complete => {}
                    Ok(BrokerEvent::Figures(own)) => sender.send(&self.sum(*own)).await,
                    Ok(BrokerEvent::Overview(_)) if !wants_overview => {}
                    Ok(BrokerEvent::Overview(own)) => sender.send(&self.overview(Summary::clone(own)).await).await,
                    Ok(event) => sender.send(event).await,
                    // The client of this stream reads too slowly. It loses the oldest events and continues with newer
                    // ones.
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return,
                },
                Some((node, event)) = others => match event {
                    Received::Event(BrokerEvent::Figures(sample)) => drop(self.figures.insert(node, (Instant::now(), sample))),
                    Received::Event(event @ BrokerEvent::Drop(_)) => sender.send(&event).await,
                    // The next overview names the nodes that are missing.
                    Received::Event(BrokerEvent::Overview(_)) | Received::Opened | Received::Lost => {}
                },
            }
        }
    }

    async fn overview(&self, mut own: Summary) -> BrokerEvent {
        if !self.is_single_node {
            let request = NodeRequest::on_behalf_of(&self.caller, SHOW);
            let (replies, missing) = request.send_to_all(&self.admin.cluster).await;
            let others = NodeReplies {
                replies,
                missing,
                limit: 0,
            };
            let (parts, missing) = others.parts_or_missing::<Summary>();
            merge(&mut own, parts.into_iter(), missing);
        }
        BrokerEvent::Overview(Box::new(own))
    }

    fn sum(&self, mut sum: Sample) -> BrokerEvent {
        let others = self.figures.values();
        for (_, other) in others.filter(|(at, _)| at.elapsed() < MAX_AGE) {
            sum.r#in += other.r#in;
            sum.out += other.out;
            sum.clients += other.clients;
            sum.p50_ms = max_delivery_time(sum.p50_ms, other.p50_ms);
            sum.p99_ms = max_delivery_time(sum.p99_ms, other.p99_ms);
        }
        BrokerEvent::Figures(sum)
    }
}
