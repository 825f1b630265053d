//! The part of the API with which operators remove a lost node that a starting node waits for.

use std::net::SocketAddr;
use std::time::Duration;

use dunlin_subsystems::cluster::WaitRequest;
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use tokio::time::timeout;

use super::startup::Startup;
use crate::api::dispatch;
use crate::http::guard::{self, Caller, Refusal};
use crate::http::reply::{self, Reply};

/// Time limit for a removal, which waits for the leases of the lost node's failover instances.
const TIMEOUT: Duration = Duration::from_secs(25);

/// Handles a request for the state of the cluster or for a removal. Returns `None` for other requests, and if this node
/// doesn't wait for a copy of its store.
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
        ("cluster/remove/{member}", Some((_, member))) => WaitRequest::Remove(member),
        _ => return None,
    };
    let caller = match guard::check(request.method(), request.headers(), startup.tokens()) {
        // A broker that other machines can reach only creates its token at the end of its start.
        Ok(caller) if caller.name.is_none() && !address.ip().to_canonical().is_loopback() => {
            return Some(Refusal::Token.reply());
        }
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
