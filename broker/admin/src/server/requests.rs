//! Distributes the HTTP requests on the admin address.

use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;

use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::{Method, Request, StatusCode};
use tokio::sync::SetOnce;

use super::startup::Startup;
use super::{health, mqtt, waiting};
use crate::api::dispatch;
use crate::context::Admin;
use crate::http::body::Body;
use crate::http::guard::{self, Caller};
use crate::http::reply::{self, Reply};
use crate::metrics::exposition;
use crate::page;

/// State shared by all HTTP requests on a connection to the admin address.
pub struct ConnectionContext {
    pub address: SocketAddr,
    pub startup: Rc<Startup>,
    /// Whether any request on the connection was authenticated.
    pub is_authenticated: Rc<Cell<bool>>,
    /// Caller that reads an event stream on the connection, once there is one.
    pub stream_reader: SetOnce<(Rc<Admin>, Caller)>,
}

impl ConnectionContext {
    /// Waits until the connection has an event stream whose reader has lost its access.
    pub async fn wait_for_revocation(&self) {
        let (admin, caller) = self.stream_reader.wait().await;
        admin.tokens.wait_for_revocation(caller).await;
    }
}

/// Handles a request on the admin address.
pub async fn handle(context: &ConnectionContext, request: Request<Incoming>) -> Reply {
    let (startup, address) = (&context.startup, context.address);
    let path = request.uri().path().to_owned();
    if let Some(health) = health::handle(startup, &path) {
        return health;
    }
    if let Some(page) = page::handle(request.method(), &path) {
        return page;
    }
    let admin = match startup.admin() {
        Ok(admin) => admin,
        Err(starting) => {
            if request.method() == Method::GET
                && path == "/metrics"
                && let Some(metrics) = startup.metrics(request.headers()).await
            {
                return metrics;
            }
            if let Some(reply) = waiting::handle(startup, &request, address).await {
                return reply;
            }
            return reply::text(StatusCode::SERVICE_UNAVAILABLE, &starting);
        }
    };
    if path == mqtt::PATH {
        return mqtt::handle(admin, request, address);
    }
    let checked = guard::check(
        request.method(),
        request.headers(),
        &admin.tokens.accepted(),
    );
    let caller = match checked {
        Ok(caller) => Caller {
            address: Some(address),
            ..caller
        },
        Err(refusal) => return refusal.reply(),
    };
    context.is_authenticated.set(true);
    // Only reads are checked for a revoked token afterwards. A change is always answered, because it may be the reload
    // that revokes the caller's own token.
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    let mut reply = match (request.method(), path.as_str()) {
        (&Method::GET | &Method::HEAD, "/metrics") => exposition::handle(admin).await,
        (_, "/metrics") => reply::method_not_allowed("GET, HEAD"),
        (_, path) if path.starts_with("/api/v1/") => {
            dispatch::handle(admin.clone(), caller.clone(), request).await
        }
        _ => reply::not_found("not found; try /, /metrics or /api/v1/stats"),
    };
    if is_read && !admin.tokens.still_admit(&caller) {
        return guard::Refusal::Token.reply();
    }
    if let Body::Stream(events) = reply.body_mut() {
        let reader = (admin.clone(), caller.clone());
        events.revocation = Some(Box::pin(async move {
            let (admin, caller) = reader;
            admin.tokens.wait_for_revocation(&caller).await;
        }));
        // Close the connection after a streaming response. Each connection then has at most one caller whose token must
        // be watched for revocation.
        let close = HeaderValue::from_static("close");
        reply.headers_mut().insert(CONNECTION, close);
        if context.stream_reader.set((admin.clone(), caller)).is_err() {
            return reply::bad_request("each event stream needs its own connection");
        }
    }
    reply
}
