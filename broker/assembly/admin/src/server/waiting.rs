//! The part of the API with which operators remove a lost node that a starting node waits for.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use dunlin_api::ErrorCode;
use dunlin_api::audit::AuditEntry;
use dunlin_api::cluster::{REMOVE, STATUS};
use dunlin_audit::entry::{self, CHANGE};
use dunlin_cluster_runtime::WaitRequest;
use hyper::body::Incoming;
use hyper::{Method, Request};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::startup::Startup;
use crate::api::dispatch;
use crate::audit::requests::AuditedRequest;
use crate::http::guard::{self, Caller};
use crate::http::reply::{self, Reply};

/// Time limit for a request to a waiting node. Longer than the time limit for removing a node, so that the caller gets
/// the more specific error of the removal.
const TIMEOUT: Duration = Duration::from_secs(25);
/// Interval at which an audit entry checks whether the broker has started.
const START_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Handles a request for the cluster status or for the removal of a node, while this node waits for the copy of a
/// store. Returns `None` for other requests, and if this node isn't waiting.
pub async fn handle(
    startup: &Rc<Startup>,
    request: &Request<Incoming>,
    address: SocketAddr,
) -> Option<Reply> {
    if !startup.awaits_copy() {
        return None;
    }
    let path = request.uri().path().strip_prefix("/api/v1/")?;
    let (route, arguments) = dispatch::find(request.method(), path).ok()?;
    let question = match arguments.into_iter().next() {
        None if route.contract.is(STATUS) => WaitRequest::Status,
        // Only accept a removal without query parameters. With `?background=true`, the removed node's sessions would be
        // copied to other nodes first, which a node that is still starting cannot coordinate.
        Some((_, member)) if route.contract.is(REMOVE) && request.uri().query().is_none() => {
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
    if let Err(refusal) = route.check_role(&caller) {
        return Some(refusal);
    }
    let reply = match timeout(TIMEOUT, startup.ask_member(question)).await {
        Ok(answer) => match answer? {
            Ok(body) => reply::json(&body),
            Err(error) => reply::conflict(&error.to_string()),
        },
        Err(_) => reply::error(
            ErrorCode::Unconfirmed,
            "the cluster has not responded in time, see `dunlin cluster status`",
        ),
    };
    if request.method() == Method::POST {
        let status = reply.status();
        let audited = AuditedRequest {
            caller: &caller,
            route,
            path,
            parameters: Vec::new(),
            body: Bytes::new(),
        };
        audited.log(status);
        // Failed attempts are only logged, because nothing would bound their number.
        if !status.is_client_error() {
            let entry = entry::new(
                CHANGE,
                Some(caller.for_audit()),
                &format!("POST {path}"),
                status,
                "",
            );
            spawn_local(record_after_start(startup.clone(), entry));
        }
    }
    Some(reply)
}

/// Adds an entry to the audit trail, which exists once the broker has started.
async fn record_after_start(startup: Rc<Startup>, entry: AuditEntry) {
    loop {
        if let Ok(admin) = startup.admin() {
            admin.audit.record(entry);
            return;
        }
        sleep(START_CHECK_INTERVAL).await;
    }
}
