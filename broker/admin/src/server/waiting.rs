//! The part of the API with which operators remove a lost node that a starting node waits for.

use std::net::SocketAddr;
use std::time::Duration;

use dunlin_membership::WaitRequest;
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use tokio::time::timeout;

use super::startup::Startup;
use crate::api::dispatch;
use crate::http::guard::{self, Caller};
use crate::http::reply::{self, Reply};

/// Time limit for a request to a waiting node. Longer than the time limit for removing a node, so that the caller gets
/// the more specific error of the removal.
const TIMEOUT: Duration = Duration::from_secs(25);

/// Handles a request for the cluster status or for the removal of a node, while this node waits for a replica of its
/// store. Returns `None` for other requests, and if this node isn't waiting.
pub async fn handle(
    startup: &Startup,
    request: &Request<Incoming>,
    address: SocketAddr,
) -> Option<Reply> {
    if !startup.awaits_copy() {
        return None;
    }
    let path = request.uri().path().strip_prefix("/api/v1/")?;
    let (route, arguments) = dispatch::find(request.method(), path).ok()?;
    let question = match (route.path, arguments.into_iter().next()) {
        ("cluster", None) => WaitRequest::Status,
        // Only accept a removal without query parameters. With `?background=true`, the removed node's sessions would be
        // copied to other nodes first, which a node that is still starting cannot coordinate.
        ("cluster/remove/{member}", Some((_, member))) if request.uri().query().is_none() => {
            WaitRequest::Remove(member)
        }
        _ => return None,
    };
    let tokens = startup.tokens_accepted_during_startup();
    let caller = match guard::check(request.method(), request.headers(), &tokens) {
        Ok(caller) => Caller {
            address: Some(address),
            ..caller
        },
        Err(refusal) => return Some(refusal.reply()),
    };
    if let Err(refusal) = dispatch::check_role(&caller, route) {
        return Some(refusal);
    }
    let reply = match timeout(TIMEOUT, startup.ask_member(question)).await {
        Ok(answer) => match answer? {
            Ok(body) => reply::json(&body),
            Err(error) => reply::conflict(&error),
        },
        Err(_) => reply::error(
            StatusCode::GATEWAY_TIMEOUT,
            "the cluster has not responded in time, see `dunlin cluster status`",
        ),
    };
    if request.method() == Method::POST {
        dispatch::log(&caller, &format!("POST {path}"), None, reply.status());
    }
    Some(reply)
}
