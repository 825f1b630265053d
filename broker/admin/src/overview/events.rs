//! `events`: stream of changes of the whole broker.

use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

use hyper::StatusCode;
use serde_json::Value;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::Instant;

use super::collect::collect;
use super::merge::{SAMPLED_FIELDS, merge};
use crate::call::Call;
use crate::context::Admin;
use crate::http::caller::Caller;
use crate::http::parameter::NODE;
use crate::http::reply::Reply;
use crate::http::stream;
use crate::peers::events::{self, NodeEvent};
use crate::peers::replies::NodeReply;
use crate::peers::request::NodeRequest;
use crate::route::Route;

pub const ROUTES: &[Route] = &[Route::get(
    "events",
    "Stream of statistics, changes and dropped messages",
    |call| Box::pin(async move { stream_events(&call) }),
)
.with_parameters(&[NODE])];

/// Maximum age of another node's statistics. Older ones are left out when the statistics of all nodes are summed.
const MAX_AGE: Duration = Duration::from_secs(5);

/// Time within which every node sends its statistics at least once.
const FIRST_ROUND: Duration = Duration::from_millis(1_200);

fn stream_events(call: &Call) -> Reply {
    let reader = Reader {
        admin: call.admin.clone(),
        caller: call.caller.clone(),
        is_single_node: call.caller.is_node || call.text("node").is_some(),
        figures: HashMap::new(),
    };
    stream::from_task(|sender| reader.read(sender))
}

/// State of an open event stream (`GET events`), which covers this node or all nodes.
struct Reader {
    admin: Rc<Admin>,
    caller: Caller,
    is_single_node: bool,
    /// Latest statistics of each other node, with their time of arrival.
    figures: HashMap<String, (Instant, Value)>,
}

impl Reader {
    async fn read(mut self, sender: stream::Sender) {
        let mut own_events = self.admin.live_stats.subscribe();
        // Other nodes only use the statistics, and long client IDs could make an overview too large for them.
        let wants_overview = !self.caller.is_node;
        if wants_overview {
            let own = collect(&self.admin).await;
            sender.send("overview", &self.overview(own).await).await;
        }
        let mut others = if self.is_single_node {
            None
        } else {
            let request = self.request("events");
            Some(events::subscribe(request, &self.admin.cluster).await)
        };
        // Sums are only sent after all nodes had time to send their statistics. Otherwise, the number of clients would
        // seem to drop for a moment.
        let waits = others.is_some() && self.admin.cluster.has_live_peers();
        let complete = Instant::now() + if waits { FIRST_ROUND } else { Duration::ZERO };
        loop {
            let others = async { others.as_mut()?.recv().await };
            tokio::select! {
                event = own_events.recv() => match event {
                    Ok(("figures", _)) if Instant::now() < complete => {}
                    Ok(("figures", own)) => sender.send("figures", &self.sum(&own)).await,
                    Ok(("overview", _)) if !wants_overview => {}
                    Ok(("overview", own)) => {
                        let whole = self.overview(Value::clone(&own)).await;
                        sender.send("overview", &whole).await;
                    }
                    Ok((event, data)) => sender.send(event, &data).await,
                    // The client of this stream reads too slowly. It loses the oldest events and continues with newer
                    // ones.
                    Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return,
                },
                Some(NodeEvent { node, event, data }) = others => match event.as_str() {
                    "figures" => drop(self.figures.insert(node, (Instant::now(), data))),
                    "drop" => sender.send("drop", &data).await,
                    _ => {}
                },
            }
        }
    }

    fn request(&self, path: &str) -> NodeRequest {
        NodeRequest::get(&self.caller, format!("/api/v1/{path}"))
    }

    async fn overview(&self, own: Value) -> Value {
        if self.is_single_node {
            return own;
        }
        let (mut given, missing) = self
            .request("overview")
            .send_to_all(&self.admin.cluster)
            .await;
        let own = NodeReply {
            node: self.admin.name.clone(),
            status: StatusCode::OK,
            value: own,
        };
        given.insert(0, own);
        merge(given, missing)
    }

    fn sum(&self, own: &Value) -> Value {
        let mut sum = own.clone();
        let fresh = self
            .figures
            .values()
            .filter(|(at, _)| at.elapsed() < MAX_AGE);
        for (_, other) in fresh {
            for (name, merge) in SAMPLED_FIELDS {
                merge(&mut sum[name], &other[name]);
            }
        }
        sum
    }
}
