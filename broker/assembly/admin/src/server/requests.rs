//! Distributes the HTTP requests on the admin address.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use dunlin_api::ErrorCode;
use dunlin_api::messages::PUBLISH;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::{Method, Request, StatusCode};
use tokio::sync::SetOnce;

use super::probes::Probe;
use super::startup::Startup;
use super::{mqtt, waiting};
use crate::api::dispatch;
use crate::context::Admin;
use crate::http::body::Body;
use crate::http::guard::{self, Caller, Refusal};
use crate::http::places::Place;
use crate::http::reply::{self, Reply};
use crate::messages::publish::BODY_LIMITS;
use crate::metrics::exposition;
use crate::{page, sign_in};

/// State shared by all HTTP requests on a connection to the admin address.
pub struct ConnectionContext {
    pub address: SocketAddr,
    pub startup: Rc<Startup>,
    pub place: Arc<Place>,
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
    // The thread that accepts connections answers a health check only if it is the first request of its connection.
    if let Some(probe) = Probe::from_path(path.as_bytes()) {
        return startup.health().reply(probe).map(Body::Buffered);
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
            if path == "/metrics" {
                return reply::text(StatusCode::SERVICE_UNAVAILABLE, &starting);
            }
            return reply::error(ErrorCode::Starting, &starting);
        }
    };
    if path == mqtt::PATH {
        return mqtt::handle(admin, request, address);
    }
    if let Some(step) = path.strip_prefix(sign_in::steps::PATH) {
        // Unless large futures are boxed, every connection has room for them, also while it waits for a reply.
        return Box::pin(sign_in::steps::handle(admin, step, request, address)).await;
    }
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    if is_read
        && path == "/metrics"
        && admin.tokens.has_open_metrics()
        && guard::is_local(request.headers())
    {
        return exposition::handle(admin).await;
    }
    let caller = match Box::pin(authenticate(admin, &request, address)).await {
        Ok(caller) => caller,
        Err(refusal) => return refusal.reply(),
    };
    // A tenant must not occupy all connections, so its connections can be evicted like those without a token.
    if caller.tenant.is_none() {
        context.place.set_authenticated();
    }
    let mut reply = match (request.method(), path.as_str()) {
        (&Method::GET | &Method::HEAD, "/metrics") => metrics(admin, &caller).await,
        (_, "/metrics") => reply::method_not_allowed("GET, HEAD"),
        (&Method::POST, path) if path.strip_prefix("/api/v1/") == Some(PUBLISH.contract.path) => {
            publish(admin, &caller, &context.place, request).await
        }
        (_, path) if path.starts_with("/api/v1/") => {
            dispatch::handle(admin.clone(), caller.clone(), request).await
        }
        _ => reply::not_found("not found; try /, /metrics or /api/v1/stats"),
    };
    // Only reads are checked for a revoked token afterwards. A change is always answered, because it may be the reload
    // that revokes the caller's own token.
    if is_read && !admin.tokens.still_admit(&caller) {
        return Refusal::Token.reply();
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

/// Handles a publish request, which may wait long for its reply.
async fn publish(
    admin: &Rc<Admin>,
    caller: &Caller,
    place: &Arc<Place>,
    mut request: Request<Incoming>,
) -> Reply {
    let headers = request.headers().iter();
    let header_bytes: usize = headers
        .map(|(name, value)| name.as_str().len() + value.len())
        .sum();
    place.start_publish(header_bytes + request.uri().query().map_or(0, str::len));
    // With a reservation, the connection makes room for the next one of a burst even before its body has arrived. A
    // request that gets none now tries again later, and only needs one to wait for a reply.
    let is_allowed = dispatch::find(&Method::POST, PUBLISH.contract.path)
        .is_ok_and(|(route, _)| route.check_role(caller).is_ok());
    if is_allowed && let Some(bytes) = request.body().size_hint().exact() {
        let bytes = bytes.min(BODY_LIMITS.bytes as u64) as usize;
        let _ = admin.waiting_requests.reserve(place, caller, bytes);
    }
    request.extensions_mut().insert(place.clone());
    let mut reply = dispatch::handle(admin.clone(), caller.clone(), request).await;
    if !place.finish_publish(reply.body().size_hint().lower()) {
        let close = HeaderValue::from_static("close");
        reply.headers_mut().insert(CONNECTION, close);
    }
    reply
}

/// Finds the caller of a request, and records a refusal in the audit trail.
async fn authenticate(
    admin: &Admin,
    request: &Request<Incoming>,
    address: SocketAddr,
) -> Result<Caller, Refusal> {
    let address = Some(address);
    let token = guard::bearer_token(request.headers());
    if let Some(token) = token {
        admin.tokens.accepted().fetch_keys_for(token).await;
    }
    let refusal = match guard::check(
        request.method(),
        request.headers(),
        &admin.tokens.accepted(),
    ) {
        Ok(caller) => return Ok(Caller { address, ..caller }),
        Err(refusal) => refusal,
    };
    let path = request.uri().path();
    // Browsers send these requests whenever somebody opens the dashboard.
    let is_routine = token.is_none() && matches!(path, "/api/v1/me" | "/favicon.ico");
    if !is_routine {
        let what = format!(
            "{} {}",
            request.method(),
            path.trim_start_matches("/api/v1/")
        );
        admin
            .audit
            .record_unauthenticated(address, &what, refusal.status(), &refusal.to_string());
    }
    Err(refusal)
}

async fn metrics(admin: &Rc<Admin>, caller: &Caller) -> Reply {
    if !caller.may_read_metrics() {
        let what = "metrics are closed to tenants and scoped roles";
        let refusal = reply::error(ErrorCode::Forbidden, what);
        admin
            .audit
            .record_refusal(caller.for_audit(), "GET /metrics", refusal.status(), what);
        return refusal;
    }
    exposition::handle(admin).await
}
