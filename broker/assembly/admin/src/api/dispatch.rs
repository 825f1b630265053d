//! Checks API requests, and passes them to the handlers of their routes on this node or on other nodes.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use dunlin_api::ErrorCode;
use dunlin_api::operation::AnsweredBy;
use dunlin_api::parameter::ParameterType;
use dunlin_audit::notes;
use hyper::body::{Body as _, Incoming};
use hyper::http::request::Parts;
use hyper::{Method, Request};
use tokio::task::spawn_local;

use super::table::ROUTES;
use crate::audit::requests::AuditedRequest;
use crate::call::Call;
use crate::context::Admin;
use crate::http::credentials::TokenKind;
use crate::http::guard::{Caller, Refusal};
use crate::http::places::Place;
use crate::http::query;
use crate::http::reply::{self, Answer, Reply};
use crate::peers::identity;
use crate::peers::replies::{NodeReplies, NodeReply};
use crate::peers::request::NodeRequest;
use crate::route::Route;
use crate::tenant_scope::shares::Slots;

/// Changes and other requests with a body. They hold memory, and changes continue after their connection has closed.
static TENANT_CHANGES: Slots = Slots::new("unfinished changes", 64);

/// Handles a request below `/api/v1/` whose caller is known. Checks whether the caller's role allows it.
pub async fn handle(admin: Rc<Admin>, mut caller: Caller, request: Request<Incoming>) -> Reply {
    identity::read_topics(&mut caller, request.headers());
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    if is_read {
        let reply = handle_request(admin.clone(), caller.clone(), request);
        return tokio::select! {
            biased;
            reply = reply => reply.unwrap_or_else(|refusal| refusal),
            () = admin.tokens.wait_for_revocation(&caller) => Refusal::Token.reply(),
        };
    }
    let ticks = admin.router.ticks().clone();
    // Requests that change something run in a separate task, so that they are completed and logged even if the API
    // client disconnects.
    let change = async move {
        ticks.note_activity();
        let reply = handle_request(admin, caller, request).await;
        ticks.note_activity();
        reply.unwrap_or_else(|refusal| refusal)
    };
    let reply = spawn_local(change).await;
    reply.unwrap_or_else(|error| reply::error(ErrorCode::Internal, &error.to_string()))
}

async fn handle_request(
    admin: Rc<Admin>,
    caller: Caller,
    request: Request<Incoming>,
) -> Answer<Reply> {
    let (head, body) = request.into_parts();
    let path = head.uri.path().trim_start_matches("/api/v1/");
    let (route, arguments) = find(&head.method, path)?;
    let mut audited = AuditedRequest {
        caller: &caller,
        route,
        path,
        parameters: Vec::new(),
        body: Bytes::new(),
    };
    // Each level of callers would keep another copy of this large future, for every waiting request.
    let answer = Box::pin(check_and_respond(
        &admin,
        &mut audited,
        arguments,
        &head,
        body,
    ));
    let (answer, notes) = notes::collect(answer).await;
    let reply = answer.unwrap_or_else(|refusal| refusal);
    audited.record(&admin.audit, &reply, notes).await;
    Ok(reply)
}

/// Reads the parameters and the body into `request`, and runs the handler if the request is valid and allowed.
async fn check_and_respond(
    admin: &Rc<Admin>,
    request: &mut AuditedRequest<'_>,
    mut arguments: Vec<(&'static str, String)>,
    head: &Parts,
    body: Incoming,
) -> Answer<Reply> {
    let AuditedRequest { caller, route, .. } = *request;
    // The entry of a refused request needs the parameters too, because they may name its target.
    let parameters = query::parse(head.uri.query(), route.contract.parameters);
    request.parameters = parameters.clone().unwrap_or_default();
    route.check_role(caller)?;
    for (name, value) in &arguments {
        let kind = ParameterType::for_placeholder(name);
        if !query::accepts(kind, value) {
            let what = format!("{name}: must be {}", kind.expected());
            return Err(reply::bad_request(&what));
        }
    }
    parameters.map_err(|what| reply::bad_request(&what))?;
    let tenant = caller.tenant.as_deref();
    // The node that has received a request counts it.
    let is_counted = !caller.is_node && (route.contract.method != "GET" || !body.is_end_stream());
    // A publish request with a reservation counts towards the budget of waiting requests instead.
    let place = head.extensions.get::<Arc<Place>>();
    let is_reserved = place.is_some_and(|place| place.is_reserved());
    let mut slot = TENANT_CHANGES.take(tenant.filter(|_| is_counted && !is_reserved))?;
    let limits = match tenant {
        Some(_) => route.body_limits.for_tenant(),
        None => route.body_limits,
    };
    request.body = limits.read(body).await?;
    if let Some(place) = place {
        let waiting = &admin.waiting_requests;
        slot.take_if(|_| waiting.reserve(place, caller, request.body.len()).is_ok());
    }
    // The token may have been revoked while the body was on its way.
    check_token(admin, caller, route)?;
    let node_request = NodeRequest::new(caller, head, &request.parameters, &request.body);
    arguments.extend(request.parameters.clone());
    let call = Call {
        admin: admin.clone(),
        caller: caller.clone(),
        contract: &route.contract,
        arguments,
        body: request.body.clone(),
        place: place.cloned(),
    };
    request.record_own_removal(&call).await;
    let answer = respond(route, call, &node_request).await;
    let reply = answer.unwrap_or_else(|refusal| refusal);
    request.log(reply.status());
    Ok(reply)
}

/// Refuses a token that is no longer valid. A node without a majority may have missed the revocation of a managed token, so
/// that token can only read there. Its messages and bans would reach the cluster later.
fn check_token(admin: &Admin, caller: &Caller, route: &Route) -> Answer<()> {
    if caller.is_node {
        return Ok(());
    }
    let owner = admin.tokens.owner_of(caller)?;
    if owner.kind != TokenKind::Managed || route.contract.method == "GET" {
        return Ok(());
    }
    admin.catalog.check_available().map_err(|error| {
        let what = format!("cannot check whether this token was revoked: {error}");
        reply::error(ErrorCode::Unavailable, &what)
    })
}

/// Handles a request on this node, on the node named in its `node` parameter, or on all nodes.
async fn respond(route: &Route, call: Call, node_request: &NodeRequest) -> Answer<Reply> {
    (route.check)(&call)?;
    if call.caller.is_node {
        return Ok((route.handler)(call).await);
    }
    let (admin, limit) = (call.admin.clone(), call.limit());
    let cluster = &admin.cluster;
    let node = call.text("node").map(str::to_owned);
    let other = node.as_deref().filter(|node| !admin.has_name_or_id(node));
    let Some(merge) = &route.merge else {
        return match other {
            Some(node) => node_request.forward_to(cluster, node).await,
            None => Ok((route.handler)(call).await),
        };
    };
    let own = async { NodeReply::from_reply(&admin.name, (route.handler)(call).await).await };
    let (replies, missing) = match (&node, other) {
        (_, Some(node)) => (vec![node_request.send_to(cluster, node).await?], Vec::new()),
        (Some(_), None) => (vec![own.await], Vec::new()),
        (None, None) => {
            let others = async {
                if route.contract.answered_by == AnsweredBy::AllStores {
                    node_request.send_to_all_stores(cluster).await
                } else {
                    node_request.send_to_all(cluster).await
                }
            };
            let (own, (mut replies, missing)) = tokio::join!(own, others);
            replies.insert(0, own);
            (replies, missing)
        }
    };
    let replies = NodeReplies {
        replies,
        missing,
        limit,
    };
    replies.without_refusals().and_then(merge)
}

/// Route that matches a request, with names and values of its path placeholders.
type Found = (&'static Route, Vec<(&'static str, String)>);

/// Finds the route for a request. Returns an error response if no route matches.
pub(crate) fn find(method: &Method, path: &str) -> Result<Found, Reply> {
    let wanted = match method {
        &Method::HEAD => "GET",
        other => other.as_str(),
    };
    let fitting = ROUTES
        .iter()
        .filter_map(|route| Some((route, route.match_path(path)?)));
    // The placeholder in `queues/{name}` also matches `jobs/purge`, but that path belongs to the longer route.
    let segments = |(route, _): &Found| route.contract.path.split('/').count();
    let most = fitting.clone().map(|found| segments(&found)).max();
    let mut allowed = Vec::new();
    for (route, arguments) in fitting.filter(|found| Some(segments(found)) == most) {
        if route.contract.method == wanted {
            return Ok((route, arguments));
        }
        allowed.push(match route.contract.method {
            "GET" => "GET, HEAD",
            other => other,
        });
    }
    Err(if allowed.is_empty() {
        reply::not_found("no such resource in /api/v1")
    } else {
        reply::method_not_allowed(&allowed.join(", "))
    })
}
