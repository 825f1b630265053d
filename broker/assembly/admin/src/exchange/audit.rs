//! Copies audit entries between nodes. A node says which entries it has, and gets the others, whoever made them.

use std::io;
use std::time::Duration;

use dunlin_api::audit::EXCHANGE;
use dunlin_api::{Anything, ErrorCode};
use dunlin_audit::store::{Batch, Progress};
use dunlin_cluster_runtime::Cluster;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::timeout;

use super::rounds::{Ask, Data, Exchange, Merged, TIMEOUT};
use super::schedule::Policy;
use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Answer, Reply};
use crate::http::request_body::BodyLimits;
use crate::peers::request::NodeRequest;
use dunlin_audit::AuditTrail;

/// Interval at which a node asks for entries whose announcement it has missed.
pub(super) const INTERVAL: Duration = Duration::from_secs(60);
/// Limits of a request, which has a number for each process whose entries the sender has.
pub const BODY_LIMITS: BodyLimits = BodyLimits {
    values: 100_000,
    ..BodyLimits::LARGE
};

#[derive(Serialize, Deserialize)]
pub struct Request {
    progress: Progress,
    /// ID of the sender, if it has new entries that the receiver should fetch.
    announcer: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Response {
    /// `None` if the asking node lacks nothing.
    batch: Option<Batch>,
}

/// Fetches the entries of the other nodes at the start, and then periodically. Never returns.
pub async fn poll(admin: &Admin) {
    exchange(admin).run(|| INTERVAL).await;
}

/// Makes the reachable nodes fetch this node's new entries.
pub async fn announce(admin: &Admin) {
    exchange(admin).announce().await;
}

/// Fetches the entries that this node lacks. Returns the names of the nodes that may have more.
pub async fn catch_up(admin: &Admin) -> Vec<String> {
    exchange(admin).catch_up().await
}

/// Returns the response for a trail whose files cannot be read.
pub fn unreadable(error: io::Error) -> Reply {
    let what = format!("cannot read the audit trail in data_dir: {error}");
    reply::error(ErrorCode::Unavailable, &what)
}

pub async fn respond(call: &Call, body: Anything) -> Answer<Anything> {
    if !call.caller.is_node {
        return Err(reply::error(
            ErrorCode::Forbidden,
            "only nodes use this route; use GET audit",
        ));
    }
    let request =
        Request::deserialize(body.0).map_err(|error| reply::bad_request(&error.to_string()))?;
    if let Some(node) = &request.announcer {
        let ask = Ask {
            node,
            ..Ask::default()
        };
        exchange(&call.admin).fetch(ask).await;
    }
    let batch = call.admin.audit.next_batch(request.progress);
    let batch = timeout(TIMEOUT, batch)
        .await
        .map_err(io::Error::from)
        .flatten()
        .map_err(unreadable)?;
    let response = Response { batch };
    Ok(Anything(json!(response)))
}

fn exchange(admin: &Admin) -> Exchange<'_, AuditTrail, Cluster> {
    Exchange {
        data: &admin.audit,
        network: &admin.cluster,
    }
}

impl From<Request> for NodeRequest {
    fn from(request: Request) -> Self {
        NodeRequest::from_this_node(EXCHANGE.request().body(&Anything(json!(request))))
    }
}

impl Data for AuditTrail {
    const POLICY: Policy = Policy {
        first_retry: Duration::from_secs(1),
        asks_in_turn: true,
        // Failover instances keep no trail.
        asks_instances: false,
        skipped_states: &["down"],
        sources: 0,
    };
    type Request = Request;
    type Reply = Response;

    async fn request(&self, ask: Ask<'_>) -> Option<Request> {
        let progress = self.with_store(|store| Ok(store.progress()));
        Some(Request {
            progress: progress.await.ok()?,
            announcer: ask.announces.then(|| ask.own_id.to_owned()),
        })
    }

    async fn merge(&self, _: Ask<'_>, response: Response) -> Merged {
        let Some(batch) = response.batch else {
            return Merged::Complete;
        };
        match self.import(batch).await {
            Ok(()) => Merged::Partial,
            Err(_) => Merged::Failed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable() {
        let request = r#"{"progress":{"changes":{"00000000000000aa":9},"tenants":{},"exports":{},"publishes":{},"traffic":{},"failures":{},"anonymous":{}},"announcer":"1"}"#;
        let parsed: Request = serde_json::from_str(request).unwrap();
        assert_eq!(serde_json::to_string(&parsed).unwrap(), request);
        let response = r#"{"batch":{"budget":"changes","entries":[]}}"#;
        let parsed: Response = serde_json::from_str(response).unwrap();
        assert_eq!(serde_json::to_string(&parsed).unwrap(), response);
    }
}
